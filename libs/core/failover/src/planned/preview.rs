//! Evaluates a request against the object as a real request would be, without starting a run (X-DRY-01).

use bloodraven_group::ownership::claim;
use bloodraven_group::standby;
use bloodraven_group::view::settlement::{Settlement, evaluate_settlement};
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::enums::{Check, WaitReason};
use bloodraven_types::preflight::Finding;
use bloodraven_types::{Group, Reason, Timestamp, bounds};

use super::acceptance;
use super::refusal::Refusal;
use super::request::{self, validate};

/// Returns the first problem that would keep a real request from requesting the claim immediately, or `None` if the
/// request would be accepted.
pub fn preview(group: &Group, request: &PlannedFailoverRequest, now: Timestamp) -> Option<Finding> {
    let blocks = |detail: String| Some(Finding::blocks(Check::Request, detail));
    if let Some(run) = claim::live_run(group) {
        return blocks(format!(
            "run {} to \"{}\" is in progress (phase {})",
            run.run_id, run.target_site, run.phase
        ));
    }
    let held = request::hold_refusal(group).map(|(_, detail)| format!("{}: {detail}", Reason::ManualRecoveryPending));
    if standby::is_standby(group) && held.is_none() {
        let (reason, detail) = super::head_move::check(group, request, now).err()?;
        return blocks(format!("{reason}: {detail}"));
    }
    if let Some(problem) = held.or_else(|| request::describe_unrecovered_source(group)) {
        return blocks(problem);
    }
    if let Err(problem) = bounds::check(&acceptance::effective_settings(group, request)) {
        return blocks(problem.to_string());
    }
    if let Some(refusal) = request::check_request_preconditions(group, request) {
        return blocks(describe_refusal(group, refusal, now));
    }
    if let Settlement::Unsettled { detail } = evaluate_settlement(group, None, now) {
        return blocks(format!("{}: {detail}", WaitReason::AuthorityUnsettled));
    }
    match validate(group, &request.target, now) {
        Ok(()) => None,
        Err(refusal) => blocks(describe_refusal(group, refusal, now)),
    }
}

fn describe_refusal(group: &Group, refusal: Refusal, now: Timestamp) -> String {
    match refusal {
        Refusal::Reject { reason, detail } => format!("{reason}: {detail}"),
        Refusal::Cooldown { until } => {
            format!(
                "{}: {}",
                Reason::CooldownActive,
                acceptance::cooldown_detail(group, until, now)
            )
        }
        Refusal::Hold { until, detail } => format!("DeploymentHold: {detail}, until {until} unless it is renewed"),
        Refusal::Wait { reason, detail } => format!("{reason}: {detail}"),
    }
}
