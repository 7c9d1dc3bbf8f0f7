//! A site's sidecar, with the loop that ships: the server beside it, its disk, and the mistakes that it can be made to make.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::error_log::ErrorLog;
use bloodraven_controllers::sidecar::{
    Answering, Disk, Report, Reporter, Running, SidecarContext, SidecarLoop, WorkRunner, specs,
};
use bloodraven_failover::lease::sidecar::{Event, NoLook, Notice, Work};
use bloodraven_failover::lease::{Input, PeerAnswer, PromiseRecord};
use bloodraven_ports::{Clock as _, LocalDatabase, LocalError, LocalLook, SemiSyncWaits};
use bloodraven_types::lease::SidecarAnswer;
use bloodraven_types::{LeaseEpoch, MonotonicTime, SiteName};
use futures::FutureExt;
use futures::stream::unfold;

use super::role::ProcessContext;
use crate::clock::SimClock;
use crate::held_up::SIDECAR;
use crate::mutant::Mutant;
use crate::mysqld::{Statement, Variable};
use crate::sidecars::{SidecarListener, SimSidecars};
use crate::store::SimStore;
use crate::world::{World, WorldState};

/// How long a look may take.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that goes on within that time answers after all.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// How long a statement that fences may take.
const FENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// What a statement takes on this machine, and what the disk takes.
const LOCAL: Duration = Duration::from_micros(300);
const DISK: Duration = Duration::from_millis(2);

/// The server beside a sidecar. The guard's lock goes with the process that held it.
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

/// The shipped work, and the mistakes.
struct Mistaken {
    work: SimSidecarContext,
    world: World,
    site: SiteName,
}

/// Stands beside the site's server for one life.
pub(super) async fn stand_beside(role: ProcessContext, site: SiteName) {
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
        shut_out_lock: Arc::default(),
        clock: world.clock(),
        report: Arc::clone(&report),
        error_log: ErrorLog::default(),
    };
    let specs = specs((world.store(), world.clock()), world.key(), site.clone(), true);
    let questions = unfold(queue, |queue| async { Some((queue.next().await, queue)) });
    let clock = world.clock();
    let works = Mistaken {
        work,
        world,
        site: site.clone(),
    };
    SidecarLoop::new((works, clock), site, left, report, || None)
        .live(questions, specs)
        .await;
}

/// The real sidecar only reports what it does; a mistaken one opens what it has fenced.
fn reporter(world: &World, site: &SiteName) -> Reporter {
    let (world, site) = (world.clone(), site.clone());
    Arc::new(move |report| {
        let Report::Notice(notice) = report else { return };
        let what = match notice {
            Notice::FenceBegun(_) => "a fence begins",
            Notice::ShuttingOut => "applications are shut out",
            Notice::FenceProven => "the fence is proven",
            Notice::Killing => "mysqld is killed",
            Notice::GuardFenced => "the guard has fenced",
            Notice::GuardOutdated => "the guard is an older one",
            Notice::EpochWentBack { .. } => "the lease's epoch went back",
        };
        let mut state = world.state();
        state.told_by_sidecar(&site, world.who(), what);
        if *notice == Notice::FenceProven && state.errs(Mutant::SidecarUnfences) {
            state.open_as_sidecar(&site, world.who());
        }
    })
}

impl WorkRunner for Mistaken {
    fn begin(&self, mut work: Work) -> Running {
        let sent = MonotonicTime::new(self.world.clock().monotonic());
        if let Work::Guard(seconds) = &mut work
            && self.errs(Mutant::GuardLentTooLong)
        {
            *seconds *= 3;
        }
        if matches!(work, Work::ShutOut) && self.errs(Mutant::ClientsToldByFence) {
            self.world.state().tell_waiting(&self.site);
        }
        let (running, world, site) = (self.work.begin(work), self.world.clone(), self.site.clone());
        async move { running.await.map(|event| mistaken(&world.state(), &site, sent, event)) }.boxed()
    }

    fn answer(&self, record: PromiseRecord, answering: Answering) -> Running {
        if let SidecarAnswer::Promise(promise) = &answering.0 {
            self.world.state().promised(&self.site, *promise);
        }
        self.work.answer(record, answering)
    }
}

impl Mistaken {
    fn errs(&self, mutant: Mutant) -> bool {
        self.world.state().errs(mutant)
    }
}

/// What a mistaken sidecar makes of what it has seen.
fn mistaken(state: &WorldState, site: &SiteName, sent: MonotonicTime, mut event: Event) -> Event {
    if let Event::Lease(Input::Read(Some(lease))) = &event
        && state.errs(Mutant::ReadAsProof)
    {
        let lease = lease.clone();
        return Event::Lease(Input::Written { sent, lease });
    }
    if let Event::Lease(Input::Promised { answers, .. }) = &mut event
        && state.errs(Mutant::SilentPeerPromises)
    {
        answers.values_mut().for_each(|answer| *answer = PeerAnswer::Promised);
    }
    if let Event::Looked(_, looked) = &mut event {
        if *looked == Err(NoLook::Silent) && state.errs(Mutant::HungTakenForGone) {
            *looked = Err(NoLook::Gone);
        }
        if let Ok(look) = looked
            && state.errs(Mutant::FenceTakenForRead)
        {
            look.writable &= !state.witness.fence_sent.contains(site);
        }
    }
    event
}

impl Disk for SimDisk {
    async fn keep(&self, mut record: PromiseRecord) -> Result<(), String> {
        self.world.time.sleep(DISK).await;
        let mut state = self.world.state();
        let consented = record.consented;
        if state.errs(Mutant::PromiseNotOnDisk) {
            record.longest = None;
        }
        if state.errs(Mutant::ConsentNotOnDisk) {
            record.consented = LeaseEpoch::default();
        }
        let left = state.disks.entry(self.site.clone()).or_default();
        left.promises.consented = left.promises.consented.max(record.consented);
        left.promises.longest = left.promises.longest.max(record.longest);
        state.consented(&self.site, consented);
        Ok(())
    }

    async fn note_closed(&self, closed: bool) -> Result<(), String> {
        let mut state = self.world.state();
        state.disks.entry(self.site.clone()).or_default().shut_out = closed;
        if !closed {
            state.semi_sync_left.remove(&self.site);
        }
        Ok(())
    }

    fn test(&self) -> impl Future<Output = Result<(), String>> + Send {
        std::future::ready(Ok(()))
    }

    async fn note_semi_sync(&self) -> Result<(), String> {
        self.world.state().semi_sync_left.insert(self.site.clone());
        Ok(())
    }

    fn semi_sync_was_on(&self) -> bool {
        self.world.state().semi_sync_left.contains(&self.site)
    }
}

impl SimServer {
    /// Whether the server answers at all, after what a statement takes.
    async fn reach(&self) -> Result<(), LocalError> {
        self.world.time.sleep(LOCAL).await;
        let looked = self.world.state().local_look(&self.site);
        looked.map(drop).map_err(no_answer)
    }

    /// Changes the server with one statement.
    async fn run(&self, what: &'static str, change: impl FnOnce(&mut crate::server::Server)) -> Result<(), LocalError> {
        self.reach().await?;
        let mut state = self.world.state();
        state.by_sidecar(&self.site, self.world.who(), what, change);
        Ok(())
    }
}

fn no_answer(look: NoLook) -> LocalError {
    match look {
        NoLook::Gone => LocalError::Gone("the socket refuses connections".to_owned()),
        NoLook::Silent | NoLook::Refused(_) => LocalError::Silent("no answer".to_owned()),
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
    async fn look(&self) -> Result<LocalLook, LocalError> {
        self.world.time.sleep(LOCAL).await;
        let end = self.world.time.now() + LOOK_TIMEOUT;
        let mut looked = self.world.state().local_look(&self.site);
        while looked == Err(NoLook::Silent) && self.world.time.now() < end {
            self.world.time.sleep(LOOK_AGAIN).await;
            looked = self.world.state().local_look(&self.site);
        }
        let look = looked.map_err(no_answer)?;
        Ok(LocalLook {
            server_uuid: look.server_uuid,
            writable: look.writable,
            offline_mode: look.offline_mode,
            guard_watches: look.guard.watches,
            guard_has_fenced: look.guard.has_fenced,
        })
    }

    /// `super_read_only=ON` waits a second for the session that holds a lock, and then fails.
    async fn fence(&self) -> Result<(), LocalError> {
        self.world.time.sleep(LOCAL).await;
        self.world.state().witness.fence_sent.insert(self.site.clone());
        let end = self.world.time.now() + FENCE_TIMEOUT;
        let looked = self.world.state().local_look(&self.site);
        if let Err(look) = looked {
            self.world.time.sleep_until(end).await;
            return Err(no_answer(look));
        }
        {
            let mut state = self.world.state();
            state.by_sidecar(&self.site, self.world.who(), "super_read_only=ON", |_| {});
            state.ask_locally(&self.site, SIDECAR, Statement::Set(Variable::SuperReadOnly, true));
        }
        while self.world.time.now() < end && self.world.state().local_answer(&self.site, SIDECAR).is_none() {
            self.world.time.sleep(LOOK_AGAIN / 5).await;
        }
        Ok(())
    }

    async fn shut_out(&self) -> Result<Option<SemiSyncWaits>, LocalError> {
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

    async fn end_sessions(&self) -> Result<(), LocalError> {
        self.run("sessions are ended", |server| {
            let offline = server.offline_mode;
            server.go_offline();
            server.offline_mode = offline;
        })
        .await
    }

    async fn let_commits_go(&self) -> Result<(), LocalError> {
        self.run("commits go", crate::server::Server::let_go).await
    }

    async fn let_in(&self, semi_sync: bool) -> Result<(), LocalError> {
        let leaves_shut = self.world.state().errs(Mutant::OfflineModeLeftOn);
        self.run("applications are let in", |server| {
            if semi_sync {
                server.switch_semi_sync(true);
            }
            server.offline_mode &= leaves_shut;
        })
        .await
    }

    /// The guard's lock is held for as long as this session is heard of.
    async fn guard(&self, wait_timeout_seconds: u32) -> Result<bool, LocalError> {
        if let Err(error) = self.reach().await {
            self.world.time.sleep(LOOK_TIMEOUT).await;
            return Err(error);
        }
        let mut state = self.world.state();
        let until = state.now() + Duration::from_secs(wait_timeout_seconds.into());
        state.change(self.site.as_str(), |server| server.guarded_until = until);
        Ok(true)
    }

    async fn tell_guard(&self, left: Duration) -> Result<(), LocalError> {
        self.reach().await?;
        let mut state = self.world.state();
        let until = state.now() + left;
        state.change(self.site.as_str(), |server| server.told_until = until);
        Ok(())
    }

    async fn let_guard_fence(&self) -> Result<(), LocalError> {
        self.reach().await?;
        self.world.state().change(self.site.as_str(), |server| {
            server.guarded_until = Duration::ZERO;
            server.told_until = Duration::ZERO;
        });
        Ok(())
    }

    /// Servers of a world have no wall clock.
    async fn restart_events(&self) -> Result<(), LocalError> {
        self.reach().await
    }

    async fn missing_privileges(&self) -> Result<Vec<&'static str>, LocalError> {
        Ok(Vec::new())
    }

    fn kill(&self) {
        self.world.state().kill_server(&self.site);
    }
}
