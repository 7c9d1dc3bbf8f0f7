//! The role of each site's cache, for the status and for the labels.

use std::collections::BTreeMap;

use bloodraven_types::cache::{CacheLink, CacheObservation, CacheReport, CacheRole, CacheSiteRole, CacheSiteStatus};
use bloodraven_types::{Group, SiteName};

use super::completeness::{is_behind, may_be_ahead};
use super::holdings::best_replica;
use super::plan::{CacheAction, CachePlan, CacheProbe, is_empty, is_ready_replica};
use super::support::describe_problem;
use super::view::View;
use crate::master::MasterState;

/// The status of every site that has a cache.
pub(super) fn site_statuses(view: &View<'_>, leader: &MasterState) -> Vec<CacheSiteStatus> {
    let names = view.group.spec.sites.iter().map(|site| &site.name);
    let with_cache = names.filter(|site| view.group.cache_endpoint(site).is_some());
    with_cache.map(|site| site_status(view, site, leader)).collect()
}

fn site_status(view: &View<'_>, site: &SiteName, leader: &MasterState) -> CacheSiteStatus {
    let recorded = view.recorded_site(site);
    let mut status = CacheSiteStatus {
        name: site.to_string(),
        engine: recorded.and_then(|recorded| recorded.engine),
        start_time: view.start_time(site),
        stale_reason: view.stale.get(site).copied(),
        behind: is_behind(view, site, leader),
        may_be_ahead: may_be_ahead(view, site, leader),
        pod_uid: recorded.and_then(|recorded| recorded.pod_uid.clone()),
        ..CacheSiteStatus::default()
    };
    let is_undecided =
        !matches!(leader, MasterState::Serving { .. }) && view.recorded_status.active_site.as_ref() == Some(site);
    if is_undecided {
        // Keep the old start time, so that the next poll still detects the master's restart.
        status.start_time = recorded.and_then(|recorded| recorded.start_time);
    }
    let problem = match view.probes.get(site) {
        Some(CacheProbe::Responded(seen)) => {
            return with_report(status, site_role(view.group, site, seen, leader), seen);
        }
        Some(CacheProbe::Gone) => "no server is listening",
        Some(CacheProbe::Loading) => "loading data, or locked by a takeover",
        Some(CacheProbe::Unresponsive(detail) | CacheProbe::Refused(detail)) => detail,
        None => return status,
    };
    status.role = CacheSiteRole::Unreachable;
    status.message = Some(problem.to_owned());
    status
}

fn with_report(status: CacheSiteStatus, role: CacheSiteRole, seen: &CacheReport) -> CacheSiteStatus {
    let link = seen.link();
    CacheSiteStatus {
        role,
        reachable: true,
        engine: Some(seen.engine),
        version: Some(seen.version.clone()),
        source_host: link.map(|link| format!("{}:{}", link.host, link.port)),
        link_status: link.map(|link| if link.up { "up" } else { "down" }.to_owned()),
        sync_in_progress: link.is_some_and(|link| link.syncing),
        ready: role == CacheSiteRole::Master || (role == CacheSiteRole::Replica && is_ready_replica(seen)),
        message: describe_problem(seen),
        pod_uid: seen.pod_uid.clone(),
        ..status
    }
}

fn site_role(group: &Group, site: &SiteName, seen: &CacheObservation, leader: &MasterState) -> CacheSiteRole {
    let serving = match leader {
        MasterState::Serving {
            site, replication_id, ..
        } => Some((site, replication_id.as_ref())),
        MasterState::Unavailable { .. }
        | MasterState::RestartedWithDataLoss { .. }
        | MasterState::NoMaster { .. }
        | MasterState::Unknown(_) => None,
    };
    match &seen.role {
        CacheRole::Master { .. } if serving.is_some_and(|(master, _)| master == site) => CacheSiteRole::Master,
        CacheRole::Master { .. } if is_empty(seen) => CacheSiteRole::Unconfigured,
        CacheRole::Master { .. } => CacheSiteRole::StaleMaster,
        CacheRole::Replica(_) if serving.is_none_or(|(master, id)| is_replica_of(group, seen, master, id)) => {
            CacheSiteRole::Replica
        }
        CacheRole::Replica(_) => CacheSiteRole::Unconfigured,
    }
}

fn is_link_to_site(group: &Group, link: &CacheLink, site: &SiteName) -> bool {
    group
        .cache_endpoint(site)
        .is_some_and(|(host, port)| link.host == host && link.port == port)
}

/// Whether a cache is connected to the cache of `master`, so that attaching it again would only restart its synchronisation.
pub fn is_attached(group: &Group, seen: &CacheObservation, master: &SiteName) -> bool {
    seen.link()
        .is_some_and(|link| is_link_to_site(group, link, master) && (link.up || link.syncing))
}

/// Whether a replica is configured to replicate directly from the master, at its address in the spec or at another one.
/// A chained replica receives the same data but cannot take over.
pub(super) fn is_replica_of(group: &Group, seen: &CacheObservation, master: &SiteName, id: Option<&String>) -> bool {
    let Some(link) = seen.link() else { return false };
    let is_in_spec = group
        .spec
        .sites
        .iter()
        .any(|site| is_link_to_site(group, link, &site.name));
    is_link_to_site(group, link, master)
        || (!is_in_spec && link.up && id.is_some() && seen.replication_id.as_ref() == id)
}

/// Each site's role, and whether the group's Service sends clients there.
pub(super) fn labels(
    plan: &CachePlan,
    view: &View<'_>,
    leader: &MasterState,
) -> BTreeMap<SiteName, (CacheSiteRole, bool)> {
    let served = match leader {
        // The master may restart empty. Writes that it accepted then would be lost when its replica is promoted.
        MasterState::Unavailable { site } if is_replaceable(view, site) => None,
        MasterState::Serving { site, .. }
        | MasterState::Unavailable { site }
        | MasterState::RestartedWithDataLoss { site, .. } => Some(site),
        MasterState::NoMaster { .. } | MasterState::Unknown(_) => view.recorded_status.active_site.as_ref(),
    };
    let losing = match &plan.action {
        Some(CacheAction::TakeOver { source, .. }) => Some(source),
        Some(CacheAction::Promote { source, .. }) => source.as_ref(),
        Some(CacheAction::Attach { .. }) | None => None,
    };
    let labels = plan.status.sites.iter().map(|site| {
        let name = SiteName::new(site.name.clone());
        let traffic = served == Some(&name) && losing != Some(&name) && !view.is_donor(&name);
        // The Service selects by role as well as by traffic.
        let is_master = traffic && site.role == CacheSiteRole::Unreachable && may_serve_while_unreachable(view, &name);
        (
            name,
            (if is_master { CacheSiteRole::Master } else { site.role }, traffic),
        )
    });
    labels.collect()
}

/// Whether a master that this process cannot read may still serve its clients.
fn may_serve_while_unreachable(view: &View<'_>, master: &SiteName) -> bool {
    match view.probes.get(master) {
        Some(CacheProbe::Unresponsive(_) | CacheProbe::Refused(_)) => true,
        Some(CacheProbe::Gone) => best_replica(view, master).is_some_and(|(_, seen)| is_ready_replica(seen)),
        Some(CacheProbe::Responded(_) | CacheProbe::Loading) | None => false,
    }
}

/// Whether the master's process is gone, and a replica that has lost its link confirms that.
fn is_replaceable(view: &View<'_>, master: &SiteName) -> bool {
    view.is_gone(master) && best_replica(view, master).is_some_and(|(_, seen)| !is_ready_replica(seen))
}
