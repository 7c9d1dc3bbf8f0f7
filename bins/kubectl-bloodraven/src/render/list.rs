//! The list of groups.

use bloodraven_types::enums::SiteState;
use bloodraven_types::{Group, Timestamp};

use super::columns::table;
use super::formatting::{PLACEHOLDER, age, ago, or_placeholder};
use super::{Columns, GroupSnapshot, hold_suffix};
use crate::ending::RunResult;

/// Renders `NAME ACTIVE PHASE OUTCOME SITES AGE` for each group. `SITES` is reachable sites out of all sites.
pub(crate) fn list<'a>(
    groups: impl IntoIterator<Item = &'a GroupSnapshot>,
    columns: Columns,
    now: Timestamp,
) -> String {
    let mut heading = vec!["NAME", "ACTIVE", "PHASE", "OUTCOME", "SITES", "AGE"];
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
    let outcome = RunResult::of(group).map_or_else(|| PLACEHOLDER.to_owned(), |ending| ending.to_string());
    cells.extend([
        group.key.name.clone(),
        or_placeholder(group.status.active_site.as_ref()),
        format!("{}{}", phase(group), hold_suffix(group)),
        outcome,
        format!("{}/{}", count_reachable_sites(group), group.spec.sites.len()),
        or_placeholder(seen.created.map(|created| age(created, now))),
    ]);
    if columns.wide {
        let last = group.status.last_failover.as_ref();
        cells.extend([
            or_placeholder(group.run().map(|run| &run.target_site)),
            or_placeholder(last.map(|record| ago(record.time, now))),
            or_placeholder(group.spec.dns.as_ref().map(|dns| &dns.hostname)),
        ]);
    }
    cells
}

/// The phase of the latest run, or `unreadable` for a record that an older release wrote.
fn phase(group: &Group) -> String {
    match (group.run(), &group.status.legacy_run) {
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
