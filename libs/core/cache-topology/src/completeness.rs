//! Tracks which caches may lack data and which may hold the only copy of some.
//!
//! Once a master is gone, a replica's report no longer shows whether it had kept up. The status therefore records that while the
//! master responds (`behind`). It also records the caches that could not be compared when the master changed (`mayBeAhead`).

use bloodraven_types::SiteName;
use bloodraven_types::cache::{DragonflyStatus, StaleReason};

use super::holdings::{comparable_replicas, has_clearly_more_keys};
use super::plan::is_ready_replica;
use super::view::View;
use crate::master::MasterState;

/// The new value of `behind`. The replica is compared with the master's previous poll, because the caches are not read atomically.
pub(super) fn is_behind(view: &View<'_>, site: &SiteName, leader: &MasterState) -> bool {
    let MasterState::Serving {
        site: master,
        replication_id,
        ..
    } = leader
    else {
        return view.was_behind(site);
    };
    let previous = view.previous_master.as_ref();
    let keeps_up = view.report(site).is_some_and(|seen| {
        is_ready_replica(seen)
            && seen.replication_id == *replication_id
            && previous.map_or(!view.was_behind(site), |previous| {
                previous.replication_id != *replication_id || seen.offset >= previous.offset
            })
    });
    site != master && !keeps_up
}

/// The new value of `mayBeAhead`.
pub(super) fn may_be_ahead(view: &View<'_>, site: &SiteName, leader: &MasterState) -> bool {
    let recorded = view.recorded_site(site).is_some_and(|site| site.may_be_ahead);
    let Some(before) = &view.recorded_status.active_site else {
        return recorded;
    };
    if let MasterState::Serving {
        site: master,
        replication_id,
        is_complete,
    } = leader
    {
        let has_copied = view
            .report(site)
            .is_some_and(|seen| seen.is_complete_replica() && seen.replication_id == *replication_id);
        if site == master || has_copied {
            return false;
        }
        if master == before && *is_complete && !view.has_restarted(master) {
            return recorded;
        }
    }
    let is_compared = comparable_replicas(view, before).any(|(replica, _)| replica == site)
        || (site == before
            && matches!(leader, MasterState::RestartedWithDataLoss { .. })
            && view.masters().any(|(master, _)| master == site));
    let is_superseded = view
        .recorded_site(site)
        .is_some_and(|site| site.stale_reason == Some(StaleReason::Superseded));
    if is_superseded { recorded } else { !is_compared }
}

/// Whether the site's cache has clearly more keys than the master's.
pub(super) fn is_larger_than_master(view: &View<'_>, site: &SiteName, master: &SiteName) -> bool {
    let reports = view.report(site).zip(view.report(master));
    reports.is_some_and(|(seen, master)| has_clearly_more_keys(seen, master))
}

/// Whether a replica that kept up with `master` still has its data. The best replica then has at least as much.
pub(super) fn has_current_replica(view: &View<'_>, master: &SiteName) -> bool {
    comparable_replicas(view, master)
        .any(|(site, _)| !view.was_behind(site) && view.stale.get(site) != Some(&StaleReason::Restarted))
}

/// If `target` is promoted although it had fallen behind, leaves the caches that had not to an administrator. Key counts cannot
/// justify overwriting them, because the missing writes may have been updates.
pub(super) fn protect_more_complete(
    view: &View<'_>,
    source: &SiteName,
    target: &SiteName,
    status: &mut DragonflyStatus,
) {
    if !view.was_behind(target) || has_current_replica(view, source) {
        return;
    }
    for site in status.sites.iter_mut().filter(|site| !site.behind) {
        site.stale_reason = Some(StaleReason::Detached);
    }
}
