//! Manages a group's caches between planned failovers: identifies the master and its replicas, and repairs the rest.
//!
//! ```text
//! probes ─► master ─► roles, labels ─► at most one action: attach a replica, take over, or promote without the old master
//! ```
//!
//! A replica is never promoted while its master may still serve clients (report B65). A restarted master loses its role
//! if a replica has data that it lacks (report B66). A cache is never attached to a master that lacks its data, unless
//! that data is known to be stale (X-CCH-01). No action is taken while a run or a hold owns the group (PF-HLD-02).
//!
//! The most complete cache is promoted, whatever its site. At a site that is not a candidate it is a donor: it gets no clients, and
//! a candidate copies it and takes over. The promotion is needed because no engine copies a replica whose master is gone.

mod action;
mod completeness;
mod holdings;
mod leader;
mod master;
mod pairing;
mod plan;
mod roles;
mod staleness;
mod support;
mod takeover;
pub mod upgrade;
mod view;
mod warnings;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::cache::{CacheEngine, CachePhase, CacheSiteRole, DragonflyStatus, StaleReason};
use bloodraven_types::cache_snapshot::SnapshotState;
use bloodraven_types::{Group, SiteName, Timestamp};
pub use pairing::{Pairing, evaluate_pairing};
pub use plan::{CacheAction, CachePlan, CacheProbe, CacheProbes, CachePromotionCause, CacheTopology};
pub use roles::is_attached;
pub use staleness::{record_candidate, record_master};
pub use takeover::{is_vacated, timeout_seconds};
use view::View;

use crate::master::MasterState;

/// The number of polls in which a former master's clients are disconnected. A Service reacts to label changes with a
/// delay, so a client may reconnect to the former master.
const DISCONNECT_POLLS: u32 = 3;

/// A restarted master and the replica to compare it with. The caller stores the result in the master's
/// `has_replica_keys`.
pub fn sites_to_compare(group: &Group, probes: &CacheProbes, now: Timestamp) -> Option<(SiteName, SiteName)> {
    leader::sites_to_compare(&View::new(group, probes, now))
}

/// The recorded master, its replication ID and its replicas, if they would copy it after a restart. A restarted master has
/// another ID until a poll has accepted its data. The caller stores the result in the master's `has_unprotected_replica`.
pub fn sites_to_protect<'a>(group: &'a Group, probes: &CacheProbes) -> Option<(&'a SiteName, &'a str, Vec<SiteName>)> {
    let status = group.status.dragonfly.as_deref()?;
    let (master, id) = status.active_site.as_ref().zip(status.master_replication_id.as_ref())?;
    let seen = probes.get(master)?.report()?;
    let applies = seen.engine != CacheEngine::Dragonfly
        && seen.is_master()
        && seen.replication_id.as_ref() == Some(id)
        && !matches!(claim::holder(group), Claim::Planned { .. })
        && support::describe_manager_conflict(probes).is_none();
    let replicas = probes.iter().filter(|(_, probe)| {
        probe
            .report()
            .is_some_and(|seen| roles::is_replica_of(group, seen, master, Some(id)))
    });
    applies.then(|| (master, id.as_str(), replicas.map(|(site, _)| site.clone()).collect()))
}

impl CacheTopology {
    /// Builds a plan from one poll of all caches.
    pub fn evaluate(&mut self, group: &Group, probes: &CacheProbes, now: Timestamp) -> CachePlan {
        let mut view = View::new(group, probes, now);
        view.previous_master.clone_from(&self.previous_master);
        let leader = leader::find_master(&view);
        view.stale = staleness::stale_sites(&view, &leader);
        let mut plan = CachePlan {
            status: updated_status(&view, &leader),
            labels: None,
            is_serving: matches!(&leader, MasterState::Serving { site, .. } if !view.is_donor(site)),
            action: None,
            disconnect_sites: Vec::new(),
            events: Vec::new(),
            lost_sessions: false,
            snapshot: upgrade::judge_restart(group, &leader),
        };
        let holder = claim::holder(group);
        if !matches!(holder, Claim::Planned { .. }) {
            warnings::report_restart_data_loss(&view, &leader, &mut plan);
            if let MasterState::Serving { site, .. } = &leader {
                self.previous_master = view.report(site).map(|seen| seen.observation.clone());
            }
        }
        if upgrade::upgraded_site(group).is_some() {
            self.plan_upgrade(&view, &leader, &mut plan);
            return plan;
        }
        if holder != Claim::Free {
            // Anomalies counted before or during another controller's claim must not trigger an action after it.
            self.anomaly_counts.clear();
            plan.status.phase = CachePhase::Reconciling;
            "paused while a planned failover, a hold or another topology change is in progress"
                .clone_into(&mut plan.status.message);
            return plan;
        }
        if let Some(problem) = support::describe_manager_conflict(probes) {
            plan.status.phase = CachePhase::Degraded;
            plan.status.message = problem;
        } else {
            action::decide_action(self, &view, &leader, &mut plan);
            warnings::report_stale_masters(self, &view, &leader, &mut plan);
            self.disconnect_former_masters(&view, &leader, &mut plan);
            if let MasterState::Serving { site, .. } = &leader {
                support::check_engines(probes, site, &mut plan.status);
            }
            support::check_problems(probes, &mut plan.status);
        }
        plan.labels = Some(roles::labels(&plan, &view, &leader));
        plan
    }

    /// During a snapshot upgrade the master keeps its role. Its new pod gets clients and replicas once it has the data.
    fn plan_upgrade(&mut self, view: &View<'_>, leader: &MasterState, plan: &mut CachePlan) {
        self.anomaly_counts.clear();
        let snapshot = plan.snapshot.as_ref().or(upgrade::current_snapshot(view.group));
        if snapshot.is_some_and(|snapshot| snapshot.state == SnapshotState::Loaded) {
            if let MasterState::Serving { site: master, .. } = leader {
                if plan.snapshot.is_some() {
                    staleness::record_superseded(&mut plan.status, master);
                }
                // A cache that is still a replica has not restarted, and runs the old version.
                let masters = view.masters().map(|(site, _)| site);
                let mut restarted =
                    masters.filter(|site| *site != master && warnings::is_attachable(view, site, master, plan));
                plan.action = restarted.next().map(|site| CacheAction::Attach {
                    site: site.clone(),
                    master: master.clone(),
                });
            }
            plan.labels = Some(roles::labels(plan, view, leader));
        }
        plan.status.phase = CachePhase::Reconciling;
        "a snapshot upgrade is in progress".clone_into(&mut plan.status.message);
    }

    /// Clients left on a former master write sessions that no other client sees, or get errors indefinitely
    /// (report B67).
    fn disconnect_former_masters(&mut self, view: &View<'_>, leader: &MasterState, plan: &mut CachePlan) {
        let MasterState::Serving { site: master, .. } = leader else {
            return;
        };
        let before = self.last_master.replace(master.clone());
        for (site, seen) in view.responding_caches().filter(|(site, _)| *site != master) {
            let is_outdated = view
                .stale
                .get(site)
                .is_some_and(|reason| *reason != StaleReason::Detached);
            if before.as_ref() == Some(site) || (seen.is_master() && is_outdated) {
                self.disconnections.insert(site.clone(), DISCONNECT_POLLS);
            }
            if let Some(left) = self.disconnections.get_mut(site).filter(|left| **left > 0) {
                *left -= 1;
                plan.disconnect_sites.push(site.clone());
            }
        }
        self.disconnections.remove(master);
    }
}

/// The recorded status, updated with the current master and sites.
fn updated_status(view: &View<'_>, leader: &MasterState) -> DragonflyStatus {
    let known = &view.recorded_status;
    let mut status = DragonflyStatus {
        enabled: true,
        sites: roles::site_statuses(view, leader),
        ..known.clone()
    };
    if let MasterState::Serving {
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

/// Whether the status shows a responding master.
pub fn has_master(status: &DragonflyStatus) -> bool {
    status.sites.iter().any(|site| site.role == CacheSiteRole::Master)
}
