//! The planned failover state machine: [`step`] applies an input, and [`commands`] derives the pending commands from
//! the record.

pub mod absence;
mod acceptance;
mod admitting;
pub mod automation_hold;
mod cache;
mod claimants;
mod deferral;
mod ending;
mod executing;
mod head_move;
mod interruptions;
pub mod legacy;
pub mod marked;
pub mod prefetch;
mod preview;
mod promoting;
mod refusal;
mod request;
mod rollback;
pub mod stall;
pub mod termination;
pub mod triggers;

use bloodraven_group::ownership::claim;
use bloodraven_group::run::step::{AdmissionFact, Effect, IllegalInput, Input, Step, Verdict, Write, illegal_input};
use bloodraven_group::view::legacy_block;
use bloodraven_health::status::outage;
use bloodraven_health::status::run_history::with_history;
use bloodraven_health::status::summary::with_summary;
use bloodraven_types::command::Command;
use bloodraven_types::enums::DeferReason;
use bloodraven_types::{Group, Phase, PlannedFailover, TerminalMarker, Timestamp, annotation};
pub use preview::preview;
pub use refusal::Refusal;
pub use request::{describe_unknown_site, source_left_fenced, validate, with_probed_state};

/// Applies `input` to `group` at `now`.
///
/// The caller must have checked that a fact refers to this object's latest run, and to a revision no later than the
/// record's.
///
/// # Errors
/// [`IllegalInput`] for an input that does not belong to the record's phase.
pub fn step(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, IllegalInput> {
    let verdict = apply_input(group, input, now.whole_seconds())?;
    Ok(with_history(group, outage::record_planned(group, verdict, now), now))
}

fn apply_input(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, IllegalInput> {
    if let Input::Requested { run_id, value } = &input {
        let verdict = request::handle_request(group, *run_id, value, now);
        return Ok(admitting::record_overwritten_request(group, verdict));
    }
    if let Input::RemoveRequest { value } = &input {
        return Ok(request::remove_request_if_unchanged(group, value));
    }
    if input == Input::Tick
        && let Some(step) =
            automation_hold::process_acknowledgement(group, now).or_else(|| legacy::end_legacy_run(group, now))
    {
        return Ok(Verdict::Write(step));
    }
    let Some(run) = group.run() else {
        return if input == Input::Tick {
            Ok(remove_orphaned_annotations(group))
        } else {
            Err(IllegalInput {
                phase: None,
                input: input.name(),
            })
        };
    };
    if marked::is_terminal_record_pending(group) {
        return write_pending_record(group, run, &input, now);
    }
    if let Some(step) = interruptions::forced_transition(group, run, now) {
        return Ok(with_summary(group, add_lag_sample(run, Verdict::Write(step), now), now));
    }
    let verdict = handle_in_phase(group, run, input, now)?;
    Ok(with_summary(group, add_lag_sample(run, verdict, now), now))
}

/// The transition table. Each phase accepts ticks and the facts of its own step.
fn handle_in_phase(
    group: &Group,
    run: &PlannedFailover,
    input: Input,
    now: Timestamp,
) -> Result<Verdict, IllegalInput> {
    Ok(match (input, run.phase) {
        (Input::Admission(fact), Phase::Admitting) => admitting::handle_admitting(group, run, Some(fact), now),
        (Input::Tick, Phase::Admitting) => admitting::handle_admitting(group, run, None, now),
        (Input::Cancelled, Phase::Deferred) => deferral::handle_cancellation(group, run, now),
        (Input::Tick, Phase::Deferred) => deferral::handle_deferred(group, run, now),
        (Input::Fence(fact), Phase::Fencing) => executing::handle_fencing(group, run, Some(fact), now),
        (Input::Tick, Phase::Fencing) => executing::handle_fencing(group, run, None, now),
        (Input::Drain(fact), Phase::Draining) => executing::handle_draining(group, run, Some(fact), now),
        (Input::Tick, Phase::Draining) => executing::handle_draining(group, run, None, now),
        (Input::CatchUp(fact), Phase::WaitingForLag) => executing::handle_waiting_for_lag(group, run, Some(fact), now),
        (Input::Tick, Phase::WaitingForLag) => executing::handle_waiting_for_lag(group, run, None, now),
        (Input::Cache(fact), Phase::WaitingForDragonflySync) => {
            cache::handle_waiting_for_sync(group, run, Some(fact), now)
        }
        (Input::Tick, Phase::WaitingForDragonflySync) => cache::handle_waiting_for_sync(group, run, None, now),
        (Input::Cache(fact), Phase::PromotingDragonfly) => cache::handle_promoting(group, run, Some(fact), now),
        (Input::Tick, Phase::PromotingDragonfly) => cache::handle_promoting(group, run, None, now),
        (Input::Promotion(fact), Phase::Promoting) => promoting::handle_promoting(group, run, Some(fact), now),
        (Input::Published(published), Phase::Promoting) => promoting::handle_published(group, run, published, now),
        (Input::Tick, Phase::Promoting) => promoting::handle_promoting(group, run, None, now),
        // Only bookkeeping remains: the claim is released and the outcome is final.
        (Input::Published(_) | Input::Tick, Phase::Publishing) => {
            Verdict::Write(ending::end_succeeded(group, run, now))
        }
        (Input::Rollback(fact), Phase::RollingBack) => rollback::handle_rolling_back(group, run, Some(fact), now),
        (Input::Tick, Phase::RollingBack) => rollback::handle_rolling_back(group, run, None, now),
        // A completed run only needs its annotations cleaned up.
        (Input::Tick, Phase::Succeeded | Phase::Failed) => clean_up_annotations(group),
        (
            input @ (Input::Requested { .. }
            | Input::RemoveRequest { .. }
            | Input::Cancelled
            | Input::Admission(_)
            | Input::Fence(_)
            | Input::Drain(_)
            | Input::CatchUp(_)
            | Input::Cache(_)
            | Input::Promotion(_)
            | Input::Rollback(_)
            | Input::Published(_)),
            _,
        ) => return Err(illegal_input(run, &input)),
    })
}

/// Adds the single lag wait sample to the write that leaves `WaitingForLag`, whatever the next phase is (PF-OBS-03).
fn add_lag_sample(run: &PlannedFailover, verdict: Verdict, now: Timestamp) -> Verdict {
    let (Verdict::Write(step), Phase::WaitingForLag, Some(wait)) = (&verdict, run.phase, &run.lag_wait) else {
        return verdict;
    };
    let over = match &step.write {
        Write::Status(status) => status
            .planned_failover
            .as_ref()
            .is_some_and(|next| next.phase != Phase::WaitingForLag),
        Write::Annotations(_) => false,
    };
    if !over {
        return verdict;
    }
    Verdict::Write(step.clone().effect(Effect::LagWaited {
        target: run.target_site.clone(),
        duration: now.since(wait.start_time),
    }))
}

/// Whether processing `input` depends on the active deployment holds. If so, the status writer must list the holds
/// first, after it has read the object (PF-ADM-03, PF-ADM-07).
pub fn needs_holds(group: &Group, input: &Input, now: Timestamp) -> bool {
    let (requested, time_passed) = (matches!(input, Input::Requested { .. }), *input == Input::Tick);
    let Some(run) = claim::live_run(group) else {
        return requested;
    };
    match run.phase {
        // A grant is the last check before the claim. Any hold created later sees the run.
        Phase::Admitting => {
            matches!(input, Input::Admission(AdmissionFact::Granted(_)))
                || (time_passed && run.admission.validation_time.is_none())
        }
        Phase::Deferred if requested => run.admission.defer_reason == Some(DeferReason::DeploymentHold),
        Phase::Deferred => time_passed && deferral::is_due(group, run, now.whole_seconds()),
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
    }
}

/// Handles a run that was ended by a terminal marker. All facts are rejected, and a tick writes the terminal record
/// (PF-DUR-07).
fn write_pending_record(
    group: &Group,
    run: &PlannedFailover,
    input: &Input,
    now: Timestamp,
) -> Result<Verdict, IllegalInput> {
    match (input, marked::write_terminal_record(group, run, now)) {
        (Input::Tick, Some(step)) => Ok(Verdict::Write(step)),
        (_, Some(_) | None) => Err(illegal_input(run, input)),
    }
}

/// Whether the object needs periodic ticks even without changes: it has a live run, or a completed run has left work to
/// do.
pub fn needs_ticks(group: &Group) -> bool {
    claim::live_run(group).is_some()
        || marked::is_terminal_record_pending(group)
        || claim::active_hold(group).is_some()
        || [
            annotation::ACKNOWLEDGE_HOLD,
            annotation::TERMINAL,
            annotation::ENDED,
            annotation::CANCEL,
            annotation::OVERWRITTEN,
        ]
        .iter()
        .any(|key| group.annotation(key).is_some())
        || legacy_block::is_live(group)
}

/// Derives the pending commands from the record alone, so that they are the same before and after a crash.
pub fn commands(group: &Group) -> Vec<Command> {
    let Some(run) = claim::live_run(group) else {
        return Vec::new();
    };
    match run.phase {
        Phase::Admitting => admitting::commands(group, run),
        Phase::Fencing | Phase::Draining | Phase::WaitingForLag => {
            let mut commands = executing::commands(run);
            commands.extend(prefetch::commands(run));
            commands
        }
        Phase::WaitingForDragonflySync | Phase::PromotingDragonfly => cache::commands(run),
        Phase::Promoting => promoting::commands(group, run),
        Phase::RollingBack => rollback::commands(group, run),
        Phase::Deferred | Phase::Publishing | Phase::Succeeded | Phase::Failed => Vec::new(),
    }
}

/// Removes annotations that refer to a waiting run from a group that has no run, such as one restored from a manifest.
fn remove_orphaned_annotations(group: &Group) -> Verdict {
    let keys = [annotation::CANCEL, annotation::OVERWRITTEN].into_iter();
    remove_annotations(keys.filter(|key| group.annotation(key).is_some()).collect())
}

/// Removes the annotations of completed runs, whichever run set them. This is safe because the latest run has ended,
/// and all earlier runs ended before it started.
///
/// The terminal marker (whose record is written by now) and the status write token are removed too. The marker of an
/// automation hold is kept until the hold is acknowledged.
fn clean_up_annotations(group: &Group) -> Verdict {
    let of_a_run = |key: &str| {
        group
            .annotation(key)
            .is_some_and(|value| annotation::RunSince::parse(value).is_ok())
    };
    let marker = TerminalMarker::of(group);
    let held = marker.as_ref().is_some_and(TerminalMarker::is_hold);
    let mut gone: Vec<&str> = [
        annotation::CONFIRMED,
        annotation::STALL_SINCE,
        annotation::MANAGER_ABSENT_SINCE,
    ]
    .into_iter()
    .filter(|key| of_a_run(key))
    .collect();
    if marker.is_some() && !held {
        gone.push(annotation::TERMINAL);
    }
    for key in [
        annotation::ENDED,
        annotation::STATUS_FENCE,
        annotation::CANCEL,
        annotation::OVERWRITTEN,
    ] {
        if group.annotation(key).is_some() {
            gone.push(key);
        }
    }
    remove_annotations(gone)
}

/// Removes these annotations, if any.
fn remove_annotations(gone: Vec<&str>) -> Verdict {
    if gone.is_empty() {
        return Verdict::nothing();
    }
    Verdict::Write(Step {
        write: Write::Annotations(gone.into_iter().map(|key| (key.to_owned(), None)).collect()),
        effects: Vec::new(),
        next_input: None,
    })
}
