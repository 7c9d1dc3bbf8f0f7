//! Decides when the admission controller requests a planned failover itself: the primary's pod is terminating, or a
//! scheduled failover is due. Both write the same annotation as an administrator, so every other rule applies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_cache_topology::is_vacated;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::primary;
use bloodraven_group::view::recorded::status_of;
use bloodraven_health::status::availability;
use bloodraven_types::annotation::{
    CANCEL, PLANNED_FAILOVER, PlannedFailoverRequest, SCHEDULED_FAILOVER, TERMINATING_PRIMARY, TERMINATING_SITES,
    VACATE_CACHE,
};
use bloodraven_types::scheduled_failover::ScheduledFailover;
use bloodraven_types::{
    ConfigDuration, Group, Outcome, Phase, RunId, SiteName, SiteRole, Timestamp, WaitReason, expiring,
};

use super::termination::{HANDOVER_TIMEOUT, RETURN_TIMEOUT, TARGET_LOCK_TIMEOUT, stopped_with_only_copy};
use super::{Refusal, validate};

/// How late a scheduled failover may be requested. Later, the maintenance window has probably closed.
pub const MAX_SCHEDULE_DELAY: Duration = Duration::from_secs(10 * 60);

/// The longest catch-up after the fence of a terminating primary. The run must be able to roll back before the preStop
/// hook gives up.
const HANDOVER_MAX_LAG_WAIT: ConfigDuration = ConfigDuration::seconds(20);

/// How long a handover waits in admission before another candidate is tried. Several attempts fit into the preStop
/// hook's timeout.
pub const HANDOVER_ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the cache master stays away from a terminating pod. It covers that pod's hook and shutdown.
const CACHE_VACATE_PERIOD: Duration = Duration::from_secs(60);

/// One conditional write of a group's annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trigger {
    /// The new values. `None` removes an annotation.
    pub changes: BTreeMap<String, Option<String>>,
    /// Why a schedule was dropped, for an Event.
    pub rejection: Option<String>,
}

impl Trigger {
    /// The request that this write makes, if any.
    pub fn request(&self) -> Option<&str> {
        self.changes.get(PLANNED_FAILOVER)?.as_deref()
    }

    fn with(mut self, key: &str, value: Option<String>) -> Self {
        self.changes.insert(key.to_owned(), value);
        self
    }
}

/// A primary that has stopped, but keeps its mark because the emergency failover should [wait for it](stopped_with_only_copy).
fn awaited_primary<'a>(group: &'a Group, terminating: &BTreeSet<SiteName>, now: Timestamp) -> Option<&'a SiteName> {
    let site = stopped_with_only_copy(group)?;
    match group.status.emergency.as_deref().filter(|run| run.is_live()) {
        Some(run) => run.source_site.as_ref() == Some(site) && now < run.start_time.after(RETURN_TIMEOUT),
        None => terminating.contains(site) && primary::published(group).is_none(),
    }
    .then_some(site)
}

/// Returns the request to move the cache master, if its pod is among the terminating ones. That pod's `preStop` hook waits for it.
pub fn for_cache_termination(group: &Group, terminating: &BTreeSet<SiteName>, now: Timestamp) -> Option<Trigger> {
    let master = group.status.dragonfly.as_deref()?.active_site.as_ref()?;
    // A planned failover moves the cache itself, and a snapshot upgrade restarts the master on purpose.
    let is_due = terminating.contains(master) && claim::holder(group) == Claim::Free && !is_vacated(group, master, now);
    is_due.then(|| {
        Trigger::default().with(
            VACATE_CACHE,
            Some(expiring::request(master, now.after(CACHE_VACATE_PERIOD))),
        )
    })
}

/// Returns the write that is due, given the sites whose MySQL pods are terminating.
pub fn for_termination(group: &Group, terminating: &BTreeSet<SiteName>, now: Timestamp) -> Option<Trigger> {
    // A write now would conflict with the run's own writes, and prolong its write outage.
    if matches!(claim::holder(group), Claim::Planned { .. }) {
        return None;
    }
    // If every candidate is terminating, the whole group is being stopped.
    let mut sites = group.spec.sites.iter();
    let has_successor = sites.any(|site| site.role == SiteRole::PrimaryCandidate && !terminating.contains(&site.name));
    let source = primary::published(group).filter(|primary| has_successor && terminating.contains(primary));
    let mut trigger = Trigger::default();
    let marked = source.or_else(|| awaited_primary(group, terminating, now));
    if group.annotation(TERMINATING_PRIMARY) != marked.map(SiteName::as_str) {
        trigger = trigger.with(TERMINATING_PRIMARY, marked.map(SiteName::to_string));
    }
    let names: Vec<&str> = terminating.iter().map(SiteName::as_str).collect();
    let names = Some(names.join(",")).filter(|names| !names.is_empty() && group.spec.wait_count().is_some());
    if group.annotation(TERMINATING_SITES) != names.as_deref() {
        trigger = trigger.with(TERMINATING_SITES, names);
    }
    if source.is_some()
        && can_request(group)
        && let Some(target) = handover_target(group, terminating, now)
    {
        // The shutdown would kill the blocking sessions anyway.
        let request = PlannedFailoverRequest {
            target: target.clone(),
            max_lag_wait: Some(group.spec.planned_failover.max_lag_wait.min(HANDOVER_MAX_LAG_WAIT)),
            expect: source.cloned(),
            end_blockers: true,
        };
        trigger = trigger.with(PLANNED_FAILOVER, Some(request.to_string()));
    }
    if let Some(run_id) = source.and_then(|_| obstructing_run(group, terminating, now)) {
        trigger = trigger.with(CANCEL, Some(run_id.to_string()));
    }
    (!trigger.changes.is_empty()).then_some(trigger)
}

/// A run that could wait in admission for longer than the primary keeps running, and has not been canceled yet.
fn obstructing_run(group: &Group, terminating: &BTreeSet<SiteName>, now: Timestamp) -> Option<RunId> {
    let run = claim::live_run(group).filter(|run| run.phase == Phase::Admitting)?;
    let mut candidates = availability::ranked_candidates(group);
    candidates.retain(|site| !terminating.contains(site));
    // A new run measures the lag from the start, so alternating between equally slow candidates would never end.
    let lag = |site| {
        status_of(group, site)
            .and_then(|status| status.seconds_behind_source)
            .unwrap_or(u64::MAX)
    };
    let is_lagging = run.admission.wait_reason == Some(WaitReason::TargetLagging);
    let may_be_faster = |site| !is_lagging || lag(site) <= lag(&run.target_site) / 2;
    let has_alternative = candidates
        .iter()
        .any(|&site| *site != run.target_site && may_be_faster(site));
    // If backups lock every candidate, one of them must be waited for until its backup is killed.
    let is_locked = run.admission.wait_reason == Some(WaitReason::FenceWouldBlock);
    let timeout = if is_locked && candidates.last() == Some(&&run.target_site) {
        TARGET_LOCK_TIMEOUT + HANDOVER_ADMISSION_TIMEOUT
    } else {
        HANDOVER_ADMISSION_TIMEOUT
    };
    let is_overdue = has_alternative && now.since(run.start_time) >= timeout;
    let waits_in_vain = run.admission.wait_reason.is_some() && (is_overdue || !run.settings.end_blockers);
    let is_canceled = group.annotation(CANCEL) == Some(run.run_id.to_string().as_str());
    ((waits_in_vain || terminating.contains(&run.target_site)) && !is_canceled).then_some(run.run_id)
}

/// The best candidate that keeps running. After a run has just failed, the one that follows its target, so that the
/// retries reach every candidate.
fn handover_target<'a>(group: &'a Group, terminating: &BTreeSet<SiteName>, now: Timestamp) -> Option<&'a SiteName> {
    let failed = group.run().filter(|run| {
        let result = run.result.as_ref();
        result.is_some_and(|result| {
            result.outcome != Outcome::Succeeded && now.since(result.completion_time) < HANDOVER_TIMEOUT
        })
    });
    let mut candidates = availability::ranked_candidates(group);
    candidates.retain(|site| !terminating.contains(site));
    let tried = failed.and_then(|run| candidates.iter().position(|site| **site == run.target_site));
    candidates.into_iter().cycle().nth(tried.map_or(0, |index| index + 1))
}

/// Returns the write that the group's schedule needs at `now`. Removing the schedule and adding the request is one
/// write, so a schedule takes effect at most once.
pub fn for_schedule(group: &Group, now: Timestamp) -> Option<Trigger> {
    let removal = || Trigger::default().with(SCHEDULED_FAILOVER, None);
    let reject = |message| {
        Some(Trigger {
            rejection: Some(message),
            ..removal()
        })
    };
    let schedule = match ScheduledFailover::parse(group.annotation(SCHEDULED_FAILOVER)?) {
        Ok(schedule) if now < schedule.time => return None,
        Ok(schedule) => schedule,
        Err(error) => return reject(format!("scheduled failover refused: {error}")),
    };
    if now.since(schedule.time) > MAX_SCHEDULE_DELAY {
        return reject(format!(
            "the failover scheduled {schedule} was dropped: it could not be requested within {} minutes, because of \
             a cooldown, a hold, another failover, the lack of a candidate or an outage of the admission controller",
            MAX_SCHEDULE_DELAY.as_secs() / 60
        ));
    }
    let best = || availability::ranked_candidates(group).first().copied();
    let target = schedule.site.as_ref().or_else(best).filter(|_| can_request(group))?;
    // A deferred request would have no time limit, and a refused one would be lost.
    if matches!(validate(group, target, now), Err(Refusal::Cooldown { .. })) {
        return None;
    }
    let request = schedule.to_request(target.clone());
    Some(removal().with(PLANNED_FAILOVER, Some(request.to_string())))
}

/// Whether the primary is settled, and a new request would neither overwrite another one nor be ignored.
fn can_request(group: &Group) -> bool {
    let primary = primary::published(group);
    primary.is_some()
        && primary == primary::observed(group)
        && group.annotation(PLANNED_FAILOVER).is_none()
        && claim::live_run(group).is_none()
        && !matches!(claim::holder(group), Claim::Held { .. })
}
