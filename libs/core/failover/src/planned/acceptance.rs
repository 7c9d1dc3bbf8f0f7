//! Creates the initial record and settings of a run, and checks the failover cooldown.

use bloodraven_group::deadlines::{self, MAX_HOST_CLOCK_SKEW};
use bloodraven_group::primary::is_primary_terminating;
use bloodraven_group::{history, standby};
use bloodraven_types::annotation::{PlannedFailoverRequest, ROLLING_OUT};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::record::{Admission, DragonflySettings, PlannedFailover, Settings};
use bloodraven_types::{EmergencyFailover, Group, Phase, Reason, Revision, RunId, Timestamp, expiring};

use super::refusal::Refusal;
use super::termination::limit_cache_wait;

/// Creates the initial record of a run, with its id and a snapshot of its settings. The run holds no claim yet.
pub(super) fn new_run(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    now: Timestamp,
) -> PlannedFailover {
    PlannedFailover {
        run_id,
        revision: Revision::default(),
        phase: Phase::Admitting,
        target_site: request.target.clone(),
        source_site: None,
        settings: effective_settings(group, request),
        start_time: now,
        claim_time: None,
        claim_baseline: None,
        admission: Admission {
            deadline_time: Some(now.after(deadlines::ADMISSION_TIMEOUT)),
            ..Admission::default()
        },
        fence: None,
        drain: None,
        lag_wait: None,
        dragonfly: None,
        promotion: None,
        dns: None,
        rollback: None,
        write_outage: None,
        result: None,
        message: String::new(),
    }
}

/// Returns the effective settings for a run that is accepted now (PF-SET-02).
pub(super) fn effective_settings(group: &Group, request: &PlannedFailoverRequest) -> Settings {
    let spec = &group.spec.planned_failover;
    let dragonfly = group.spec.dragonfly.as_ref().filter(|dragonfly| dragonfly.enabled);
    Settings {
        max_lag_wait: request.max_lag_wait.unwrap_or(spec.max_lag_wait),
        drain_timeout: spec.drain_timeout,
        max_lag_at_fence: spec.max_lag_at_fence,
        fence_grace: spec.fence_grace,
        end_blockers: request.end_blockers,
        dragonfly: dragonfly
            .map(|dragonfly| DragonflySettings {
                max_sync_wait: dragonfly.planned_failover.max_sync_wait,
                on_sync_timeout: dragonfly.planned_failover.on_sync_timeout,
            })
            .map(|settings| limit_cache_wait(group, settings)),
    }
}

pub(super) fn check_cooldown(group: &Group, now: Timestamp) -> Result<(), Refusal> {
    let last = match history::failover_record(group) {
        Ok(Some(last)) => last,
        Ok(None) => return Ok(()),
        Err(error) => {
            return Err(Refusal::Reject {
                reason: Reason::InvalidFailoverState,
                detail: error.to_string(),
            });
        }
    };
    let until = last.time.after(group.spec.failover_cooldown.get());
    // Moving the head of a standby interrupts no writes.
    if now < until
        && !is_primary_terminating(group)
        && !standby::is_standby(group)
        && !is_rolling_out(group, &last, now)
    {
        Err(Refusal::Cooldown { until })
    } else {
        Ok(())
    }
}

/// Whether a rollout wants to leave the site of the `last` failover, and no emergency has shown the group to be unstable.
fn is_rolling_out(group: &Group, last: &FailoverRecord, now: Timestamp) -> bool {
    // A new group's servers are unreachable at first, which leaves a run without a target.
    let has_moved = |run: &&EmergencyFailover| run.target_site.is_some() && run.target_site != run.source_site;
    let emergency = group.status.emergency.as_deref().filter(has_moved);
    let emergency = emergency.and_then(|run| run.result.as_ref());
    expiring::is_requested(group, ROLLING_OUT, &last.target, now)
        // A record from the future cannot be succeeded by this failover's (PF-PUB-03).
        && last.time <= now
        && emergency.is_none_or(|result| now >= result.completion_time.after(group.spec.failover_cooldown.get()))
}

pub(super) fn cooldown_detail(group: &Group, until: Timestamp, now: Timestamp) -> String {
    let cooldown = group.spec.failover_cooldown;
    let detail =
        format!("a failover was recorded within failoverCooldown ({cooldown}); the cooldown expires at {until}");
    if until.since(now).saturating_sub(cooldown.get()) <= MAX_HOST_CLOCK_SKEW {
        return detail;
    }
    // Failovers are ordered by time, so a run that started before the record's time could not be recorded (PF-PUB-03).
    format!(
        "{detail}. The record's time is in the future, so a controller's clock is or was wrong: see k8s/runbook.md#a-clock-was-wrong"
    )
}
