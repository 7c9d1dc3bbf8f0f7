//! The automation hold: where it is stored, how it is acknowledged, and how often it is reported.
//!
//! ```text
//! status.plannedFailoverHold, a terminal marker, a True condition ─► active ─► acknowledged ─► free
//! ```
//!
//! The hold is derived from the object alone. It survives restarts, and ends when none of these sources records it.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::claim::{ActiveHold, active_hold};
use bloodraven_group::run::step::{Effect, Input, Step, Write};
use bloodraven_types::group::{ClaimKind, ClaimStatus, Condition, HELD_CONDITION};
use bloodraven_types::{
    EndedRun, EventReason, Group, GroupStatus, RunId, TerminalMarker, Timestamp, annotation, released_text,
};

use crate::planned::marked;

/// The interval between reminder Events for an active hold (PF-HLD-05).
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

/// The condition's reason once a hold was acknowledged.
const ACKNOWLEDGED_REASON: &str = "PlannedFailoverHoldAcknowledged";

/// Processes the acknowledgement annotation. Returns `None` if it is not set (PF-HLD-04).
pub(crate) fn process_acknowledgement(group: &Group, now: Timestamp) -> Option<Step> {
    let value = group.annotation(annotation::ACKNOWLEDGE_HOLD)?;
    let held = active_hold(group);
    let named = held.and_then(|held| held.run_id);
    if let Some(run_id) = named.filter(|run_id| run_id.to_string() == value) {
        return Some(match clear_hold(group, run_id, now) {
            Some(step) => step,
            // The hold is gone from the status, so only the annotations remain.
            None => remove_hold_annotations(group, run_id),
        });
    }
    if was_acknowledged(group, value) {
        // The hold was cleared, but the process was killed before it removed the annotations.
        return Some(remove_annotations_step(vec![annotation::ACKNOWLEDGE_HOLD], Vec::new()));
    }
    let message = match (held, named) {
        (Some(_), Some(run_id)) => {
            format!(
                "the acknowledgement is for {value}, but the automation hold belongs to planned failover {run_id}; nothing was resumed"
            )
        }
        (Some(_), None) => {
            "the automation hold has no run ID, so it cannot be acknowledged: remove the condition by hand \
                            once the sites are resolved; nothing was resumed"
                .to_owned()
        }
        (None, _) => format!("no automation hold is standing for planned failover {value}; nothing was resumed"),
    };
    let event = Effect::Event {
        reason: EventReason::PlannedFailoverHoldAcknowledgmentIgnored,
        message,
    };
    Some(remove_annotations_step(vec![annotation::ACKNOWLEDGE_HOLD], vec![event]))
}

/// Whether this run's hold was cleared by an acknowledgement, as opposed to any other way.
pub fn was_acknowledged(group: &Group, run_id: &str) -> bool {
    group.condition(HELD_CONDITION).is_some_and(|condition| {
        let is_this_run = match group.status.acknowledged_hold {
            Some(acknowledged) => acknowledged.to_string() == run_id,
            None => condition.message == released_text::hold_acknowledged(run_id),
        };
        condition.status == "False" && condition.reason == ACKNOWLEDGED_REASON && is_this_run
    })
}

/// Returns how many reminders are due at `now`. The first is due [`REMINDER_INTERVAL`] after the hold began.
pub fn due_reminder_count(standing: ActiveHold, now: Timestamp) -> u64 {
    standing
        .since
        .map_or(0, |since| now.since(since).as_secs() / REMINDER_INTERVAL.as_secs())
}

/// Builds the reminder Event for an active hold (PF-HLD-05).
pub fn reminder_event(group: &Group, standing: ActiveHold) -> Effect {
    let message = match (standing.run_id, group.condition(HELD_CONDITION)) {
        (Some(run_id), _) => format!(
            "the automation hold of planned failover {run_id} is still active: make sure that exactly one site is writable, then annotate the group with {}={run_id}",
            annotation::ACKNOWLEDGE_HOLD
        ),
        (None, Some(condition)) => format!(
            "the condition {HELD_CONDITION} is still blocking automation and has no run ID: {}",
            condition.message
        ),
        (None, None) => "an automation hold is still active".to_owned(),
    };
    Effect::Event {
        reason: EventReason::PlannedFailoverHoldPersisted,
        message,
    }
}

/// Removes the hold from the status, and writes the terminal record if only the marker had the result. Returns `None`
/// if there is nothing to change in the status.
fn clear_hold(group: &Group, run_id: RunId, now: Timestamp) -> Option<Step> {
    let unwritten = group
        .run()
        .filter(|run| run.run_id == run_id && !run.phase.is_terminal());
    let carried = group.status.planned_failover_hold.is_some()
        || group
            .condition(HELD_CONDITION)
            .is_some_and(|condition| condition.status == "True");
    let mut step = match unwritten {
        Some(run) => marked::write_terminal_record(group, run, now)?,
        None if carried => Step {
            write: Write::Status(Box::new(group.status.clone())),
            effects: Vec::new(),
            next_input: None,
        },
        None => return None,
    };
    if let Write::Status(status) = &mut step.write {
        status.planned_failover_hold = None;
        release_claim(status, run_id);
        set_acknowledged_condition(group, status, run_id, now);
    }
    let message = format!("the automation hold of planned failover {run_id} was acknowledged and is cleared");
    step.effects.push(Effect::Released {
        why: "holdAcknowledged",
    });
    step.effects.push(Effect::Event {
        reason: EventReason::PlannedFailoverHoldAcknowledged,
        message,
    });
    step.next_input = Some(Input::Tick);
    Some(step)
}

fn release_claim(status: &mut GroupStatus, run_id: RunId) {
    let holder = run_id.to_string();
    let own = |claim: &&mut ClaimStatus| {
        claim.kind == Some(ClaimKind::PlannedFailover) && claim.holder.as_ref() == Some(&holder)
    };
    if let Some(claim) = status.claim.as_mut().filter(own) {
        *claim = ClaimStatus {
            epoch: claim.epoch,
            ..ClaimStatus::default()
        };
    }
}

fn set_acknowledged_condition(group: &Group, status: &mut GroupStatus, run_id: RunId, now: Timestamp) {
    status.acknowledged_hold = Some(run_id);
    status.conditions.retain(|condition| condition.kind != HELD_CONDITION);
    status.conditions.push(Condition {
        kind: HELD_CONDITION.to_owned(),
        status: "False".to_owned(),
        reason: ACKNOWLEDGED_REASON.to_owned(),
        message: released_text::hold_acknowledged(&run_id.to_string()),
        observed_generation: Some(group.generation),
        last_transition_time: now,
    });
}

/// Removes the annotations of an acknowledged hold: the acknowledgement, the marker, and the full result.
fn remove_hold_annotations(group: &Group, run_id: RunId) -> Step {
    let mut keys = vec![annotation::ACKNOWLEDGE_HOLD];
    if TerminalMarker::ending(group, run_id).is_some() {
        keys.push(annotation::TERMINAL);
    }
    if EndedRun::of(group, run_id).is_some() {
        keys.push(annotation::ENDED);
    }
    remove_annotations_step(keys, Vec::new())
}

fn remove_annotations_step(keys: Vec<&str>, effects: Vec<Effect>) -> Step {
    let changes: BTreeMap<String, Option<String>> = keys.into_iter().map(|key| (key.to_owned(), None)).collect();
    Step {
        write: Write::Annotations(changes),
        effects,
        next_input: Some(Input::Tick),
    }
}
