//! Reduces a group to one verdict: can applications write, and would the group survive the loss of its primary?
//!
//! `status`, the lists, `stability` and the console all show this verdict. The fresher evidence overrides the older.

mod overdue;

use std::fmt;
use std::time::Duration;

use bloodraven_archive::running_operation;
use bloodraven_group::ownership::claim;
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_group::{archiver, fitness, primary, standby};
use bloodraven_health::status::readiness::{NEEDED_CONTROLLERS, reason};
use bloodraven_health::status::{standby_conditions, summary};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::backup::OperationKind;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::group::{
    CACHE_READY_CONDITION, Condition, DEGRADED_CONDITION, FAILOVER_READY_CONDITION, READY_CONDITION, SiteStatus,
};
use bloodraven_types::source::SourceState;
use bloodraven_types::{Group, Phase, ProblemCode, SiteState, Timestamp, plugin};
use serde::{Deserialize, Serialize};

pub(crate) use self::overdue::describe_overdue_phase;
use super::render::backup::{describe_replacement, describe_stale_archiver};
use super::render::reasons::explain_emergency_wait;
use super::render::staleness::{describe_absent, describe_ended_lease, describe_stale_status};
use crate::cluster::liveness::Liveness;
use crate::cluster::queries::writable_sites;
use crate::cluster::snapshot::GroupSnapshot;

/// For this long after a failover, replicas that have not reconnected yet are not a fault.
const SETTLING_PERIOD: Duration = Duration::from_secs(15);
/// The write outage at which the alert `MysqlGroupWithoutWriter` fires.
const MAX_WRITE_OUTAGE: Duration = Duration::from_secs(30);

/// How urgently something needs attention, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    Critical,
    Warning,
    Changing,
    Healthy,
    Neutral,
}

/// A state in words, so that it never depends on colour alone.
#[derive(Debug, Serialize)]
pub(crate) struct Badge {
    pub(crate) level: Level,
    pub(crate) label: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) detail: String,
}

impl Level {
    pub(crate) fn badge(self, label: impl Into<String>) -> Badge {
        self.explained(label, "")
    }

    pub(crate) fn explained(self, label: impl Into<String>, detail: impl Into<String>) -> Badge {
        Badge {
            level: self,
            label: label.into(),
            detail: detail.into(),
        }
    }
}

impl fmt::Display for Badge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.detail.as_str() {
            "" => f.write_str(&self.label),
            detail => write!(f, "{}: {detail}", self.label),
        }
    }
}

/// The answers to both questions.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    pub(crate) health: Badge,
    /// The outcome if the primary died now.
    pub(crate) failover: Badge,
}

/// The group's verdict at `now`.
pub(crate) fn verdict(group: &Group, liveness: &Liveness, now: Timestamp) -> Verdict {
    // The stored conditions stop following the sites when the status writer is down.
    let conditions = summary::conditions(group, now);
    let failover = failover_readiness(group, liveness, &conditions, now);
    let mut health = health(group, liveness, &conditions, now);
    let absent = describe_absent(liveness.absent());
    // A group without a write lease has opted out of emergency failovers.
    let is_exposed = failover.level == Level::Warning && (absent.is_some() || group.spec.write_lease.enabled);
    match (health.level, absent) {
        (Level::Healthy, None) if is_exposed && is_settling(group, now) => {
            health = settling(primary::published(group).map_or("a site", |site| site.as_str()));
        }
        (Level::Healthy, _) if is_exposed => {
            health = Level::Warning.explained(
                "Cannot fail over",
                format!("{}, but {}", health.detail, failover.detail),
            );
        }
        (Level::Healthy, Some(absent)) => {
            health = Level::Warning.explained("Degraded", format!("{}, but {absent}", health.detail));
        }
        (level, Some(absent)) => {
            health.level = level.min(Level::Warning);
            if !health.detail.contains(&absent) {
                health.detail = format!("{}; {absent}", health.detail);
            }
        }
        (_, None) => {}
    }
    if let Some(outage) = archiver::outage(group, now).filter(|_| health.level == Level::Healthy) {
        health = Level::Warning.explained("Not backed up", format!("{}; {}", outage.problem, outage.fix));
    }
    Verdict { health, failover }
}

fn failover_readiness(group: &Group, liveness: &Liveness, conditions: &[Condition], now: Timestamp) -> Badge {
    let not_ready = |detail: String| Level::Warning.explained("Not ready", detail);
    let mut absent = liveness.absent().to_vec();
    absent.retain(|name| NEEDED_CONTROLLERS.contains(name));
    let stale = describe_stale_status(group, liveness, now);
    if let Some(detail) = stale.or_else(|| describe_absent(&absent)) {
        return not_ready(detail);
    }
    if is_replacing_data(group) {
        return not_ready("no failover starts until the restore completes".to_owned());
    }
    match conditions.iter().find(|found| found.kind == FAILOVER_READY_CONDITION) {
        None => Level::Neutral.explained("Unknown", "the controllers have not evaluated the group yet"),
        Some(found) if found.reason == reason::FAILOVER_IN_PROGRESS => {
            Level::Changing.explained("Pending", &found.message)
        }
        // The condition follows a promotion a few seconds later.
        Some(found) if found.reason == reason::NO_PRIMARY && writable_sites(group).len() == 1 => Level::Changing
            .explained(
                "Pending",
                "a site accepts writes again, and the group has not been evaluated since",
            ),
        Some(found) if found.reason == reason::ONE_SITE => Level::Neutral.explained("None", &found.message),
        Some(found) if found.status != "True" => not_ready(found.message.clone()),
        Some(found) => describe_ended_lease(group, liveness, now)
            .map_or_else(|| Level::Healthy.explained("Ready", &found.message), not_ready),
    }
}

fn health(group: &Group, liveness: &Liveness, conditions: &[Condition], now: Timestamp) -> Badge {
    if let Some(problem) = group.problems.first().filter(|_| group.status.sites.is_empty()) {
        return Level::Critical.explained("Invalid spec", problem.to_string());
    }
    let overdue = describe_overdue_phase(group, now);
    let planned = claim::live_run(group);
    let started = planned.filter(|run| !matches!(run.phase, Phase::Admitting | Phase::Deferred));
    if let Some(run) = started {
        let is_stuck = run.phase.needs_claim()
            && (!liveness.absent().is_empty() || run.claim_time.is_some_and(|time| now.since(time) > MAX_WRITE_OUTAGE));
        let level = if is_stuck { Level::Critical } else { Level::Changing };
        let detail = overdue.map_or_else(|| run.message.clone(), |overdue| format!("{}; {overdue}", run.message));
        return level.explained("Planned failover", detail);
    }
    let stale = describe_stale_status(group, liveness, now);
    let writable = writable_sites(group);
    if writable.len() > 1 && stale.is_none() {
        let detail = format!("{} accept writes at the same time", writable.join(" and "));
        return Level::Critical.explained("Split brain", detail);
    }
    if claim::active_hold(group).is_some() {
        return Level::Critical.explained("Automation held", "an administrator must check the sites");
    }
    if let Some(progress) = describe_replacement(group) {
        return match (
            describe_stale_archiver(group, now),
            running_operation(group, OperationKind::Restore),
        ) {
            (None, Some(_)) => Level::Warning.explained("Restoring", progress),
            (Some(stale), _) => Level::Critical.explained("Restoring", format!("{progress}; {stale}")),
            (None, None) => Level::Critical.explained("Restore unfinished", progress),
        };
    }
    if let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) {
        let waiting = run.wait_reason.map(|reason| {
            let (why, explain) = (explain_emergency_wait(reason).why, plugin!(group.key, "explain"));
            format!("waiting: {reason}: {why}; for the next step, run: {explain}")
        });
        let detail = waiting.or(overdue).unwrap_or_else(|| run.message.clone());
        return Level::Critical.explained("Emergency failover", detail);
    }
    if let Some(detail) = describe_ended_lease(group, liveness, now) {
        return Level::Critical.explained("No primary", detail);
    }
    if let Some(detail) = stale {
        return Level::Critical.explained("Not monitored", detail);
    }
    let sites = health_of_sites(group, conditions, now);
    let request = group
        .annotation(PLANNED_FAILOVER)
        .map(|value| format!("request {value:?}"));
    match overdue.or(planned.map(|run| run.message.clone())).or(request) {
        Some(detail) if sites.level > Level::Warning => Level::Changing.explained("Failover pending", detail),
        Some(_) | None => sites,
    }
}

fn health_of_sites(group: &Group, conditions: &[Condition], now: Timestamp) -> Badge {
    let condition = |kind: &str, status: &str| {
        conditions
            .iter()
            .find(|found| found.kind == kind && found.status == status)
    };
    let degraded = condition(DEGRADED_CONDITION, "True");
    let is_unreachable = |site: &&SiteStatus| site.state == SiteState::Unreachable;
    let unreachable = || group.status.sites.iter().filter(is_unreachable);
    let primary = primary::published(group).filter(|primary| unreachable().all(|site| site.name != primary.as_str()));
    if let Some(state) = standby_conditions::following(group).filter(|state| !state.holds && standby::is_standby(group))
    {
        let level = if state.reason == SourceState::Connecting.as_str() {
            Level::Changing
        } else {
            Level::Warning
        };
        return level.explained("Not following", state.message);
    }
    let Some(primary) = primary else {
        // Between the probes of the former and the new primary, `activeSite` is empty.
        if let ([only], true) = (writable_sites(group).as_slice(), is_settling(group, now)) {
            return settling(only);
        }
        let detail = degraded.map_or("no site accepts writes", |found| &found.message);
        return Level::Critical.explained("No primary", detail);
    };
    if let Some(found) = degraded.filter(|found| found.reason == ProblemCode::CommitsBlocked.as_str()) {
        return Level::Critical.explained("Commits blocked", &found.message);
    }
    if let Some(full) = fitness::find_problem(
        &fitness::recorded_problems(group, primary),
        ProblemCode::TooManyConnections,
    ) {
        return Level::Critical.explained("Too many connections", format!("{primary}: {}", full.message));
    }
    let of_site = |site: &SiteStatus| {
        Some(format!(
            "{}: {}",
            site.name,
            describe_site_problem(site, primary.as_str())?
        ))
    };
    let problem = degraded
        .or_else(|| condition(READY_CONDITION, "False"))
        .or_else(|| condition(CACHE_READY_CONDITION, "False"))
        .map(|found| found.message.clone())
        .or_else(|| group.status.sites.iter().find_map(of_site));
    match problem {
        Some(_) if is_settling(group, now) => settling(primary.as_str()),
        Some(detail) => Level::Warning.explained("Degraded", detail),
        None if standby::is_standby(group) => {
            Level::Healthy.explained("Standby", format!("{primary} follows the source"))
        }
        None => Level::Healthy.explained("Healthy", format!("{primary} accepts writes")),
    }
}

/// The problems that the conditions leave out, such as those of a read replica.
fn describe_site_problem<'a>(site: &'a SiteStatus, primary: &str) -> Option<&'a str> {
    let stall = [
        ProblemCode::BinaryLogsAtRisk,
        ProblemCode::ApplierStalled,
        ProblemCode::ReceiverStalled,
    ]
    .iter()
    .find_map(|code| fitness::find_problem(&site.problems, code));
    let problem = site.sidecar_problem.as_ref().or(site.semi_sync_problem.as_ref());
    let problem = problem.or(site.message.as_ref().filter(|_| needs_repair(site)));
    let is_stopped = site.name != primary && !site.replicating && !fitness::is_under_maintenance(&site.problems);
    let problem = problem.or(stall.map(|stall| &stall.message)).map(String::as_str);
    problem.or(is_stopped.then_some("it is not replicating"))
}

fn settling(primary: &str) -> Badge {
    Level::Changing.explained(
        "Settling",
        format!("{primary} was promoted; the replicas are reconnecting"),
    )
}

/// Whether a failover has just completed, and nothing keeps the replicas from reconnecting.
pub(crate) fn is_settling(group: &Group, now: Timestamp) -> bool {
    let last = group.status.last_failover.as_ref();
    let is_recent = last.is_some_and(|last| now.since(last.time).max(last.time.since(now)) < SETTLING_PERIOD);
    let is_unfit = |site: &SiteStatus| {
        !fitness::is_under_maintenance(&site.problems)
            && site.problems.iter().any(|problem| !problem.unfit_for.is_empty())
    };
    is_recent
        && !standby::is_standby(group)
        && !group
            .status
            .sites
            .iter()
            .any(|site| needs_repair(site) || is_unfit(site))
}

fn needs_repair(site: &SiteStatus) -> bool {
    site.state == SiteState::Unreachable
        || matches!(
            site.recovery_state,
            Some(RecoveryState::RecoveryBlocked | RecoveryState::NeedsReclone)
        )
}

impl GroupSnapshot {
    pub(crate) fn verdict(&self, now: Timestamp) -> Verdict {
        verdict(&self.group, &self.liveness, now)
    }
}

#[cfg(test)]
mod tests;
