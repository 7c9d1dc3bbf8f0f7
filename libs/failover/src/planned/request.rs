//! A request: what an annotation asks for, judged against one read of the object.

use bloodraven_types::annotation::{self, PlannedFailoverRequest, RequestError};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::words::{DeferReason, OnCooldown};
use bloodraven_types::{
    EventReason, Group, Outcome, Phase, Reason, RunId, SiteName, SiteRole, SiteState, Timestamp, WaitReason, Warning,
    bounds,
};

use super::acceptance::{cooldown, cooldown_detail, new_run, settings};
use super::deferral::{self, Deferral};
use super::refusal::Refusal;
use super::settlement::{Settlement, settlement};
use super::{claimants, ending, legacy, marked};
use crate::claim::{self, Claim};
use crate::hold::{self, Holding};
use crate::step::{Effect, Input, Step, Verdict, Write};
use crate::{history, reclone};

/// What `value` makes of the object: a new run, a refusal, or the removal of the annotation. What earlier runs have left comes first.
pub(super) fn requested(group: &Group, run_id: RunId, value: &str, now: Timestamp) -> Verdict {
    if !annotation::is_told(group.annotation(annotation::PLANNED_FAILOVER), value) {
        // The annotation was changed or removed since: the message is about something that is no longer asked for.
        return Verdict::nothing();
    }
    match PlannedFailoverRequest::parse(value) {
        Ok(request) => after_earlier_runs(group, run_id, (value, &request), now)
            .unwrap_or_else(|| judged(group, run_id, &request, now)),
        Err(error) => rejected(
            RequestError::requested_site(value),
            format!("planned failover refused: {error}"),
        ),
    }
}

/// What comes before a request is judged: the end of an earlier run that is not on the record yet, or a run that is still live.
fn after_earlier_runs(
    group: &Group,
    run_id: RunId,
    (value, request): (&str, &PlannedFailoverRequest),
    now: Timestamp,
) -> Option<Verdict> {
    let again = Input::Requested {
        run_id,
        value: value.to_owned(),
    };
    if let Some(mut step) = legacy::refused(group, now) {
        // The block ends first; a request that was its own goes with it, any other one is judged then.
        if step.then == Some(Input::Tick) {
            step.then = Some(again);
        }
        return Some(Verdict::Write(step));
    }
    let run = group.run()?;
    if let Some(mut step) = marked::record(group, run, now) {
        // The record that a marker stands for is written before a new run takes its place.
        step.then = Some(again);
        return Some(Verdict::Write(step));
    }
    if !run.phase.is_terminal() {
        return Some(beside_live_run(group, run, request, now));
    }
    // Its run has ended, and the process that ended it was killed before it removed the annotation.
    (run.run_id == run_id).then(|| {
        let message = format!("planned failover {run_id} has ended already; annotate again to ask for another one");
        Verdict::Write(removal(vec![Effect::Event {
            reason: EventReason::PlannedFailoverRejected,
            message,
        }]))
    })
}

/// What a request comes to while no other run is live.
fn judged(group: &Group, run_id: RunId, request: &PlannedFailoverRequest, now: Timestamp) -> Verdict {
    let target = || request.target.clone();
    match held(group) {
        Some((true, detail)) => {
            let message = format!("planned failover refused ({}): {detail}", Reason::ManualRecoveryPending);
            return rejected(target(), message);
        }
        Some((false, detail)) => {
            return not_started(group, run_id, request, Reason::ManualRecoveryPending, &detail, now);
        }
        None => {}
    }
    if let Some(message) = unhealed(group) {
        return rejected(target(), message);
    }
    if let Err(problem) = bounds::check(&settings(group, request)) {
        return rejected(target(), format!("planned failover refused: {problem}"));
    }
    let settled = settlement(group, None, now);
    let is_active = group.status.active_site.as_ref() == Some(&request.target) && unreserved(group).is_none();
    match (request_only(group, request), settled) {
        (Some(Refusal::Reject { reason, detail }), _) => not_started(group, run_id, request, reason, &detail, now),
        (_, Settlement::Settled) if is_active => skipped(request),
        // A hold needs no status to be known, and a failover in flight does not lift it (PF-ADM-07).
        (_, Settlement::Unsettled { detail }) => match Deferral::of_holds(group) {
            Some(deferral) => deferred(group, run_id, request, deferral, now),
            None => admit_waiting(group, run_id, request, WaitReason::AuthorityUnsettled, detail, now),
        },
        (_, Settlement::Settled) => match validate(group, &request.target, now) {
            Ok(()) => admit(group, run_id, request, now),
            Err(refusal) => refused(group, run_id, request, refusal, now),
        },
    }
}

/// Says that there is no such site, which there are, and which of them was probably meant.
pub fn unknown_site(group: &Group, target: &SiteName) -> String {
    let names: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
    let meant = names.iter().find(|name| name.eq_ignore_ascii_case(target.as_str()));
    let meant = meant.map_or_else(String::new, |name| format!("; write {name}"));
    format!("site \"{target}\" is not in spec.sites ({}){meant}", names.join(", "))
}

/// Judges a request against the status, once that is settled (PF-ADM-02).
///
/// # Errors
/// Says why the request cannot begin.
pub fn validate(group: &Group, target: &SiteName, now: Timestamp) -> Result<(), Refusal> {
    let reject = |reason, detail: String| Err(Refusal::Reject { reason, detail });
    check_role(group, target)?;
    if let Some(problem) = group.problems.iter().find(|problem| !problem.is_about_publication()) {
        // Nothing is fenced on such a spec; once it is mended the request goes on.
        return Err(Refusal::Wait {
            reason: WaitReason::PreflightFailed,
            detail: format!("the group's spec is invalid: {problem}"),
        });
    }
    if let Some((reason, detail)) = unreserved(group) {
        return Err(Refusal::Wait { reason, detail });
    }
    if group.status.active_site.as_ref() == Some(target) {
        return reject(
            Reason::AlreadyActive,
            format!("site \"{target}\" is the active site already"),
        );
    }
    if let Some(Holding { until, detail }) = hold::holding(group) {
        return Err(Refusal::Hold { until, detail });
    }
    let status = group.status.sites.iter().find(|site| site.name == target.as_str());
    if let Some(divergent) = status.and_then(|site| site.divergent_gtid.as_ref()) {
        return reject(
            Reason::DivergentTarget,
            format!("site \"{target}\" holds transactions that the primary does not: {divergent}"),
        );
    }
    if let Some(detail) = reclone::awaited(group, target) {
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
    if let Some(refusal) = claimants::other_claimant(group, target) {
        return Err(refusal);
    }
    cooldown(group, now)
}

/// An update or a restore restarts the sites, so that what the status says of them now is no judgement of the request: it waits
/// for the end of that (PF-ADM-09). A deployment's hold is told first.
fn unreserved(group: &Group) -> Option<(WaitReason, String)> {
    claimants::reservation(group).filter(|_| hold::holding(group).is_none())
}

/// The refusals that need no status.
pub(super) fn request_only(group: &Group, request: &PlannedFailoverRequest) -> Option<Refusal> {
    let refused = check_role(group, &request.target).err();
    refused.or_else(|| unexpected_active_site(group, request))
}

/// Only a site of the spec that may be promoted can be the target (PF-ADM-01).
fn check_role(group: &Group, target: &SiteName) -> Result<(), Refusal> {
    let (reason, detail) = match group.site(target).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => return Ok(()),
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) => (
            Reason::TargetNotPromotable,
            format!("site \"{target}\" is no PrimaryCandidate"),
        ),
        None => (Reason::UnknownSite, unknown_site(group, target)),
    };
    Err(Refusal::Reject { reason, detail })
}

/// The compare-and-set of a request (X-CAS-01): judged when it is first seen, and again when it is first validated.
pub(super) fn unexpected_active_site(group: &Group, request: &PlannedFailoverRequest) -> Option<Refusal> {
    let expected = request.expect.as_ref()?;
    let active = group.status.active_site.as_ref();
    if active == Some(expected) {
        return None;
    }
    let found = active.map_or("none", |site| site.as_str());
    Some(Refusal::Reject {
        reason: Reason::UnexpectedActiveSite,
        detail: format!("the request expects \"{expected}\" to be active, the active site is {found}"),
    })
}

fn beside_live_run(group: &Group, run: &PlannedFailover, request: &PlannedFailoverRequest, now: Timestamp) -> Verdict {
    if let Some(verdict) = ends_the_wait(group, run, request) {
        return verdict;
    }
    let own_copy = ending::is_own_copy(run, request);
    let keeps_it = match run.phase {
        // A deferred run takes whatever the annotation says when it resumes (PF-REQ-07).
        Phase::Deferred => return deferral::reminded(group, run, now),
        // Until validation decides, the annotation stays (PF-REQ-10).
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
        return Verdict::Write(removal(Vec::new()));
    }
    // Told and not counted: the run that it is beside is the one that counts.
    let message = "planned-failover annotation ignored: a previous planned failover is still running".to_owned();
    Verdict::Write(removal(vec![Effect::Event {
        reason: EventReason::PlannedFailoverRejected,
        message,
    }]))
}

/// An administrator whose request waits for a busy source may ask again with `endBlockers`: the run that waits takes that over (X-BUSY-01).
fn ends_the_wait(group: &Group, run: &PlannedFailover, request: &PlannedFailoverRequest) -> Option<Verdict> {
    let mut patient = run.clone();
    patient.settings.end_blockers = true;
    let asks_for_it = request.end_blockers && !run.settings.end_blockers && ending::is_own_copy(&patient, request);
    if run.phase != Phase::Admitting || !asks_for_it {
        return None;
    }
    // The annotation is a copy of the run's own request then, and goes as such.
    let value = group.annotation(annotation::PLANNED_FAILOVER)?.to_owned();
    let run_id = run.run_id;
    Some(Verdict::Write(
        Step::status(group, patient).then(Input::Requested { run_id, value }),
    ))
}

/// What a standing hold says to a request, and whether the hold's block is the latest one, which is kept then (PF-HLD-02).
pub(super) fn held(group: &Group) -> Option<(bool, String)> {
    match claim::holder(group) {
        Claim::Held { run_id: Some(run_id) } => Some((
            group.run().is_some_and(|run| run.run_id == run_id),
            format!(
                "{}; resolve it, then annotate {}={run_id}",
                claim::described(Some(run_id)),
                annotation::ACKNOWLEDGE_HOLD
            ),
        )),
        Claim::Held { run_id: None } => Some((false, claim::described(None))),
        Claim::Free | Claim::Planned { .. } | Claim::Other { .. } => None,
    }
}

/// The source that the latest run left fenced by its own fence, unless a failover was recorded since. The status writer, and the topology
/// manager for a dry run, look at its server before they judge a request, since only that says whether the fence has healed (PF-ADM-16).
pub fn left_fenced(group: &Group) -> Option<SiteName> {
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

/// The object with what a look has just found of a site's server.
#[must_use]
pub fn looked_at(mut group: Group, site: &SiteName, state: SiteState) -> Group {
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

/// The latest run left its source fenced by its own fence, and that has not healed (PF-ADM-16): neither does the source take writes, nor has another
/// site become the primary since, as one that an administrator has opened.
pub(super) fn unhealed(group: &Group) -> Option<String> {
    let (run, source) = (group.run()?, left_fenced(group)?);
    let is_writable = |name: &SiteName| {
        let seen = group.status.sites.iter().find(|site| site.name == name.as_str());
        seen.is_some_and(|site| site.state == SiteState::Writable)
    };
    let writable = is_writable(&source) || group.status.active_site.as_ref().is_some_and(is_writable);
    (!writable).then(|| {
        format!(
            "planned failover refused: planned failover {} left source \"{source}\" fenced and the fence has not healed \
             yet; the topology manager re-asserts it, or unfence it by hand, then re-annotate",
            run.run_id
        )
    })
}

fn refused(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    refusal: Refusal,
    now: Timestamp,
) -> Verdict {
    match refusal {
        Refusal::Reject { reason, detail } => not_started(group, run_id, request, reason, &detail, now),
        Refusal::Wait { reason, detail } => admit_waiting(group, run_id, request, reason, detail, now),
        Refusal::Cooldown { until } => match group.spec.planned_failover.on_cooldown {
            OnCooldown::Reject => {
                let detail = cooldown_detail(group, until, now);
                not_started(group, run_id, request, Reason::CooldownActive, &detail, now)
            }
            OnCooldown::Defer => deferred(group, run_id, request, Deferral::of_cooldown(group, until, now), now),
        },
        Refusal::Hold { until, detail } => {
            let reason = DeferReason::DeploymentHold;
            deferred(group, run_id, request, Deferral { reason, until, detail }, now)
        }
    }
}

/// Accepted: the run waits for its claim, and its annotation goes.
fn admit(group: &Group, run_id: RunId, request: &PlannedFailoverRequest, now: Timestamp) -> Verdict {
    let mut run = new_run(group, run_id, request, now);
    run.admission.validation_time = Some(now);
    run.message = format!(
        "admitting: asking for the claim to move the primary to \"{}\"",
        request.target
    );
    let message = format!("planned failover {run_id} to \"{}\" accepted", request.target);
    Verdict::Write(
        Step::status(group, run)
            .event(EventReason::PlannedFailoverStarted, message)
            .then(Input::Tick),
    )
}

/// Admitted into a wait before its validation: the annotation stays until validation decides (PF-REQ-10).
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
    let started = format!("planned failover {run_id} to \"{}\" accepted", request.target);
    Verdict::Write(
        Step::status(group, run)
            .event(EventReason::PlannedFailoverStarted, started)
            .event(EventReason::PlannedFailoverAdmissionDelayed, message),
    )
}

fn deferred(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    deferral: Deferral,
    now: Timestamp,
) -> Verdict {
    Verdict::Write(deferral.step(group, new_run(group, run_id, request, now)))
}

fn not_started(
    group: &Group,
    run_id: RunId,
    request: &PlannedFailoverRequest,
    reason: Reason,
    detail: &str,
    now: Timestamp,
) -> Verdict {
    let run = new_run(group, run_id, request, now);
    Verdict::Write(ending::not_started(group, run, reason, detail, now))
}

fn skipped(request: &PlannedFailoverRequest) -> Verdict {
    let message = format!("\"{}\" is the active site already", request.target);
    Verdict::Write(removal(vec![Effect::Event {
        reason: EventReason::PlannedFailoverSkipped,
        message,
    }]))
}

/// Refused without a block: an Event, a count, and the annotation goes.
fn rejected(target: SiteName, message: String) -> Verdict {
    Verdict::Write(removal(vec![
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

/// Removes the annotation when it still has the value that was judged.
pub(super) fn remove(group: &Group, value: &str) -> Verdict {
    if group.annotation(annotation::PLANNED_FAILOVER) == Some(value) {
        Verdict::Write(removal(Vec::new()))
    } else {
        Verdict::nothing()
    }
}

/// Removes the annotation. The write is conditioned on the version that was judged, so only that value goes (PF-REQ-08).
pub(super) fn removal(effects: Vec<Effect>) -> Step {
    let changes = [(annotation::PLANNED_FAILOVER.to_owned(), None)].into_iter().collect();
    Step {
        write: Write::Annotations(changes),
        effects,
        then: None,
    }
}
