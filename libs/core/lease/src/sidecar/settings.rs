//! The sidecar's settings, derived from the group's spec.

use std::collections::BTreeSet;

use bloodraven_group::{durability, standby};
use bloodraven_types::group::{SemiSyncInForce, SiteSpec};
use bloodraven_types::{Group, LeaseDuration, SiteName, SiteRole};

use crate::HolderSettings;

/// The sidecar's settings, as of the last read of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteSettings {
    /// Whether there is a write lease at all.
    pub enabled: bool,
    /// The settings of the lease holder.
    pub settings: HolderSettings,
    /// Every other `PrimaryCandidate`, with its address.
    pub peers: Vec<SiteSpec>,
    /// The server and the wait count on which an emergency failover would rely.
    pub semi_sync_in_force: Option<SemiSyncInForce>,
}

impl SiteSettings {
    /// Derives the settings from the group. Returns `None` if the site is neither in the group nor retired.
    pub fn of(group: &Group, site: &SiteName, can_kill: bool) -> Option<Self> {
        let retired = group.spec.retired_sites.contains(site).then_some(SiteRole::ReadOnly);
        let role = group.site(site).map(|own| own.role).or(retired)?;
        let candidates = group
            .spec
            .sites
            .iter()
            .filter(|other| other.role == SiteRole::PrimaryCandidate);
        let peers: Vec<SiteSpec> = candidates.filter(|other| other.name != *site).cloned().collect();
        let spec = &group.spec.sidecar;
        let mut names: BTreeSet<SiteName> = peers.iter().map(|peer| peer.name.clone()).collect();
        names.extend(group.spec.has_one_site().then(|| site.clone()));
        Some(Self {
            enabled: group.spec.write_lease.enabled,
            settings: HolderSettings {
                site: site.clone(),
                is_candidate: role == SiteRole::PrimaryCandidate,
                is_standby: standby::is_standby(group),
                duration: LeaseDuration::from_duration(spec.lease_timeout.get()),
                renew_interval: spec.peer_check_interval.get(),
                semi_sync: group.spec.wait_count().is_some() && !durability::is_waived(group),
                failsafe: spec.failsafe,
                peers: names,
                may_kill: can_kill && spec.kill_on_fence_timeout.unwrap_or(true),
            },
            peers,
            semi_sync_in_force: durability::in_force(group),
        })
    }
}
