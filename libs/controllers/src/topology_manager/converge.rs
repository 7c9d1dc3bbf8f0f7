//! Replica convergence: makes every replica replicate directly from the primary without losing a transaction.

mod after_promotion;
mod divergence;
mod judge;
mod repoint;

use std::time::Duration;

use bloodraven_failover::checks::channel_tls;
use bloodraven_failover::checks::gtids::has_applied_all;
use bloodraven_failover::fitness;
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_failover::repair::receiver::ReceiverFault;
use bloodraven_failover::repair::reclone::automatic;
use bloodraven_failover::status::history;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Channel, Clock, DatabaseError, DatabaseSession, GroupStore, Ports, ServerAddress, ServerObservation,
};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;
use bloodraven_types::{GroupKey, SiteName};

pub use self::after_promotion::repoint_replicas;
pub use self::judge::ConvergenceResult;
pub(super) use self::judge::{compare_with_primary, points_to};
use self::repoint::repoint;
use crate::common::role_lock;
use crate::common::step_context::StepContext;

/// The maximum backoff between restarts of a receiver that stopped without an error. It is short because commits may be
/// waiting for the receiver's acknowledgements.
pub(super) const STOPPED_RECEIVER_MAX_BACKOFF: Duration = Duration::from_secs(16);
/// The same for a receiver that a full primary has refused. Each restart makes room for it.
const REFUSED_RECEIVER_MAX_BACKOFF: Duration = Duration::from_secs(4);

/// Checks one replica and repoints it if that is necessary and safe (PF-TOP-04).
///
/// GTID containment is checked before and after the receiver is stopped, which closes the race with its source.
/// The relay log is kept. The claim must be free and the primary unchanged; both are read uncached under the replica's
/// role lock.
///
/// Returns `None` if another controller or run holds the claim, or if the primary has changed.
pub async fn converge<P: Ports>(
    ctx: &StepContext<P>,
    known: &Group,
    primary: &SiteSpec,
    replica: &SiteSpec,
) -> Option<ConvergenceResult> {
    let is_free = |group: &Group| claim::holder(group) == Claim::Free && is_current_primary(group, &primary.name);
    match try_converge(ctx, known, primary, replica, &is_free, Urgency::Routine).await {
        Ok(converged) => converged,
        Err(error) => {
            let reason = if error.is_unresponsive() {
                ConvergenceReason::ProbeFailed
            } else {
                ConvergenceReason::MutationFailed
            };
            Some(ConvergenceResult {
                state: ConvergenceState::Pending,
                reason,
                divergent: None,
                detail: Some(error.to_string()),
            })
        }
    }
}

/// Whether the status names this site as the primary and is not merely stale after a failover. A lost primary that has
/// returned would send the replica transactions that the current primary lacks.
pub(super) fn is_current_primary(group: &Group, site: &SiteName) -> bool {
    let seen = fitness::status_of(group, site);
    let moved_since = group.status.last_failover.as_ref().is_some_and(|failover| {
        failover.target != *site && !seen.is_some_and(|seen| history::was_probed_after(group, seen, failover.time))
    });
    group.status.active_site.as_ref() == Some(site) && !moved_since
}

/// Whether a pass waits for the holder of the replica's role lock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Routine,
    /// Clients may be waiting for the replica's acknowledgements.
    AfterPromotion,
}

/// The result of checking a replica, before its role lock is taken.
enum ReplicaCheck {
    /// No change is needed, or none is due yet.
    Done(ConvergenceResult),
    /// The replica must be repointed.
    Repoint(Repoint),
}

/// A replica that must be repointed.
#[derive(Default)]
struct Repoint {
    /// The result of [`count_running_threads`] for the observation that was compared with the primary.
    running_threads: usize,
    /// A problem that repointing may not solve, such as the error of a replica that already points to the primary.
    problem: Option<ConvergenceResult>,
    /// The part of the replica's divergence that does not prevent repointing it.
    harmless: GtidSet,
}

async fn try_converge<P: Ports>(
    ctx: &StepContext<P>,
    known: &Group,
    primary: &SiteSpec,
    replica: &SiteSpec,
    may_act: &(impl Fn(&Group) -> bool + Sync),
    urgency: Urgency,
) -> Result<Option<ConvergenceResult>, DatabaseError> {
    let key = &known.key;
    let mut session = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(known, replica))
        .await?;
    let mut work = match check_replica(ctx, known, primary, may_act, &mut session).await? {
        ReplicaCheck::Done(converged) => {
            ctx.sessions.put(session);
            // During a failover the replica may already have received transactions that the former primary lacks.
            let is_moot = converged.divergent.is_some() && read_group_if_allowed(ctx, key, may_act).await.is_none();
            return Ok(Some(converged).filter(|_| !is_moot));
        }
        ReplicaCheck::Repoint(work) => work,
    };
    if urgency == Urgency::Routine {
        role_lock::wait_for_holder(&mut session, &ctx.clock).await?;
    }
    // Taking the lock kills the session that holds it. That session must not belong to a run whose claim this process
    // has not seen yet.
    if read_group_if_allowed(ctx, key, may_act).await.is_none() {
        ctx.sessions.put(session);
        return Ok(None);
    }
    let (_, observed) = session.acquire_role_lock_and_observe().await?;
    let Some(group) = read_group_if_allowed(ctx, key, may_act).await else {
        return Ok(None);
    };
    // Since the check, another controller has attached the replica or its receiver has connected. Repointing it now
    // would repeat a handshake that commits may be waiting for.
    if count_running_threads(&observed, primary) > work.running_threads {
        ctx.release_role_lock(session).await;
        return Ok(Some(starting()));
    }
    // Errant transactions stay in the status, whatever becomes of the attempt.
    let divergence = work.problem.take_if(|problem| problem.divergent.is_some());
    let result = if let Some(detail) = reason_to_skip(&group, &mut session).await? {
        ctx.release_role_lock(session).await;
        ConvergenceResult {
            state: ConvergenceState::Blocked,
            reason: ConvergenceReason::SourceMismatch,
            divergent: None,
            detail: Some(detail),
        }
    } else if is_receiver_paused(&mut session, &observed, primary).await? {
        // Only the applier can free the space that the receiver needs.
        if observed.channels.iter().any(|channel| !channel.sql_running) {
            session.apply_relay_log(false).await?;
        }
        ctx.release_role_lock(session).await;
        work.problem.unwrap_or_else(paused)
    } else {
        repoint(ctx, &group, primary, session, observed, work).await?
    };
    Ok(divergence.or(Some(result)))
}

/// Why the replica's replication must not be touched, if there is a reason. Call this under the role lock: starting an
/// applier that an administrator stopped before a `DROP TABLE` would destroy the last copy of that table.
pub(super) async fn reason_to_skip(
    group: &Group,
    session: &mut impl DatabaseSession,
) -> Result<Option<String>, DatabaseError> {
    let problems = fitness::recorded_problems(group, &session.address().site);
    if let Some(pause) = fitness::find_problem(&problems, fitness::code::PAUSED) {
        return Ok(Some(pause.message.clone()));
    }
    Ok(fitness::settings::reason_to_skip_channels(
        &session.channel_settings().await?,
    ))
}

async fn check_replica<P: Ports>(
    ctx: &StepContext<P>,
    known: &Group,
    primary: &SiteSpec,
    may_act: &(impl Fn(&Group) -> bool + Sync),
    session: &mut P::Session,
) -> Result<ReplicaCheck, DatabaseError> {
    let (key, mut harmless) = (&known.key, GtidSet::new());
    let mut observed = session.observe().await?;
    if automatic::awaits_clone(known, &session.address().site, &observed, ctx.clock.now()) {
        return Ok(ReplicaCheck::Done(ConvergenceResult {
            reason: ConvergenceReason::Recloning,
            detail: Some("the server is empty, and waits for its clone".to_owned()),
            ..starting()
        }));
    }
    let mut judged = compare_with_primary(ctx, known, primary, session, &observed, &harmless).await?;
    if let Some(divergent) = judged.as_ref().and_then(|done| done.divergent.clone())
        && let Some(group) = read_group_if_allowed(ctx, key, may_act).await
        && let Some(errant) = divergence::find_harmless_divergence(ctx, &group, session, &divergent).await?
    {
        harmless = divergent;
        observed = session.observe().await?;
        judged = compare_with_primary(ctx, known, primary, session, &observed, &harmless).await?;
        let follows = judged
            .as_ref()
            .is_some_and(|done| done.state == ConvergenceState::Converged);
        let site = session.address().site.clone();
        // Reading the binary log may have taken long, so the claim is read again.
        if follows
            && !errant.is_empty()
            && read_group_if_allowed(ctx, key, may_act)
                .await
                .is_some_and(|group| claim::holder(&group) == Claim::Free)
        {
            divergence::inject_empty_transactions(ctx, &group, primary, &site, &errant).await?;
        }
    }
    if let Some(done) = judged {
        if done.reason == ConvergenceReason::GTIDDiverged {
            apply_received(ctx, key, may_act, session).await?;
        }
        let (site, now) = (&session.address().site, ctx.clock.monotonic());
        if let Some(forced) = done.divergent.clone()
            && divergence::is_stranded_spare(&ctx.admissions, known, site, &observed, &forced)
            && (ctx.restarts).try_restart_with_max_backoff(STOPPED_RECEIVER_MAX_BACKOFF, key, site, now)
        {
            return Ok(ReplicaCheck::Repoint(Repoint {
                running_threads: 0,
                problem: Some(done),
                harmless: forced,
            }));
        }
        let remark = if done.state == ConvergenceState::Converged && done.detail.is_none() {
            let (tls, configured) = (session.channel_tls().await?, ctx.sessions.configured_tls());
            tls.and_then(|tls| channel_tls::tls_status_note(&tls, &configured))
        } else {
            None
        };
        return Ok(ReplicaCheck::Done(ConvergenceResult {
            detail: remark.or(done.detail),
            ..done
        }));
    }
    let running_threads = count_running_threads(&observed, primary);
    if !observed.channels.is_empty() {
        // A receiver may have connected or failed during the comparison.
        observed = session.observe().await?;
    }
    let Some(stopped) = stop_reason(&observed, primary) else {
        return Ok(ReplicaCheck::Repoint(Repoint {
            running_threads,
            problem: None,
            harmless,
        }));
    };
    let has_no_error = stopped.reason == ConvergenceReason::SourceMismatch;
    if has_no_error && is_receiver_paused(session, &observed, primary).await? {
        return Ok(ReplicaCheck::Done(paused()));
    }
    // A restart would begin the handshake again. MySQL ends one that takes too long with an error.
    if has_no_error
        && session
            .channel_settings()
            .await?
            .iter()
            .any(|channel| channel.connecting)
    {
        return Ok(ReplicaCheck::Done(stopped));
    }
    let (site, now) = (&session.address().site, ctx.clock.monotonic());
    let begins = if observed.channels.first().map(ReceiverFault::of) == Some(ReceiverFault::SourceFull) {
        ctx.restarts
            .try_restart_with_max_backoff(REFUSED_RECEIVER_MAX_BACKOFF, key, site, now)
    } else if has_no_error {
        ctx.restarts
            .try_restart_with_max_backoff(STOPPED_RECEIVER_MAX_BACKOFF, key, site, now)
    } else {
        ctx.restarts.try_restart(key, site, now)
    };
    Ok(if begins {
        ReplicaCheck::Repoint(Repoint {
            running_threads,
            problem: Some(stopped),
            harmless,
        })
    } else {
        ReplicaCheck::Done(stopped)
    })
}

/// How many of the receiver and the applier run on a channel that points to the primary.
fn count_running_threads(replica: &ServerObservation, primary: &SiteSpec) -> usize {
    let channel = replica.channels.first().filter(|channel| points_to(channel, primary));
    channel.map_or(0, |channel| {
        usize::from(channel.io_running) + usize::from(channel.sql_running)
    })
}

/// Whether the sidecar has stopped a receiver that points to the primary, because relay logs fill the replica's volume.
async fn is_receiver_paused(
    session: &mut impl DatabaseSession,
    replica: &ServerObservation,
    primary: &SiteSpec,
) -> Result<bool, DatabaseError> {
    let is_stopped = |channel: &Channel| !channel.io_running && points_to(channel, primary);
    Ok(replica.channels.iter().any(is_stopped)
        && (session.channel_settings().await?.iter()).any(|channel| channel.is_receiver_paused))
}

fn paused() -> ConvergenceResult {
    ConvergenceResult {
        detail: Some("the receiver is stopped until the applier has freed space on the volume".to_owned()),
        ..starting()
    }
}

fn starting() -> ConvergenceResult {
    ConvergenceResult {
        state: ConvergenceState::Pending,
        reason: ConvergenceReason::SourceMismatch,
        divergent: None,
        detail: Some("repointed to the primary; the replication threads are starting".to_owned()),
    }
}

/// Why a replica that points to this primary is not replicating, other than threads that were never started. The
/// problem is reported for as long as it recurs, even while the threads are being restarted, because a restart clears
/// the error and resets a receiver that is connecting.
fn stop_reason(replica: &ServerObservation, primary: &SiteSpec) -> Option<ConvergenceResult> {
    let channel = replica.channels.first()?;
    let (reason, detail) = match channel.sql_error.as_ref().or(channel.io_error.as_ref()) {
        Some(error) => (
            ConvergenceReason::MutationFailed,
            format!("replication stopped with an error and is being restarted with backoff: {error}"),
        ),
        None if channel.sql_running && !channel.io_running => (
            ConvergenceReason::SourceMismatch,
            "repointed to the primary; the receiver thread has not connected yet".to_owned(),
        ),
        None => return None,
    };
    points_to(channel, primary).then_some(ConvergenceResult {
        state: ConvergenceState::Pending,
        reason,
        divergent: None,
        detail: Some(detail),
    })
}

/// Makes a diverged replica apply the transactions it has received. Its relay log does not survive a server restart,
/// and no other site may have them (X-LAST-01).
async fn apply_received<P: Ports>(
    ctx: &StepContext<P>,
    key: &GroupKey,
    may_act: &(impl Fn(&Group) -> bool + Sync),
    session: &mut P::Session,
) -> Result<(), DatabaseError> {
    let has_unapplied = |seen: &ServerObservation| {
        let is_stopped = |channel: &Channel| !channel.sql_running && channel.sql_error.is_none();
        !has_applied_all(seen) && seen.channels.iter().any(is_stopped)
    };
    if !has_unapplied(&session.observe().await?) || read_group_if_allowed(ctx, key, may_act).await.is_none() {
        return Ok(());
    }
    session.acquire_role_lock().await?;
    if let Some(group) = read_group_if_allowed(ctx, key, may_act).await
        && reason_to_skip(&group, session).await?.is_none()
        && has_unapplied(&session.observe().await?)
    {
        tracing::warn!(group = %key, site = %session.address().site, "applying the relay log so that a restart cannot lose transactions that only this site received");
        session.apply_relay_log(false).await?;
    }
    session.release_role_lock().await
}

/// Reads the group and returns it if `may_act` allows changes.
async fn read_group_if_allowed<P: Ports>(
    ctx: &StepContext<P>,
    key: &GroupKey,
    may_act: &(impl Fn(&Group) -> bool + Sync),
) -> Option<Group> {
    match ctx.store.get(key).await {
        Ok(group) => may_act(&group).then_some(group),
        Err(error) => {
            tracing::debug!(group = %key, %error, "cannot read the claim; leaving the replica unchanged");
            None
        }
    }
}
