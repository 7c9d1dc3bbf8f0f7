//! Removes the locks that keep an emergency failover from running or stopping a replication applier, such as those of a
//! dump or a backup. Their sessions are readers, so no data is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_health::kills::{ESCALATION_DELAY, KillReason, Obstacle, Suspects};
use bloodraven_ports::{BlockerKind, Clock, DatabaseError, DatabaseSession, Locked, Ports};
use bloodraven_types::session::NamedSession;
use bloodraven_types::{Group, SiteName};

use crate::common::kills::{self, EXIT_POLL_INTERVAL, Kills};
use crate::common::step_context::StepContext;

/// How long after its grace period a lock should be gone, even if it takes several polls to find its holder.
const REMOVAL_TIMEOUT: Duration = ESCALATION_DELAY.saturating_mul(5);

/// Tracks blocked appliers and the sessions that were killed to unblock them.
#[derive(Default)]
pub(crate) struct ApplierLocks {
    obstacles: BTreeMap<SiteName, Obstacle>,
    kills: BTreeMap<SiteName, Kills>,
}

/// An operation that stops an applier.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ApplierChange {
    Stop,
    /// Restarts the applier without its replication delay.
    DropDelay,
}

impl ApplierLocks {
    pub(crate) fn killed_sessions(&self) -> Vec<NamedSession> {
        let sessions = self.kills.iter().flat_map(|(site, kills)| {
            kills.killed.iter().map(move |session| NamedSession {
                what: format!("on \"{site}\", {}", session.what),
                ..session.clone()
            })
        });
        sessions.collect()
    }

    /// Whether an applier waits for a lock that is about to be removed, so that its lack of progress means nothing.
    pub(crate) fn is_removal_pending(&self, now: Duration) -> bool {
        let mut obstacles = self.obstacles.values();
        obstacles.any(|obstacle| now < obstacle.grace_end() + REMOVAL_TIMEOUT)
    }

    /// Kills the sessions that have blocked the applier for `fenceGrace`. Returns a message for the administrator if
    /// only sessions remain that the controllers' account may not kill.
    pub(crate) async fn kill_blockers<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        session: &mut P::Session,
    ) -> Result<Option<String>, DatabaseError> {
        let site = session.address().site.clone();
        let Some(wait) = session.blocked_applier().await? else {
            self.obstacles.remove(&site);
            return Ok(None);
        };
        let obstacle = self.obstacles.entry(site.clone()).or_insert_with(|| {
            tracing::info!(group = %group.key, %site, state = wait.state, "the replication applier waits for a lock");
            let grace = group.spec.planned_failover.fence_grace.get();
            Obstacle::new(KillReason::BlocksApplier, ctx.clock.monotonic() + grace)
        });
        let kills = self.kills.entry(site.clone()).or_default();
        let advice = kills
            .remove(ctx, group, session, obstacle, kills::lock_holders(&wait))
            .await?;
        Ok(advice.map(|advice| {
            format!(
                "the applier of \"{site}\" is blocked in state {:?}, and {advice}",
                wait.state
            )
        }))
    }
}

/// Makes the change, and kills the sessions that prevent it. An applier that waits for a lock does not stop, and under
/// `LOCK INSTANCE FOR BACKUP` the server refuses to stop it. Either would extend the write outage by the length of the
/// backup.
pub(crate) async fn force_change<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut Locked<P::Session>,
    change: ApplierChange,
) -> Result<(), DatabaseError> {
    let mut locks = ApplierLocks::default();
    while locks.kill_blockers(ctx, group, session).await?.is_none() && locks.is_removal_pending(ctx.clock.monotonic()) {
        ctx.clock.sleep(EXIT_POLL_INTERVAL).await;
    }
    let mut obstacle = Obstacle::new(KillReason::BlocksPromotion, ctx.clock.monotonic());
    let mut kills = Kills::default();
    loop {
        let outcome = match change {
            ApplierChange::Stop => session.stop_replica().await,
            ApplierChange::DropDelay => session.apply_relay_log(true).await,
        };
        let is_locked = outcome.as_ref().is_err_and(DatabaseError::is_locked_for_backup);
        if !is_locked || ctx.clock.monotonic() >= obstacle.grace_end() + REMOVAL_TIMEOUT {
            return outcome;
        }
        let suspects = backup_lock_holders(&mut **session).await?;
        if let Some(detail) = kills.remove(ctx, group, session, &mut obstacle, suspects).await? {
            tracing::warn!(group = %group.key, site = %session.address().site, detail, "a backup lock blocks the emergency failover");
            return outcome;
        }
        ctx.clock.sleep(EXIT_POLL_INTERVAL).await;
    }
}

/// Starts applying the relay log, without the replication delay if `drop_delay` is set.
pub(crate) async fn apply_relay_log<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut Locked<P::Session>,
    drop_delay: bool,
) -> Result<(), DatabaseError> {
    if drop_delay {
        force_change(ctx, group, session, ApplierChange::DropDelay).await
    } else {
        session.apply_relay_log(false).await
    }
}

async fn backup_lock_holders(session: &mut impl DatabaseSession) -> Result<Suspects, DatabaseError> {
    let mut examined = session.examine().await?;
    if examined.sees_locks {
        examined
            .blockers
            .retain(|blocker| blocker.kind == BlockerKind::BackupLock);
        return Ok(kills::known_blockers(&examined.blockers));
    }
    let applications = session.application_sessions().await?;
    Ok(Suspects {
        sessions: applications.iter().map(NamedSession::from).collect(),
        is_proven: false,
    })
}
