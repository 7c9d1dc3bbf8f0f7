//! `Deferred`: the request stands, owns nothing, and is tried again by itself.
//!
//! ```text
//! retryTime reached, or the hold was lifted:   a hold stands ─► DeploymentHold    a cooldown ─► CooldownActive
//!                          an update or a restore at the sites ─► waits on        else ─► Admitting, two fresh minutes
//! ```

use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::record::{Admission, PlannedFailover};
use bloodraven_types::words::{DeferReason, OnCooldown};
use bloodraven_types::{EventReason, Group, Phase, Reason, Timestamp, WaitReason, bounds};

use super::refusal::Refusal;
use super::settlement::{Settlement, settlement};
use super::{acceptance, claimants, ending};
use crate::step::{Effect, Input, Step, Verdict};
use crate::{hold, waits};

/// Why a request is deferred, and until when.
pub(super) struct Deferral {
    pub(super) reason: DeferReason,
    pub(super) until: Timestamp,
    pub(super) detail: String,
}

impl Deferral {
    pub(super) fn of_holds(group: &Group) -> Option<Self> {
        hold::holding(group).map(|holding| Self {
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

    /// Puts the run into Deferred and tells it.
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

/// Time has passed, or the object has changed.
pub(super) fn deferred(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER).is_none() {
        cancelled(group, run, now)
    } else if is_due(group, run, now) {
        attempt(group, run, now)
    } else {
        Verdict::nothing()
    }
}

/// The standing annotation was told again: a request that waits for a deployment is tried as soon as the hold is lifted.
pub(super) fn reminded(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if run.admission.defer_reason == Some(DeferReason::DeploymentHold) {
        attempt(group, run, now)
    } else {
        Verdict::nothing()
    }
}

/// A failover in flight moves the run on too: what it waits for then is that failover's end (PF-ADM-10).
pub(super) fn is_due(group: &Group, run: &PlannedFailover, now: Timestamp) -> bool {
    run.admission.retry_time.is_none_or(|retry| now >= retry) || is_unsettled(group, run, now)
}

fn is_unsettled(group: &Group, run: &PlannedFailover, now: Timestamp) -> bool {
    settlement(group, Some(run), now) != Settlement::Settled
}

fn attempt(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if let Some(deferral) = Deferral::of_holds(group) {
        return defer_on(group, run, deferral);
    }
    if is_unsettled(group, run, now) {
        return resume(group, run, now);
    }
    if let Some((reason, detail)) = claimants::reservation(group) {
        return wait(group, run, reason, &detail);
    }
    match acceptance::cooldown(group, now) {
        Err(Refusal::Cooldown { until }) if group.spec.planned_failover.on_cooldown == OnCooldown::Defer => {
            defer_on(group, run, Deferral::of_cooldown(group, until, now))
        }
        // Every other refusal is the validation's to give, in Admitting.
        Ok(()) | Err(_) => resume(group, run, now),
    }
}

/// The deferral goes on. Another reason is told; the same one with another end, as after a renewal, is only recorded
/// (PF-ADM-07, PF-ADM-08).
fn defer_on(group: &Group, run: &PlannedFailover, deferral: Deferral) -> Verdict {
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

/// The deployment admission reservation is refused: the run stays deferred and says what it waits for (PF-ADM-09).
fn wait(group: &Group, run: &PlannedFailover, reason: WaitReason, detail: &str) -> Verdict {
    if !waits::is_news_to(&run.admission, reason, detail) {
        return Verdict::nothing();
    }
    let mut run = run.clone();
    run.admission.wait_reason = Some(reason);
    run.admission.wait_detail = Some(detail.to_owned());
    run.message = format!("deferred; admission waiting ({reason}): {detail}");
    let message = run.message.clone();
    Verdict::Write(Step::status(group, run).event(EventReason::PlannedFailoverAdmissionDelayed, message))
}

pub(super) fn cancelled(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER).is_some() {
        return Verdict::nothing();
    }
    let detail = "the annotation was removed while the request was deferred";
    Verdict::Write(ending::not_started(group, run.clone(), Reason::Canceled, detail, now))
}

/// The deferral is over: the run takes whatever the annotation says now, with a fresh deadline (PF-REQ-07, PF-SET-02).
fn resume(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    let Some(value) = group.annotation(annotation::PLANNED_FAILOVER) else {
        return Verdict::nothing();
    };
    let refused = |detail: String| {
        let mut step = ending::not_started(group, run.clone(), Reason::InvalidAnnotation, &detail, now);
        step.then = Some(Input::RemoveRequest {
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
