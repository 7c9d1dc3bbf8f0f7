//! Moving a live cache to the site of the primary: after an emergency failover, or when a planned one left it behind (PF-TOP-08).

use std::time::Duration;

use bloodraven_types::{ConfigDuration, SiteName, StepState, Timestamp};

use super::plan::{Anomaly, CacheAction, CachePlan, CacheTopology, is_ready_replica};
use super::view::View;
use crate::deadlines;

/// The least time between two attempts. Dragonfly may go on with a takeover for 10 s beyond its timeout (report B64).
const FIRST_RETRY: Duration = Duration::from_secs(20);
/// The most time between two attempts.
const LAST_RETRY: Duration = Duration::from_secs(3600);
/// The timeout of a repeated attempt. The cache refuses commands meanwhile, so it is still short.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// A takeover's timeout in whole seconds, as Dragonfly takes it: `wanted`, up to `maxSyncWait` (PF-DFY-03).
pub(crate) fn timeout_seconds(wanted: Duration, max_sync_wait: ConfigDuration) -> u64 {
    let timeout = wanted.min(max_sync_wait.get());
    timeout.as_secs() + u64::from(timeout.subsec_nanos() > 0)
}

/// The takeover by the cache at the primary's site, once that has been ready for `failureThreshold` looks.
pub(super) fn move_to_primary(
    topology: &mut CacheTopology,
    view: &View<'_>,
    master: &SiteName,
    plan: &mut CachePlan,
) -> Option<CacheAction> {
    let group = view.group;
    let primary = group.status.active_site.as_ref().filter(|active| *active != master);
    let replica = primary.and_then(|site| Some((site, view.report(site)?)));
    let Some((target, replica)) = replica.filter(|(_, seen)| is_ready_replica(seen)) else {
        topology.ended(Anomaly::Apart, master);
        return None;
    };
    let failed = unconfirmed_attempt(view, target);
    if let Some(retry) = failed.map(|at| retry_time(view, at)).filter(|retry| view.now < *retry) {
        plan.status.message = format!(
            "the master is at \"{master}\" and the primary at \"{target}\"; the takeover failed and is tried again at {}",
            retry.whole_seconds()
        );
        return None;
    }
    plan.status.message = format!("the cache of \"{target}\" is to take over, since the primary is there");
    if topology.lasted(Anomaly::Apart, master) < group.spec.failure_threshold {
        return None;
    }
    topology.ended(Anomaly::Apart, master);
    let wanted = failed.map_or(deadlines::CACHE_TAKEOVER, |_| RETRY_TIMEOUT);
    Some(CacheAction::TakeOver {
        source: master.clone(),
        target: target.clone(),
        method: replica.engine.takeover_method(),
        timeout_seconds: timeout_seconds(wanted, group.spec.dragonfly.as_ref()?.planned_failover.max_sync_wait),
    })
}

/// When `target` was last asked to take over, if that attempt was not confirmed.
pub(super) fn unconfirmed_attempt(view: &View<'_>, target: &SiteName) -> Option<Timestamp> {
    let run = view.group.run().filter(|run| run.target_site == *target);
    let of_run = run.and_then(|run| run.dragonfly.as_ref()?.takeover.as_ref());
    let promotion = view.known.promotion.as_ref().filter(|one| one.target == *target);
    let attempts = [
        of_run.map(|one| (one.intent_time, one.state)),
        promotion.map(|one| (one.intent_time, one.state)),
    ];
    let (time, state) = attempts.into_iter().flatten().max_by_key(|(time, _)| *time)?;
    (state != StepState::Succeeded).then_some(time)
}

/// Each failed attempt interrupts the cache's clients, so the time since the failover doubles from one attempt to the next.
fn retry_time(view: &View<'_>, attempt: Timestamp) -> Timestamp {
    let failover = view.group.status.last_failover.as_ref();
    let elapsed = failover.map_or(Duration::ZERO, |record| attempt.since(record.time));
    attempt.after(elapsed.clamp(FIRST_RETRY, LAST_RETRY))
}
