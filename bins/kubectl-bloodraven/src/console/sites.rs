//! The console's view of a site: its state, its replication link, and the components beside its server.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{durability, primary};
use bloodraven_health::status::availability::is_caught_up;
use bloodraven_types::enums::{ConvergenceState, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, Phase, ProblemCode, SiteName, SiteRole, SiteSpec, SiteState, Timestamp};
use serde_json::{Value, json};

use super::site_actions;
use crate::cluster::queries::{is_awaiting_probe, writable_sites};
use crate::cluster::snapshot::GroupSnapshot;
use crate::output::render::formatting::{ago, duration_text};
use crate::output::render::staleness::{describe_ended_lease, describe_stale_status};
use crate::output::verdict::{Badge, Level, is_settling};

pub(super) fn site(seen: &GroupSnapshot, spec: &SiteSpec, now: Timestamp) -> Value {
    let group = &seen.group;
    let unknown = SiteStatus::default();
    let status = fitness::status_of(group, &spec.name).unwrap_or(&unknown);
    let is_monitored = describe_stale_status(group, &seen.liveness, now).is_none();
    let fault = if is_settling(group, now) {
        Level::Changing
    } else {
        Level::Warning
    };
    let mut parts = if is_monitored {
        components(group, spec, status, fault)
    } else {
        Vec::new()
    };
    parts.extend(
        status
            .problems
            .iter()
            .map(|problem| Level::Warning.explained(problem.code.as_str(), &problem.message)),
    );
    parts.extend(
        status
            .divergent_transaction_count
            .map(|count| Level::Critical.badge(format!("Errant transactions: {count}"))),
    );
    if status.recovery_state == Some(RecoveryState::NeedsReclone) {
        parts.push(Level::Critical.badge("Needs a reclone"));
    }
    let is_promoted = is_awaiting_probe(group, status) && primary::published(group) == Some(&spec.name);
    let link = status.source_host.as_ref().filter(|_| !is_promoted).map(|address| {
        let badge = if is_monitored {
            link(group, status, fault)
        } else {
            Level::Neutral.badge("unknown")
        };
        json!({ "source": source(group, status, address), "address": address, "badge": badge })
    });
    json!({
        "name": spec.name,
        "role": spec.role,
        "address": address(spec),
        "version": status.version,
        "badge": state(seen, spec, now),
        "actions": site_actions::offers(group, &spec.name),
        "seen": status.last_seen.map(|time| ago(time, now)),
        "link": link,
        "parts": parts,
    })
}

pub(super) fn state(seen: &GroupSnapshot, spec: &SiteSpec, now: Timestamp) -> Badge {
    let (group, liveness) = (&seen.group, &seen.liveness);
    let is_primary = primary::published(group) == Some(&spec.name);
    if is_primary && describe_ended_lease(group, liveness, now).is_some() {
        return Level::Critical.badge("No write lease");
    }
    let status =
        fitness::status_of(group, &spec.name).filter(|_| describe_stale_status(group, liveness, now).is_none());
    let Some(status) = status else {
        return Level::Neutral.badge("Unknown");
    };
    // The sites' status is not updated during the write outage of a planned failover.
    let run = group
        .run()
        .filter(|_| matches!(claim::holder(group), Claim::Planned { .. }));
    let demotion = run.filter(|run| run.source_site.as_ref() == Some(&spec.name));
    match (status.state, demotion) {
        (SiteState::Unreachable, _) => Level::Critical.badge("Unreachable"),
        (_, Some(run)) if run.phase == Phase::Fencing => Level::Changing.badge("Fencing"),
        (_, Some(run)) if run.phase == Phase::RollingBack => Level::Changing.badge("Rolling back"),
        (_, Some(_)) => Level::Changing.badge("Fenced"),
        _ if is_awaiting_probe(group, status) => {
            Level::Changing.badge(if is_primary { "Promoted" } else { "Updating" })
        }
        (SiteState::Unknown, _) => Level::Neutral.badge("Unknown"),
        (SiteState::Saturated, _) => Level::Warning.badge("Saturated"),
        (SiteState::Writable, _) if writable_sites(group).len() > 1 || spec.role != SiteRole::PrimaryCandidate => {
            Level::Critical.badge("Writable")
        }
        (SiteState::Writable, _) if is_primary => Level::Healthy.badge("Primary"),
        (SiteState::Writable, _) => Level::Changing.badge("Last seen writable"),
        (SiteState::ReadOnly, _) if primary::is_head(group, &spec.name) => Level::Healthy.badge("Head"),
        (SiteState::ReadOnly, _) => Level::Neutral.badge(if status.replicating { "Replica" } else { "Read-only" }),
    }
}

fn address(spec: &SiteSpec) -> String {
    format!("{}:{}", spec.host, spec.port)
}

/// The site that a replica is attached to. An adopted replica may know the primary by another address than the spec.
fn source<'a>(group: &'a Group, status: &SiteStatus, source: &str) -> Option<&'a SiteName> {
    let named = group
        .spec
        .sites
        .iter()
        .find(|site| address(site).eq_ignore_ascii_case(source));
    let is_converged = status.source_convergence_state == Some(ConvergenceState::Converged);
    named
        .map(|site| &site.name)
        .or(group.status.active_site.as_ref().filter(|_| is_converged))
}

fn link(group: &Group, status: &SiteStatus, fault: Level) -> Badge {
    let text = |seconds| duration_text(Duration::from_secs(seconds));
    match status.seconds_behind_source {
        _ if !responds(status) => Level::Neutral.badge("unknown"),
        _ if !status.replicating => fault.badge(if fault == Level::Changing {
            "connecting"
        } else {
            "stopped"
        }),
        _ if fitness::has_problem(&status.problems, ProblemCode::ApplierStalled) => {
            Level::Warning.badge("not applying")
        }
        _ if fitness::has_problem(&status.problems, ProblemCode::ReceiverStalled) => {
            Level::Warning.badge("not receiving")
        }
        None => Level::Neutral.badge("lag unknown"),
        Some(lag) => {
            let level = if is_caught_up(group, status) {
                Level::Healthy
            } else {
                Level::Warning
            };
            level.badge(match status.source_delay_seconds {
                0 => format!("lag {}", text(lag)),
                delay => format!("lag {}, delay {}", text(lag), text(delay)),
            })
        }
    }
}

fn components(group: &Group, spec: &SiteSpec, status: &SiteStatus, fault: Level) -> Vec<Badge> {
    let mut parts = Vec::new();
    // The controllers check the sidecars and guards of candidates only.
    if group.spec.write_lease.enabled && spec.role == SiteRole::PrimaryCandidate {
        parts.push(match &status.sidecar_problem {
            Some(problem) => Level::Warning.explained("Sidecar not ready", problem),
            None if responds(status) => Level::Healthy.badge("Sidecar"),
            None => Level::Neutral.badge("Sidecar unknown"),
        });
        let codes = [ProblemCode::GuardNotRunning, ProblemCode::EventSchedulerOff];
        // A problem of the guard is listed with the site's other problems.
        if !codes.iter().any(|code| fitness::has_problem(&status.problems, code)) {
            let is_known = responds(status) && status.sidecar_problem.is_none();
            parts.push(if is_known {
                Level::Healthy.badge("Guard")
            } else {
                Level::Neutral.badge("Guard unknown")
            });
        }
    }
    let is_acker = group
        .status
        .semi_sync
        .as_ref()
        .is_some_and(|semi_sync| semi_sync.ackers.contains(&spec.name));
    let is_primary = primary::published(group) == Some(&spec.name);
    if is_primary && durability::is_alone(group) {
        let problem = status.semi_sync_problem.as_deref();
        parts.push(fault.explained("Alone", problem.unwrap_or("its writes have no second copy")));
    } else if let Some(problem) = &status.semi_sync_problem {
        let label = if is_primary {
            "Too few replicas"
        } else {
            "Semi-sync inactive"
        };
        parts.push(fault.explained(label, problem));
    } else if is_acker && (status.replicating || status.state == SiteState::Writable) {
        parts.push(Level::Healthy.badge("Semi-sync"));
    }
    if group.cache_endpoint(&spec.name).is_some() {
        let mut caches = group.status.dragonfly.iter().flat_map(|caches| &caches.sites);
        parts.push(match caches.find(|cache| cache.name == spec.name.as_str()) {
            Some(cache) if cache.ready => Level::Healthy.badge(format!("Cache {}", cache.role.as_str())),
            Some(cache) => fault.explained(
                format!("Cache not ready ({})", cache.role.as_str()),
                cache.message.as_deref().unwrap_or_default(),
            ),
            None => Level::Neutral.badge("Cache unknown"),
        });
    }
    parts
}

const fn responds(status: &SiteStatus) -> bool {
    matches!(status.state, SiteState::Writable | SiteState::ReadOnly)
}
