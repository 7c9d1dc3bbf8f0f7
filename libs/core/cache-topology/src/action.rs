//! Chooses at most one action from a poll of the caches.

use std::time::Duration;

use bloodraven_types::cache::{CacheEngine, CachePhase};
use bloodraven_types::{EventReason, SiteName};

use super::completeness::{has_current_replica, protect_more_complete};
use super::holdings::{self, best_successor};
use super::plan::{Anomaly, CacheAction, CachePlan, CacheProbe, CachePromotionCause, CacheTopology, is_ready_replica};
use super::roles::is_replica_of;
use super::takeover::plan_takeover;
use super::view::View;
use super::warnings::{self, is_attachable};
use crate::master::MasterState;

/// How long to wait for the master to restart when all other caches have fallen behind or restarted. The master's
/// snapshot is the most recent.
const MASTER_RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets the plan's phase and action.
pub(super) fn decide_action(topology: &mut CacheTopology, view: &View<'_>, leader: &MasterState, plan: &mut CachePlan) {
    plan.status.phase = CachePhase::Degraded;
    match leader {
        MasterState::Serving { site, .. } => {
            topology
                .anomaly_counts
                .retain(|(anomaly, _), _| *anomaly != Anomaly::MasterUnavailable);
            topology.rearm_event(EventReason::DragonflyPromotionDeferred, site);
            plan.status.message.clear();
            plan.action = plan_takeover(topology, view, site, plan);
            if plan.action.is_some() {
                plan.status.phase = CachePhase::Promoting;
            } else {
                plan_attachment(topology, view, site, plan);
                if view.is_donor(site) {
                    plan.status.phase = CachePhase::Degraded;
                    plan.status.message = format!(
                        "no cache serves clients until a candidate has copied the most complete cache, at \"{site}\", and taken over"
                    );
                }
                warnings::report_not_rejoined(topology, view, site, plan);
            }
        }
        MasterState::Unavailable { site } => handle_unavailable_master(topology, view, site, plan),
        MasterState::RestartedWithDataLoss { site, by } => {
            plan_promotion(view, Some(site), by, CachePromotionCause::RestartedWithDataLoss, plan)
        }
        MasterState::NoMaster { before } => handle_no_master(topology, view, before.as_ref(), plan),
        MasterState::Unknown(why) => (*why).clone_into(&mut plan.status.message),
    }
}

fn plan_promotion(
    view: &View<'_>,
    source: Option<&SiteName>,
    target: &SiteName,
    cause: CachePromotionCause,
    plan: &mut CachePlan,
) {
    if let Some(source) = source {
        protect_more_complete(view, source, target, &mut plan.status);
    }
    plan.status.phase = CachePhase::Promoting;
    plan.status.message = format!("promoting the cache at \"{target}\" because {}", cause.describe());
    plan.action = Some(CacheAction::Promote {
        source: source.filter(|source| *source != target).cloned(),
        target: target.clone(),
        cause,
    });
}

/// Handles caches that replicate from each other or from a server that is gone. None becomes a master without a
/// promotion.
fn handle_no_master(topology: &mut CacheTopology, view: &View<'_>, before: Option<&SiteName>, plan: &mut CachePlan) {
    "all caches respond, but none is a master".clone_into(&mut plan.status.message);
    let Some(replicas) = holdings::masterless_replicas(view) else {
        return;
    };
    let Some(named) = before.or_else(|| replicas.first().map(|(site, _)| *site)) else {
        return;
    };
    if topology.count_anomaly(Anomaly::MasterUnavailable, named) < view.group.spec.failure_threshold {
        return;
    }
    match holdings::choose_master(view, &replicas) {
        Some(target) => plan_promotion(view, before, &target, CachePromotionCause::NoMaster, plan),
        None => {
            let message = "no cache is a master, and no promotable cache has the data of all the others; choose one and promote it with REPLICAOF NO ONE";
            message.clone_into(&mut plan.status.message);
            topology.emit_once(EventReason::DragonflyPromotionDeferred, named, message.to_owned(), plan);
        }
    }
}

/// Attaches the caches that do not replicate from the master, one per poll.
fn plan_attachment(topology: &mut CacheTopology, view: &View<'_>, master: &SiteName, plan: &mut CachePlan) {
    let mut wrong = None;
    for (site, probe) in view.probes.iter().filter(|(site, _)| *site != master) {
        let id = plan.status.master_replication_id.as_ref();
        let following = probe
            .report()
            .filter(|seen| is_replica_of(view.group, seen, master, id));
        if !following.is_some_and(|seen| is_ready_replica(seen)) {
            wrong.get_or_insert(site);
        }
        let is_connected = following
            .and_then(|seen| seen.link())
            .is_some_and(|link| link.up || link.syncing);
        if is_connected || !is_attachable(view, site, master, plan) {
            topology.clear_anomaly(Anomaly::NotReplicating, site);
            continue;
        }
        // A replica reconnects automatically after a brief link failure, so it gets one more poll. A stale cache does
        // not.
        let is_outdated = following.is_none() && view.stale.contains_key(site);
        if (topology.count_anomaly(Anomaly::NotReplicating, site) >= 2 || is_outdated) && is_next(topology, site, plan)
        {
            plan.action = Some(CacheAction::Attach {
                site: site.clone(),
                master: master.clone(),
            });
        }
    }
    plan.status.phase = match (&plan.action, wrong) {
        (Some(CacheAction::Attach { site, .. }), _) => {
            topology.clear_anomaly(Anomaly::NotReplicating, site);
            plan.status.message = format!("configuring the cache at \"{site}\" to replicate from \"{master}\"");
            CachePhase::ConfiguringReplication
        }
        (_, None) => CachePhase::Ready,
        (_, Some(site)) => {
            plan.status.message = format!("the cache at \"{site}\" is not replicating from \"{master}\"");
            CachePhase::Degraded
        }
    };
}

/// The cache that has waited longest goes first, so that one that cannot be attached does not block the others.
fn is_next(topology: &CacheTopology, site: &SiteName, plan: &CachePlan) -> bool {
    let Some(CacheAction::Attach { site: chosen, .. }) = &plan.action else {
        return true;
    };
    let waited = |site: &SiteName| topology.anomaly_counts.get(&(Anomaly::NotReplicating, site.clone()));
    waited(site) > waited(chosen)
}

/// Handles an unavailable master. Replacing it requires evidence that it cannot serve clients; a timeout alone is not
/// enough.
fn handle_unavailable_master(topology: &mut CacheTopology, view: &View<'_>, away: &SiteName, plan: &mut CachePlan) {
    let spec = &view.group.spec;
    let probe = view.probes.get(away);
    let engine = view.recorded_site(away).and_then(|site| site.engine);
    let cause = match probe {
        Some(CacheProbe::Gone) => Some(CachePromotionCause::Gone),
        // Dragonfly also says so during a takeover, but the other engines only after a restart.
        Some(CacheProbe::Loading) if engine.is_some_and(|engine| engine != CacheEngine::Dragonfly) => {
            Some(CachePromotionCause::Gone)
        }
        Some(CacheProbe::Unresponsive(_)) if is_site_fenced(view, away) => Some(CachePromotionCause::SiteFenced),
        Some(CacheProbe::Unresponsive(_) | CacheProbe::Responded(_) | CacheProbe::Loading | CacheProbe::Refused(_))
        | None => None,
    };
    let polls = topology.count_anomaly(Anomaly::MasterUnavailable, away);
    let Some(cause) = cause else {
        plan.status.message = if view.report(away).is_some_and(|seen| seen.is_master()) {
            format!(
                "the master at \"{away}\" is empty, but other caches hold older data; choose one cache and make the others its replicas with REPLICAOF"
            )
        } else {
            format!("the master at \"{away}\" is unavailable but may still be running, so no replica is promoted")
        };
        if polls >= spec.failure_threshold {
            let message = plan.status.message.clone();
            topology.emit_once(EventReason::DragonflyPromotionDeferred, away, message, plan);
        }
        return;
    };
    plan.status.message = format!("the master at \"{away}\" is down");
    if polls < spec.failure_threshold {
        return;
    }
    let has_candidate = view.responding_caches().any(|(site, _)| view.is_promotable(site));
    let Some((target, _)) = best_successor(view, away).filter(|_| has_candidate) else {
        plan.status.message = format!("the master at \"{away}\" is down, and no complete replica responds");
        return;
    };
    if has_current_replica(view, away) || spec.poll_interval.get() * polls >= MASTER_RESTART_TIMEOUT {
        return plan_promotion(view, Some(away), target, cause, plan);
    }
    plan.status.message = format!(
        "the master at \"{away}\" is down, and the cache at \"{target}\" may lack its recent writes; it is promoted unless the master is back within {} s",
        MASTER_RESTART_TIMEOUT.as_secs()
    );
    topology.emit_once(
        EventReason::DragonflyPromotionDeferred,
        away,
        plan.status.message.clone(),
        plan,
    );
}

/// Whether a recorded failover has moved the MySQL primary away from the site. Its lease has then expired, and no
/// clients are routed there.
fn is_site_fenced(view: &View<'_>, site: &SiteName) -> bool {
    let status = &view.group.status;
    let moved = status.active_site.as_ref().is_some_and(|active| active != site);
    let failover = status.last_failover.as_ref();
    moved && failover.is_some_and(|record| record.target != *site && record.time <= view.now)
}
