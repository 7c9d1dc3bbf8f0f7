//! Moves a running cache master to the primary's site, after an emergency failover or a planned failover that did not
//! move it (PF-TOP-08), and away from a site whose cache is about to be restarted.

use std::time::Duration;

use bloodraven_group::{deadlines, primary};
use bloodraven_types::annotation::VACATE_CACHE;
use bloodraven_types::cache::CacheRole;
use bloodraven_types::{ConfigDuration, Group, SiteName, StepState, Timestamp, expiring};

use super::plan::{Anomaly, CacheAction, CachePlan, CacheTopology, is_ready_replica};
use super::view::View;

/// The minimum delay between attempts. Dragonfly may continue a takeover for 10 s past its timeout (report B64).
const MIN_RETRY_DELAY: Duration = Duration::from_secs(20);
/// The maximum delay between attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);
/// The timeout of a retry. It stays short because the cache rejects commands during a takeover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The takeover timeout in whole seconds, as Dragonfly requires: `wanted`, capped at `maxSyncWait` (PF-DFY-03).
pub fn timeout_seconds(wanted: Duration, max_sync_wait: ConfigDuration) -> u64 {
    let timeout = wanted.min(max_sync_wait.get());
    timeout.as_secs() + u64::from(timeout.subsec_nanos() > 0)
}

/// Whether the master is kept away from the site at this time.
pub fn is_vacated(group: &Group, site: &SiteName, time: Timestamp) -> bool {
    expiring::is_requested(group, VACATE_CACHE, site, time)
}

/// Plans a takeover by the cache at the primary's site, once that cache has been ready for `failureThreshold` polls. A donor has
/// no clients to interrupt, so any candidate takes over from it as soon as possible. Any candidate also relieves a vacated site.
pub(super) fn plan_takeover(
    topology: &mut CacheTopology,
    view: &View<'_>,
    master: &SiteName,
    plan: &mut CachePlan,
) -> Option<CacheAction> {
    let group = view.group;
    let (leading, is_donor) = (view.report(master)?, view.is_donor(master));
    let is_primary = |site: &SiteName| primary::observed(group) == Some(site);
    let must_leave = is_donor || is_vacated(group, master, view.now);
    let ready = view.responding_caches().filter(|(site, seen)| {
        (is_primary(site) || (must_leave && view.is_promotable(site)))
            && (is_donor || !is_vacated(group, site, view.now))
            && is_ready_replica(seen)
            && seen.replication_id == leading.replication_id
    });
    let Some((target, replica)) = ready.max_by_key(|(site, _)| is_primary(site)) else {
        topology.clear_anomaly(Anomaly::MasterNotAtPrimary, master);
        return None;
    };
    let failed = unconfirmed_attempt_time(view, target);
    let retry = failed.map(|at| {
        if must_leave {
            at.after(MIN_RETRY_DELAY)
        } else {
            retry_time(view, at)
        }
    });
    if let Some(retry) = retry.filter(|retry| view.now < *retry) {
        plan.status.message = format!(
            "the master is at \"{master}\" but should be at \"{target}\"; the takeover failed and will be retried at {}",
            retry.whole_seconds()
        );
        return None;
    }
    plan.status.message = if is_donor {
        format!("moving the cache master from the donor \"{master}\" to \"{target}\"")
    } else if must_leave {
        format!("moving the cache master to \"{target}\", so that the cache at \"{master}\" can be restarted")
    } else {
        format!("moving the cache master to \"{target}\", the site of the MySQL primary")
    };
    // Valkey refuses a takeover until the master, too, lists the replica as online.
    let are_all_online = matches!(&leading.role, CacheRole::Master { replicas } if !replicas.is_empty() && replicas.iter().all(|replica| replica.online));
    if topology.count_anomaly(Anomaly::MasterNotAtPrimary, master) < group.spec.failure_threshold
        && !(is_donor && are_all_online)
    {
        return None;
    }
    topology.clear_anomaly(Anomaly::MasterNotAtPrimary, master);
    let wanted = failed.map_or(deadlines::CACHE_TAKEOVER_TIMEOUT, |_| RETRY_TIMEOUT);
    Some(CacheAction::TakeOver {
        source: master.clone(),
        target: target.clone(),
        method: replica.engine.takeover_method(),
        timeout_seconds: timeout_seconds(wanted, group.spec.dragonfly.as_ref()?.planned_failover.max_sync_wait),
    })
}

/// The time of the last takeover attempt by `target`, if that attempt was not confirmed.
pub(super) fn unconfirmed_attempt_time(view: &View<'_>, target: &SiteName) -> Option<Timestamp> {
    let run = view.group.run().filter(|run| run.target_site == *target);
    let of_run = run.and_then(|run| run.dragonfly.as_ref()?.takeover.as_ref());
    let promotion = view
        .recorded_status
        .promotion
        .as_ref()
        .filter(|one| one.target == *target);
    let attempts = [
        of_run.map(|one| (one.intent_time, one.state)),
        promotion.map(|one| (one.intent_time, one.state)),
    ];
    let (time, state) = attempts.into_iter().flatten().max_by_key(|(time, _)| *time)?;
    (state != StepState::Succeeded).then_some(time)
}

/// Each failed attempt interrupts the cache's clients, so retries back off: the time since the primary or the master last
/// moved doubles with each one.
fn retry_time(view: &View<'_>, attempt: Timestamp) -> Timestamp {
    let failover = view.group.status.last_failover.as_ref();
    let moved = failover
        .map(|record| record.time)
        .max(view.recorded_status.last_promotion_time);
    let elapsed = moved.map_or(Duration::ZERO, |moved| attempt.since(moved));
    attempt.after(elapsed.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY))
}
