//! `Deferred`: the request is kept, holds no claim, and is retried automatically.
//!
//! ```text
//! At retryTime, or when the hold is lifted:   a hold is active ─► DeploymentHold    a cooldown ─► CooldownActive
//!           an update or a restore is running ─► keep waiting        else ─► Admitting, new 2-minute deadline
//! ```

use bloodraven_group::primary;
use bloodraven_group::run::step::{Effect, Input, Step, Verdict};
use bloodraven_group::view::settlement::{Settlement, evaluate_settlement};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::enums::{DeferReason, OnCooldown};
use bloodraven_types::record::{Admission, PlannedFailover};
use bloodraven_types::{EventReason, Group, Phase, Reason, Timestamp, WaitReason, bounds};

use super::refusal::Refusal;
use super::{acceptance, claimants, ending, termination};
use crate::checks::waits;

/// Why a request is deferred, and until when.
pub(super) struct Deferral {
    pub(super) reason: DeferReason,
    pub(super) until: Timestamp,
    pub(super) detail: String,
}

impl Deferral {
    pub(super) fn of_holds(group: &Group) -> Option<Self> {
        termination::blocking_holds(group).map(|holding| Self {
            reason: DeferReason::DeploymentHold,
            until: holding.until,
            detail: holding.detail,
        })
    }

    pub(super) fn of_cooldown(group: &Group, until: Timestamp, now: Timestamp) -> Self {
        Self {
            reason: DeferReason::CooldownActive,
            until,
            detail: acceptance::cooldown_detail(group, until, now),
        }
    }

    /// Moves the run to `Deferred` and emits the Event.
    pub(super) fn step(self, group: &Group, run: PlannedFailover) -> Step {
        let reason = self.reason;
        let run = self.record(run);
        let message = run.message.clone();
        Step::status(group, run)
            .event(EventReason::PlannedFailoverDeferred, message)
            .effect(Effect::Deferred { reason })
    }

    fn record(self, mut run: PlannedFailover) -> PlannedFailover {
        run.phase = Phase::Deferred;
        run.message = format!("deferred: {}", self.detail);
        run.admission = Admission {
            defer_reason: Some(self.reason),
            retry_time: Some(self.until),
            ..Admission::default()
        };
        run
    }
}

/// Handles a tick: cancels the run if its annotation is gone, or retries it if it is due.
pub(super) fn handle_deferred(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER).is_none() {
        handle_cancellation(group, run, now)
    } else if is_due(group, run, now) {
        retry_deferred(group, run, now)
    } else {
        Verdict::nothing()
    }
}

/// Handles a repeated request notification, so that a run deferred by a deployment resumes as soon as the hold is
/// lifted.
pub(super) fn handle_repeated_request(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if run.admission.defer_reason == Some(DeferReason::DeploymentHold) {
        retry_deferred(group, run, now)
    } else {
        Verdict::nothing()
    }
}

/// Whether to retry the run now. A failover in progress also triggers a retry, after which the run waits for that
/// failover to complete (PF-ADM-10).
pub(super) fn is_due(group: &Group, run: &PlannedFailover, now: Timestamp) -> bool {
    run.admission.retry_time.is_none_or(|retry| now >= retry)
        || is_unsettled(group, run, now)
        || primary::is_primary_terminating(group)
}

fn is_unsettled(group: &Group, run: &PlannedFailover, now: Timestamp) -> bool {
    evaluate_settlement(group, Some(run), now) != Settlement::Settled
}

fn retry_deferred(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if let Some(deferral) = Deferral::of_holds(group) {
        return extend_deferral(group, run, deferral);
    }
    if is_unsettled(group, run, now) {
        return resume(group, run, now);
    }
    if let Some((reason, detail)) = claimants::reservation_conflict(group) {
        return record_wait(group, run, reason, &detail);
    }
    match acceptance::check_cooldown(group, now) {
        Err(Refusal::Cooldown { until }) if group.spec.planned_failover.on_cooldown == OnCooldown::Defer => {
            extend_deferral(group, run, Deferral::of_cooldown(group, until, now))
        }
        // All other refusals are left to the validation in `Admitting`.
        Ok(()) | Err(_) => resume(group, run, now),
    }
}

/// Extends the deferral. A new reason emits an Event. A new retry time for the same reason, such as after a hold
/// renewal, is only recorded (PF-ADM-07, PF-ADM-08).
fn extend_deferral(group: &Group, run: &PlannedFailover, deferral: Deferral) -> Verdict {
    if run.admission.defer_reason != Some(deferral.reason) {
        return Verdict::Write(deferral.step(group, run.clone()));
    }
    let next = deferral.record(run.clone());
    if next == *run {
        Verdict::nothing()
    } else {
        Verdict::Write(Step::status(group, next))
    }
}

/// Keeps the run deferred and records a wait reason while the deployment admission reservation is refused (PF-ADM-09).
fn record_wait(group: &Group, run: &PlannedFailover, reason: WaitReason, detail: &str) -> Verdict {
    if waits::is_recorded(&run.admission, reason, detail) {
        return Verdict::nothing();
    }
    let mut run = run.clone();
    run.admission.wait_reason = Some(reason);
    run.admission.wait_detail = Some(detail.to_owned());
    run.message = format!("deferred; admission waiting ({reason}): {detail}");
    let message = run.message.clone();
    Verdict::Write(Step::status(group, run).event(EventReason::PlannedFailoverAdmissionDelayed, message))
}

pub(super) fn handle_cancellation(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER).is_some() {
        return Verdict::nothing();
    }
    let detail = "the annotation was removed while the request was deferred";
    Verdict::Write(ending::end_not_started(
        group,
        run.clone(),
        Reason::Canceled,
        detail,
        now,
    ))
}

/// Resumes a deferred run with the annotation's current value and a new deadline (PF-REQ-07, PF-SET-02).
fn resume(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    let Some(value) = group.annotation(annotation::PLANNED_FAILOVER) else {
        return Verdict::nothing();
    };
    let refused = |detail: String| {
        let mut step = ending::end_not_started(group, run.clone(), Reason::InvalidAnnotation, &detail, now);
        step.next_input = Some(Input::RemoveRequest {
            value: value.to_owned(),
        });
        Verdict::Write(step)
    };
    let request = match PlannedFailoverRequest::parse(value) {
        Ok(request) => request,
        Err(error) => return refused(error.to_string()),
    };
    let mut fresh = acceptance::new_run(group, run.run_id, &request, now);
    if let Err(problem) = bounds::check(&fresh.settings) {
        return refused(problem.to_string());
    }
    fresh.revision = run.revision;
    fresh.start_time = run.start_time;
    fresh.message = format!("resumed after a deferral to move the primary to \"{}\"", request.target);
    let message = fresh.message.clone();
    Verdict::Write(
        Step::status(group, fresh)
            .event(EventReason::PlannedFailoverStarted, message)
            .then(Input::Tick),
    )
}
