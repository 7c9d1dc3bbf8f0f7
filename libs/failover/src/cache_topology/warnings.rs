//! The Events about caches that need an administrator, and about lost sessions.

use std::time::Duration;

use bloodraven_types::cache::{CacheEngine, CachePhase, CacheSiteRole};
use bloodraven_types::{EventReason, SiteName};

use super::leader::Leader;
use super::plan::{Anomaly, CacheLook, CachePlan, CacheTopology};
use super::staleness::may_attach;
use super::view::View;

/// How long a cache may take to become a replica before an Event says that it has not. A Dragonfly exits after a takeover, and its
/// supervisor needs time to start it again.
const REJOINS_WITHIN: Duration = Duration::from_secs(60);
/// The share of its keys, in percent, that a master may lose to expiry while it restarts.
const EXPIRED_PERCENT: u64 = 2;

/// Reports what a restart of the master has cost, when no replica had kept the data (report B66).
pub(super) fn after_restart(topology: &mut CacheTopology, view: &View<'_>, leader: &Leader, plan: &mut CachePlan) {
    let Leader::Serving { site, is_complete, .. } = leader else {
        return;
    };
    let Some(master) = view.report(site) else { return };
    let before = std::mem::replace(&mut topology.keys, master.keys);
    if *is_complete {
        return;
    }
    if let Some((before, now)) = before.zip(master.keys)
        && before.saturating_sub(now) > before * EXPIRED_PERCENT / 100
    {
        let message = format!(
            "the master has restarted and no replica has kept its data: the cache of \"{site}\" has {now} keys, and there were {before}"
        );
        plan.events.push((EventReason::DragonflySessionsLost, message));
        plan.lost_sessions = true;
    }
    // Dragonfly does not report --break_replication_on_master_restart. Only a replica without it reconnects to a restarted master.
    for (replica, seen) in view.seen().filter(|(_, seen)| seen.engine == CacheEngine::Dragonfly) {
        let was_replica = view
            .recorded(replica)
            .is_some_and(|one| one.role == CacheSiteRole::Replica && one.engine == Some(seen.engine));
        let has_copied = !seen.is_master() && seen.replication_id == master.replication_id;
        if was_replica && has_copied && !view.has_restarted(replica) && view.known.active_site.as_ref() == Some(site) {
            let message = format!(
                "the cache of \"{replica}\" has replaced its data with that of a restarted master: start it with --break_replication_on_master_restart=true"
            );
            plan.events.push((EventReason::DragonflyReplicaUnprotected, message));
        }
    }
}

/// Reports, once, each second master that is not attached automatically. Its clients are disconnected: what they write there will be lost.
pub(super) fn stale_masters(topology: &mut CacheTopology, view: &View<'_>, leader: &Leader, plan: &mut CachePlan) {
    let reason = EventReason::DragonflyStaleMasterDetected;
    for site in view.looks.keys() {
        let status = plan.status.sites.iter().find(|one| one.name == site.as_str());
        let is_stale = status.is_some_and(|one| one.role == CacheSiteRole::StaleMaster);
        let beside = match leader {
            Leader::Serving { site: master, .. }
                if view.stale.contains_key(site) && !is_attachable(view, site, master, plan) =>
            {
                Some(format!("the master is at \"{master}\""))
            }
            Leader::Unknown(_) => Some("it is not known which master is current".to_owned()),
            Leader::Serving { .. } | Leader::Away { .. } | Leader::Rewound { .. } | Leader::Headless { .. } => None,
        };
        let Some(beside) = beside.filter(|_| is_stale) else {
            topology.settled(reason, site);
            continue;
        };
        let message = format!(
            "the cache of \"{site}\" accepts writes and holds data, and {beside}; to discard its data, make it a replica with REPLICAOF"
        );
        if topology.tell_once(reason, site, message, plan) {
            plan.cut.push(site.clone());
        }
    }
}

/// Reports, once each, the caches that have not become replicas, with what to do about them (report B65).
pub(super) fn not_rejoined(topology: &mut CacheTopology, view: &View<'_>, master: &SiteName, plan: &mut CachePlan) {
    for (site, look) in view.looks.iter().filter(|(site, _)| *site != master) {
        let Some(advice) = advice(look, is_attachable(view, site, master, plan)) else {
            topology.ended(Anomaly::NotRejoined, site);
            topology.settled(EventReason::CacheNotRejoined, site);
            continue;
        };
        if view.group.spec.poll_interval.get() * topology.lasted(Anomaly::NotRejoined, site) >= REJOINS_WITHIN {
            let message = format!("the cache of \"{site}\" does not follow that of \"{master}\": {advice}");
            plan.status.phase = CachePhase::Degraded;
            plan.status.message.clone_from(&message);
            topology.tell_once(EventReason::CacheNotRejoined, site, message, plan);
        }
    }
}

/// Whether the site's cache answers and may be attached to the master.
pub(super) fn is_attachable(view: &View<'_>, site: &SiteName, master: &SiteName, plan: &CachePlan) -> bool {
    let former = plan.status.former_replication_id.as_ref();
    let reports = view.report(site).zip(view.report(master));
    reports.is_some_and(|(seen, master)| may_attach((seen, view.stale.get(site).copied()), master, former))
}

/// What to do about a cache that does not replicate; nothing when it does. A second master with data has an Event of its own.
fn advice(look: &CacheLook, is_attachable: bool) -> Option<String> {
    let advice = match look {
        CacheLook::Gone => "no server listens at its address; start it",
        CacheLook::Loading => {
            "it says that it is loading; unless it loads a snapshot it is stuck in its takeover, so restart it"
        }
        CacheLook::Silent(detail) => return Some(format!("{detail}; restart it if it is reachable and stays so")),
        CacheLook::Refused(detail) => return Some(format!("{detail}; check its password and ACL")),
        CacheLook::Seen(seen) => match (seen.link(), is_attachable) {
            (Some(link), _) if link.up || link.syncing => return None,
            (Some(_), true) => {
                "its link to the master stays down; check its log, and that the master accepts the password in the Secret"
            }
            (Some(_), false) => {
                "it holds data that the master lacks; to discard that data, make it a replica with REPLICAOF"
            }
            (None, true) => {
                "it stays a master after REPLICAOF; check its log, and that the master accepts the password in the Secret"
            }
            (None, false) => return None,
        },
    };
    Some(advice.to_owned())
}
