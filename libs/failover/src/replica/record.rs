//! The changes that plans make to the status.

use bloodraven_types::group::{SemiSyncInForce, SemiSyncStatus, SpareAckers};
use bloodraven_types::{Group, RunId, SiteName};

use crate::durability;

/// A change to the record of which sites acknowledge, and for whom. It may be applied again to its own result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordChange {
    /// Lists a site as an acknowledger.
    List {
        /// The site.
        site: SiteName,
        /// Its setting, which shows whether its own configuration makes it acknowledge.
        is_enabled: bool,
    },
    /// Removes a site from the list, in a group that no longer uses `SemiSync`.
    Unlist(SiteName),
    /// Records that no emergency failover has to wait for the site.
    Exclude(SiteName),
    /// Also records that the site does not acknowledge without being told to.
    ExcludeVerified(SiteName),
    /// Records that any site which is neither listed nor excluded may acknowledge.
    SuspectUnlisted,
    /// Records whether the primary's commits wait.
    InForce(Option<SemiSyncInForce>),
    /// Begins the return to asynchronous replication.
    Disable,
    /// Records that this run may attach the sites to its target.
    Spares(RunId, Vec<SiteName>),
}

impl RecordChange {
    /// The group with this change. `status.semiSync` is removed when no site acknowledges and no commit waits.
    pub fn apply(&self, group: &Group) -> Group {
        let mut next = group.clone();
        let eligible = group.spec.sites.iter().filter(|site| site.role.may_acknowledge());
        let eligible = eligible.map(|site| site.name.clone());
        let mut status = group.status.semi_sync.clone().unwrap_or_default();
        let mut unverified = Vec::from_iter(eligible.clone().filter(|site| durability::is_unverified(group, site)));
        match self {
            Self::List { site, is_enabled } => {
                if *is_enabled && !status.ackers.contains(site) {
                    unverified.push(site.clone());
                } else if !is_enabled && !status.excluded.contains(site) {
                    // On an excluded site, it was the topology manager that turned the setting off.
                    unverified.retain(|other| other != site);
                }
                status = durability::with_acker_listed(Some(&status), site, true);
            }
            Self::Unlist(site) => status = durability::with_acker_listed(Some(&status), site, false),
            Self::Exclude(site) => status = durability::with_site_excluded(group, &status, site),
            Self::ExcludeVerified(site) => {
                status = durability::with_site_excluded(group, &status, site);
                unverified.retain(|other| other != site);
            }
            Self::SuspectUnlisted => {
                unverified
                    .extend(eligible.filter(|site| !status.ackers.contains(site) && !status.excluded.contains(site)));
            }
            Self::InForce(in_force) => status.in_force = *in_force,
            Self::Disable => (status.in_force, status.excluded) = (None, Vec::new()),
            Self::Spares(run, sites) => {
                // A new leader adds to its predecessor's entry.
                let earlier = next.status.spare_ackers.take().filter(|spares| spares.run_id == *run);
                let mut spares = earlier.unwrap_or_else(|| SpareAckers::new(*run));
                spares.sites.retain(|site| !sites.contains(site));
                spares.sites.extend_from_slice(sites);
                next.status.spare_ackers = Some(spares);
                return next;
            }
        }
        unverified.sort();
        unverified.dedup();
        let is_needed = status != SemiSyncStatus::default();
        next.status.semi_sync = is_needed.then_some(status);
        next.status.unverified_ackers =
            (is_needed && durability::wait_count(&group.spec).is_some()).then_some(unverified);
        next
    }
}
