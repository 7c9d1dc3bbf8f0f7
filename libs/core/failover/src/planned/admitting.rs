//! `Admitting`: the run owns nothing and waits for the claim.

use bloodraven_group::ownership::claim;
use bloodraven_group::run::step::{AdmissionFact, Input, Step, Verdict, Write};
use bloodraven_group::view::settlement::{Settlement, evaluate_settlement};
use bloodraven_group::{deadlines, history, primary, standby};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::command::{Command, ProbeGrant};
use bloodraven_types::enums::OnCooldown;
use bloodraven_types::fact::Granted;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::record::{Admission, ClaimBaseline, Fence, PlannedFailover};
use bloodraven_types::{EventReason, Group, Phase, Reason, StepState, Timestamp, WaitReason, Warning};

use super::deferral::Deferral;
use super::refusal::Refusal;
use super::request::{self, validate};
use super::{acceptance, ending};
use crate::checks::waits;

/// Only a validated run asks for the claim.
pub(super) fn commands(_: &Group, run: &PlannedFailover) -> Vec<Command> {
    match (run.admission.validation_time, run.admission.deadline_time) {
        (Some(_), Some(deadline)) => vec![Command::ProbeGrant(ProbeGrant {
            target: run.target_site.clone(),
            deadline,
            max_lag_at_fence: run.settings.max_lag_at_fence,
            fence_grace: run.settings.fence_grace,
            end_blockers: run.settings.end_blockers,
        })],
        (Some(_) | None, _) => Vec::new(),
    }
}

pub(super) fn handle_admitting(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<AdmissionFact>,
    now: Timestamp,
) -> Verdict {
    // A withdrawn run never takes the claim, whatever the input. Its request annotation, if still set, is removed too.
    if is_withdrawn(group, run) {
        let detail = "the request was withdrawn, or its annotation was removed, while it was waiting";
        return Verdict::Write(ending::end_not_started(
            group,
            run.clone(),
            Reason::Canceled,
            detail,
            now,
        ));
    }
    match reported {
        Some(AdmissionFact::Granted(granted)) => handle_grant(group, run, &granted, now),
        Some(AdmissionFact::Waiting(waiting)) => match check_admissible(group, run, now) {
            Ok(()) => record_wait(group, run, waiting.reason, &waiting.detail),
            // Only one wait reason is recorded, and a reason derived from the object takes precedence. Otherwise the
            // two reasons would overwrite each other on every probe.
            Err(refusal) => refuse(group, run, refusal, now),
        },
        Some(AdmissionFact::Refused(refused)) => Verdict::Write(ending::end_not_started(
            group,
            run.clone(),
            refused.reason,
            &refused.detail,
            now,
        )),
        None => reevaluate(group, run, now),
    }
}

/// Whether an administrator has withdrawn this run, either by cancelling its id or by removing its request annotation
/// before validation.
fn is_withdrawn(group: &Group, run: &PlannedFailover) -> bool {
    let names_it = |key| group.annotation(key).map(str::trim) == Some(run.run_id.to_string().as_str());
    let is_removed = is_awaiting_validation(run) && group.annotation(annotation::PLANNED_FAILOVER).is_none();
    names_it(annotation::CANCEL) || is_removed && !names_it(annotation::OVERWRITTEN)
}

/// Whether the run still awaits validation. The request annotation is kept until then (PF-REQ-10).
fn is_awaiting_validation(run: &PlannedFailover) -> bool {
    run.phase == Phase::Admitting && run.admission.validation_time.is_none()
}

/// Records that a waiting run's request was overwritten, so that this is not mistaken for a withdrawal.
///
/// The status writer removes a different request that has overwritten the run's own (PF-REQ-06), and sets the
/// `OVERWRITTEN` annotation in the same write. That annotation is removed when the run's own request is set again.
pub(super) fn record_overwritten_request(group: &Group, mut verdict: Verdict) -> Verdict {
    let Some(run) = claim::live_run(group).filter(|run| is_awaiting_validation(run)) else {
        return verdict;
    };
    let key = annotation::OVERWRITTEN.to_owned();
    if let Verdict::Write(step) = &mut verdict {
        if let Write::Annotations(changes) = &mut step.write
            && changes.get(annotation::PLANNED_FAILOVER) == Some(&None)
        {
            changes.insert(key, Some(run.run_id.to_string()));
        }
    } else if own_request(group, run).is_some() && group.annotation(&key).is_some() {
        return Verdict::Write(Step {
            write: Write::Annotations([(key, None)].into()),
            effects: Vec::new(),
            next_input: None,
        });
    }
    verdict
}

/// Re-evaluates a waiting run: its deadline, its validation and its annotation (PF-ADM-03, PF-ADM-04).
fn reevaluate(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    match check_admissible(group, run, now) {
        Ok(()) => record_validation(group, run, now),
        Err(refusal) => refuse(group, run, refusal, now),
    }
}

/// Checks whether the run may proceed, given this read of the object.
fn check_admissible(group: &Group, run: &PlannedFailover, now: Timestamp) -> Result<(), Refusal> {
    if run.admission.deadline_time.is_some_and(|deadline| now >= deadline) {
        let detail = match (run.admission.wait_reason, &run.admission.wait_detail) {
            (Some(reason), Some(detail)) => format!("the claim was not granted; last wait reason {reason}: {detail}"),
            (Some(reason), None) => format!("the claim was not granted; last wait reason {reason}"),
            (None, _) => "the claim was not granted".to_owned(),
        };
        return Err(Refusal::Reject {
            reason: Reason::AdmissionTimeout,
            detail,
        });
    }
    if standby::is_standby(group) {
        return Err(Refusal::Reject {
            reason: Reason::ConcurrentOperation,
            detail: "the group has become a standby; repeat the request to move its head".to_owned(),
        });
    }
    if let Settlement::Unsettled { detail } = evaluate_settlement(group, Some(run), now) {
        return Err(Refusal::Wait {
            reason: WaitReason::AuthorityUnsettled,
            detail,
        });
    }
    // A request that is not validated yet still has its annotation, which holds the expected active site (X-CAS-01).
    let refusal = own_request(group, run)
        .filter(|_| run.admission.validation_time.is_none())
        .and_then(|request| request::check_expected_active_site(group, &request));
    match refusal {
        Some(refusal) => Err(refusal),
        None => validate(group, &run.target_site, now),
    }
}

/// Returns the request annotation if it is a copy of the run's own request.
fn own_request(group: &Group, run: &PlannedFailover) -> Option<PlannedFailoverRequest> {
    ending::own_request(group, run).and_then(|value| PlannedFailoverRequest::parse(value).ok())
}

/// Records the first successful validation. On later passes, removes any copy of the run's request (PF-REQ-10).
fn record_validation(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if run.admission.validation_time.is_none() {
        let mut run = run.clone();
        run.admission.validation_time = Some(now);
        run.admission.wait_reason = None;
        run.admission.wait_detail = None;
        run.message = format!(
            "admitting: requesting the claim to move the primary to \"{}\"",
            run.target_site
        );
        return Verdict::Write(Step::status(group, run).then(Input::Tick));
    }
    if own_request(group, run).is_some() {
        Verdict::Write(request::remove_request_step(Vec::new()))
    } else {
        Verdict::nothing()
    }
}

fn refuse(group: &Group, run: &PlannedFailover, refusal: Refusal, now: Timestamp) -> Verdict {
    match refusal {
        Refusal::Reject { reason, detail } => {
            Verdict::Write(ending::end_not_started(group, run.clone(), reason, &detail, now))
        }
        Refusal::Wait { reason, detail } => record_wait(group, run, reason, &detail),
        // Holds are refused while a run is active, so this hold raced with the run. The run yields (PF-ADM-07).
        Refusal::Hold { detail, .. } => Verdict::Write(ending::end_not_started(
            group,
            run.clone(),
            Reason::ConcurrentOperation,
            &detail,
            now,
        )),
        Refusal::Cooldown { until } => {
            let detail = acceptance::cooldown_detail(group, until, now);
            let may_defer = run.admission.validation_time.is_none()
                && group.annotation(annotation::PLANNED_FAILOVER).is_some()
                && group.spec.planned_failover.on_cooldown == OnCooldown::Defer;
            if may_defer {
                // The run was never validated, so it still has the annotation that a deferral needs (PF-ADM-06).
                return Verdict::Write(Deferral::of_cooldown(group, until, now).step(group, run.clone()));
            }
            Verdict::Write(ending::end_not_started(
                group,
                run.clone(),
                Reason::CooldownActive,
                &detail,
                now,
            ))
        }
    }
}

/// Records a wait only if its cause has changed (PF-ADM-12).
pub(super) fn record_wait(group: &Group, run: &PlannedFailover, reason: WaitReason, detail: &str) -> Verdict {
    if waits::is_recorded(&run.admission, reason, detail) {
        return Verdict::nothing();
    }
    let mut run = run.clone();
    run.admission.wait_reason = Some(reason);
    run.admission.wait_detail = Some(detail.to_owned());
    run.message = format!("admission waiting ({reason}): {detail}");
    let message = run.message.clone();
    Verdict::Write(Step::status(group, run).event(EventReason::PlannedFailoverAdmissionDelayed, message))
}

/// Handles successful probes: validates the run again against this read, then takes the claim.
fn handle_grant(group: &Group, run: &PlannedFailover, granted: &Granted, now: Timestamp) -> Verdict {
    if run.admission.validation_time.is_none() {
        // This run has not requested the probes yet, so the grant responds to a request from an earlier wait.
        return reevaluate(group, run, now);
    }
    if let Err(refusal) = check_admissible(group, run, now) {
        return refuse(group, run, refusal, now);
    }
    if primary::observed(group) != Some(&granted.source) {
        let detail = format!(
            "the probes found \"{}\" writable, but the status reports a different active site",
            granted.source
        );
        return record_wait(group, run, WaitReason::AuthorityUnsettled, &detail);
    }
    if let Some(detail) = stale_grant_detail(granted, now) {
        return record_wait(group, run, WaitReason::PreflightFailed, &detail);
    }
    Verdict::Write(match history::baseline(group) {
        Ok(baseline) => take_claim(group, run.clone(), granted, baseline, now),
        Err(error) => {
            let detail = error.to_string();
            ending::end_not_started(group, run.clone(), Reason::InvalidFailoverState, &detail, now)
        }
    })
}

/// Takes the claim and records the fence intent in one write (PF-FEN-01).
fn take_claim(
    group: &Group,
    mut run: PlannedFailover,
    granted: &Granted,
    baseline: ClaimBaseline,
    now: Timestamp,
) -> Step {
    run.phase = Phase::Fencing;
    run.source_site = Some(granted.source.clone());
    run.claim_time = Some(now);
    run.claim_baseline = Some(baseline);
    run.admission = Admission {
        deadline_time: run.admission.deadline_time,
        cache_skip_reason: granted.cache_skip_reason.clone(),
        ..Admission::default()
    };
    run.fence = Some(Fence {
        state: StepState::Intended,
        intent_time: now,
        source_server_uuid: granted.source_server_uuid,
        apply_time: None,
        gtid_set: None,
        warnings: warnings(granted),
        ended_sessions: Vec::new(),
    });
    run.message = format!("fencing \"{}\"", granted.source);
    let mut message = format!(
        "claim granted to planned failover {}: \"{}\" to \"{}\"",
        run.run_id, granted.source, run.target_site
    );
    if !granted.remarks.is_empty() {
        message.push_str(&format!("; {}", granted.remarks.join("; ")));
    }
    let holder = run.run_id.to_string();
    let mut step = Step::status(group, run).event(EventReason::PlannedFailoverClaimGranted, message);
    if let Write::Status(status) = &mut step.write {
        status.claim = Some(ClaimStatus {
            epoch: group.epoch().next(),
            kind: Some(ClaimKind::PlannedFailover),
            holder: Some(holder),
            since: Some(now),
            ..ClaimStatus::default()
        });
        // The probes have just found a writable site, so any unattributed fence has been lifted.
        status.unattributed_fence = None;
    }
    step
}

/// Returns a wait detail if the grant is too old to act on, for example after a delay on the bus or at the API server.
/// Recording the wait requests new probes. Clock skew makes every grant appear stale, so the detail mentions it.
fn stale_grant_detail(granted: &Granted, now: Timestamp) -> Option<String> {
    let time = granted.time?;
    // The record has a resolution of one second.
    let (behind, ahead) = (now.since(time), time.since(now));
    if behind.max(ahead) <= deadlines::GRANT_MAX_AGE {
        return None;
    }
    let apart = if behind > ahead {
        format!("{}s ago", behind.as_secs())
    } else {
        format!("{}s from now", ahead.as_secs())
    };
    Some(format!(
        "the probes passed {apart} by the status-writer clock and will be repeated; if this persists, the status-writer and \
         topology-manager clocks differ: synchronise them"
    ))
}

/// Returns the warnings that the admission probes attach to the run.
fn warnings(granted: &Granted) -> Vec<Warning> {
    let silent = (!granted.unreachable_readers.is_empty()).then_some(Warning::UnreachablePeers);
    let mut warnings: Vec<Warning> = silent.into_iter().collect();
    for warning in &granted.warnings {
        if !warnings.contains(warning) {
            warnings.push(*warning);
        }
    }
    warnings
}
