//! The list of groups.

use bloodraven_health::status::run_history::is_false_alarm;
use bloodraven_types::enums::SiteState;
use bloodraven_types::{EmergencyFailover, Group, Outcome, PlannedFailover, Timestamp};

use super::columns::table;
use super::formatting::{PLACEHOLDER, age, ago, or_placeholder};
use super::{Columns, hold_suffix};
use crate::cluster::snapshot::GroupSnapshot;
use crate::output::ending::RunResult;

/// Renders a row for each group. `PHASE` and `OUTCOME` are those of the latest run of either kind, and `SITES` is
/// reachable sites out of all sites.
pub(crate) fn list<'a>(
    groups: impl IntoIterator<Item = &'a GroupSnapshot>,
    columns: Columns,
    now: Timestamp,
) -> String {
    let mut heading = vec![
        "NAME", "ACTIVE", "STATUS", "FAILOVER", "PHASE", "OUTCOME", "SITES", "AGE",
    ];
    if columns.namespace {
        heading.insert(0, "NAMESPACE");
    }
    if columns.wide {
        heading.extend(["TARGET", "LAST-FAILOVER", "DNS"]);
    }
    table(&heading, groups.into_iter().map(|seen| row(seen, columns, now)))
}

fn row(seen: &GroupSnapshot, columns: Columns, now: Timestamp) -> Vec<String> {
    let group = &seen.group;
    let mut cells = Vec::new();
    if columns.namespace {
        cells.push(group.key.namespace.clone());
    }
    let (verdict, emergency) = (seen.verdict(now), latest_emergency(group));
    let (phase, outcome) = match emergency {
        Some(run) => (
            run.phase.to_string(),
            or_placeholder(run.result.as_ref().map(|result| result.outcome)),
        ),
        None => (planned_phase(group), or_placeholder(RunResult::of(group))),
    };
    cells.extend([
        group.key.name.clone(),
        or_placeholder(group.status.active_site.as_ref()),
        verdict.health.label,
        verdict.failover.label,
        phase + hold_suffix(group),
        outcome,
        format!("{}/{}", count_reachable_sites(group), group.spec.sites.len()),
        or_placeholder(seen.created.map(|created| age(created, now))),
    ]);
    if columns.wide {
        let last = group.status.last_failover.as_ref();
        cells.extend([
            or_placeholder(emergency.map_or_else(
                || group.run().map(|run| &run.target_site),
                |run| run.target_site.as_ref(),
            )),
            or_placeholder(last.map(|record| ago(record.time, now))),
            or_placeholder(group.spec.dns.as_ref().map(|dns| &dns.hostname)),
        ]);
    }
    cells
}

/// The emergency failover that is in progress, or that ended after the latest planned failover.
pub(super) fn latest_emergency(group: &Group) -> Option<&EmergencyFailover> {
    let emergency = group.status.emergency.as_deref().filter(|run| !is_false_alarm(run))?;
    let Some(result) = &emergency.result else {
        return Some(emergency);
    };
    let is_later = |run: &PlannedFailover| {
        let time = run
            .result
            .as_ref()
            .map_or(run.start_time, |result| result.completion_time);
        time > result.completion_time || RunResult::of(group).is_none()
    };
    (!group.run().is_some_and(is_later)).then_some(emergency)
}

/// The phase of the latest planned failover, or `unreadable` for a record that an older release wrote. A request that was
/// refused or canceled has the phase `Failed`, which would look like a fault of the group.
fn planned_phase(group: &Group) -> String {
    match (group.run(), &group.status.legacy_run) {
        (Some(_), _) if RunResult::of(group).is_some_and(|ending| ending.outcome == Outcome::NotStarted) => {
            PLACEHOLDER.to_owned()
        }
        (Some(run), _) => run.phase.to_string(),
        (None, Some(_)) => "unreadable".to_owned(),
        (None, None) => PLACEHOLDER.to_owned(),
    }
}

fn count_reachable_sites(group: &Group) -> usize {
    let is_reachable = |state: SiteState| match state {
        SiteState::Writable | SiteState::ReadOnly | SiteState::Saturated => true,
        SiteState::Unknown | SiteState::Unreachable => false,
    };
    let in_spec = |name: &str| group.spec.sites.iter().any(|site| site.name.as_str() == name);
    group
        .status
        .sites
        .iter()
        .filter(|site| in_spec(&site.name) && is_reachable(site.state))
        .count()
}
