//! The next steps that depend on the state of the sites.

use bloodraven_group::run::follow_up;
use bloodraven_group::{durability, fitness};
use bloodraven_health::status::readiness::{NEEDED_CONTROLLERS, reason};
use bloodraven_types::annotation::EMERGENCY_WITHOUT_LEASE;
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::pods::{INSTANCE_LABEL, SITE_LABEL};
use bloodraven_types::{Group, SiteName, SiteRole, SiteSpec, SiteState, Timestamp, kubectl, plugin};
use clap::ValueEnum as _;

use crate::cluster::last_site;
use crate::cluster::liveness::Liveness;
use crate::output::render::staleness::describe_stale_status;
use crate::values::Kind;

const MANUAL_UNFENCE: &str = "k8s/runbook.md#make-a-fenced-primary-writable";

/// The way to a writer for a group that has neither one nor a failover in progress.
pub(super) fn without_writer(group: &Group, liveness: &Liveness, now: Timestamp) -> String {
    if let Some(problem) = group.problems.first() {
        return format!("correct the spec, because nothing fails over until then: {problem}");
    }
    if !group.spec.write_lease.enabled && group.annotation(EMERGENCY_WITHOUT_LEASE) != Some("true") {
        return "promote a site manually; emergency failover is not safe without spec.writeLease".to_owned();
    }
    let lacks_controller = liveness.absent().iter().any(|name| NEEDED_CONTROLLERS.contains(name));
    if lacks_controller || describe_stale_status(group, liveness, now).is_some() {
        return format!(
            "start the controllers, because nothing fails over without them: {}",
            doctor(group)
        );
    }
    let former = group
        .status
        .active_site
        .clone()
        .or_else(|| follow_up::last_failover_target(group));
    match former.as_ref().map(|site| (site, state_of(group, site))) {
        Some((site, SiteState::Saturated)) if liveness.ended_lease.is_none() => {
            return format!(
                "close sessions on {site} or raise its max_connections; it keeps its role while it renews its write lease"
            );
        }
        Some((site, SiteState::ReadOnly)) if follow_up::needs_manual_unfence(group, site) => {
            return format!(
                "check who fenced {site}, and then make it writable manually ({MANUAL_UNFENCE}); nothing does so automatically"
            );
        }
        Some(_) | None => {}
    }
    if candidates(group).any(|site| state_of(group, &site.name) == SiteState::ReadOnly) {
        if group.spec.has_one_site() {
            return format!(
                "wait; the server is made writable within seconds. If it is not: {}",
                doctor(group)
            );
        }
        let next = "wait; an emergency failover starts within seconds, unless the replicas still hear from the primary";
        return format!("{next}. If none does: {}", doctor(group));
    }
    without_candidate(group).unwrap_or_else(|| format!("{}; no other site can take over", bring_back_candidates(group)))
}

/// The way to a writer if no candidate is left, but a DisasterRecovery site is.
pub(super) fn without_candidate(group: &Group) -> Option<String> {
    let site = last_site::best_site(group)?;
    let promote = match last_site::plan(group, site) {
        Ok(takeover) => {
            let danger = takeover
                .danger
                .map(|danger| format!(" {danger}. Then"))
                .unwrap_or_default();
            format!(
                "to promote {site} and lose {},{danger} run: {}",
                takeover.loss,
                last_site::command(group, site)
            )
        }
        Err(problem) => format!("{site} cannot take over yet: {problem}"),
    };
    Some(format!(
        "no candidate can take over, so {}. Otherwise, {promote}",
        bring_back_candidates(group)
    ))
}

/// The command that removes or examines the obstacle to a future failover.
pub(super) fn for_obstacle(group: &Group, why: &str) -> String {
    let claim = group.status.claim.as_ref();
    if why == EmergencyWaitReason::ClaimHeld.as_str() {
        let owner = claim.and_then(|claim| claim.holder.as_deref()).unwrap_or("OWNER");
        let is_held = |kind: &&Kind| Some(kind.to_claim_kind()) == claim.and_then(|claim| claim.kind);
        let kind = Kind::value_variants()
            .iter()
            .find(is_held)
            .map_or_else(|| "KIND".to_owned(), |kind| kind.as_argument());
        return format!(
            "wait for the claim's owner; if it is gone, run: {}",
            plugin!(group.key, "release", "--kind", kind, "--owner", owner)
        );
    }
    if why == EmergencyWaitReason::AutomationHeld.as_str() {
        return format!(
            "check the sites, then run: {}",
            plugin!(group.key, "ack-planned-failover-hold")
        );
    }
    let is_about_sites = ![
        reason::CONTROLLER_ABSENT,
        reason::BUS_UNAVAILABLE,
        reason::ACCOUNT_UNUSABLE,
    ]
    .contains(&why);
    let needed = group
        .spec
        .sites
        .iter()
        .filter(|site| is_about_sites && site.role.may_acknowledge());
    let (paused, needed): (Vec<_>, Vec<_>) = needed.partition(|site| fitness::is_paused(group, &site.name));
    if let Some(site) = needed
        .iter()
        .find(|site| state_of(group, &site.name) == SiteState::Unreachable)
    {
        let next = format!(
            "bring {} back; to see why it is down: {}",
            site.name,
            describe_pods(group, site)
        );
        let others = needed
            .iter()
            .filter(|other| durability::is_acknowledging(group, &other.name));
        // One of the others would be promoted, and the rest must meet the floor.
        return if why == EmergencyWaitReason::AckersSilent.as_str()
            && !durability::is_alone(group)
            && others.count() > durability::floor(group) as usize
        {
            format!("{next}; {}", fitness::annotations::pause_advice(group, &site.name))
        } else {
            next
        };
    }
    match paused
        .iter()
        .find(|site| !group.spec.retired_sites.contains(&site.name))
    {
        Some(site) => format!(
            "when the work on {} is done, run: {}",
            site.name,
            plugin!(group.key, "resume", site.name)
        ),
        None => format!("check the sites and the controllers: {}", doctor(group)),
    }
}

fn describe_pods(group: &Group, site: &SiteSpec) -> String {
    let labels: Vec<String> = site
        .pod_selector
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let selector = if labels.is_empty() {
        format!("{INSTANCE_LABEL}={},{SITE_LABEL}={}", group.key.name, site.name)
    } else {
        labels.join(",")
    };
    kubectl!(group.key.namespace, "describe", "pods", "--selector", selector)
}

fn doctor(group: &Group) -> String {
    plugin!(group.key, "doctor")
}

fn bring_back_candidates(group: &Group) -> String {
    let lost = candidates(group).filter(|site| state_of(group, &site.name) != SiteState::ReadOnly);
    let names: Vec<&str> = lost.map(|site| site.name.as_str()).collect();
    if names.is_empty() {
        return "repair one of them".to_owned();
    }
    format!("bring back {}", names.join(" or "))
}

fn candidates(group: &Group) -> impl Iterator<Item = &SiteSpec> {
    group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate)
}

fn state_of(group: &Group, site: &SiteName) -> SiteState {
    fitness::status_of(group, site).map_or(SiteState::Unknown, |status| status.state)
}
