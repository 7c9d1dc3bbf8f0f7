//! The terminal marker: written when status writes fail, and converted to the terminal record once they succeed again
//! (PF-DUR-04, PF-DUR-06, PF-DUR-07).

use std::collections::BTreeMap;

use bloodraven_group::ownership::claim;
use bloodraven_group::run::follow_up;
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::{Effect, LogLine, Step, Write};
use bloodraven_types::record::{PlannedFailover, RunResult};
use bloodraven_types::{
    EndedRun, EventReason, Group, Outcome, StepState, TerminalMarker, Timestamp, Warning, annotation,
};

use super::ending::{self, RunEnd};

/// Reads the result of a run from the annotations, if its terminal record could not be written.
fn read_marked_result(group: &Group, run: &PlannedFailover, now: Timestamp) -> Option<EndedRun> {
    if run.phase.is_terminal() {
        return None;
    }
    let full = EndedRun::of(group, run.run_id);
    match (TerminalMarker::ending(group, run.run_id), full) {
        // Administrators read the marker, so the marker wins if the two annotations disagree.
        (Some(marker), Some(full)) if TerminalMarker::of_end(&full) == marker => Some(full),
        (Some(marker), _) => Some(EndedRun::of_marker(group, marker, now)),
        (None, full) => full,
    }
}

/// Whether the latest run has ended but its terminal record has not been written yet.
pub fn is_terminal_record_pending(group: &Group) -> bool {
    group
        .run()
        .is_some_and(|run| !run.phase.is_terminal() && claim::has_ended(group, run))
}

/// Builds the terminal record from the annotations. Returns `None` if they hold no result for this run.
pub(crate) fn write_terminal_record(group: &Group, run: &PlannedFailover, now: Timestamp) -> Option<Step> {
    let ended = read_marked_result(group, run, now)?;
    let is_reported = EndedRun::of(group, run.run_id).is_some();
    let mut run = run.clone();
    let RunResult {
        outcome,
        reason,
        completion_time,
        mut warnings,
    } = ended.result;
    warnings.push(Warning::StatusStalled);
    let end = RunEnd {
        outcome,
        reason,
        warnings,
        message: ended.message,
        ambiguous_sites: ended.ambiguous_sites,
    };
    let mut step = if outcome == Outcome::Succeeded {
        mark_promotion_confirmed(group, &mut run);
        ending::end_succeeded_with(group, &run, end, completion_time)
    } else {
        ending::end_run(group, run, end, completion_time)
    };
    if is_reported {
        // The status writer already emitted the Events and metrics when it wrote the marker.
        step.effects.clear();
    }
    Some(step)
}

/// Marks the promotion as confirmed. A successful run was confirmed even if its record does not show that yet.
fn mark_promotion_confirmed(group: &Group, run: &mut PlannedFailover) {
    let at = match promotion_stage(group, run) {
        PromotionStage::Recorded { at } | PromotionStage::Released { at } => at,
        PromotionStage::Intended => return,
    };
    if let Some(promotion) = &mut run.promotion {
        promotion.state = StepState::Confirmed;
        promotion.confirmation_time.get_or_insert(at);
    }
}

/// Ends the run with one annotation write, which sets the marker and the full result, and removes an unstarted request.
pub(super) fn write_marker(group: &Group, run: &PlannedFailover, ended: &EndedRun, now: Timestamp) -> Step {
    let result = &ended.result;
    let mut changes: BTreeMap<String, Option<String>> = [
        (annotation::TERMINAL, TerminalMarker::of_end(ended).to_string()),
        (annotation::ENDED, ended.to_string()),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), Some(value)))
    .collect();
    if result.outcome == Outcome::NotStarted && ending::own_request(group, run).is_some() {
        changes.insert(annotation::PLANNED_FAILOVER.to_owned(), None);
    }
    let mut after = group.clone();
    for (key, value) in &changes {
        if let Some(value) = value {
            after.annotations.insert(key.clone(), value.clone());
        }
    }
    let held_claim = run.phase.needs_claim() && !claim::is_released(group, run.run_id);
    let mut effects = vec![
        Effect::Log(LogLine::StatusStalled {
            outcome: result.outcome,
            reason: result.reason,
        }),
        Effect::Event {
            reason: EventReason::PlannedFailoverStatusStalled,
            message: format!(
                "status writes kept failing, so planned failover {} was ended with a terminal marker: {}",
                run.run_id,
                ending::summary(&ended.message, result.outcome, result.reason)
            ),
        },
    ];
    effects.extend(ending::end_effects(
        run,
        result.outcome,
        result.reason,
        &ended.message,
        now,
    ));
    effects.extend(follow_up::completion_logs(&after));
    if held_claim && result.outcome != Outcome::ManualRecoveryRequired {
        effects.push(Effect::Released { why: "terminalMarker" });
    }
    Step {
        write: Write::Annotations(changes),
        effects,
        next_input: None,
    }
}
