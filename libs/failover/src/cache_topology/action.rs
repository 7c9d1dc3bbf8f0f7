//! The one action that follows from a look at the caches.

use std::time::Duration;

use bloodraven_types::cache::CachePhase;
use bloodraven_types::{EventReason, SiteName};

use super::holdings::{self, best_replica, fullest_restarted};
use super::leader::Leader;
use super::plan::{Anomaly, CacheAction, CacheLook, CachePlan, CacheTopology, LeadCause, is_ready_replica};
use super::roles::follows;
use super::takeover::move_to_primary;
use super::view::View;
use super::warnings::{self, is_attachable};

/// How long a master may take to restart when all other caches have restarted too. Its data on disk is the most current.
const RESTARTS_WITHIN: Duration = Duration::from_secs(60);

/// Decides, and puts the phase and the action into the plan.
pub(super) fn decide(topology: &mut CacheTopology, view: &View<'_>, leader: &Leader, plan: &mut CachePlan) {
    plan.status.phase = CachePhase::Degraded;
    match leader {
        Leader::Serving { site, .. } => {
            topology
                .counts
                .retain(|(anomaly, _), _| *anomaly != Anomaly::MasterAway);
            topology.settled(EventReason::DragonflyPromotionDeferred, site);
            plan.status.message.clear();
            plan.action = move_to_primary(topology, view, site, plan);
            if plan.action.is_some() {
                plan.status.phase = CachePhase::Promoting;
            } else {
                attach(topology, view, site, plan);
                warnings::not_rejoined(topology, view, site, plan);
            }
        }
        Leader::Away { site } => without_master(topology, view, site, plan),
        Leader::Rewound { site, by } => promote(Some(site), by, LeadCause::Rewound, plan),
        Leader::Headless { before } => headless(topology, view, before.as_ref(), plan),
        Leader::Unknown(why) => (*why).clone_into(&mut plan.status.message),
    }
}

fn promote(source: Option<&SiteName>, target: &SiteName, cause: LeadCause, plan: &mut CachePlan) {
    plan.status.phase = CachePhase::Promoting;
    plan.status.message = format!(
        "the cache of \"{target}\" is made the master, since {}",
        cause.describe()
    );
    plan.action = Some(CacheAction::Lead {
        source: source.filter(|source| *source != target).cloned(),
        target: target.clone(),
        cause,
    });
}

/// Caches that replicate from one another, or from a server that is gone: none of them becomes a master without a promotion.
fn headless(topology: &mut CacheTopology, view: &View<'_>, before: Option<&SiteName>, plan: &mut CachePlan) {
    "every cache answers and none of them is a master".clone_into(&mut plan.status.message);
    let Some(replicas) = holdings::headless(view) else {
        return;
    };
    let Some(named) = before.or_else(|| replicas.first().map(|(site, _)| *site)) else {
        return;
    };
    if topology.lasted(Anomaly::MasterAway, named) < view.group.spec.failure_threshold {
        return;
    }
    match holdings::fullest(view, &replicas) {
        Some(target) => promote(before, &target, LeadCause::NoMaster, plan),
        None => {
            let message = "no cache is a master, and none that may be promoted has the data of all others; choose one, and promote it with REPLICAOF NO ONE";
            message.clone_into(&mut plan.status.message);
            topology.tell_once(EventReason::DragonflyPromotionDeferred, named, message.to_owned(), plan);
        }
    }
}

/// Attaches the caches that do not replicate from the master, one in each look.
fn attach(topology: &mut CacheTopology, view: &View<'_>, master: &SiteName, plan: &mut CachePlan) {
    let mut wrong = None;
    for (site, look) in view.looks.iter().filter(|(site, _)| *site != master) {
        let id = plan.status.master_replication_id.as_ref();
        let following = look.report().filter(|seen| follows(view.group, seen, master, id));
        if !following.is_some_and(|seen| is_ready_replica(seen)) {
            wrong.get_or_insert(site);
        }
        let is_connected = following
            .and_then(|seen| seen.link())
            .is_some_and(|link| link.up || link.syncing);
        if is_connected || !is_attachable(view, site, master, plan) {
            topology.ended(Anomaly::NotFollowing, site);
            continue;
        }
        // A link that has just broken is restored by the replica itself. An outdated cache has no reason to wait.
        let is_outdated = following.is_none() && view.stale.contains_key(site);
        if (topology.lasted(Anomaly::NotFollowing, site) >= 2 || is_outdated) && is_next(topology, site, plan) {
            plan.action = Some(CacheAction::Follow {
                site: site.clone(),
                master: master.clone(),
            });
        }
    }
    plan.status.phase = match (&plan.action, wrong) {
        (Some(CacheAction::Follow { site, .. }), _) => {
            topology.ended(Anomaly::NotFollowing, site);
            plan.status.message = format!("the cache of \"{site}\" is being attached to that of \"{master}\"");
            CachePhase::ConfiguringReplication
        }
        (_, None) => CachePhase::Ready,
        (_, Some(site)) => {
            plan.status.message = format!("the cache of \"{site}\" does not follow that of \"{master}\"");
            CachePhase::Degraded
        }
    };
}

/// The cache that has waited longest goes first, so that one that cannot be attached does not block the others.
fn is_next(topology: &CacheTopology, site: &SiteName, plan: &CachePlan) -> bool {
    let Some(CacheAction::Follow { site: chosen, .. }) = &plan.action else {
        return true;
    };
    let waited = |site: &SiteName| topology.counts.get(&(Anomaly::NotFollowing, site.clone()));
    waited(site) > waited(chosen)
}

/// The master does not serve. Whether it may be replaced depends on what is known about it, not on how long it has been silent.
fn without_master(topology: &mut CacheTopology, view: &View<'_>, away: &SiteName, plan: &mut CachePlan) {
    let spec = &view.group.spec;
    let look = view.looks.get(away);
    let cause = match look {
        Some(CacheLook::Gone) => Some(LeadCause::Gone),
        Some(CacheLook::Silent(_)) if site_is_fenced(view, away) => Some(LeadCause::SiteFenced),
        Some(CacheLook::Silent(_) | CacheLook::Seen(_) | CacheLook::Loading | CacheLook::Refused(_)) | None => None,
    };
    let lasted = topology.lasted(Anomaly::MasterAway, away);
    let Some(cause) = cause else {
        plan.status.message = if view.report(away).is_some_and(|seen| seen.is_master()) {
            format!(
                "the master at \"{away}\" is empty while other caches hold older data; choose one cache, and make the others its replicas with REPLICAOF"
            )
        } else {
            format!(
                "the cache of \"{away}\" does not serve and may still be running, so no other one is made the master"
            )
        };
        if lasted >= spec.failure_threshold {
            let message = plan.status.message.clone();
            topology.tell_once(EventReason::DragonflyPromotionDeferred, away, message, plan);
        }
        return;
    };
    plan.status.message = format!("the master at \"{away}\" is down");
    if lasted < spec.failure_threshold {
        return;
    }
    let replica = best_replica(view, away).filter(|(site, _)| view.is_promotable(site));
    let restarted = || fullest_restarted(view, away).filter(|_| spec.poll_interval.get() * lasted >= RESTARTS_WITHIN);
    match replica.or_else(restarted) {
        Some((target, _)) => promote(Some(away), target, cause, plan),
        None => plan.status.message = format!("the master at \"{away}\" is down and no complete replica of it answers"),
    }
}

/// Whether a recorded failover has moved MySQL's primary away from the site: its lease is over, and no client is sent there.
fn site_is_fenced(view: &View<'_>, site: &SiteName) -> bool {
    let status = &view.group.status;
    let moved = status.active_site.as_ref().is_some_and(|active| active != site);
    let failover = status.last_failover.as_ref();
    moved && failover.is_some_and(|record| record.target != *site && record.time <= view.now)
}
