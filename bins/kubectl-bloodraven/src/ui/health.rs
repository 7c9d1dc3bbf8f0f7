//! Reduces a group to one verdict, by which the list is sorted.

use std::time::Duration;

use bloodraven_failover::fitness::code;
use bloodraven_failover::ownership::claim;
use bloodraven_failover::status::roles::published_primary;
use bloodraven_failover::status::summary;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::group::{CACHE_READY_CONDITION, DEGRADED_CONDITION, READY_CONDITION, SiteStatus};
use bloodraven_types::{Group, Phase, SiteState, Timestamp};
use serde::{Deserialize, Serialize};

use crate::render::staleness::{describe_stale_status, writable_sites};

/// For this long after a failover, replicas that have not reconnected yet are not a fault.
const SETTLING_PERIOD: Duration = Duration::from_secs(15);
/// The write outage at which the alert `MysqlGroupWithoutWriter` fires.
const MAX_WRITE_OUTAGE: Duration = Duration::from_secs(30);

/// How urgently something needs attention, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Critical,
    Warning,
    Changing,
    Healthy,
    Neutral,
}

/// A state in words, so that it never depends on colour alone.
#[derive(Debug, Serialize)]
pub(super) struct Badge {
    pub(super) level: Level,
    pub(super) label: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
}

impl Level {
    pub(super) fn badge(self, label: impl Into<String>) -> Badge {
        self.explained(label, "")
    }

    pub(super) fn explained(self, label: impl Into<String>, detail: impl Into<String>) -> Badge {
        Badge {
            level: self,
            label: label.into(),
            detail: detail.into(),
        }
    }
}

pub(super) fn health(group: &Group, now: Timestamp) -> Badge {
    if let Some(problem) = group.problems.first().filter(|_| group.status.sites.is_empty()) {
        return Level::Critical.explained("Invalid spec", problem.to_string());
    }
    if let Some(detail) = describe_stale_status(group, now) {
        return Level::Critical.explained("Not monitored", detail);
    }
    let writable = writable_sites(group);
    let planned = claim::live_run(group);
    let started = planned.filter(|run| !matches!(run.phase, Phase::Admitting | Phase::Deferred));
    if let Some(run) = started {
        let is_stuck = run.phase.needs_claim() && run.claim_time.is_some_and(|time| now.since(time) > MAX_WRITE_OUTAGE);
        let level = if is_stuck { Level::Critical } else { Level::Changing };
        return level.explained("Planned failover", &run.message);
    }
    if writable.len() > 1 {
        let detail = format!("{} accept writes at the same time", writable.join(" and "));
        return Level::Critical.explained("Split brain", detail);
    }
    if claim::active_hold(group).is_some() {
        return Level::Critical.explained("Automation held", "an administrator must check the sites");
    }
    if let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) {
        let waiting = run.wait_reason.map(|reason| format!("waiting: {reason}"));
        return Level::Critical.explained("Emergency failover", waiting.unwrap_or_else(|| run.message.clone()));
    }
    let sites = health_of_sites(group, now);
    let request = group
        .annotation(PLANNED_FAILOVER)
        .map(|value| format!("request {value:?}"));
    match planned.map(|run| run.message.clone()).or(request) {
        Some(detail) if sites.level > Level::Warning => Level::Changing.explained("Failover pending", detail),
        Some(_) | None => sites,
    }
}

fn health_of_sites(group: &Group, now: Timestamp) -> Badge {
    // The stored conditions stop following the sites when the status writer is down.
    let conditions = summary::conditions(group, now);
    let condition = |kind: &str, status: &str| {
        conditions
            .iter()
            .find(|found| found.kind == kind && found.status == status)
    };
    let degraded = condition(DEGRADED_CONDITION, "True");
    let is_unreachable = |site: &&SiteStatus| site.state == SiteState::Unreachable;
    let unreachable = || group.status.sites.iter().filter(is_unreachable);
    let primary = published_primary(group).filter(|primary| unreachable().all(|site| site.name != primary.as_str()));
    let Some(primary) = primary else {
        // Between the probes of the former and the new primary, `activeSite` is empty.
        if let ([only], true) = (writable_sites(group).as_slice(), is_settling(group, now)) {
            return settling(only);
        }
        let detail = degraded.map_or("no site accepts writes", |found| &found.message);
        return Level::Critical.explained("No primary", detail);
    };
    if let Some(found) = degraded.filter(|found| found.reason == code::COMMITS_BLOCKED) {
        return Level::Critical.explained("Commits blocked", &found.message);
    }
    let of_site = |site: &SiteStatus| {
        let problem = site.sidecar_problem.as_ref().or(site.semi_sync_problem.as_ref());
        let problem = problem.or(site.message.as_ref().filter(|_| needs_repair(site)))?;
        Some(format!("{}: {problem}", site.name))
    };
    let problem = degraded
        .or_else(|| condition(READY_CONDITION, "False"))
        .or_else(|| condition(CACHE_READY_CONDITION, "False"))
        .map(|found| found.message.clone())
        .or_else(|| group.status.sites.iter().find_map(of_site));
    match problem {
        Some(_) if is_settling(group, now) => settling(primary.as_str()),
        Some(detail) => Level::Warning.explained("Degraded", detail),
        None => Level::Healthy.explained("Healthy", format!("{primary} accepts writes")),
    }
}

fn settling(primary: &str) -> Badge {
    Level::Changing.explained(
        "Settling",
        format!("{primary} was promoted; the replicas are reconnecting"),
    )
}

/// Whether a failover has just completed, and nothing keeps the replicas from reconnecting.
pub(super) fn is_settling(group: &Group, now: Timestamp) -> bool {
    let last = group.status.last_failover.as_ref();
    let is_recent = last.is_some_and(|last| now.since(last.time).max(last.time.since(now)) < SETTLING_PERIOD);
    is_recent && !group.status.sites.iter().any(needs_repair)
}

fn needs_repair(site: &SiteStatus) -> bool {
    site.state == SiteState::Unreachable
        || matches!(
            site.recovery_state,
            Some(RecoveryState::RecoveryBlocked | RecoveryState::NeedsReclone)
        )
}
