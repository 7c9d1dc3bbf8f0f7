//! `Admitting`: the run owns nothing and waits for the claim.

use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::command::{Command, ProbeGrant};
use bloodraven_types::fact::Granted;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::record::{Admission, ClaimBaseline, Fence, PlannedFailover};
use bloodraven_types::words::OnCooldown;
use bloodraven_types::{EventReason, Group, Phase, Reason, StepState, Timestamp, WaitReason, Warning};

use super::deferral::Deferral;
use super::refusal::Refusal;
use super::request::{self, validate};
use super::settlement::{Settlement, settlement};
use super::{acceptance, ending};
use crate::step::{AdmissionFact, Input, Step, Verdict, Write};
use crate::{claim, deadlines, history, waits};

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

pub(super) fn admitting(group: &Group, run: &PlannedFailover, told: Option<AdmissionFact>, now: Timestamp) -> Verdict {
    // Whatever else is told: a run that was withdrawn takes no claim. Its request may still stand, and goes as well.
    if is_withdrawn(group, run) {
        let detail = "it was withdrawn, or its annotation was removed, while it waited";
        return Verdict::Write(ending::not_started(group, run.clone(), Reason::Canceled, detail, now));
    }
    match told {
        Some(AdmissionFact::Granted(granted)) => granted_now(group, run, &granted, now),
        Some(AdmissionFact::Waiting(waiting)) => match judged(group, run, now) {
            Ok(()) => wait(group, run, waiting.reason, &waiting.detail),
            // Only one reason is recorded, and one that the object itself gives goes first: else the two would replace each other at each
            // look.
            Err(refusal) => refuse(group, run, refusal, now),
        },
        Some(AdmissionFact::Refused(refused)) => Verdict::Write(ending::not_started(
            group,
            run.clone(),
            refused.reason,
            &refused.detail,
            now,
        )),
        None => pass(group, run, now),
    }
}

/// Whether an administrator has withdrawn this very run: by its name, or by removing the annotation that it keeps until its validation.
fn is_withdrawn(group: &Group, run: &PlannedFailover) -> bool {
    let names_it = |key| group.annotation(key).map(str::trim) == Some(run.run_id.to_string().as_str());
    let is_removed = keeps_request(run) && group.annotation(annotation::PLANNED_FAILOVER).is_none();
    names_it(annotation::CANCEL) || is_removed && !names_it(annotation::OVERWRITTEN)
}

/// Whether the run waits for its validation, until which its annotation stays (PF-REQ-10).
fn keeps_request(run: &PlannedFailover) -> bool {
    run.phase == Phase::Admitting && run.admission.validation_time.is_none()
}

/// The status writer removes another request that has overwritten a waiting run's own (PF-REQ-06). That is no withdrawal, and the same write
/// says so. The note goes when the run's own request stands again.
pub(super) fn note_overwritten(group: &Group, mut verdict: Verdict) -> Verdict {
    let Some(run) = claim::live_run(group).filter(|run| keeps_request(run)) else {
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
            then: None,
        });
    }
    verdict
}

/// One look at a waiting run: its deadline, its validation, its annotation (PF-ADM-03, PF-ADM-04).
fn pass(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    match judged(group, run, now) {
        Ok(()) => accepted(group, run, now),
        Err(refusal) => refuse(group, run, refusal, now),
    }
}

/// Whether the run may go on as this read of the object shows it.
fn judged(group: &Group, run: &PlannedFailover, now: Timestamp) -> Result<(), Refusal> {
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
    if let Settlement::Unsettled { detail } = settlement(group, Some(run), now) {
        return Err(Refusal::Wait {
            reason: WaitReason::AuthorityUnsettled,
            detail,
        });
    }
    // A request that waited before its validation still has its annotation, and with it what it expects (X-CAS-01).
    let refusal = own_request(group, run)
        .filter(|_| run.admission.validation_time.is_none())
        .and_then(|request| request::unexpected_active_site(group, &request));
    match refusal {
        Some(refusal) => Err(refusal),
        None => validate(group, &run.target_site, now),
    }
}

/// The copy of the run's own request that still stands, when there is one.
fn own_request(group: &Group, run: &PlannedFailover) -> Option<PlannedFailoverRequest> {
    ending::own_request(group, run).and_then(|value| PlannedFailoverRequest::parse(value).ok())
}

/// Validation accepts: the first time that is recorded, and from then on a copy of the request is removed (PF-REQ-10).
fn accepted(group: &Group, run: &PlannedFailover, now: Timestamp) -> Verdict {
    if run.admission.validation_time.is_none() {
        let mut run = run.clone();
        run.admission.validation_time = Some(now);
        run.admission.wait_reason = None;
        run.admission.wait_detail = None;
        run.message = format!(
            "admitting: asking for the claim to move the primary to \"{}\"",
            run.target_site
        );
        return Verdict::Write(Step::status(group, run).then(Input::Tick));
    }
    if own_request(group, run).is_some() {
        Verdict::Write(request::removal(Vec::new()))
    } else {
        Verdict::nothing()
    }
}

fn refuse(group: &Group, run: &PlannedFailover, refusal: Refusal, now: Timestamp) -> Verdict {
    match refusal {
        Refusal::Reject { reason, detail } => {
            Verdict::Write(ending::not_started(group, run.clone(), reason, &detail, now))
        }
        Refusal::Wait { reason, detail } => wait(group, run, reason, &detail),
        // A hold is refused while a run is active, so the two met at the same moment: the run gives way (PF-ADM-07).
        Refusal::Hold { detail, .. } => Verdict::Write(ending::not_started(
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
                // It waited before its first validation and still has its annotation (PF-ADM-06).
                return Verdict::Write(Deferral::of_cooldown(group, until, now).step(group, run.clone()));
            }
            Verdict::Write(ending::not_started(
                group,
                run.clone(),
                Reason::CooldownActive,
                &detail,
                now,
            ))
        }
    }
}

/// Records a wait only when it is for something else than before (PF-ADM-12).
pub(super) fn wait(group: &Group, run: &PlannedFailover, reason: WaitReason, detail: &str) -> Verdict {
    if !waits::is_news_to(&run.admission, reason, detail) {
        return Verdict::nothing();
    }
    let mut run = run.clone();
    run.admission.wait_reason = Some(reason);
    run.admission.wait_detail = Some(detail.to_owned());
    run.message = format!("admission waiting ({reason}): {detail}");
    let message = run.message.clone();
    Verdict::Write(Step::status(group, run).event(EventReason::PlannedFailoverAdmissionDelayed, message))
}

/// The probes passed: judge once more against this read, then take the claim.
fn granted_now(group: &Group, run: &PlannedFailover, granted: &Granted, now: Timestamp) -> Verdict {
    if run.admission.validation_time.is_none() {
        // The claim's probes were not asked for yet: this answer is to a request of an earlier wait.
        return pass(group, run, now);
    }
    if let Err(refusal) = judged(group, run, now) {
        return refuse(group, run, refusal, now);
    }
    if group.status.active_site.as_ref() != Some(&granted.source) {
        let detail = format!(
            "the probes found \"{}\" writable, the status names another site",
            granted.source
        );
        return wait(group, run, WaitReason::AuthorityUnsettled, &detail);
    }
    if let Some(detail) = outdated(granted, now) {
        return wait(group, run, WaitReason::PreflightFailed, &detail);
    }
    Verdict::Write(match history::baseline(group) {
        Ok(baseline) => claimed(group, run.clone(), granted, baseline, now),
        Err(error) => {
            let detail = error.to_string();
            ending::not_started(group, run.clone(), Reason::InvalidFailoverState, &detail, now)
        }
    })
}

/// Takes the claim and announces the fence in one write (PF-FEN-01).
fn claimed(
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
        // The probes have just found a site that takes writes.
        status.unattributed_fence = None;
    }
    step
}

/// A grant is evidence of its moment. One that was held up, by the bus or by an API server that hung, is asked for again: the record of the
/// wait does that. Two clocks that differ make every grant look so, and are named for it.
fn outdated(granted: &Granted, now: Timestamp) -> Option<String> {
    let time = granted.time?;
    // The record counts whole seconds.
    let (behind, ahead) = (now.since(time), time.since(now));
    if behind.max(ahead) <= deadlines::EVIDENCE {
        return None;
    }
    let apart = if behind > ahead {
        format!("{}s ago", behind.as_secs())
    } else {
        format!("{}s from now", ahead.as_secs())
    };
    Some(format!(
        "the probes passed {apart} by the clock of status-writer, so they are made again; if that is said of each, the clock of \
         topology-manager differs from it: synchronise them"
    ))
}

/// What the probes found that qualifies the run from its start.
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
