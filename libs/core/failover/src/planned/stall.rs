//! Tracks persistently failing status writes, and ends a live run without them (PF-DUR-03 to PF-DUR-06).
//!
//! ```text
//! failed ─► planned-failover-stall-since ─► … 2 minutes (10 seconds once the claim is released) … ─► terminal marker
//! written ─► the annotation is removed
//! ```

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::{Effect, FenceFact, Input, LogLine, Step, Verdict, Write};
use bloodraven_group::{deadlines, history};
use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::marker::SCHEMA_VERSION;
use bloodraven_types::record::{PlannedFailover, RunResult};
use bloodraven_types::{
    EndedRun, Group, GroupStatus, Outcome, Phase, Reason, SiteName, TerminalMarker, Timestamp, Warning,
};

use super::{ending, marked};

/// Handles a failed status write. `group` was read after the failure, `failed` is the status that could not be written,
/// and `input` is the input that caused the write.
pub fn handle_status_write_failure(group: &Group, failed: &GroupStatus, input: &Input, now: Timestamp) -> Verdict {
    let now = now.whole_seconds();
    // A deferred request holds no claim and has no deadline, so it can wait for writes to succeed again.
    let Some(run) = claim::live_run(group).filter(|run| run.phase != Phase::Deferred) else {
        return Verdict::nothing();
    };
    match stalled_since(group, run) {
        None => Verdict::Write(record_stall_start(run, now)),
        Some(since) if now < since.after(stall_timeout(group, run)) => Verdict::nothing(),
        Some(_) => end_with_marker(group, run, failed, input, now),
    }
}

/// Removes the stall annotation after the run's first successful status write (PF-DUR-03).
pub fn clear_stall_annotation(group: &Group) -> Option<Step> {
    stalled_since(group, group.run()?)?;
    let changes = [(annotation::STALL_SINCE.to_owned(), None)].into_iter().collect();
    Some(Step {
        write: Write::Annotations(changes),
        effects: Vec::new(),
        next_input: None,
    })
}

/// Returns the time since which this run's status writes have been failing.
fn stalled_since(group: &Group, run: &PlannedFailover) -> Option<Timestamp> {
    let stall = RunSince::parse(group.annotation(annotation::STALL_SINCE)?).ok()?;
    (stall.run_id == run.run_id).then_some(stall.since)
}

/// Records the time of the run's first failed write. The time is never updated, so a restart does not reset the
/// timeout.
fn record_stall_start(run: &PlannedFailover, now: Timestamp) -> Step {
    let value = RunSince {
        run_id: run.run_id,
        since: now,
    };
    Step {
        write: Write::Annotations(
            [(annotation::STALL_SINCE.to_owned(), Some(value.to_string()))]
                .into_iter()
                .collect(),
        ),
        effects: Vec::new(),
        next_input: None,
    }
}

/// Returns the stall timeout. It is shorter once the claim is released, because only bookkeeping remains and a later
/// failover must not find the run still live (PF-DUR-05).
fn stall_timeout(group: &Group, run: &PlannedFailover) -> Duration {
    if has_only_bookkeeping_left(group, run) {
        deadlines::STATUS_STALL_TIMEOUT_AFTER_RELEASE
    } else {
        deadlines::STATUS_STALL_TIMEOUT
    }
}

fn has_only_bookkeeping_left(group: &Group, run: &PlannedFailover) -> bool {
    run.phase == Phase::Publishing || claim::is_released(group, run.run_id)
}

fn end_with_marker(
    group: &Group,
    run: &PlannedFailover,
    failed: &GroupStatus,
    input: &Input,
    now: Timestamp,
) -> Verdict {
    let said = |line| Verdict::Nothing(vec![Effect::Log(line)]);
    if let Some(other) = TerminalMarker::of(group).filter(|marker| marker.is_hold() && marker.run_id != run.run_id) {
        return said(LogLine::HoldMarkerStands { held: other.run_id });
    }
    let ended = stalled_result(group, run, failed, input, now);
    if ended.result.outcome == Outcome::Succeeded && !history::is_durable(group, run) {
        return said(LogLine::FailoverRecordNotDurable);
    }
    Verdict::Write(marked::write_marker(group, run, &ended, now))
}

/// Determines the result of a stalled run. If the failed write held a result, that result is used. Otherwise the result
/// is derived without probing any server.
fn stalled_result(
    group: &Group,
    run: &PlannedFailover,
    failed: &GroupStatus,
    input: &Input,
    now: Timestamp,
) -> EndedRun {
    let decided = failed
        .planned_failover
        .as_ref()
        .filter(|decided| decided.run_id == run.run_id)
        .and_then(|decided| Some((decided.result.clone()?, decided.message.clone())));
    let ambiguous = failed
        .planned_failover_hold
        .as_ref()
        .filter(|hold| hold.run_id == run.run_id)
        .map(|hold| hold.ambiguous_sites.clone())
        .unwrap_or_default();
    let (mut result, message) = decided.unwrap_or_else(|| derive_result(group, run, input, now));
    result.completion_time = now;
    if result.reason == Some(Reason::AdmissionTimeout) {
        // Admission timed out only because the status could not be written.
        result.reason = Some(Reason::StatusStalled);
    }
    ended_run(run, result, message, ambiguous)
}

fn ended_run(run: &PlannedFailover, result: RunResult, message: String, ambiguous_sites: Vec<SiteName>) -> EndedRun {
    EndedRun {
        schema_version: SCHEMA_VERSION,
        run_id: run.run_id,
        result,
        message,
        ambiguous_sites,
    }
}

/// Derives the result of a run that stalled before it reached one.
fn derive_result(group: &Group, run: &PlannedFailover, input: &Input, now: Timestamp) -> (RunResult, String) {
    let promoted = match run.phase {
        Phase::Publishing => true,
        Phase::Promoting => promotion_stage(group, run) != PromotionStage::Intended,
        Phase::Admitting
        | Phase::Deferred
        | Phase::Fencing
        | Phase::Draining
        | Phase::WaitingForLag
        | Phase::WaitingForDragonflySync
        | Phase::PromotingDragonfly
        | Phase::RollingBack
        | Phase::Succeeded
        | Phase::Failed => false,
    };
    let outcome = if promoted {
        Outcome::Succeeded
    } else if run.phase == Phase::Admitting {
        Outcome::NotStarted
    } else if run.phase == Phase::Fencing && is_fence_unsent(input) {
        Outcome::RolledBack
    } else {
        ending::outcome_without_probe(run)
    };
    let mut warnings = Vec::new();
    if outcome == Outcome::SourceLeftFenced {
        warnings.extend(ending::left_fenced_warnings(group, run));
    }
    let result = RunResult {
        outcome,
        reason: (outcome != Outcome::Succeeded).then_some(Reason::StatusStalled),
        completion_time: now,
        warnings: ending::merge_warnings(run, outcome, warnings),
    };
    let message = match outcome {
        Outcome::Succeeded => format!("promoted \"{}\"", run.target_site),
        Outcome::NotStarted
        | Outcome::RolledBack
        | Outcome::SourceLeftFenced
        | Outcome::PromotedUnconfirmed
        | Outcome::ManualRecoveryRequired => {
            let advice = if result.warnings.contains(&Warning::FenceNotAttributable) {
                format!("; {}", ending::MANUAL_RECOVERY_ADVICE)
            } else {
                String::new()
            };
            format!("status writes failed in phase {}{advice}", run.phase)
        }
    };
    (result, message)
}

/// Whether the fencer reports that it never sent the fence statement.
const fn is_fence_unsent(input: &Input) -> bool {
    matches!(input, Input::Fence(FenceFact::Failed(failed)) if !failed.sent)
}
