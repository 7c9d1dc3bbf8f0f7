//! Handles a topology manager that is unavailable during a run (PF-DUR-09, PF-ADM-12).

use bloodraven_group::deadlines;
use bloodraven_group::ownership::claim;
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::{Effect, Step, Verdict, Write};
use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::record::{PlannedFailover, Promotion};
use bloodraven_types::{EventReason, Group, Outcome, Phase, Reason, StepState, Timestamp, WaitReason};

use super::ending::{self, RunEnd};
use super::{admitting, interruptions};

/// The result of the latest ping of the group's topology manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagerLiveness {
    /// The manager responds and has polled its sites.
    Ready,
    /// The manager responds but has not completed a poll.
    NotReady,
    /// The manager does not respond.
    Absent,
}

/// Applies the result of a manager ping to the live run. A run that is waiting for the claim records a wait reason. A
/// run that holds the claim is ended if the manager stays unresponsive for too long.
pub fn handle_manager_liveness(group: &Group, manager: ManagerLiveness, now: Timestamp) -> Verdict {
    let now = now.whole_seconds();
    let Some(run) = claim::live_run(group) else {
        return Verdict::nothing();
    };
    if run.phase == Phase::Admitting {
        return update_manager_wait(group, run, manager);
    }
    if !run.phase.needs_claim() || claim::is_released(group, run.run_id) {
        return Verdict::nothing();
    }
    match (manager, absent_since(group, run)) {
        (ManagerLiveness::Absent, None) => Verdict::Write(mark_absent(run, now)),
        (ManagerLiveness::Absent, Some(since)) if now >= since.after(deadlines::MANAGER_ABSENT_TIMEOUT) => {
            Verdict::Write(end_without_manager(group, run, now))
        }
        (ManagerLiveness::Absent, Some(since)) if now >= since.after(deadlines::MANAGER_ABSENT_WARNING_DELAY) => {
            Verdict::Nothing(vec![stalled_event(run, since)])
        }
        (ManagerLiveness::Absent, Some(_)) | (ManagerLiveness::Ready | ManagerLiveness::NotReady, None) => {
            Verdict::nothing()
        }
        (ManagerLiveness::Ready | ManagerLiveness::NotReady, Some(_)) => Verdict::Write(clear_absent()),
    }
}

/// Records or clears the manager-related wait reason of a run without the claim. This applies only to a validated
/// request, because the manager is not asked for the admission probes before validation.
fn update_manager_wait(group: &Group, run: &PlannedFailover, manager: ManagerLiveness) -> Verdict {
    if run.admission.validation_time.is_none() {
        return Verdict::nothing();
    }
    let waits = run.admission.wait_reason;
    match manager {
        ManagerLiveness::Absent => {
            let detail = "no topology manager is responding for the group";
            admitting::record_wait(group, run, WaitReason::ManagerAbsent, detail)
        }
        ManagerLiveness::NotReady => {
            let detail = "the topology manager has not completed a poll";
            admitting::record_wait(group, run, WaitReason::ManagerNotReady, detail)
        }
        ManagerLiveness::Ready
            if matches!(
                waits,
                Some(WaitReason::ManagerAbsent | WaitReason::ManagerNotReady | WaitReason::ManagerRetiring)
            ) =>
        {
            // Clearing the wait reason writes a new revision, which requests the probes again.
            let mut run = run.clone();
            run.admission.wait_reason = None;
            run.admission.wait_detail = None;
            run.message = "admitting: the topology manager is responding again".to_owned();
            Verdict::Write(Step::status(group, run))
        }
        ManagerLiveness::Ready => Verdict::nothing(),
    }
}

/// Returns the time since which the run has had no manager.
fn absent_since(group: &Group, run: &PlannedFailover) -> Option<Timestamp> {
    let absent = RunSince::parse(group.annotation(annotation::MANAGER_ABSENT_SINCE)?).ok()?;
    (absent.run_id == run.run_id).then_some(absent.since)
}

fn mark_absent(run: &PlannedFailover, now: Timestamp) -> Step {
    let value = RunSince {
        run_id: run.run_id,
        since: now,
    };
    write_absent_since(Some(value.to_string()))
}

fn clear_absent() -> Step {
    write_absent_since(None)
}

fn write_absent_since(value: Option<String>) -> Step {
    Step {
        write: Write::Annotations(
            [(annotation::MANAGER_ABSENT_SINCE.to_owned(), value)]
                .into_iter()
                .collect(),
        ),
        effects: Vec::new(),
        next_input: None,
    }
}

fn stalled_event(run: &PlannedFailover, since: Timestamp) -> Effect {
    Effect::Event {
        reason: EventReason::PlannedFailoverStalledManagerAbsent,
        message: format!(
            "no topology manager has responded for the group since {since}; planned failover {} holds the claim and will be ended at {} unless a manager responds",
            run.run_id,
            since.after(deadlines::MANAGER_ABSENT_TIMEOUT)
        ),
    }
}

/// Ends the run without contacting any server. A confirmed promotion is recorded, and the next manager publishes it.
fn end_without_manager(group: &Group, run: &PlannedFailover, now: Timestamp) -> Step {
    if let Some(step) = interruptions::forced_transition(group, run, now) {
        return step;
    }
    let absent = format!(
        "no topology manager for {}",
        bloodraven_types::ConfigDuration::new(deadlines::MANAGER_ABSENT_TIMEOUT)
    );
    if let (Phase::Promoting, Some(promotion), PromotionStage::Recorded { at }) =
        (run.phase, &run.promotion, promotion_stage(group, run))
    {
        let confirmed = PlannedFailover {
            promotion: Some(Promotion {
                state: StepState::Confirmed,
                confirmation_time: Some(at),
                ..promotion.clone()
            }),
            ..run.clone()
        };
        let end = RunEnd {
            outcome: Outcome::Succeeded,
            reason: None,
            warnings: Vec::new(),
            message: format!(
                "promoted \"{}\"; {absent}, so the failover is recorded, and DNS will be updated when a topology manager is back",
                run.target_site
            ),
            ambiguous_sites: Vec::new(),
        };
        return ending::end_succeeded_with(group, &confirmed, end, now);
    }
    let outcome = ending::outcome_without_probe(run);
    let decided = run.rollback.as_ref().filter(|_| outcome == Outcome::SourceLeftFenced);
    let warnings = if outcome == Outcome::SourceLeftFenced {
        ending::left_fenced_warnings(group, run)
    } else {
        Vec::new()
    };
    let end = RunEnd {
        outcome,
        reason: Some(decided.map_or(Reason::ManagerUnavailable, |rollback| rollback.reason)),
        warnings,
        message: format!("{absent} while the run held the claim (phase {})", run.phase),
        ambiguous_sites: Vec::new(),
    };
    ending::end_run(group, run.clone(), end, now)
}
