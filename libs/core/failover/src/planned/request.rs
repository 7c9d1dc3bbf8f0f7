//! Evaluates a planned failover request annotation against one read of the object.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::ownership::hold::HoldSummary;
use bloodraven_group::run::step::{Effect, Input, Step, Verdict, Write};
use bloodraven_group::view::recorded::status_of;
use bloodraven_group::view::settlement::{Settlement, evaluate_settlement};
use bloodraven_group::{encryption, history, primary, site_data, standby};
use bloodraven_types::annotation::{self, PlannedFailoverRequest, RequestError};
use bloodraven_types::enums::{DeferReason, OnCooldown};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{
    EventReason, Group, Outcome, Phase, Reason, RunId, SiteName, SiteRole, SiteState, Timestamp, WaitReason, Warning,
    bounds,
};

use super::acceptance::{check_cooldown, cooldown_detail, effective_settings, new_run};
use super::deferral::{self, Deferral};
use super::refusal::Refusal;
use super::{claimants, ending, legacy, marked, termination};

/// Handles the request `value`: starts a run, refuses the request, or removes the annotation. Earlier runs are
/// finalized first.
pub(super) fn handle_request(group: &Group, run_id: RunId, value: &str, now: Timestamp) -> Verdict {
    if !annotation::is_told(group.annotation(annotation::PLANNED_FAILOVER), value) {
        // The notification is stale: the annotation has since been changed or removed.
        return Verdict::nothing();
    }
    match PlannedFailoverRequest::parse(value) {
        Ok(request) => handle_earlier_run(group, run_id, value, &request, now)
            .unwrap_or_else(|| evaluate_request(group, run_id, &request, now)),
        Err(error) => reject_request(
            RequestError::requested_site(value),
            format!("planned failover refused: {error}"),
        ),
    }
}

/// Handles an earlier run that is still live or whose result is not recorded yet. Either takes precedence over the
/// request.
fn handle_earlier_run(
    group: &Group,
    run_id: RunId,
    value: &str,
    request: &PlannedFailoverRequest,
    now: Timestamp,
) -> Option<Verdict> {
    let again = Input::Requested {
        run_id,
        value: value.to_owned(),
    };
    if let Some(mut step) = legacy::end_legacy_run(group, now) {
        // End the legacy run first. Its own request is removed with it, and any other request is evaluated afterwards.
        if step.next_input == Some(Input::Tick) {
            step.next_input = Some(again);
        }
        return Some(Verdict::Write(step));
    }
    let run = group.run()?;
    if let Some(mut step) = marked::write_terminal_record(group, run, now) {
        // Write the terminal record for the marker before a new run replaces the block.
        step.next_input = Some(again);
        return Some(Verdict::Write(step));
    }
    if !run.phase.is_terminal() {
        return Some(handle_during_live_run(group, run, request, now));
    }
    // This request's run has ended, but the process was killed before it removed the annotation.
    (run.run_id == run_id).then(|| {
        let message =
            format!("planned failover {run_id} has already ended; annotate the group again to request a new one");
        Verdict::Write(remove_request_step(vec![Effect::Event {
            reason: EventReason::PlannedFailoverRejected,
            message,
        }]))
    })
}

/// Evaluates a request while no other run is live.
fn evaluate_request(group: &Group, run_id: RunId, request: &PlannedFailoverRequest, now: Timestamp) -> Verdict {
    let target = || request.target.clone();
    match hold_refusal(group) {
        Some((true, detail)) => {
            let message = format!("planned failover refused ({}): {detail}", Reason::ManualRecoveryPending);
            return reject_request(target(), message);
        }
        Some((false, detail)) => {
            return end_not_started(group, run_id, request, Reason::ManualRecoveryPending, &detail, now);
        }
        None => {}
    }
    if standby::is_standby(group) {
        return match super::head_move::check(group, request, now) {
            Ok(()) => Verdict::Write(super::head_move::step(group, run_id, request, now)),
            Err((Reason::AlreadyActive, _)) => skip_request(request),
            Err((reason, detail)) => end_not_started(group, run_id, request, reason, &detail, now),
        };
    }
    if let Some(message) = describe_unrecovered_source(group) {
        return reject_request(target(), message);
    }
    if let Err(problem) = bounds::check(&effective_settings(group, request)) {
        return reject_request(target(), format!("planned failover refused: {problem}"));
    }
    let settled = evaluate_settlement(group, None, now);
    let is_active = primary::observed(group) == Some(&request.target) && reservation_wait(group).is_none();
    match (check_request_preconditions(group, request), settled) {
        (Some(Refusal::Reject { reason, detail }), _) => end_not_started(group, run_id, request, reason, &detail, now),
        (_, Settlement::Settled) if is_active => skip_request(request),
        // A deployment hold does not depend on the status, and applies during a failover too (PF-ADM-07).
        (_, Settlement::Unsettled { detail }) => match Deferral::of_holds(group) {
            Some(deferral) => defer_request(group, run_id, request, deferral, now),
            None => admit_waiting(group, run_id, request, WaitReason::AuthorityUnsettled, detail, now),
        },
        (_, Settlement::Settled) => match validate(group, &request.target, now) {
            Ok(()) => admit(group, run_id, request, now),
            Err(refusal) => handle_refusal(group, run_id, request, refusal, now),
        },
    }
}

/// Describes an unknown site, lists the valid sites, and suggests one whose name differs only in case.
pub fn describe_unknown_site(group: &Group, target: &SiteName) -> String {
    let names: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
    let meant = names.iter().find(|name| name.eq_ignore_ascii_case(target.as_str()));
    let meant = meant.map_or_else(String::new, |name| format!("; did you mean {name}?"));
    format!("site \"{target}\" is not in spec.sites ({}){meant}", names.join(", "))
}

/// Validates a request against the status, which must be settled (PF-ADM-02).
///
/// # Errors
/// Returns the reason why the request cannot start.
pub fn validate(group: &Group, target: &SiteName, now: Timestamp) -> Result<(), Refusal> {
    let reject = |reason, detail: String| Err(Refusal::Reject { reason, detail });
    check_role(group, target)?;
    if let Some(problem) = group.problems.iter().find(|problem| !problem.is_about_publication()) {
        // Nothing is fenced while the spec is invalid. The request proceeds once the spec is fixed.
        return Err(Refusal::Wait {
            reason: WaitReason::PreflightFailed,
            detail: format!("the group's spec is invalid: {problem}"),
        });
    }
    if let Some((reason, detail)) = reservation_wait(group) {
        return Err(Refusal::Wait { reason, detail });
    }
    if primary::observed(group) == Some(target) {
        return reject(
            Reason::AlreadyActive,
            format!("site \"{target}\" is already the active site"),
        );
    }
    if let Some(HoldSummary { until, detail }) = termination::blocking_holds(group) {
        return Err(Refusal::Hold { until, detail });
    }
    if let Some(key) = encryption::pending_key(group, target) {
        return reject(
            Reason::KeyringRotation,
            format!("site \"{target}\" is rotating to {key}; if the rollout was interrupted, run it again"),
        );
    }
    let status = status_of(group, target);
    if let Some(divergent) = status.and_then(|site| site.divergent_gtid.as_ref()) {
        return reject(
            Reason::DivergentTarget,
            format!("site \"{target}\" has errant transactions that the primary lacks: {divergent}"),
        );
    }
    if let Some(detail) = site_data::describe_pending_reclone(group, target) {
        return reject(Reason::TargetUnhealthy, detail);
    }
    match status.map(|site| site.state).unwrap_or_default() {
        SiteState::ReadOnly => {}
        SiteState::Unknown => {
            return Err(Refusal::Wait {
                reason: WaitReason::ManagerNotReady,
                detail: format!("site \"{target}\" has not been observed yet"),
            });
        }
        state @ (SiteState::Writable | SiteState::Unreachable | SiteState::Saturated) => {
            return reject(
                Reason::TargetUnhealthy,
                format!("site \"{target}\" is {state}, not a read-only replica"),
            );
        }
    }
    if let Some(refusal) = claimants::check_other_claimant(group, target) {
        return Err(refusal);
    }
    check_cooldown(group, now)
}

/// Returns the wait caused by an update or a restore. Both restart the sites, so the status cannot be used to validate
/// the request until they complete (PF-ADM-09). A deployment hold takes precedence.
fn reservation_wait(group: &Group) -> Option<(WaitReason, String)> {
    claimants::reservation_conflict(group).filter(|_| termination::blocking_holds(group).is_none())
}

/// Returns a refusal that does not depend on the observed state of the sites.
pub(super) fn check_request_preconditions(group: &Group, request: &PlannedFailoverRequest) -> Option<Refusal> {
    let refused = check_role(group, &request.target).err();
    refused.or_else(|| check_expected_active_site(group, request))
}

/// Checks that the target is in the spec and may be promoted (PF-ADM-01).
fn check_role(group: &Group, target: &SiteName) -> Result<(), Refusal> {
    let (reason, detail) = match group.site(target).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => return Ok(()),
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) => (
            Reason::TargetNotPromotable,
            format!("site \"{target}\" is not a PrimaryCandidate"),
        ),
        None => (Reason::UnknownSite, describe_unknown_site(group, target)),
    };
    Err(Refusal::Reject { reason, detail })
}

/// Checks the request's compare-and-set condition (X-CAS-01), both on arrival and at the first validation.
pub(super) fn check_expected_active_site(group: &Group, request: &PlannedFailoverRequest) -> Option<Refusal> {
    let expected = request.expect.as_ref()?;
    let active = primary::observed(group);
    if active == Some(expected) {
        return None;
    }
    let found = active.map_or("none", |site| site.as_str());
    Some(Refusal::Reject {
        reason: Reason::UnexpectedActiveSite,
        detail: format!("the request expects \"{expected}\" to be active, but the active site is {found}"),
    })
}

fn handle_during_live_run(
    group: &Group,
    run: &PlannedFailover,
    request: &PlannedFailoverRequest,
    now: Timestamp,
) -> Verdict {
    if let Some(verdict) = adopt_end_blockers(group, run, request) {
        return verdict;
    }
    let own_copy = ending::is_own_request(run, request);
    let keeps_it = match run.phase {
        // A deferred run reads the annotation again when it resumes (PF-REQ-07).
        Phase::Deferred => return deferral::handle_repeated_request(group, run, now),
        // The annotation is kept until the request is validated (PF-REQ-10).
        Phase::Admitting => own_copy && run.admission.validation_time.is_none(),
        Phase::Fencing
        | Phase::Draining
        | Phase::WaitingForLag
        | Phase::WaitingForDragonflySync
        | Phase::PromotingDragonfly
        | Phase::Promoting
        | Phase::Publishing
        | Phase::RollingBack
        | Phase::Succeeded
        | Phase::Failed => false,
    };
    if keeps_it {
        return Verdict::nothing();
    }
    if own_copy {
        return Verdict::Write(remove_request_step(Vec::new()));
    }
    // Emit an Event but no metric sample: only the live run is counted.
    let message = "planned-failover annotation ignored: a previous planned failover is still running".to_owned();
    Verdict::Write(remove_request_step(vec![Effect::Event {
        reason: EventReason::PlannedFailoverRejected,
        message,
    }]))
}

/// Enables `endBlockers` on a waiting run when an administrator repeats its request with that option (X-BUSY-01).
fn adopt_end_blockers(group: &Group, run: &PlannedFailover, request: &PlannedFailoverRequest) -> Option<Verdict> {
    let mut updated = run.clone();
    updated.settings.end_blockers = true;
    let asks_for_it = request.end_blockers && !run.settings.end_blockers && ending::is_own_request(&updated, request);
    if run.phase != Phase::Admitting || !asks_for_it {
        return None;
    }
    // After this write the annotation is a copy of the run's own request, and is removed like any other copy.
    let value = group.annotation(annotation::PLANNED_FAILOVER)?.to_owned();
    let run_id = run.run_id;
    Some(Verdict::Write(
        Step::status(group, updated).then(Input::Requested { run_id, value }),
    ))
}

/// If an automation hold is active, returns whether the latest block belongs to the hold's run (and must be kept), and
/// the refusal detail (PF-HLD-02).
pub(super) fn hold_refusal(group: &Group) -> Option<(bool, String)> {
    match claim::holder(group) {
        Claim::Held { run_id: Some(run_id) } => Some((
            group.run().is_some_and(|run| run.run_id == run_id),
            format!(
                "{}; resolve it, then annotate {}={run_id}",
                claim::describe_hold(Some(run_id)),
                annotation::ACKNOWLEDGE_HOLD
            ),
        )),
        Claim::Held { run_id: None } => Some((false, claim::describe_hold(None))),
        Claim::Free | Claim::Planned { .. } | Claim::Other { .. } => None,
    }
}

/// Returns the source that the latest run fenced and left fenced, unless a failover was recorded since.
///
/// The status writer (or the topology manager, for a dry run) probes that server before it evaluates a request, because
/// only a probe shows whether the fence has been lifted (PF-ADM-16).
pub fn source_left_fenced(group: &Group) -> Option<SiteName> {
    let run = group.run()?;
    let result = run.result.as_ref()?;
    let attributable = run.fence.is_some() && !result.warnings.contains(&Warning::FenceNotAttributable);
    let newer_failover = history::failover_record(group)
        .ok()
        .flatten()
        .is_some_and(|last| last.time > run.start_time);
    let fenced = result.outcome == Outcome::SourceLeftFenced && attributable && !newer_failover;
    run.source_site.clone().filter(|_| fenced)
}

/// Returns the group with a freshly probed state for `site`.
#[must_use]
pub fn with_probed_state(mut group: Group, site: &SiteName, state: SiteState) -> Group {
    let known = &mut group.status.sites;
    match known.iter_mut().find(|known| known.name == site.as_str()) {
        Some(known) => known.state = state,
        None => known.push(SiteStatus {
            name: site.to_string(),
            state,
            ..SiteStatus::default()
        }),
    }
    group
}

/// Returns a refusal if the latest run left its source fenced and the group has not recovered (PF-ADM-16). The group
/// has recovered when the source is writable, or another site has become the primary, for example by manual promotion.
pub(super) fn describe_unrecovered_source(group: &Group) -> Option<String> {
    let (run, source) = (group.run()?, source_left_fenced(group)?);
    let is_writable = |name: &SiteName| status_of(group, name).is_some_and(|site| site.state == SiteState::Writable);
    let writable = is_writable(&source) || primary::observed(group).is_some_and(is_writable);
    (!writable).then(|| {
        format!(
            "planned failover refused: planned failover {} left source \"{source}\" fenced and the fence has not healed \
             yet; the topology manager re-asserts it, or unfence it by hand, then re-annotate",
            run.run_id
        )
    })
}

fn handle_refusal(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    refusal: Refusal,
    now: Timestamp,
) -> Verdict {
    match refusal {
        Refusal::Reject { reason, detail } => end_not_started(group, run_id, request, reason, &detail, now),
        Refusal::Wait { reason, detail } => admit_waiting(group, run_id, request, reason, detail, now),
        Refusal::Cooldown { until } => match group.spec.planned_failover.on_cooldown {
            OnCooldown::Reject => {
                let detail = cooldown_detail(group, until, now);
                end_not_started(group, run_id, request, Reason::CooldownActive, &detail, now)
            }
            OnCooldown::Defer => defer_request(group, run_id, request, Deferral::of_cooldown(group, until, now), now),
        },
        Refusal::Hold { until, detail } => {
            let reason = DeferReason::DeploymentHold;
            defer_request(group, run_id, request, Deferral { reason, until, detail }, now)
        }
    }
}

fn accepted_message(group: &Group, run_id: RunId, request: &PlannedFailoverRequest) -> String {
    let cause = if primary::is_primary_terminating(group) {
        "; the primary's pod is terminating"
    } else {
        ""
    };
    format!("planned failover {run_id} to \"{}\" accepted{cause}", request.target)
}

/// Accepts the request: the run starts waiting for the claim, and the annotation is removed.
fn admit(group: &Group, run_id: RunId, request: &PlannedFailoverRequest, now: Timestamp) -> Verdict {
    let mut run = new_run(group, run_id, request, now);
    run.admission.validation_time = Some(now);
    run.message = format!(
        "admitting: requesting the claim to move the primary to \"{}\"",
        request.target
    );
    let message = accepted_message(group, run_id, request);
    Verdict::Write(
        Step::status(group, run)
            .event(EventReason::PlannedFailoverStarted, message)
            .then(Input::Tick),
    )
}

/// Accepts the request into a wait before validation. The annotation is kept until then (PF-REQ-10).
fn admit_waiting(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    reason: WaitReason,
    detail: String,
    now: Timestamp,
) -> Verdict {
    let mut run = new_run(group, run_id, request, now);
    run.message = format!("admission waiting ({reason}): {detail}");
    run.admission.wait_reason = Some(reason);
    run.admission.wait_detail = Some(detail);
    let message = run.message.clone();
    let started = accepted_message(group, run_id, request);
    Verdict::Write(
        Step::status(group, run)
            .event(EventReason::PlannedFailoverStarted, started)
            .event(EventReason::PlannedFailoverAdmissionDelayed, message),
    )
}

fn defer_request(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    deferral: Deferral,
    now: Timestamp,
) -> Verdict {
    Verdict::Write(deferral.step(group, new_run(group, run_id, request, now)))
}

fn end_not_started(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    reason: Reason,
    detail: &str,
    now: Timestamp,
) -> Verdict {
    let run = new_run(group, run_id, request, now);
    Verdict::Write(ending::end_not_started(group, run, reason, detail, now))
}

fn skip_request(request: &PlannedFailoverRequest) -> Verdict {
    let message = format!("\"{}\" is already the active site", request.target);
    Verdict::Write(remove_request_step(vec![Effect::Event {
        reason: EventReason::PlannedFailoverSkipped,
        message,
    }]))
}

/// Rejects a request without writing a status block: emits an Event, counts the request, and removes the annotation.
fn reject_request(target: SiteName, message: String) -> Verdict {
    Verdict::Write(remove_request_step(vec![
        Effect::Event {
            reason: EventReason::PlannedFailoverRejected,
            message,
        },
        Effect::Ended {
            target,
            outcome: Outcome::NotStarted,
            duration: None,
        },
    ]))
}

/// Removes the annotation if it still has the value that was evaluated.
pub(super) fn remove_request_if_unchanged(group: &Group, value: &str) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER) == Some(value) {
        Verdict::Write(remove_request_step(Vec::new()))
    } else {
        Verdict::nothing()
    }
}

/// Removes the annotation. The write is conditional on the evaluated resource version, so a newer request is never
/// removed (PF-REQ-08).
pub(super) fn remove_request_step(effects: Vec<Effect>) -> Step {
    let changes = [(annotation::PLANNED_FAILOVER.to_owned(), None)].into_iter().collect();
    Step {
        write: Write::Annotations(changes),
        effects,
        next_input: None,
    }
}
