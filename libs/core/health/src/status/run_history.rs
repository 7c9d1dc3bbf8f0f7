//! Maintains `status.history`, in the status writes that a run makes anyway.

use bloodraven_group::run::step::{Step, Verdict, Write};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome};
use bloodraven_types::history::{RunKind, RunSummary};
use bloodraven_types::{EmergencyFailover, Group, GroupStatus, Outcome, PlannedFailover, RunId, Timestamp};

/// The most runs in the history. It is small because every status write in a write outage carries all of them.
pub const MAX_RUNS: usize = 5;

/// The latest runs, newest first. Includes runs that only their record describes, such as those of an older release.
pub fn latest_runs(status: &GroupStatus) -> Vec<RunSummary> {
    let mut history = status.history.clone();
    merge_records(&mut history, status, None);
    prune(&mut history, status);
    history
}

/// Whether an emergency failover only waited for a site to become writable, as it does while a new group starts.
pub fn is_false_alarm(run: &EmergencyFailover) -> bool {
    let outcome = run.result.as_ref().map(|result| result.outcome);
    run.cause == EmergencyCause::NoWriter && !run.commits_blocked && outcome == Some(EmergencyOutcome::NotNeeded)
}

/// Adds the updated history to a run's status write. `now` must not be truncated to seconds.
pub fn with_history(group: &Group, mut verdict: Verdict, now: Timestamp) -> Verdict {
    if let Verdict::Write(Step {
        write: Write::Status(status),
        ..
    }) = &mut verdict
    {
        // This write may replace a record whose end is not in the history yet.
        let mut history = std::mem::take(&mut status.history);
        merge_records(&mut history, &group.status, None);
        prune(&mut history, &group.status);
        let started = records(status).filter(|record| records(&group.status).all(|old| old.run_id != record.run_id));
        for record in started {
            let mut summary = RunSummary::new(record.run_id, record.kind, now);
            summary.enter_phase(record.phase, now);
            history.retain(|known| known.run_id != record.run_id);
            history.insert(0, summary);
        }
        merge_records(&mut history, status, Some(now));
        prune(&mut history, status);
        status.history = history;
    }
    verdict
}

/// The summary of the emergency failover in a step's status, for the figures that its record does not have.
pub fn emergency_summary(step: &mut Step) -> Option<&mut RunSummary> {
    let Write::Status(status) = &mut step.write else {
        return None;
    };
    let run_id = status.emergency.as_ref()?.run_id;
    status.history.iter_mut().find(|summary| summary.run_id == run_id)
}

/// The fields that the records of both kinds have.
struct Record {
    run_id: RunId,
    kind: RunKind,
    phase: &'static str,
    start: Timestamp,
    end: Option<Timestamp>,
}

fn records(status: &GroupStatus) -> impl Iterator<Item = Record> {
    let planned = status.planned_failover.as_ref().map(|run| Record {
        run_id: run.run_id,
        kind: RunKind::Planned,
        phase: run.phase.as_str(),
        start: run.start_time,
        end: run.result.as_ref().map(|result| result.completion_time),
    });
    let emergency = status.emergency.as_deref().map(|run| Record {
        run_id: run.run_id,
        kind: RunKind::Emergency,
        phase: run.phase.as_str(),
        start: run.start_time,
        end: run.result.as_ref().map(|result| result.completion_time),
    });
    planned.into_iter().chain(emergency)
}

/// Updates the summaries of the runs that have a record. `written_at` is known only for the status being written.
fn merge_records(history: &mut Vec<RunSummary>, status: &GroupStatus, written_at: Option<Timestamp>) {
    for record in records(status) {
        match history.iter_mut().find(|known| known.run_id == record.run_id) {
            Some(summary) => {
                // A list of phases that lacks its beginning would mislead, so an empty one stays empty.
                if let Some(time) = written_at.or(record.end).filter(|_| !summary.phases.is_empty()) {
                    summary.enter_phase(record.phase, time);
                }
            }
            None => {
                let newer = history.iter().take_while(|known| known.start_time() > record.start);
                let position = newer.count();
                history.insert(position, RunSummary::new(record.run_id, record.kind, record.start));
            }
        }
    }
    for summary in history {
        let run_id = summary.run_id;
        if let Some(run) = status.planned_failover.as_ref().filter(|run| run.run_id == run_id) {
            summarize_planned(summary, run);
        } else if let Some(run) = status.emergency.as_deref().filter(|run| run.run_id == run_id) {
            summarize_emergency(summary, run);
        }
    }
}

fn summarize_planned(summary: &mut RunSummary, run: &PlannedFailover) {
    let result = run.result.as_ref();
    summary.source_site.clone_from(&run.source_site);
    summary.target_site = Some(run.target_site.clone());
    summary.outcome = result.map(|result| result.outcome.to_string());
    summary.reason = result.and_then(|result| result.reason).map(|reason| reason.to_string());
    summary.write_outage = run.write_outage;
}

fn summarize_emergency(summary: &mut RunSummary, run: &EmergencyFailover) {
    summary.source_site.clone_from(&run.source_site);
    summary.target_site.clone_from(&run.target_site);
    summary.outcome = run.result.as_ref().map(|result| result.outcome.to_string());
    summary.reason = Some(run.cause.to_string());
    summary.write_outage = run.write_outage;
    // The promotion counts the transactions left behind, except for errant ones.
    let is_promoted = run.result.as_ref().map(|result| result.outcome) == Some(EmergencyOutcome::Promoted);
    let is_lossless = run.ackers_heard.is_some() && (run.left_behind.is_none() || is_promoted)
        || summary.source_intact && is_promoted;
    let known_loss = run.lost_transaction_count.filter(|count| *count > 0);
    let known_loss = known_loss.filter(|_| summary.unacknowledged_transaction_count.is_none());
    // The summary also counts the transactions that were found after the run had ended.
    let late_loss = summary.lost_transaction_count.filter(|_| is_promoted);
    summary.lost_transaction_count = known_loss.max(late_loss).or(is_lossless.then_some(0));
}

/// Drops the oldest runs. A run that changed nothing stays only as long as its record, so that refused requests do not
/// displace real failovers.
fn prune(history: &mut Vec<RunSummary>, status: &GroupStatus) {
    const WITHOUT_EFFECT: [&str; 3] = [
        Outcome::NotStarted.as_str(),
        EmergencyOutcome::NotNeeded.as_str(),
        EmergencyOutcome::Superseded.as_str(),
    ];
    let has_record = |summary: &RunSummary| records(status).any(|record| record.run_id == summary.run_id);
    let false_alarm = status.emergency.as_deref().filter(|run| is_false_alarm(run));
    history.retain(|summary| {
        let outcome = summary.outcome.as_deref();
        let had_effect = outcome.is_some_and(|outcome| !WITHOUT_EFFECT.contains(&outcome));
        had_effect || has_record(summary) && false_alarm.is_none_or(|run| run.run_id != summary.run_id)
    });
    while history.len() > MAX_RUNS
        && let Some(oldest) = history.iter().rposition(|summary| !has_record(summary))
    {
        history.remove(oldest);
    }
}
