//! The Events about caches that need an administrator, and about lost sessions.

use std::time::Duration;

use bloodraven_types::cache::{CacheEngine, CachePhase, CacheSiteRole};
use bloodraven_types::{EventReason, SiteName};

use super::plan::{Anomaly, CachePlan, CacheProbe, CacheTopology};
use super::staleness::may_attach;
use super::view::View;
use crate::master::MasterState;

/// How long a cache may take to become a replica before a warning Event is emitted. Dragonfly exits after a takeover,
/// and its supervisor needs time to restart it.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The share of its keys, in percent, that a master may lose to expiry while it restarts.
const MAX_EXPIRED_KEYS_PERCENT: u64 = 2;

/// Reports the data lost in a master restart when no replica preserved it (report B66).
pub(super) fn report_restart_data_loss(view: &View<'_>, leader: &MasterState, plan: &mut CachePlan) {
    let MasterState::Serving { site, is_complete, .. } = leader else {
        return;
    };
    let Some(master) = view.report(site) else { return };
    let before = view.previous_master.as_ref().and_then(|previous| previous.keys);
    if *is_complete {
        return;
    }
    if let Some((before, now)) = before.zip(master.keys)
        && before.saturating_sub(now) > before * MAX_EXPIRED_KEYS_PERCENT / 100
    {
        let message = format!(
            "the master restarted and no replica preserved its data: the cache at \"{site}\" has {now} keys, down from {before}"
        );
        plan.events.push((EventReason::DragonflySessionsLost, message));
        plan.lost_sessions = true;
    }
    // Dragonfly does not report `--break_replication_on_master_restart`, but only a replica without that flag
    // reconnects to a restarted master.
    for (replica, seen) in view
        .responding_caches()
        .filter(|(_, seen)| seen.engine == CacheEngine::Dragonfly)
    {
        let was_replica = view
            .recorded_site(replica)
            .is_some_and(|one| one.role == CacheSiteRole::Replica && one.engine == Some(seen.engine));
        let has_copied = !seen.is_master() && seen.replication_id == master.replication_id;
        if was_replica
            && has_copied
            && !view.has_restarted(replica)
            && view.recorded_status.active_site.as_ref() == Some(site)
        {
            let message = format!(
                "the cache at \"{replica}\" overwrote its data by resynchronising from a restarted master; start it with --break_replication_on_master_restart=true"
            );
            plan.events.push((EventReason::DragonflyReplicaUnprotected, message));
        }
    }
}

/// Reports each second master that is not attached automatically, once. Its clients are disconnected because their
/// writes would be lost.
pub(super) fn report_stale_masters(
    topology: &mut CacheTopology,
    view: &View<'_>,
    leader: &MasterState,
    plan: &mut CachePlan,
) {
    let reason = EventReason::DragonflyStaleMasterDetected;
    for site in view.probes.keys() {
        let status = plan.status.sites.iter().find(|one| one.name == site.as_str());
        let is_stale = status.is_some_and(|one| one.role == CacheSiteRole::StaleMaster);
        let beside = match leader {
            MasterState::Serving { site: master, .. }
                if view.stale.contains_key(site) && !is_attachable(view, site, master, plan) =>
            {
                Some(format!("the master is at \"{master}\""))
            }
            MasterState::Unknown(_) => Some("the current master is unknown".to_owned()),
            MasterState::Serving { .. }
            | MasterState::Unavailable { .. }
            | MasterState::RestartedWithDataLoss { .. }
            | MasterState::NoMaster { .. } => None,
        };
        let Some(beside) = beside.filter(|_| is_stale) else {
            topology.rearm_event(reason, site);
            continue;
        };
        let message = format!(
            "the cache at \"{site}\" accepts writes and holds data, but {beside}; to discard its data, make it a replica with REPLICAOF"
        );
        if topology.emit_once(reason, site, message, plan) {
            plan.disconnect_sites.push(site.clone());
        }
    }
}

/// Reports each cache that has not become a replica, once, with a suggested fix (report B65).
pub(super) fn report_not_rejoined(
    topology: &mut CacheTopology,
    view: &View<'_>,
    master: &SiteName,
    plan: &mut CachePlan,
) {
    for (site, probe) in view.probes.iter().filter(|(site, _)| *site != master) {
        let Some(advice) = suggest_fix(probe, is_attachable(view, site, master, plan)) else {
            topology.clear_anomaly(Anomaly::NotRejoined, site);
            topology.rearm_event(EventReason::CacheNotRejoined, site);
            continue;
        };
        if view.group.spec.poll_interval.get() * topology.count_anomaly(Anomaly::NotRejoined, site) >= REJOIN_TIMEOUT {
            let message = format!("the cache at \"{site}\" is not replicating from \"{master}\": {advice}");
            plan.status.phase = CachePhase::Degraded;
            plan.status.message.clone_from(&message);
            topology.emit_once(EventReason::CacheNotRejoined, site, message, plan);
        }
    }
}

/// Whether the site's cache responds and may be attached to the master.
pub(super) fn is_attachable(view: &View<'_>, site: &SiteName, master: &SiteName, plan: &CachePlan) -> bool {
    let former = plan.status.former_replication_id.as_ref();
    may_attach(view, site, master, former)
}

/// The suggested fix for a cache that is not replicating. A second master with data gets none, because it has its own
/// Event.
fn suggest_fix(probe: &CacheProbe, is_attachable: bool) -> Option<String> {
    let advice = match probe {
        CacheProbe::Gone => "no server is listening at its address; start it",
        CacheProbe::Loading => {
            "it reports LOADING; unless it is loading a snapshot, it is stuck in a takeover, so restart it"
        }
        CacheProbe::Unresponsive(detail) => {
            return Some(format!(
                "{detail}; if this persists and the host is reachable, restart it"
            ));
        }
        CacheProbe::Refused(detail) => return Some(format!("{detail}; check its password and ACL")),
        CacheProbe::Responded(seen) => match (seen.link(), is_attachable) {
            (Some(link), _) if link.up || link.syncing => return None,
            (Some(_), true) => {
                "its replication link is still down; check its log, and that the master accepts the password in the Secret"
            }
            (Some(_), false) => {
                "it holds data that the master lacks; to discard that data, make it a replica with REPLICAOF"
            }
            (None, true) => {
                "it is still a master after REPLICAOF; check its log, and that the master accepts the password in the Secret"
            }
            (None, false) => return None,
        },
    };
    Some(advice.to_owned())
}
