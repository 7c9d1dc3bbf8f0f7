//! The condition `SitesSpread`: what the loss of one node or one zone would take away.

use std::collections::BTreeMap;

use bloodraven_group::names::format_name_list;
use bloodraven_types::group::{Condition, GroupStatus, SPREAD_CONDITION};
use bloodraven_types::pods::Placement;
use bloodraven_types::{Group, SiteName, SiteRole, Timestamp};

use super::readiness::is_failing_over;
use super::summary::{ConditionState, set_condition};

/// The condition's reasons.
pub mod reason {
    /// No two sites share a node or a zone.
    pub const SPREAD: &str = "Spread";
    /// One node has all candidates.
    pub const SINGLE_NODE: &str = "SingleNode";
    /// One zone has all candidates.
    pub const SINGLE_ZONE: &str = "SingleZone";
    /// One node has several sites, but not all candidates.
    pub const SHARED_NODE: &str = "SharedNode";
    /// One zone has several sites, but not all candidates.
    pub const SHARED_ZONE: &str = "SharedZone";
}

/// The condition, if it is false.
pub fn shortfall(group: &Group) -> Option<&Condition> {
    group
        .condition(SPREAD_CONDITION)
        .filter(|condition| condition.status == "False")
}

/// The status with the condition for this placement, if that must be written. While a site has no pod, the last verdict stays.
pub fn updated_status(group: &Group, places: &BTreeMap<SiteName, Placement>, now: Timestamp) -> Option<GroupStatus> {
    let state = judge(group, places).filter(|_| !is_failing_over(group))?;
    let mut status = group.status.clone();
    set_condition(
        &mut status.conditions,
        group,
        SPREAD_CONDITION,
        state,
        now.whole_seconds(),
    );
    (status.conditions != group.status.conditions).then_some(status)
}

fn judge(group: &Group, places: &BTreeMap<SiteName, Placement>) -> Option<ConditionState> {
    if group.spec.has_one_site() {
        return None;
    }
    let (mut nodes, mut zones) = (Domains::new(), Domains::new());
    for site in group.spec.sites.iter().filter(|site| site.role != SiteRole::ReadOnly) {
        let place = places.get(&site.name)?;
        nodes.entry(&place.node).or_default().push(&site.name);
        if let Some(zone) = &place.zone {
            zones.entry(zone).or_default().push(&site.name);
        }
    }
    let candidates = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let has_all = |sites: &[&SiteName]| candidates.clone().all(|site| sites.contains(&&site.name));
    let cases = [
        (&nodes, "node", true, reason::SINGLE_NODE),
        (&zones, "zone", true, reason::SINGLE_ZONE),
        (&nodes, "node", false, reason::SHARED_NODE),
        (&zones, "zone", false, reason::SHARED_ZONE),
    ];
    let worst = cases.into_iter().find_map(|(domains, kind, is_total, reason)| {
        let (name, sites) = domains
            .iter()
            .find(|(_, sites)| sites.len() > 1 && has_all(sites) == is_total)?;
        let effect = if is_total {
            "no candidate would be left for a failover"
        } else {
            "if one of them is the primary, the failover may wait for the other"
        };
        let message = format!(
            "the loss of the {kind} {name} would take away {}; {effect}",
            format_name_list(&Vec::from_iter(sites.iter().map(ToString::to_string)))
        );
        Some(ConditionState {
            holds: false,
            reason,
            message,
        })
    });
    Some(worst.unwrap_or_else(|| ConditionState {
        holds: true,
        reason: reason::SPREAD,
        message: "no two sites share a node or a zone".to_owned(),
    }))
}

/// The sites in each node or zone.
type Domains<'a> = BTreeMap<&'a String, Vec<&'a SiteName>>;
