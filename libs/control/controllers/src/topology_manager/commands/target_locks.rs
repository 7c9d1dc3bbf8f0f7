//! Kills a backup or a dump on the only site that can take over from a terminating primary.

use bloodraven_failover::planned::termination::target_locks_to_kill;
use bloodraven_group::ownership::claim;
use bloodraven_health::kills::{KillReason, Obstacle, Suspects};
use bloodraven_ports::{Clock, DatabaseError, GroupStore, Ports, ServerAddress};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::preflight::Finding;
use bloodraven_types::session::NamedSession;
use bloodraven_types::{Group, SiteSpec};

use crate::common::kills::Kills;
use crate::common::step_context::{ReceivedCommand, StepContext};

/// Kills the sessions that [`target_locks_to_kill`] selects. A session that survives stays in the run's wait reason.
pub(super) async fn kill_for_handover<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<ProbeGrant>,
    group: &Group,
    findings: &[Finding],
) {
    if target_locks_to_kill(group, findings, ctx.clock.now()).is_empty() {
        return;
    }
    // The run may have been canceled in favour of another candidate since the group was read.
    let Ok(group) = ctx.store.get(&group.key).await else {
        return;
    };
    let now = ctx.clock.now();
    if claim::check_live(&group, &given.about, Some(given.command.deadline), now).is_ok()
        && let Some(target) = group.site(&given.command.target)
        && let Err(error) = kill_holders(ctx, &group, target, &target_locks_to_kill(&group, findings, now)).await
    {
        tracing::debug!(%error, "could not kill a session that holds a lock on the target");
    }
}

async fn kill_holders<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    target: &SiteSpec,
    locks: &[&Finding],
) -> Result<(), DatabaseError> {
    let mut session = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(group, target))
        .await?;
    let suspects = Suspects::proven(locks.iter().filter_map(|lock| {
        Some(NamedSession {
            id: lock.session?,
            user: lock.user.clone()?,
            what: lock.detail.clone(),
        })
    }));
    // The run has already waited for these locks.
    let mut obstacle = Obstacle::new(KillReason::BlocksHandover, ctx.clock.monotonic());
    Kills::default()
        .remove(ctx, group, &mut session, &mut obstacle, suspects)
        .await?;
    ctx.sessions.put(session);
    Ok(())
}
