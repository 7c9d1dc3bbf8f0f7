//! Executes and reports the orders of [`bloodraven_health::kills`]. No other controller code kills a client's session,
//! except by taking over the role lock.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_health::kills::{self, KillOrder, Obstacle, Suspects};
use bloodraven_ports::{
    ApplicationSession, BlockingSession, Clock, DatabaseError, DatabaseSession, GroupStore, KillResult, KillScope,
    LockWait, Ports,
};
use bloodraven_types::session::NamedSession;
use bloodraven_types::{EventReason, Group};

use crate::common::step_context::StepContext;

/// How often killed sessions are checked until they are gone.
pub(crate) const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The kills of one step on one server. A session that is slow to exit is reported only once.
#[derive(Debug, Default)]
pub(crate) struct Kills {
    pub(crate) killed: Vec<NamedSession>,
    /// The sessions that survived the latest order because they belong to administrators.
    pub(crate) protected: Vec<NamedSession>,
}

impl Kills {
    /// Kills the suspects that the policy selects. Returns advice if only sessions remain that should be killed but
    /// cannot be.
    pub(crate) async fn remove<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        session: &mut P::Session,
        obstacle: &mut Obstacle,
        suspects: Suspects,
    ) -> Result<Option<String>, DatabaseError> {
        let Some(order) = obstacle.decide(suspects, ctx.clock.monotonic()) else {
            return Ok(None);
        };
        let mut denied = session.kill_all(&order.sessions, KillScope::Applications).await?;
        if order.includes_administrators && !denied.is_empty() {
            let mut administrators = order.sessions.clone();
            administrators.retain(|one| denied.contains(&one.id));
            denied = session.kill_all(&administrators, KillScope::Administrators).await?;
        }
        let (protected, mut killed): (Vec<_>, Vec<_>) =
            order.sessions.into_iter().partition(|one| denied.contains(&one.id));
        let advice =
            kills::describe_protected(&protected).filter(|_| order.includes_administrators && killed.is_empty());
        self.protected = protected;

        killed.retain(|one| self.killed.iter().all(|known| known.id != one.id));
        let site = session.address().site.clone();
        for one in &killed {
            tracing::warn!(group = %group.key, %site, session = one.id, user = one.user, what = one.what, "killed a session that {}", order.reason.offence().unwrap_or_default());
        }
        if let Some(message) = kills::event_message(order.reason, &site, &killed) {
            ctx.store.emit_event(group, EventReason::SessionsKilled, &message).await;
        }
        self.killed.append(&mut killed);
        Ok(advice)
    }
}

/// Kills these sessions of a fenced server and lists the remaining ones, in one round trip.
pub(crate) async fn drain(
    session: &mut impl DatabaseSession,
    applications: &[ApplicationSession],
) -> Result<KillResult, DatabaseError> {
    let order = KillOrder::drain(applications.iter().map(NamedSession::from).collect());
    session.kill_all_and_list(&order.sessions).await
}

/// Kills a fenced server's current application sessions, because a connection pool that keeps them would keep trying to
/// write there (report B68). Waits up to `limit` for them to exit, and returns how many did. Later sessions are kept.
pub(crate) async fn drain_current_sessions(
    clock: &impl Clock,
    session: &mut impl DatabaseSession,
    limit: Duration,
) -> Result<u32, DatabaseError> {
    let end = clock.monotonic() + limit;
    let mut left = session.application_sessions().await?;
    let mut count = 0;
    while !left.is_empty() && clock.monotonic() < end {
        let KillResult { denied, remaining } = drain(session, &left).await?;
        let remaining: BTreeSet<u64> = remaining.iter().map(|one| one.id).collect();
        left.retain(|one| !denied.contains(&one.id));
        count += left.extract_if(.., |one| !remaining.contains(&one.id)).count();
        if !left.is_empty() {
            clock.sleep(EXIT_POLL_INTERVAL).await;
        }
    }
    let site = &session.address().site;
    if !left.is_empty() {
        tracing::warn!(%site, left = left.len(), "post-fence application connection drain timed out");
    } else if count > 0 {
        tracing::info!(%site, count, "post-fence application connection drain complete");
    }
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}

/// The sessions that hold, or may hold, the lock that a statement waits for.
pub(crate) fn lock_holders(wait: &LockWait) -> Suspects {
    Suspects {
        sessions: wait.holders.iter().map(NamedSession::from).collect(),
        is_proven: wait.are_holders_known,
    }
}

pub(crate) fn known_blockers(blockers: &[BlockingSession]) -> Suspects {
    Suspects::proven(blockers.iter().map(|blocker| NamedSession {
        id: blocker.id,
        user: blocker.user.clone(),
        what: blocker.what.clone(),
    }))
}
