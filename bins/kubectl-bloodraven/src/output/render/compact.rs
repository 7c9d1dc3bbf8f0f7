//! The parts of a healthy group's status, which fits a screen of 24 lines.

use std::collections::BTreeMap;

use bloodraven_types::group::CACHE_READY_CONDITION;
use bloodraven_types::{EmergencyFailover, Group, PlannedFailover, Timestamp};

use super::caches::cache_problem;
use super::columns::fields;
use super::emergency::{describe_move, loss_rows};
use super::formatting::{duration_between, list, or_placeholder, outage_row};
use super::list::latest_emergency;
use super::waterfall::{Waterfall, history};
use crate::output::ending::RunResult;

const HISTORY_ROWS: usize = 2;
pub(super) const OPERATION_ROWS: usize = 3;

/// One row for each section that the compact form leaves out, if it has any content.
pub(super) fn header_rows(group: &Group) -> impl Iterator<Item = (&'static str, String)> {
    let mut sites_by_code = BTreeMap::<&str, Vec<&str>>::new();
    for site in &group.status.sites {
        for problem in &site.problems {
            sites_by_code.entry(problem.code.as_str()).or_default().push(&site.name);
        }
    }
    let notes: Vec<String> = sites_by_code
        .iter()
        .map(|(code, sites)| format!("{code} on {}", list(sites)))
        .collect();
    let rows = [
        (
            "Cache",
            group
                .condition(CACHE_READY_CONDITION)
                .map(|condition| condition.message.clone()),
        ),
        ("Scheduled", crate::output::render::summaries::describe_schedule(group)),
        (
            "Notes",
            (!notes.is_empty()).then(|| format!("{} (details: -o wide)", notes.join("; "))),
        ),
    ];
    rows.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Summarises the latest run, and lists the one before it.
pub(super) fn latest_runs(group: &Group, now: Timestamp) -> String {
    let (title, rows) = match (latest_emergency(group), group.run()) {
        (Some(run), _) if run.source_site.is_some() && run.source_site == run.target_site => (
            format!(
                "Recovery without a failover: {} came back as the primary",
                or_placeholder(run.source_site.as_ref())
            ),
            emergency_rows(group, run, now),
        ),
        (Some(run), _) => (
            format!("Emergency failover {}", describe_move(run)),
            emergency_rows(group, run, now),
        ),
        (None, Some(run)) => (
            format!(
                "Planned failover {} ─► {}",
                or_placeholder(run.source_site.as_ref()),
                run.target_site
            ),
            planned_rows(group, run, now),
        ),
        (None, None) => return String::new(),
    };
    let history = history(group, HISTORY_ROWS, now);
    format!("\n{title} (details: -o wide)\n{}{history}", fields(2, rows))
}

fn planned_rows(group: &Group, run: &PlannedFailover, now: Timestamp) -> Vec<(&'static str, String)> {
    let (waterfall, ending) = (Waterfall::find(group, run.run_id, now), RunResult::of(group));
    let recorded = || Some(duration_between(run.start_time, run.result.as_ref()?.completion_time));
    let outage = waterfall.as_ref().and_then(Waterfall::outage_row);
    let outage = outage.or_else(|| outage_row(run.write_outage));
    let outage = outage
        .map(|(_, length)| format!(" (write outage {length})"))
        .unwrap_or_default();
    let duration = waterfall.as_ref().map(Waterfall::duration).or_else(recorded);
    let marked = ending.as_ref().filter(|ending| ending.by_marker);
    let has_failed = ending.as_ref().is_some_and(|ending| ending.reason.is_some());
    let rows = [
        ("Phase", Some(run.phase.to_string())),
        (
            if marked.is_some() {
                "Ended by terminal marker"
            } else {
                "Outcome"
            },
            ending.as_ref().map(ToString::to_string),
        ),
        (
            "Duration",
            duration.filter(|_| marked.is_none()).map(|duration| duration + &outage),
        ),
        (
            "Warnings",
            ending
                .as_ref()
                .filter(|ending| !ending.warnings.is_empty())
                .map(|ending| list(&ending.warnings)),
        ),
        ("Message", has_failed.then(|| run.message.clone())),
        ("Cache", cache_problem(run)),
    ];
    rows.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

fn emergency_rows(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Vec<(&'static str, String)> {
    let waterfall = Waterfall::find(group, run.run_id, now);
    let mut rows = vec![(
        "Outcome",
        or_placeholder(run.result.as_ref().map(|result| result.outcome)),
    )];
    rows.extend(waterfall.as_ref().and_then(Waterfall::outage_row));
    rows.extend(loss_rows(run, waterfall.as_ref()));
    rows
}
