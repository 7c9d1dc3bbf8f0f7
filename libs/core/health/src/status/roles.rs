//! Computes the role label of each site's pods from the object alone, so that publication is level-triggered.

use std::collections::BTreeMap;

use bloodraven_group::ownership::claim;
use bloodraven_group::{fitness, primary};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, SiteName, SiteState};

/// A site's role as published to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishedRole {
    /// Accepts writes.
    Primary,
    /// Serves reads.
    Replica,
    /// Serves no clients, because a failover is in progress.
    Fenced,
}

/// Returns the role of every site's pods.
///
/// While a run holds the claim, its source is `Fenced` from the fence intent on, so that the `-primary` Service drops
/// it before the drain (PF-FEN-02). The target keeps its role until the promotion is recorded.
pub fn published_roles(group: &Group) -> BTreeMap<SiteName, PublishedRole> {
    let primary = primary::published(group);
    let source = match claim::holder(group) {
        claim::Claim::Planned { .. } => group.run().and_then(|run| run.source_site.as_ref()),
        claim::Claim::Other {
            kind: ClaimKind::Emergency,
            ..
        } => group.status.emergency.as_ref().and_then(|run| run.source_site.as_ref()),
        claim::Claim::Free | claim::Claim::Held { .. } | claim::Claim::Other { .. } => None,
    };
    let settled = primary.is_some() || source.is_some();
    group
        .spec
        .sites
        .iter()
        .filter(|_| settled)
        .map(|site| {
            let role = if primary == Some(&site.name) {
                PublishedRole::Primary
            } else if source == Some(&site.name) {
                PublishedRole::Fenced
            } else {
                PublishedRole::Replica
            };
            (site.name.clone(), role)
        })
        .collect()
}

/// Returns, for each site with a node selector, whether to keep applications off its nodes. That applies to every site
/// but the primary. Returns `None` during a failover or if the primary is unknown, so that no application is evicted
/// then.
pub fn read_only_nodes(group: &Group) -> Option<BTreeMap<SiteName, bool>> {
    let primary = primary::published(group)?;
    let sites = group.spec.sites.iter().filter(|site| site.has_tainted_nodes());
    Some(sites.map(|site| (site.name.clone(), site.name != *primary)).collect())
}

/// Returns, for each site, whether to route reads to it. That excludes sites that the topology manager has not probed
/// yet (PF-TOP-05). Replicas also serve while the roles are unknown.
pub fn readable_sites(group: &Group) -> BTreeMap<SiteName, bool> {
    let roles = published_roles(group);
    let is_readable = |site: &SiteName| {
        roles.get(site).is_none_or(|role| *role == PublishedRole::Replica)
            && fitness::status_of(group, site)
                .is_some_and(|known| known.serves_reads && known.state == SiteState::ReadOnly)
            && !fitness::is_paused(group, site)
    };
    let sites = group.spec.sites.iter();
    sites.map(|site| (site.name.clone(), is_readable(&site.name))).collect()
}
