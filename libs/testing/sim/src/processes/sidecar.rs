//! A site's sidecar: the production loop with a simulated server and disk, and its mutants.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::error_log::ErrorLog;
use bloodraven_controllers::sidecar::{
    GroupSource, PendingReply, Report, Reporter, RunningWork, SidecarContext, SidecarLoop, StateStore, WorkRunner,
    follow_settings,
};
use bloodraven_lease::sidecar::{Event, Notice, ServerProbeError, Work};
use bloodraven_lease::{Input, PeerAnswer, PromiseRecord};
use bloodraven_ports::{Clock as _, LocalDatabase, LocalError, LocalProbe, LocalSemiSync, SemiSyncWaits};
use bloodraven_types::lease::SidecarAnswer;
use bloodraven_types::{LeaseEpoch, MonotonicTime, SiteName};
use futures::FutureExt;
use futures::stream::unfold;

use super::context::ProcessContext;
use crate::blocking::SIDECAR_SESSION;
use crate::clock::SimClock;
use crate::mutant::Mutant;
use crate::mysqld::{Statement, Variable};
use crate::server::Server;
use crate::sidecars::{SidecarListener, SimSidecars};
use crate::store::SimStore;
use crate::world::{World, WorldState};

/// Timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Retry interval within a probe, so that a server that resumes before the timeout still responds.
const PROBE_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of a fence statement.
const FENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Latency of a local statement and of a disk write.
const STATEMENT_LATENCY: Duration = Duration::from_micros(300);
const DISK_LATENCY: Duration = Duration::from_millis(2);

/// The sidecar's local server. The guard lock is released when the sidecar's process exits.
struct SimServer {
    world: World,
    site: SiteName,
}

/// The sidecar's disk.
#[derive(Clone)]
struct SimDisk {
    world: World,
    site: SiteName,
}

type SimSidecarContext = SidecarContext<SimServer, SimStore, SimSidecars, SimDisk, SimClock>;

/// The production work runner, wrapped to inject mutants.
struct MutantWorkRunner {
    work: SimSidecarContext,
    world: World,
    site: SiteName,
}

/// Runs the site's sidecar until its process exits.
pub(super) async fn run_sidecar(role: ProcessContext, site: SiteName) {
    let world = role.world;
    let queue = SidecarListener::open(world.clone(), site.clone());
    let left = world.state().disks.get(&site).copied().unwrap_or_default();
    let report = reporter(&world, &site);
    let work = SidecarContext {
        group: world.key(),
        server: Arc::new(SimServer {
            world: world.clone(),
            site: site.clone(),
        }),
        leases: world.store(),
        peers: world.sidecars(),
        file: SimDisk {
            world: world.clone(),
            site: site.clone(),
        },
        offline_mode_lock: Arc::default(),
        clock: world.clock(),
        report: Arc::clone(&report),
        error_log: ErrorLog::default(),
    };
    let source = GroupSource {
        store: world.store(),
        key: world.key(),
        watch: Box::pin(futures::stream::pending()),
        needs_reads: Box::new(|| false),
    };
    let specs = follow_settings(source, world.clock(), site.clone(), true, drop);
    let requests = unfold(queue, |queue| async { Some((queue.next().await, queue)) });
    let clock = world.clock();
    let works = MutantWorkRunner {
        work,
        world,
        site: site.clone(),
    };
    Box::pin(SidecarLoop::new(works, clock, site, left, report, || None).run(requests, specs)).await;
}

/// Builds a reporter that journals the sidecar's notices. The `SidecarUnfences` mutant also undoes the fence here.
fn reporter(world: &World, site: &SiteName) -> Reporter {
    let (world, site) = (world.clone(), site.clone());
    Arc::new(move |report| {
        let Report::Notice(notice) = report else { return };
        let what = match notice {
            Notice::FenceStarted(_) => "fencing started",
            Notice::EnablingOfflineMode => "disconnecting applications",
            Notice::FenceProven => "fence verified",
            Notice::Killing => "killing mysqld",
            Notice::GuardFenced => "the guard fenced the server",
            Notice::RestoringSemiSync => "restoring semi-sync",
            Notice::GuardOutdated => "the guard is outdated",
            Notice::EpochRegressed { .. } => "the lease's epoch decreased",
        };
        let mut state = world.state();
        state.record_sidecar_action(&site, world.process_name(), what);
        if *notice == Notice::FenceProven && state.has_mutant(Mutant::SidecarUnfences) {
            state.make_writable_as_sidecar(&site, world.process_name());
        }
    })
}

impl WorkRunner for MutantWorkRunner {
    fn begin(&self, mut work: Work) -> RunningWork {
        let sent = MonotonicTime::new(self.world.clock().monotonic());
        if let Work::HoldGuardLock(seconds) = &mut work
            && self.has_mutant(Mutant::GuardLentTooLong)
        {
            *seconds *= 3;
        }
        if matches!(work, Work::EnableOfflineMode) && self.has_mutant(Mutant::ClientsToldByFence) {
            self.world.state().acknowledge_all_waiting(&self.site);
        }
        let (running, world, site) = (self.work.begin(work), self.world.clone(), self.site.clone());
        async move {
            running
                .await
                .map(|event| apply_mutant(&world.state(), &site, sent, event))
        }
        .boxed()
    }

    fn persist_and_reply(&self, record: PromiseRecord, answering: PendingReply) -> RunningWork {
        if let SidecarAnswer::Promise(promise) = &answering.0 {
            self.world.state().record_promise(&self.site, *promise);
        }
        self.work.persist_and_reply(record, answering)
    }
}

impl MutantWorkRunner {
    fn has_mutant(&self, mutant: Mutant) -> bool {
        self.world.state().has_mutant(mutant)
    }
}

/// Applies the active mutant to an event that the sidecar observed.
fn apply_mutant(state: &WorldState, site: &SiteName, sent: MonotonicTime, mut event: Event) -> Event {
    if let Event::Lease(Input::Read(Some(lease))) = &event
        && state.has_mutant(Mutant::ReadAsProof)
    {
        let lease = lease.clone();
        return Event::Lease(Input::Written { sent, lease });
    }
    if let Event::Lease(Input::Promised { answers, .. }) = &mut event
        && state.has_mutant(Mutant::SilentPeerPromises)
    {
        answers.values_mut().for_each(|answer| *answer = PeerAnswer::Promised);
    }
    if let Event::Probed(_, probe_result) = &mut event {
        if *probe_result == Err(ServerProbeError::Unresponsive) && state.has_mutant(Mutant::HungTakenForGone) {
            *probe_result = Err(ServerProbeError::Exited);
        }
        if let Ok(probe) = probe_result
            && state.has_mutant(Mutant::FenceTakenForRead)
        {
            probe.writable &= !state.history.fence_sent.contains(site);
        }
    }
    event
}

impl StateStore for SimDisk {
    async fn persist_promises(&self, mut record: PromiseRecord) -> io::Result<()> {
        self.world.time.sleep(DISK_LATENCY).await;
        let mut state = self.world.state();
        let consented = record.consented;
        if state.has_mutant(Mutant::PromiseNotOnDisk) {
            record.longest = None;
        }
        if state.has_mutant(Mutant::ConsentNotOnDisk) {
            record.consented = LeaseEpoch::default();
        }
        let left = state.disks.entry(self.site.clone()).or_default();
        left.promises = left.promises.merge(record);
        state.record_consent(&self.site, consented);
        Ok(())
    }

    async fn record_offline_mode(&self, closed: bool) -> io::Result<()> {
        let mut state = self.world.state();
        state.disks.entry(self.site.clone()).or_default().enabled_offline_mode = closed;
        if !closed {
            state.semi_sync_left.remove(&self.site);
        }
        Ok(())
    }

    fn check_writable(&self) -> impl Future<Output = io::Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    async fn record_semi_sync_enabled(&self) -> io::Result<()> {
        self.world.state().semi_sync_left.insert(self.site.clone());
        Ok(())
    }

    fn was_semi_sync_enabled(&self) -> bool {
        self.world.state().semi_sync_left.contains(&self.site)
    }
}

impl SimServer {
    /// Waits for the statement latency, then fails if the server does not respond.
    async fn reach(&self) -> Result<(), LocalError> {
        self.world.time.sleep(STATEMENT_LATENCY).await;
        let probe_result = self.world.state().probe_locally(&self.site);
        probe_result.map(drop).map_err(to_local_error)
    }

    /// Changes the server with one statement.
    async fn run(&self, what: &'static str, change: impl FnOnce(&mut Server)) -> Result<(), LocalError> {
        self.reach().await?;
        let mut state = self.world.state();
        state.change_as_sidecar(&self.site, self.world.process_name(), what, change);
        Ok(())
    }
}

fn to_local_error(probe: ServerProbeError) -> LocalError {
    match probe {
        ServerProbeError::Exited => LocalError::Exited("the socket refuses connections".to_owned()),
        ServerProbeError::Unresponsive | ServerProbeError::Refused(_) => {
            LocalError::Unresponsive("no answer".to_owned())
        }
    }
}

impl Drop for SimServer {
    fn drop(&mut self) {
        let now = self.world.time.now();
        let mut state = self.world.state();
        state.change(self.site.as_str(), |server| server.guarded_until = now);
    }
}

impl LocalDatabase for SimServer {
    async fn probe(&self) -> Result<LocalProbe, LocalError> {
        self.world.time.sleep(STATEMENT_LATENCY).await;
        let end = self.world.time.now() + PROBE_TIMEOUT;
        let mut probe_result = self.world.state().probe_locally(&self.site);
        while probe_result == Err(ServerProbeError::Unresponsive) && self.world.time.now() < end {
            self.world.time.sleep(PROBE_RETRY_INTERVAL).await;
            probe_result = self.world.state().probe_locally(&self.site);
        }
        let probe = probe_result.map_err(to_local_error)?;
        Ok(LocalProbe {
            server_uuid: probe.server_uuid,
            writable: probe.writable,
            offline_mode: probe.offline_mode,
            guard_is_running: probe.guard.is_running,
            guard_has_fenced: probe.guard.has_fenced,
        })
    }

    /// `super_read_only=ON` waits one second for a session that holds a lock, then fails.
    async fn fence(&self) -> Result<(), LocalError> {
        self.world.time.sleep(STATEMENT_LATENCY).await;
        self.world.state().history.fence_sent.insert(self.site.clone());
        let end = self.world.time.now() + FENCE_TIMEOUT;
        let probe_result = self.world.state().probe_locally(&self.site);
        if let Err(probe) = probe_result {
            self.world.time.sleep_until(end).await;
            return Err(to_local_error(probe));
        }
        {
            let mut state = self.world.state();
            state.change_as_sidecar(&self.site, self.world.process_name(), "super_read_only=ON", |_| {});
            state.send_locally(
                &self.site,
                SIDECAR_SESSION,
                Statement::Set(Variable::SuperReadOnly, true),
            );
        }
        while self.world.time.now() < end
            && self
                .world
                .state()
                .take_local_result(&self.site, SIDECAR_SESSION)
                .is_none()
        {
            self.world.time.sleep(PROBE_RETRY_INTERVAL / 5).await;
        }
        Ok(())
    }

    async fn enable_offline_mode(&self) -> Result<Option<SemiSyncWaits>, LocalError> {
        let mut waits = None;
        self.run("offline_mode=ON", |server| {
            server.go_offline();
            waits = server.semi_sync(0).source.map(|source| SemiSyncWaits {
                enabled: source.enabled,
                waiting: source.waiting,
            });
        })
        .await?;
        Ok(waits)
    }

    async fn read_semi_sync(&self, with_status: bool) -> Result<Option<LocalSemiSync>, LocalError> {
        let state = self.world.state();
        state.probe_locally(&self.site).map_err(to_local_error)?;
        let source = state.servers.get(&self.site).and_then(Server::semi_sync_for_sidecar);
        Ok(source.map(|source| LocalSemiSync {
            is_lossless: source.enabled && source.lossless,
            wait_count: source.wait_for,
            has_fallen_back: with_status.then_some(source.enabled && !source.active),
            waiting_commits: with_status.then_some(source.waiting),
        }))
    }

    async fn restore_semi_sync(&self, wait_count: u32, _: bool) -> Result<(), LocalError> {
        self.run("restoring semi-sync", |server| {
            if let Some(source) = server.semi_sync_for_sidecar() {
                _ = server.protect_commits(wait_count.max(u32::try_from(source.wait_for).unwrap_or_default()));
            }
        })
        .await
    }

    async fn kill_unprivileged_sessions(&self) -> Result<(), LocalError> {
        self.run("killing sessions", |server| {
            let offline = server.offline_mode;
            server.go_offline();
            server.offline_mode = offline;
        })
        .await
    }

    async fn release_waiting_commits(&self) -> Result<(), LocalError> {
        self.run("releasing waiting commits", Server::release_waiting_commits)
            .await
    }

    async fn disable_offline_mode(&self, semi_sync: bool) -> Result<(), LocalError> {
        let leaves_shut = self.world.state().has_mutant(Mutant::OfflineModeLeftOn);
        self.run("offline_mode=OFF", |server| {
            if semi_sync {
                server.switch_semi_sync(true);
            }
            server.offline_mode &= leaves_shut;
        })
        .await
    }

    /// The guard lock is held until this session has been idle for `wait_timeout_seconds`.
    async fn hold_guard_lock(&self, wait_timeout_seconds: u32) -> Result<bool, LocalError> {
        if let Err(error) = self.reach().await {
            self.world.time.sleep(PROBE_TIMEOUT).await;
            return Err(error);
        }
        let mut state = self.world.state();
        let until = state.now() + Duration::from_secs(wait_timeout_seconds.into());
        state.change(self.site.as_str(), |server| server.guarded_until = until);
        Ok(true)
    }

    async fn set_guard_deadline(&self, left: Duration) -> Result<(), LocalError> {
        self.reach().await?;
        let mut state = self.world.state();
        let until = state.now() + left;
        state.change(self.site.as_str(), |server| server.guard_deadline = until);
        Ok(())
    }

    async fn trigger_guard_fence(&self) -> Result<(), LocalError> {
        self.reach().await?;
        self.world.state().change(self.site.as_str(), |server| {
            server.guarded_until = Duration::ZERO;
            server.guard_deadline = Duration::ZERO;
        });
        Ok(())
    }

    /// Simulated servers have no wall clock, so there is nothing to restart.
    async fn restart_event_scheduler(&self) -> Result<(), LocalError> {
        self.reach().await
    }

    async fn missing_privileges(&self) -> Result<Vec<&'static str>, LocalError> {
        Ok(Vec::new())
    }

    fn kill_process(&self) {
        self.world.state().kill_server(&self.site);
    }
}
