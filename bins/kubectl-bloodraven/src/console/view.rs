//! The content of the console's two pages, as pure functions of the groups and the time.

use std::collections::BTreeMap;

use bloodraven_group::primary;
use bloodraven_group::view::work;
use bloodraven_health::status::availability::{ranked_candidates, unavailability};
use bloodraven_types::enums::EmergencyOutcome;
use bloodraven_types::history::RunSummary;
use bloodraven_types::{Group, GroupKey, Outcome, SiteRole, SiteSpec, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::actions::cancelable;
use super::related::RelatedView;
use super::{runbook, sites};
use crate::cluster::feed::Groups;
use crate::cluster::snapshot::GroupSnapshot;
use crate::output::render::durability::describe_durability;
use crate::output::render::formatting::{self, ago};
use crate::output::render::{PastRuns, backup, cache_problem, explanation, operation_rows, waterfalls};
use crate::output::verdict::{Badge, Level, Verdict};

const PAGE_SIZE: usize = 50;

/// Selects a page of the list.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Query {
    /// Words that must all occur in the group's namespace, name, primary or state.
    text: String,
    level: Option<Level>,
    page: usize,
}

/// One page of the groups, the most troubled first.
pub(super) fn list(groups: &Groups, query: &Query, now: Timestamp) -> Value {
    let text = query.text.to_lowercase();
    let mut counts = BTreeMap::<Level, usize>::new();
    let mut matches = Vec::new();
    for (key, seen) in &groups.by_key {
        let verdict = seen.as_ref().map_or_else(
            |problem| Verdict {
                health: Level::Critical.explained("Unreadable", problem),
                failover: Level::Neutral.badge("Unknown"),
            },
            |seen| seen.verdict(now),
        );
        let (seen, badge) = (seen.as_ref().ok(), &verdict.health);
        *counts.entry(badge.level).or_default() += 1;
        let has_word = |word| {
            let primary = seen
                .and_then(|seen| primary::published(&seen.group))
                .map_or("", |site| site.as_str());
            format!("{key} {primary} {}", badge.label).to_lowercase().contains(word)
        };
        if query.level.is_none_or(|level| level == badge.level) && text.split_whitespace().all(has_word) {
            matches.push((key, seen, verdict));
        }
    }
    matches.sort_by_key(|(_, _, verdict)| verdict.health.level);
    let pages = matches.len().div_ceil(PAGE_SIZE).max(1);
    let page = query.page.min(pages - 1);
    let shown = matches.iter().skip(page * PAGE_SIZE).take(PAGE_SIZE);
    json!({
        "total": groups.by_key.len(),
        "counts": counts,
        "matches": matches.len(),
        "page": page,
        "pages": pages,
        "rows": shown.map(|(key, seen, verdict)| row(key, *seen, verdict, now)).collect::<Vec<_>>(),
    })
}

fn row(key: &GroupKey, seen: Option<&GroupSnapshot>, verdict: &Verdict, now: Timestamp) -> Value {
    let sites = seen.into_iter().flat_map(|seen| {
        let describe = move |site: &SiteSpec| json!({ "name": site.name, "badge": sites::state(seen, site, now) });
        seen.group.spec.sites.iter().map(describe)
    });
    json!({
        "namespace": key.namespace,
        "name": key.name,
        "health": verdict.health,
        "failover": verdict.failover,
        "sites": sites.collect::<Vec<_>>(),
        "lastFailover": seen.and_then(|seen| Some(ago(seen.group.status.last_failover.as_ref()?.time, now))),
    })
}

pub(super) fn group(seen: &GroupSnapshot, related: &RelatedView, now: Timestamp) -> Value {
    let (group, verdict) = (&seen.group, seen.verdict(now));
    let (report, links) = explanation(group, &seen.liveness, related.refusal.as_deref(), PastRuns::Omit, now);
    let runs = waterfalls(group, now).into_iter().map(|waterfall| {
        json!({
            "badge": outcome(&waterfall.run),
            "started": ago(waterfall.run.start_time(), now),
            "notes": notes(group, &waterfall.run),
            "run": waterfall,
        })
    });
    json!({
        "namespace": group.key.namespace,
        "name": group.key.name,
        "uid": group.uid,
        "health": verdict.health,
        "failover": verdict.failover,
        "primary": primary::published(group),
        "source": crate::output::render::summaries::describe_source(group),
        "durability": describe_durability(group),
        "dns": group.spec.dns.as_ref().map(|dns| &dns.hostname),
        "schedule": crate::output::render::summaries::describe_schedule(group),
        "sites": group.spec.sites.iter().map(|site| sites::site(seen, site, now)).collect::<Vec<_>>(),
        "backups": backups(group, now),
        "lease": related.lease,
        "proxies": related.proxies,
        "explanation": report,
        "runbook": links.into_iter().map(runbook::titled_link).collect::<Vec<_>>(),
        "runs": runs.collect::<Vec<_>>(),
        "operations": operation_rows(group, now),
        "candidates": candidates(group),
        "cancelable": cancelable(group),
        "denial": related.denial,
    })
}

fn backups(group: &Group, now: Timestamp) -> Option<Value> {
    let badge = match (
        group.status.backup.as_ref()?.archive.restorable_to,
        backup::is_at_risk(group, now),
    ) {
        (None, _) => Level::Warning.badge("Not restorable"),
        (Some(_), true) => Level::Warning.badge("At risk"),
        (Some(_), false) => Level::Healthy.badge("Up to date"),
    };
    Some(json!({ "badge": badge, "rows": backup::detail_rows(group, now) }))
}

/// The sites that a request may name, best first.
fn candidates(group: &Group) -> Vec<Value> {
    if work::is_replacing_data(group) {
        return Vec::new();
    }
    let (ranked, primary) = (ranked_candidates(group), primary::published(group));
    let sites = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let others = sites
        .map(|site| &site.name)
        .filter(|name| Some(*name) != primary && !ranked.contains(name));
    let unfit = others.map(|name| {
        let problem = unavailability(group, name).unwrap_or("is paused, is unfit or has no ready sidecar");
        json!({ "name": name, "problem": problem })
    });
    ranked.iter().map(|name| json!({ "name": name })).chain(unfit).collect()
}

fn outcome(run: &RunSummary) -> Badge {
    let Some(name) = run.outcome.as_deref() else {
        return Level::Changing.badge("In progress");
    };
    let planned = Outcome::ALL.iter().find(|outcome| outcome.as_str() == name);
    let planned = planned.map(|outcome| match outcome {
        Outcome::Succeeded => Level::Healthy,
        Outcome::NotStarted => Level::Neutral,
        Outcome::RolledBack => Level::Warning,
        Outcome::SourceLeftFenced | Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired => Level::Critical,
    });
    let emergency = EmergencyOutcome::ALL.iter().find(|outcome| outcome.as_str() == name);
    let emergency = emergency.map(|outcome| match outcome {
        EmergencyOutcome::Promoted => Level::Healthy,
        EmergencyOutcome::NotNeeded | EmergencyOutcome::Superseded => Level::Neutral,
        EmergencyOutcome::SiteWritable => Level::Critical,
    });
    planned.or(emergency).unwrap_or(Level::Neutral).badge(name)
}

/// Details that exist only while the run has its full record.
fn notes(group: &Group, summary: &RunSummary) -> Vec<(&'static str, String)> {
    let mut notes = Vec::new();
    let mut warnings = None;
    if let Some(run) = group.run().filter(|run| run.run_id == summary.run_id) {
        notes.extend(cache_problem(run).map(|problem| ("Cache", problem)));
        notes.push(("Message", run.message.clone()));
        warnings = run.result.as_ref().map(|result| &result.warnings);
    }
    if let Some(run) = group
        .status
        .emergency
        .as_deref()
        .filter(|run| run.run_id == summary.run_id)
    {
        let is_unacknowledged = summary.unacknowledged_transaction_count.is_some();
        let name = if is_unacknowledged { "Dropped" } else { "Lost" };
        notes.extend(run.lost_gtid.clone().map(|set| (name, set)));
        notes.extend(run.left_behind.clone().map(|set| ("Left behind", set)));
        notes.push(("Message", run.message.clone()));
        warnings = run.result.as_ref().map(|result| &result.warnings);
    }
    notes.extend(
        warnings
            .filter(|all| !all.is_empty())
            .map(|all| ("Warnings", formatting::list(all))),
    );
    notes
}
