//! The one thing that is done about the caches after a look.

use std::time::Duration;

use bloodraven_types::cache::{CacheObservation, CachePhase, DragonflyStatus};
use bloodraven_types::{EventReason, Group, Outcome, SiteName, SiteRole, StepState, Timestamp};

use super::absent;
use super::holdings::{self, would_lose};
use super::leader::{Leader, masters};
use super::plan::{Anomaly, CacheAction, CacheLook, CacheLooks, CachePlan, CacheTopology, LeadCause, is_empty};
use super::roles::follows;

/// Decides, and puts what is going on into the plan.
pub(super) fn decide(
    topology: &mut CacheTopology,
    group: &Group,
    known: &DragonflyStatus,
    looks: &CacheLooks,
    leader: &Leader,
    now: Timestamp,
    plan: &mut CachePlan,
) {
    match leader {
        Leader::Serving { site, replication_id } => {
            topology.ended(Anomaly::MasterAway, site);
            topology.settled(EventReason::DragonflyPromotionDeferred, site);
            plan.status.message.clear();
            if let Some(action) = move_to_primary(topology, group, known, looks, site, plan) {
                plan.status.phase = CachePhase::Promoting;
                plan.action = Some(action);
                return;
            }
            attach(topology, group, looks, site, replication_id.as_ref(), plan);
            absent::tell(topology, group, looks, site, plan);
        }
        Leader::Away { site } => without_master(topology, group, known, looks, site, now, plan),
        Leader::Rewound { site, by } => {
            plan.status.phase = CachePhase::Promoting;
            plan.status.message = format!(
                "the cache of \"{site}\" came back with less than that of \"{by}\" has, which is made the master"
            );
            plan.action = Some(CacheAction::Lead {
                source: Some(site.clone()),
                target: by.clone(),
                cause: LeadCause::Rewound,
            });
        }
        Leader::Headless { before } => headless(topology, group, known, looks, before.as_ref(), plan),
        Leader::Unknown(why) => {
            plan.status.phase = CachePhase::Degraded;
            (*why).clone_into(&mut plan.status.message);
        }
    }
}

/// Caches that follow one another, or a server that is gone: none of them ever becomes a master by itself.
fn headless(
    topology: &mut CacheTopology,
    group: &Group,
    known: &DragonflyStatus,
    looks: &CacheLooks,
    before: Option<&SiteName>,
    plan: &mut CachePlan,
) {
    plan.status.phase = CachePhase::Degraded;
    "every cache answers and none of them is a master".clone_into(&mut plan.status.message);
    let Some(replicas) = holdings::headless(group, known, looks) else {
        return;
    };
    let Some(named) = before.or_else(|| replicas.first().map(|(site, _)| *site)) else {
        return;
    };
    if topology.lasted(Anomaly::MasterAway, named) < group.spec.failure_threshold {
        return;
    }
    let Some(target) = holdings::fullest(group, known, &replicas) else {
        plan.status.message = "no cache is a master, and none that may lead holds all that the others do; a human must say which one counts"
            .to_owned();
        let message = plan.status.message.clone();
        topology.tell_once(EventReason::DragonflyPromotionDeferred, named, message, plan);
        return;
    };
    plan.status.phase = CachePhase::Promoting;
    plan.status.message =
        format!("the cache of \"{target}\" is made the master, since none is one and it has the most complete data");
    plan.action = Some(CacheAction::Lead {
        source: before.filter(|before| **before != target).cloned(),
        target,
        cause: LeadCause::NoMaster,
    });
}

/// After a MySQL emergency the cache follows the primary, once the difference has lasted.
fn move_to_primary(
    topology: &mut CacheTopology,
    group: &Group,
    known: &DragonflyStatus,
    looks: &CacheLooks,
    leading: &SiteName,
    plan: &mut CachePlan,
) -> Option<CacheAction> {
    let active = group.status.active_site.as_ref().filter(|active| *active != leading);
    let Some(target) = active else {
        topology.ended(Anomaly::Apart, leading);
        return None;
    };
    let replica = match looks.get(target) {
        Some(CacheLook::Seen(seen)) if is_ready_replica(seen) => seen,
        Some(_) | None => return None,
    };
    if let Some(why) = stays(group, known, leading, target) {
        plan.status.message = why;
        return None;
    }
    if topology.lasted(Anomaly::Apart, leading) < group.spec.failure_threshold {
        return None;
    }
    topology.ended(Anomaly::Apart, leading);
    plan.status.message = format!("the cache of \"{target}\" is to take over, since the primary is there");
    Some(CacheAction::TakeOver {
        source: leading.clone(),
        target: target.clone(),
        method: replica.engine.takeover_method(),
        timeout_seconds: whole_seconds(group),
    })
}

/// Why the cache stays where it is although the primary is elsewhere.
fn stays(group: &Group, known: &DragonflyStatus, leading: &SiteName, target: &SiteName) -> Option<String> {
    if let Some(run) = group.run()
        && run.target_site == *target
        && run.dragonfly.is_some()
        && run
            .result
            .as_ref()
            .is_some_and(|result| result.outcome == Outcome::Succeeded)
    {
        // One takeover a run: what it could not move is not asked for a second time (PF-DFY-04).
        return Some(format!(
            "the planned failover to \"{target}\" left the cache at \"{leading}\""
        ));
    }
    let tried = known.promotion.as_ref()?;
    let same = tried.target == *target && tried.source.as_ref() == Some(leading) && tried.state != StepState::Succeeded;
    let since = group.status.last_failover.as_ref().map(|record| record.time);
    let of_this_failover = since.is_none_or(|since| tried.intent_time >= since);
    (same && of_this_failover).then(|| {
        format!("the takeover from \"{leading}\" to \"{target}\" was asked for and is not confirmed; it is not asked for again")
    })
}

fn whole_seconds(group: &Group) -> u64 {
    let budget = group.spec.dragonfly.as_ref().map_or(Duration::from_secs(30), |cache| {
        cache.planned_failover.max_sync_wait.get()
    });
    budget.as_secs() + u64::from(budget.subsec_nanos() > 0)
}

fn is_ready_replica(seen: &CacheObservation) -> bool {
    seen.is_complete_replica() && seen.link().is_some_and(|link| link.up)
}

/// Caches that follow no master, another one, or one that has moved, are attached one by one. One with data of its own is left to an
/// administrator.
fn attach(
    topology: &mut CacheTopology,
    group: &Group,
    looks: &CacheLooks,
    leading: &SiteName,
    history: Option<&String>,
    plan: &mut CachePlan,
) {
    let mut wrong = Vec::new();
    let former = plan.status.former_replication_id.clone();
    let holds_more = |seen: &CacheObservation| match looks.get(leading) {
        Some(CacheLook::Seen(master)) => would_lose(seen, master, former.as_ref()),
        Some(_) | None => true,
    };
    for (site, look) in looks.iter().filter(|(site, _)| *site != leading) {
        let CacheLook::Seen(seen) = look else {
            wrong.push(site);
            continue;
        };
        let detached = match seen.link() {
            Some(link) => !follows(group, seen, leading, history) || (!link.up && !link.syncing),
            None => is_empty(seen),
        };
        let attachable = detached && !holds_more(seen);
        if !attachable {
            topology.ended(Anomaly::NotFollowing, site);
            if detached || seen.is_master() || !is_ready_replica(seen) {
                wrong.push(site);
            }
            continue;
        }
        // A link that has just broken comes back by itself: two looks are waited for.
        if topology.lasted(Anomaly::NotFollowing, site) >= 2 && plan.action.is_none() {
            topology.ended(Anomaly::NotFollowing, site);
            plan.action = Some(CacheAction::Follow {
                site: site.clone(),
                master: leading.clone(),
            });
        }
        wrong.push(site);
    }
    plan.status.phase = match (&plan.action, wrong.as_slice()) {
        (Some(_), _) => CachePhase::ConfiguringReplication,
        (None, []) => CachePhase::Ready,
        (None, _) => CachePhase::Degraded,
    };
    if let (CachePhase::Degraded, Some(site)) = (plan.status.phase, wrong.first()) {
        plan.status.message = format!("the cache of \"{site}\" does not follow that of \"{leading}\"");
    }
}

/// The leading cache does not serve. Whether another one may lead depends on what is known of it, not on how long it is silent.
fn without_master(
    topology: &mut CacheTopology,
    group: &Group,
    known: &DragonflyStatus,
    looks: &CacheLooks,
    away: &SiteName,
    now: Timestamp,
    plan: &mut CachePlan,
) {
    plan.status.phase = CachePhase::Degraded;
    let look = looks.get(away);
    let cause = match look {
        Some(CacheLook::Gone) => Some(LeadCause::Gone),
        Some(CacheLook::Silent(_)) if site_is_fenced(group, away, now) => Some(LeadCause::SiteFenced),
        Some(CacheLook::Silent(_) | CacheLook::Seen(_) | CacheLook::Loading | CacheLook::Refused(_)) | None => None,
    };
    let lasted = topology.lasted(Anomaly::MasterAway, away);
    let Some(cause) = cause else {
        plan.status.message = match look {
            Some(CacheLook::Seen(seen)) if seen.is_master() => format!(
                "the cache of \"{away}\" took over and is empty while others hold data; a human must say which one counts"
            ),
            Some(_) | None => {
                format!("the cache of \"{away}\" does not serve and may live: no other one is made the master")
            }
        };
        if lasted == group.spec.failure_threshold {
            let message = plan.status.message.clone();
            topology.tell_once(EventReason::DragonflyPromotionDeferred, away, message, plan);
        }
        return;
    };
    plan.status.message = format!("the cache of \"{away}\" is away");
    if lasted < group.spec.failure_threshold {
        return;
    }
    if !masters(looks).is_empty() {
        plan.status.message =
            format!("the cache of \"{away}\" is away and another one is a master; a human must decide");
        return;
    }
    match candidate(group, known, looks, away) {
        Some(target) => {
            plan.status.phase = CachePhase::Promoting;
            plan.status.message =
                format!("the cache of \"{target}\" is made the master, since that of \"{away}\" is away");
            plan.action = Some(CacheAction::Lead {
                source: Some(away.clone()),
                target,
                cause,
            });
        }
        None => plan.status.message = format!("the cache of \"{away}\" is away and no complete replica of it answers"),
    }
}

/// MySQL's role has left the site, by a failover that is on the record: its lease is over, and no client is led there.
fn site_is_fenced(group: &Group, site: &SiteName, now: Timestamp) -> bool {
    let moved = group.status.active_site.as_ref().is_some_and(|active| active != site);
    let recorded = group
        .status
        .last_failover
        .as_ref()
        .is_some_and(|record| record.target != *site && record.time <= now);
    moved && recorded
}

/// The replica with most of the old master's history; among equals that of the primary's site, then the first declared.
fn candidate(group: &Group, known: &DragonflyStatus, looks: &CacheLooks, away: &SiteName) -> Option<SiteName> {
    let of_history = |seen: &CacheObservation| {
        known.master_replication_id.is_none() || seen.replication_id == known.master_replication_id
    };
    let promotable = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate && site.name != *away);
    let mut best: Option<((Option<u64>, bool), SiteName)> = None;
    for site in promotable {
        let Some(CacheLook::Seen(seen)) = looks.get(&site.name) else {
            continue;
        };
        if !seen.is_complete_replica() || !of_history(seen) {
            continue;
        }
        let rank = (seen.offset, group.status.active_site.as_ref() == Some(&site.name));
        if best.as_ref().is_none_or(|(known, _)| rank > *known) {
            best = Some((rank, site.name.clone()));
        }
    }
    best.map(|(_, site)| site)
}
