//! The only procedure that makes a server writable (X-AUTH-02). Planned promotion, emergency promotion, rollback,
//! re-assert and cutover differ in their gate, a pure function of the evidence, and in how the former writer lost its lease.
//!
//! ```text
//! role lock ─► claim, probes, lease and guard, in parallel ─► claim again ─► gate ─► guard ─► grant the lease
//!           ─► claim and gate, if stale ─► semi-sync ─► read_only=OFF ─► confirm and release the role lock
//! ```

use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_ports::{
    ApplicationSession, Clock, DatabaseError, DatabaseSession, GuardObservation, Locked, Ports, ServerAddress,
    ServerObservation,
};
use bloodraven_reconcile::standby::cutover;
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::{Group, HolderIdentity, LeaseEpoch, SiteName, plugin};

use crate::common::lease::{self, GrantError};
use crate::common::probe;
use crate::common::role_lock::LockedSession;
use crate::common::step_context::{CLAIM_READ_MAX_AGE, StepContext};
use crate::common::stop_receiver::OPTIONAL_PROBE_TIMEOUT;
use crate::common::time::timeout;

/// Older observations are refreshed, because any server may have changed while the API server was unresponsive. The value
/// covers the slowest probe plus a prompt read of the claim.
const MAX_OBSERVATION_AGE: Duration = Duration::from_secs(3);
/// How long another site or the API server may take to respond to the refresh. The lease's opening window is already running.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(400);

/// Why the former writer is known to have stopped.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum FormerWriter<'a> {
    /// The gate sees its fence, so the lease is taken from any holder.
    #[default]
    Fenced,
    /// Its lease was revoked in this epoch, and has ended. The site need not respond.
    Revoked {
        site: Option<&'a SiteName>,
        epoch: LeaseEpoch,
    },
}

/// One attempt to make the locked server writable.
#[derive(Debug, Default)]
pub(crate) struct MakeWritable<'a> {
    pub(crate) former_writer: FormerWriter<'a>,
    /// The server's state, if the caller has just read it under the role lock. That saves a round trip.
    pub(crate) server: Option<ServerObservation>,
    /// The guard's state, likewise.
    pub(crate) guard: Option<GuardObservation>,
    /// Whether the claim as read during quick probes is recent enough. That saves a planned failover a round trip.
    pub(crate) trusts_concurrent_claim: bool,
    /// If set, the other sites are probed again during the confirmation, for at most this long.
    pub(crate) recheck_peers: Option<Duration>,
}

/// How far an attempt got, whether or not it succeeded.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) has_passed_gate: bool,
    pub(crate) is_sent: bool,
    /// Whether the statement was sent and not refused.
    pub(crate) may_be_writable: bool,
}

/// A server that is confirmed to accept writes.
pub(crate) struct Writable<T> {
    /// The gate's result.
    pub(crate) passed: T,
    pub(crate) confirmed: ServerObservation,
    /// The results for [`MakeWritable::recheck_peers`].
    pub(crate) peers: ProbeResults,
    /// The newest session that the server had when it was made writable, or was found to be.
    pub(crate) last_replica_session: Option<u64>,
}

/// Why a server was not made writable, or is not known to be.
#[derive(Debug)]
pub(crate) enum NotWritable<E, R> {
    Claim(E),
    Gate(R),
    /// The group is a standby, or the guard cannot run, so that nothing would fence the server if its sidecar failed.
    Guard(String),
    Lease(GrantError),
    Server(DatabaseError),
    /// The site changed during the attempt.
    Changed(String),
}

impl<E, R> From<DatabaseError> for NotWritable<E, R> {
    fn from(error: DatabaseError) -> Self {
        Self::Server(error)
    }
}

impl<E, R> From<GrantError> for NotWritable<E, R> {
    fn from(error: GrantError) -> Self {
        Self::Lease(error)
    }
}

impl MakeWritable<'_> {
    /// Makes the server writable, or confirms that an earlier attempt has. `read_claim` reads the group uncached, and
    /// fails unless the caller holds the claim. `gate` gets the group, the server, and the probes of all other sites.
    pub(crate) async fn run<P: Ports, F, E, T, R>(
        self,
        ctx: &StepContext<P>,
        locked: &mut LockedSession<P>,
        progress: &mut Progress,
        read_claim: impl Fn() -> F,
        gate: impl Fn(&Group, &ServerObservation, &ProbeResults) -> Result<T, R>,
    ) -> Result<Writable<T>, NotWritable<E, R>>
    where
        F: Future<Output = Result<Group, E>>,
    {
        let LockedSession { session, group } = locked;
        let address = session.address().clone();
        let (site, except) = (&address.site, [&address.site]);
        let is_stale = |since: Duration| ctx.clock.monotonic().saturating_sub(since) > CLAIM_READ_MAX_AGE;

        // A site that is added meanwhile is not probed, so the gate treats it as unreadable.
        let began = ctx.clock.monotonic();
        let (claimed, answers, lease, own) = futures::join!(
            read_claim(),
            self.probe_peers(ctx, group, site),
            lease::read_current(&ctx.store, group),
            self.read_server(session, group)
        );
        *group = claimed.map_err(NotWritable::Claim)?;
        let (server, guard) = own?;
        if !self.trusts_concurrent_claim || is_stale(began) {
            *group = read_claim().await.map_err(NotWritable::Claim)?;
        }
        let (group, claimed_at) = (&*group, ctx.clock.monotonic());
        if let Some(refusal) = cutover::find_refusal(group, &session.address().site) {
            return Err(NotWritable::Guard(refusal));
        }
        let mut passed = gate(group, &server, &answers).map_err(NotWritable::Gate)?;
        progress.has_passed_gate = true;
        if group
            .site(site)
            .is_none_or(|spec| ServerAddress::administrative(group, spec) != address)
        {
            return Err(NotWritable::Changed(format!(
                "the address of site \"{site}\" has changed"
            )));
        }

        let holder = HolderIdentity::new(site.clone(), server.server_uuid);
        let sessions = if !server.serves_writes() {
            start_guard(session, group, guard).await?;
            let window = match self.former_writer {
                FormerWriter::Fenced => lease::grant_to_server(&ctx.store, &ctx.clock, group, lease, &holder).await?,
                FormerWriter::Revoked { epoch, .. } => lease::grant_revoked(ctx, group, lease, &holder, epoch).await?,
            };
            // A slow API server must not use up the window on every attempt. Without its response, the conditional
            // write of the lease is the latest proof.
            let claimed = async {
                is_stale(claimed_at).then_some(())?;
                timeout(&ctx.clock, REFRESH_TIMEOUT, read_claim()).await
            };
            // It would also age the observations on every attempt, so they are refreshed after the lease is written.
            let newer = async {
                (ctx.clock.monotonic().saturating_sub(began) > MAX_OBSERVATION_AGE).then_some(())?;
                let peers = probe::probe_sites_within(ctx, group, &except, REFRESH_TIMEOUT);
                Some(futures::join!(session.observe(), peers))
            };
            let (claimed, newer) = futures::join!(claimed, newer);
            let claimed = claimed.transpose().map_err(NotWritable::Claim)?;
            if claimed.is_some() || newer.is_some() {
                let (server, answers) = newer.unwrap_or_else(|| (Ok(server.clone()), answers));
                passed = gate(claimed.as_ref().unwrap_or(group), &server?, &answers).map_err(NotWritable::Gate)?;
            }
            window.check(&ctx.clock)?;
            send(session, durability::opening_count(group, server.server_uuid), progress).await?
        } else {
            // An administrator may have made the server writable, without the lease.
            if let FormerWriter::Revoked { epoch, .. } = self.former_writer {
                lease::grant_revoked(ctx, group, lease, &holder, epoch).await?;
                // The run is about to record that its commits wait.
                if let wait_count @ 1.. = durability::opening_count(group, server.server_uuid) {
                    session.require_semi_sync_acks(wait_count).await?;
                }
            }
            session.application_sessions().await?
        };

        let peers = async {
            match self.recheck_peers {
                Some(limit) => probe::probe_sites_within(ctx, group, &except, limit).await,
                None => ProbeResults::new(),
            }
        };
        let (confirmed, peers) = futures::join!(session.observe_and_release_role_lock(), peers);
        let confirmed = confirmed?;
        if confirmed.server_uuid != server.server_uuid || !confirmed.serves_writes() {
            let detail = format!("site \"{site}\" is not writable immediately after read-only mode was turned off");
            return Err(NotWritable::Changed(detail));
        }
        Ok(Writable {
            passed,
            confirmed,
            peers,
            last_replica_session: sessions.iter().map(|session| session.id).max(),
        })
    }

    async fn read_server(
        &self,
        session: &mut Locked<impl DatabaseSession>,
        group: &Group,
    ) -> Result<(ServerObservation, Option<GuardObservation>), DatabaseError> {
        let guard = match self.guard {
            None if group.spec.write_lease.enabled => Some(session.read_guard_state().await?),
            known => known,
        };
        match &self.server {
            Some(server) => Ok((server.clone(), guard)),
            None => Ok((session.observe().await?, guard)),
        }
    }

    /// Probes every other site. One whose lease was revoked gets a short timeout, because waiting for it extends the
    /// write outage.
    async fn probe_peers<P: Ports>(&self, ctx: &StepContext<P>, group: &Group, own: &SiteName) -> ProbeResults {
        let lost = match self.former_writer {
            FormerWriter::Fenced => None,
            FormerWriter::Revoked { site, .. } => site.filter(|site| *site != own),
        };
        let except: Vec<&SiteName> = lost.into_iter().chain([own]).collect();
        let probe_lost = async {
            let site = group.site(lost?)?;
            match probe::probe_for_detector(ctx, group, site, lost_primary_timeout(group)).await {
                ProbeOutcome::Responded(answer) => Some((site.name.clone(), Ok(*answer))),
                ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_) => None,
            }
        };
        let (mut answers, lost) = futures::join!(probe::probe_sites(ctx, group, &except), probe_lost);
        answers.extend(lost);
        answers
    }
}

/// How long to wait for a lost primary. Once its acknowledgers are stopped and surveyed, a response could only add commits
/// that no client saw succeed.
fn lost_primary_timeout(group: &Group) -> Duration {
    let is_covered = group.status.emergency.as_deref().is_some_and(|run| {
        let proof = run.lease.as_ref().and_then(|lease| lease.proof.as_ref());
        run.cause == EmergencyCause::PrimaryUnreachable
            && run.ackers_heard.is_some()
            && matches!(proof, Some(StopProof::AckersStopped { .. }))
    });
    OPTIONAL_PROBE_TIMEOUT / if is_covered { 3 } else { 1 }
}

/// A writable server without a running guard would keep accepting writes if its sidecar failed. The guard is an event,
/// which starts as soon as the server is writable and the event scheduler is on.
async fn start_guard<E, R>(
    session: &mut Locked<impl DatabaseSession>,
    group: &Group,
    guard: Option<GuardObservation>,
) -> Result<(), NotWritable<E, R>> {
    if !group.spec.write_lease.enabled {
        return Ok(());
    }
    let site = session.address().site.clone();
    let Some(guard) = guard else {
        return Err(NotWritable::Changed("the write lease has just been enabled".to_owned()));
    };
    if !guard.event_enabled {
        return Err(NotWritable::Guard(format!(
            "the guard's event is not ENABLED on \"{site}\"; run {}",
            plugin!(group.key, "prepare")
        )));
    }
    if guard.scheduler_on {
        return Ok(());
    }
    tracing::warn!(group = %group.key, %site, "starting the event scheduler, which the guard needs");
    match session.start_event_scheduler().await {
        Err(error @ DatabaseError::Refused { .. }) => {
            Err(NotWritable::Guard(format!("the guard cannot be started: {error}")))
        }
        started => Ok(started?),
    }
}

/// Enables semi-sync first, so that the server is never writable without it.
async fn send(
    session: &mut Locked<impl DatabaseSession>,
    wait_count: u32,
    progress: &mut Progress,
) -> Result<Vec<ApplicationSession>, DatabaseError> {
    progress.is_sent = true;
    let sent = match wait_count {
        0 => session.make_writable().await,
        _ => session.make_writable_with_acks(wait_count).await,
    };
    progress.may_be_writable = sent
        .as_ref()
        .err()
        .is_none_or(|error| error.may_have_taken_effect() || error.is_unresponsive());
    sent
}
