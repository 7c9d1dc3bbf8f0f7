//! The caches of a group between runs: which one is the master, which ones replicate from it, and what to do about the others.
//!
//! ```text
//! looks ─► master ─► roles, labels ─► at most one action: attach a replica, take over, or promote without the old master
//! ```
//!
//! A replica is never promoted while its master may still serve clients (report B65). A restarted master does not keep its role if a
//! replica has data that it lacks (report B66). No cache is attached to one that lacks its data, unless that data is known to be
//! outdated (X-CCH-01). Nothing is done while a run or a hold owns the group (PF-HLD-02).

mod action;
mod holdings;
mod leader;
mod pairing;
mod plan;
mod roles;
mod staleness;
mod support;
mod takeover;
mod view;
mod warnings;

use bloodraven_types::cache::{CachePhase, CacheSiteRole, DragonflyStatus, StaleReason};
use bloodraven_types::{Group, SiteName, Timestamp};

use leader::Leader;
pub use pairing::{Pairing, pairing};
pub use plan::{CacheAction, CacheLook, CacheLooks, CachePlan, CacheTopology, LeadCause};
pub use roles::is_attached;
pub use staleness::{record_candidate, record_master};

pub(crate) use takeover::timeout_seconds;
use view::View;

use crate::claim::{self, Claim};

/// In how many looks the clients of a former master are disconnected. A Service follows the labels with a delay, so a client may
/// reconnect to the former master once more.
const DISCONNECTIONS: u32 = 3;

/// A restarted master and the replica to compare it with. The result belongs in the master's `has_replica_keys`.
pub fn to_compare(group: &Group, looks: &CacheLooks, now: Timestamp) -> Option<(SiteName, SiteName)> {
    leader::to_compare(&View::new(group, looks, now))
}

impl CacheTopology {
    /// Decides what follows from one look at all caches.
    pub fn look(&mut self, group: &Group, looks: &CacheLooks, now: Timestamp) -> CachePlan {
        let mut view = View::new(group, looks, now);
        let leader = leader::leader(&view);
        view.stale = staleness::updated(&view, &leader);
        let mut plan = CachePlan {
            status: status(&view, &leader),
            labels: None,
            action: None,
            cut: Vec::new(),
            events: Vec::new(),
            lost_sessions: false,
        };
        let holder = claim::holder(group);
        if !matches!(holder, Claim::Planned { .. }) {
            warnings::after_restart(self, &view, &leader, &mut plan);
        }
        if holder != Claim::Free {
            // What was seen while another program owned the sites does not count afterwards.
            self.counts.clear();
            plan.status.phase = CachePhase::Reconciling;
            "a planned failover, a hold or another topology change owns the sites".clone_into(&mut plan.status.message);
            return plan;
        }
        if let Some(problem) = support::other_manager(looks) {
            plan.status.phase = CachePhase::Degraded;
            plan.status.message = problem;
        } else {
            action::decide(self, &view, &leader, &mut plan);
            warnings::stale_masters(self, &view, &leader, &mut plan);
            self.disconnect_former_masters(&view, &leader, &mut plan);
            if let Leader::Serving { site, .. } = &leader {
                support::check_engines(looks, site, &mut plan.status);
            }
            support::check_versions(looks, &mut plan.status);
        }
        plan.labels = Some(roles::labels(&plan, &view, &leader));
        plan
    }

    /// Clients that stay on a former master write sessions that no other client sees, or are refused for ever (report B67).
    fn disconnect_former_masters(&mut self, view: &View<'_>, leader: &Leader, plan: &mut CachePlan) {
        let Leader::Serving { site: master, .. } = leader else {
            return;
        };
        let before = self.led.replace(master.clone());
        for (site, seen) in view.seen().filter(|(site, _)| *site != master) {
            let is_outdated = view
                .stale
                .get(site)
                .is_some_and(|reason| *reason != StaleReason::Detached);
            if before.as_ref() == Some(site) || (seen.is_master() && is_outdated) {
                self.disconnections.insert(site.clone(), DISCONNECTIONS);
            }
            if let Some(left) = self.disconnections.get_mut(site).filter(|left| **left > 0) {
                *left -= 1;
                plan.cut.push(site.clone());
            }
        }
        self.disconnections.remove(master);
    }
}

/// The recorded status with the master and the sites as they are now.
fn status(view: &View<'_>, leader: &Leader) -> DragonflyStatus {
    let known = &view.known;
    let mut status = DragonflyStatus {
        enabled: true,
        sites: roles::sites(view, leader),
        ..known.clone()
    };
    if let Leader::Serving {
        site,
        replication_id,
        is_complete,
    } = leader
    {
        let before = known.master_replication_id.as_ref();
        if !is_complete {
            status.former_replication_id = None;
        } else if before.is_some() && before != replication_id.as_ref() {
            status.former_replication_id = before.cloned();
        }
        status.active_site = Some(site.clone());
        status.master_replication_id.clone_from(replication_id);
    }
    status
}

/// Whether the status shows a master that answers.
pub fn has_master(status: &DragonflyStatus) -> bool {
    status.sites.iter().any(|site| site.role == CacheSiteRole::Master)
}
