//! Renders the latest emergency failover: its cause, its target and the reason it is waiting.

use bloodraven_failover::emergency::describe_unpromotable;
use bloodraven_health::status::run_history::is_false_alarm;
use bloodraven_types::emergency::CandidateStatus;
use bloodraven_types::text::counted;
use bloodraven_types::{EmergencyFailover, Group, Timestamp};

use super::columns::fields;
use super::formatting::{ago, duration_between, gtid_text, or_placeholder};
use super::reasons::explain_emergency_wait;
use super::waterfall::Waterfall;

/// Renders the emergency failover block. Empty if there has been none.
pub(crate) fn emergency(group: &Group, now: Timestamp) -> String {
    let Some(run) = group.status.emergency.as_deref().filter(|run| !is_false_alarm(run)) else {
        return String::new();
    };
    let mut rows = vec![
        ("Run", format!("{} (revision {})", run.run_id, run.revision)),
        ("Cause", cause(run)),
        ("From, to", describe_move(run)),
        ("Phase", run.phase.to_string()),
    ];
    rows.extend(wait_row(run, now));
    rows.extend(
        run.wait_reason
            .map(|reason| ("Why", explain_emergency_wait(reason).why.to_owned())),
    );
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
        rows.push(("Left behind", gtid_text(left_behind)));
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

/// The former and the new primary.
pub(super) fn describe_move(run: &EmergencyFailover) -> String {
    match (&run.source_site, &run.target_site) {
        (Some(source), Some(target)) if source == target => format!("none: {source} came back, and stays the primary"),
        (source, target) => format!(
            "{} ─► {}",
            or_placeholder(source.as_ref()),
            or_placeholder(target.as_ref())
        ),
    }
}

/// Why the run cannot tell what was lost, and when that will be known.
fn explain_unknown_loss(run: &EmergencyFailover) -> Option<String> {
    let source = run.source_site.as_ref()?;
    Some(if run.source_site == run.target_site {
        format!(
            "unknown: no other site has transactions that {source} lacks, but nothing proves that it kept its last commits"
        )
    } else {
        format!(
            "unknown: {source} may have commits that no replica has received; they are counted if it returns with its data"
        )
    })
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
    let known = known.map(|(count, set)| format!("at least {} ({})", counted(count, "transaction"), gtid_text(set)));
    let unknown = || explain_unknown_loss(run).filter(|_| waterfall.is_some_and(Waterfall::has_unknown_loss));
    let rows = [
        ("Lost", known.or_else(unknown).or_else(|| waterfall?.loss.clone())),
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
