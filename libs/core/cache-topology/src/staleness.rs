//! Tracks which caches hold stale data and which of them may be overwritten.
//!
//! A cache that restarts from its snapshot is a master with data, and so is one that an administrator promoted. Only
//! the status can distinguish them, so the reason is recorded when a cache becomes stale.

use std::time::Duration;

use bloodraven_types::SiteName;
use bloodraven_types::cache::{CacheSiteRole, DragonflyStatus, StaleReason};

use super::completeness::{is_larger_than_master, may_be_ahead};
use super::holdings::{has_far_more_keys, may_lose_data};
use super::plan::is_empty;
use super::roles::is_replica_of;
use super::takeover::unconfirmed_attempt_time;
use super::view::{StaleSites, View};
use crate::master::MasterState;

/// How long an unconfirmed takeover may still complete and make its target a master.
const LATE_TAKEOVER_WINDOW: Duration = Duration::from_secs(300);

/// Records that `master` has become the master, with the data of the previous one.
pub fn record_master(status: &mut DragonflyStatus, master: &SiteName, replication_id: Option<String>) {
    status.active_site = Some(master.clone());
    if let Some(before) = std::mem::replace(&mut status.master_replication_id, replication_id) {
        status.former_replication_id = Some(before);
    }
    for site in &mut status.sites {
        site.ready = site.name == master.as_str();
        if site.ready {
            (site.role, site.stale_reason, site.source_host, site.link_status) =
                (CacheSiteRole::Master, None, None, None);
            (site.behind, site.may_be_ahead) = (false, false);
            continue;
        }
        if matches!(site.role, CacheSiteRole::Master | CacheSiteRole::Replica) {
            site.role = CacheSiteRole::Unknown;
        }
        if site.stale_reason != Some(StaleReason::Detached) {
            site.stale_reason = Some(StaleReason::Superseded);
        }
    }
}

/// Records that `master` has all data of the caches that it was compared with, however large their own snapshots are.
pub(super) fn record_superseded(status: &mut DragonflyStatus, master: &SiteName) {
    for site in status
        .sites
        .iter_mut()
        .filter(|site| site.name != master.as_str() && !site.may_be_ahead)
    {
        site.stale_reason.get_or_insert(StaleReason::Superseded);
    }
}

/// Records that `site` is about to be promoted. If a later poll finds it to be a master, its data counts as current
/// even if it was stale before.
pub fn record_candidate(status: &mut DragonflyStatus, site: &SiteName) {
    if let Some(site) = status.sites.iter_mut().find(|one| one.name == site.as_str()) {
        (site.stale_reason, site.start_time) = (None, None);
    }
}

/// The stale sites once the master is known.
pub(super) fn stale_sites(view: &View<'_>, leader: &MasterState) -> StaleSites {
    let mut stale = view.stale.clone();
    let MasterState::Serving {
        site: master,
        replication_id,
        is_complete,
    } = leader
    else {
        return stale;
    };
    if let Some(before) = &view.recorded_status.active_site
        && stale.get(before) != Some(&StaleReason::Detached)
    {
        stale.insert(before.clone(), StaleReason::Superseded);
    }
    stale.remove(master);
    if !is_complete {
        // The data that superseded these caches may be missing from this master.
        let superseded = stale.values_mut().filter(|reason| **reason == StaleReason::Superseded);
        superseded.for_each(|reason| *reason = StaleReason::Restarted);
    }
    for (site, seen) in view.responding_caches().filter(|(site, _)| *site != master) {
        if seen.is_complete_replica() && seen.replication_id == *replication_id {
            stale.remove(site);
        }
        // Recorded as a reason, so that the cache is not overwritten once the master has grown.
        if may_be_ahead(view, site, leader) && is_larger_than_master(view, site, master) {
            stale.insert(site.clone(), StaleReason::Detached);
        }
        // The caches are not read atomically, so a single poll during a takeover can show two masters.
        let was_second_master = view
            .recorded_site(site)
            .is_some_and(|one| one.role == CacheSiteRole::StaleMaster);
        if seen.is_master() && was_second_master && !stale.contains_key(site) {
            let is_late =
                unconfirmed_attempt_time(view, site).is_some_and(|at| view.now.since(at) < LATE_TAKEOVER_WINDOW);
            let reason = if is_late {
                StaleReason::Superseded
            } else {
                StaleReason::Detached
            };
            stale.insert(site.clone(), reason);
        }
    }
    stale
}

/// Whether a cache may be attached to the master, which replaces its data. `former` is the master's previous replication ID.
pub(super) fn may_attach(view: &View<'_>, site: &SiteName, master_site: &SiteName, former: Option<&String>) -> bool {
    let Some((seen, master)) = view.report(site).zip(view.report(master_site)) else {
        return false;
    };
    let reason = view.stale.get(site).copied();
    let is_left_to_administrator = reason == Some(StaleReason::Detached)
        || (view.recorded_site(site).is_some_and(|site| site.may_be_ahead)
            && is_larger_than_master(view, site, master_site));
    if is_left_to_administrator {
        let follows_master = is_replica_of(view.group, seen, master_site, master.replication_id.as_ref());
        return is_empty(seen) || (follows_master && !may_lose_data(seen, master, None));
    }
    is_empty(seen)
        || (reason == Some(StaleReason::Superseded) && !is_empty(master))
        || (reason == Some(StaleReason::Restarted) && !has_far_more_keys(seen, master))
        || (!seen.is_master() && !may_lose_data(seen, master, former))
}
