//! Renders the latest emergency failover: its cause, its target and the reason it is waiting.

use bloodraven_failover::emergency::describe_unpromotable;
use bloodraven_health::status::run_history::is_false_alarm;
use bloodraven_types::emergency::CandidateStatus;
use bloodraven_types::text::counted;
use bloodraven_types::{EmergencyFailover, Group, Timestamp};

use super::columns::fields;
use super::formatting::{ago, duration_between, or_placeholder};
use super::waterfall::Waterfall;

/// Renders the emergency failover block. Empty if there has been none.
pub(crate) fn emergency(group: &Group, now: Timestamp) -> String {
    let Some(run) = group.status.emergency.as_deref().filter(|run| !is_false_alarm(run)) else {
        return String::new();
    };
    let mut rows = vec![
        ("Run", format!("{} (revision {})", run.run_id, run.revision)),
        ("Cause", cause(run)),
        (
            "From, to",
            format!(
                "{} ─► {}",
                or_placeholder(run.source_site.as_ref()),
                or_placeholder(run.target_site.as_ref())
            ),
        ),
        ("Phase", run.phase.to_string()),
    ];
    rows.extend(wait_row(run, now));
    let waterfall = Waterfall::find(group, run.run_id, now);
    let duration = |end| {
        waterfall
            .as_ref()
            .map_or_else(|| duration_between(run.start_time, end), Waterfall::duration)
    };
    match &run.result {
        Some(result) => {
            rows.push(("Outcome", result.outcome.to_string()));
            rows.push(("Duration", duration(result.completion_time)));
        }
        None => rows.push(("Running for", duration_between(run.start_time, now.whole_seconds()))),
    }
    let outage = waterfall.as_ref().and_then(Waterfall::outage_row);
    rows.extend(outage.or_else(|| super::formatting::outage_row(run.write_outage)));
    if let Some(left_behind) = &run.left_behind {
        rows.push(("Left behind", left_behind.clone()));
    }
    rows.extend(loss_rows(run, waterfall.as_ref()));
    if !run.phase.is_terminal() {
        rows.extend(run.candidates.iter().filter_map(candidate_row));
    }
    if !run.message.is_empty() {
        rows.push(("Message", run.message.clone()));
    }
    let timeline = waterfall.map(|waterfall| format!("  Timeline:\n{}", waterfall.timeline()));
    format!(
        "\nEmergency failover\n{}{}",
        fields(2, rows),
        timeline.unwrap_or_default()
    )
}

/// Why the emergency failover began.
pub(super) fn cause(run: &EmergencyFailover) -> String {
    if run.commits_blocked {
        format!("{}: commits hang", run.cause)
    } else {
        run.cause.to_string()
    }
}

/// The rows for what the run has cost: acknowledged writes, unacknowledged ones, and the backlog of delayed replicas.
pub(super) fn loss_rows(run: &EmergencyFailover, waterfall: Option<&Waterfall>) -> Vec<(&'static str, String)> {
    let unacknowledged = waterfall.and_then(|waterfall| waterfall.unacknowledged.as_ref());
    let known = run
        .lost_transaction_count
        .zip(run.lost_gtid.as_ref())
        .filter(|_| unacknowledged.is_none())
        // The history also counts what was found when the former primary returned.
        .filter(|(count, _)| waterfall.is_none_or(|found| found.run.lost_transaction_count <= Some(*count)));
    let known = known.map(|(count, set)| format!("at least {} ({set})", counted(count, "transaction")));
    let rows = [
        ("Lost", known.or_else(|| waterfall?.loss.clone())),
        ("Proof", waterfall.and_then(|waterfall| waterfall.proof.clone())),
        (
            "Unacknowledged",
            unacknowledged.map(|count| format!("{count}, which no client saw commit")),
        ),
        (
            "Delayed replica",
            waterfall.and_then(|waterfall| waterfall.undelayed.clone()),
        ),
    ];
    rows.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

fn wait_row(run: &EmergencyFailover, now: Timestamp) -> Option<(&'static str, String)> {
    let reason = run.wait_reason?;
    let since = run.wait_time.map(|since| format!(", since {}", ago(since, now)));
    let detail = run.wait_detail.as_ref().map(|detail| format!(" ({detail})"));
    let text = format!("{reason}{}{}", detail.unwrap_or_default(), since.unwrap_or_default());
    Some(("Waiting", text))
}

/// The row that shows why a site was not promoted.
fn candidate_row(site: &CandidateStatus) -> Option<(&'static str, String)> {
    let obstacle = describe_unpromotable(site.reason?, site.detail.as_deref());
    Some(("Not promoted", format!("{} {obstacle}", site.name)))
}
