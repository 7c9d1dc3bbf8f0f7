//! Determines which cache is the master.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::primary;
use bloodraven_types::SiteName;
use bloodraven_types::cache::{CacheEngine, CacheObservation, CacheReport};

use super::completeness::has_current_replica;
use super::holdings::{
    best_replica, best_successor, excess_keys, has_clearly_more_keys, has_far_more_keys, masterless_replicas,
    may_lose_data,
};
use super::plan::is_empty;
use super::view::View;
use crate::master::MasterState;

/// How many keys clients may add to a restarted master before a poll detects the restart. A larger lead over its replica means that
/// the replica has missed writes.
const MAX_KEYS_SINCE_RESTART: u64 = 1_000;

/// Finds the master: the recorded one if it is still the same process, otherwise the cache that has its data.
pub(super) fn find_master(view: &View<'_>) -> MasterState {
    let recorded = view.recorded_status.active_site.as_ref();
    if masterless_replicas(view).is_some() {
        let before = recorded.cloned();
        return MasterState::NoMaster { before };
    }
    let Some(before) = recorded else {
        return initial_master(view);
    };
    let away = || MasterState::Unavailable { site: before.clone() };
    match view.report(before) {
        Some(seen) if is_replaced(view, before, seen) => find_master_after_restart(view, before, seen),
        Some(seen) if seen.is_master() => serving(before, seen, true),
        // The recorded master was demoted by a takeover or by an administrator, who may choose any new master.
        Some(_) => find_promoted_replica(view, before)
            .or_else(|| exactly_one(view.masters().filter(|(site, seen)| can_be_master(view, site, seen))))
            .map_or_else(away, |(site, seen)| serving(site, seen, true)),
        None => find_promoted_replica(view, before).map_or_else(away, |(site, seen)| serving(site, seen, true)),
    }
}

/// The recorded master, if it has restarted as a master with data, and the replica to compare its keys with.
pub(super) fn sites_to_compare(view: &View<'_>) -> Option<(SiteName, SiteName)> {
    let site = view.recorded_status.active_site.as_ref()?;
    let seen = view.report(site).filter(|seen| seen.is_master() && !is_empty(seen))?;
    let (replica, _) = best_replica(view, site).filter(|_| is_replaced(view, site, seen))?;
    Some((site.clone(), replica.clone()))
}

/// Chooses a master when none is recorded: the only master, else the only one with data, else the empty one at the
/// primary's site.
fn initial_master(view: &View<'_>) -> MasterState {
    let masters: Vec<_> = view.masters().collect();
    let with_data: Vec<_> = masters.iter().filter(|(_, seen)| !is_empty(seen)).collect();
    match (masters.as_slice(), with_data.as_slice()) {
        ([], _) => MasterState::Unknown("no cache is a master"),
        ([(site, seen)], _) if can_be_master(view, site, seen) => serving(site, seen, true),
        (_, [(site, seen)]) => serving(site, seen, true),
        ([(site, seen), ..], []) if !can_be_master(view, site, seen) => {
            MasterState::Unknown("all masters are empty, but a replica holds data; promote that replica")
        }
        (_, []) => {
            let active = primary::observed(view.group);
            match masters.iter().find(|(site, _)| Some(*site) == active) {
                Some((site, seen)) => serving(site, seen, true),
                None => MasterState::Unknown("several empty caches are masters, and none is at the primary's site"),
            }
        }
        (_, [_, _, ..]) => MasterState::Unknown(SEVERAL_MASTERS_MESSAGE),
    }
}

const SEVERAL_MASTERS_MESSAGE: &str =
    "several caches are masters and hold data; choose one and make the others its replicas with REPLICAOF";

fn serving(site: &SiteName, seen: &CacheReport, is_complete: bool) -> MasterState {
    MasterState::Serving {
        site: site.clone(),
        replication_id: seen.replication_id.clone(),
        is_complete,
    }
}

fn exactly_one<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The masters other than `before` whose data is not known to be outdated.
fn current_masters<'a>(view: &View<'a>, before: &SiteName) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> {
    view.masters().filter(move |(site, seen)| {
        *site != before && !view.stale.contains_key(site) && can_be_master(view, site, seen)
    })
}

/// The replica that was promoted by an unconfirmed takeover or by an administrator.
fn find_promoted_replica<'a>(view: &View<'a>, before: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    exactly_one(current_masters(view, before))
}

/// An empty cache must not be the master while another cache has data, because replication would erase that data.
fn can_be_master(view: &View<'_>, site: &SiteName, seen: &CacheReport) -> bool {
    !is_empty(seen)
        || view
            .responding_caches()
            .all(|(other, seen)| other == site || is_empty(seen))
}

/// Whether a different process has replaced the recorded master.
fn is_replaced(view: &View<'_>, site: &SiteName, seen: &CacheReport) -> bool {
    let has_restarted = view.has_restarted(site);
    if !seen.is_master() {
        return has_restarted;
    }
    match (&seen.replication_id, &view.recorded_status.master_replication_id) {
        (Some(id), Some(recorded)) if id == recorded => false,
        // Valkey and Redis also change the ID when they create their backlog and when they abort a failover.
        (Some(_), Some(_)) => {
            let is_timed = view
                .recorded_site(site)
                .is_some_and(|recorded| recorded.start_time.is_some());
            seen.engine == CacheEngine::Dragonfly || has_restarted || !is_timed
        }
        (None, _) | (_, None) => has_restarted || !can_be_master(view, site, seen),
    }
}

/// Whether `other` should replace the restarted master, which may lack some of its keys. That alone proves a loss only if `other` had
/// kept up: a stale cache also has the keys that were deleted since.
fn is_more_complete_than_restarted(
    view: &View<'_>,
    site: &SiteName,
    restarted: &CacheReport,
    other_site: &SiteName,
    other: &CacheReport,
) -> bool {
    if !other.is_master() && (!restarted.is_master() || has_current_replica(view, site)) {
        return !has_clearly_more_keys(restarted, other) || excess_keys(restarted, other) <= MAX_KEYS_SINCE_RESTART;
    }
    let is_larger =
        |cache: &CacheObservation| has_far_more_keys(cache, restarted) || has_clearly_more_keys(cache, restarted);
    let has_shrunk = is_empty(restarted) || view.previous_master.as_ref().is_none_or(is_larger);
    is_larger(other) && (has_shrunk || !view.was_behind(other_site))
}

/// Whether a restarted master of about the replica's size differs from it by newer writes, rather than by lost ones. An
/// append-only file loses next to nothing. During a claim or a hold, the master serves clients until that ends,
/// except in a snapshot upgrade.
fn is_ahead_after_restart(view: &View<'_>, restarted: &CacheReport, replica: &CacheReport) -> bool {
    let keeps_serving = matches!(claim::holder(view.group), Claim::Held { .. } | Claim::Other { .. })
        && super::upgrade::upgraded_site(view.group).is_none();
    (restarted.has_append_only_file || keeps_serving)
        && !has_clearly_more_keys(replica, restarted)
        && !has_far_more_keys(replica, restarted)
}

/// Finds the master after the recorded one has restarted. It keeps its role unless another cache has data that it
/// lacks.
fn find_master_after_restart(view: &View<'_>, before: &SiteName, seen: &CacheReport) -> MasterState {
    let others: Vec<_> = current_masters(view, before)
        .filter(|(_, seen)| !is_empty(seen))
        .collect();
    match others.as_slice() {
        [] => {}
        [(site, other)] => return serving(site, other, true),
        [..] => return MasterState::Unknown(SEVERAL_MASTERS_MESSAGE),
    }
    if let Some((site, other)) = best_successor(view, before).filter(|(_, other)| !is_empty(other)) {
        // Offsets do not help here, because they are not comparable across replication IDs.
        let has_data = seen
            .has_replica_keys
            .unwrap_or_else(|| !may_lose_data(other, seen, None));
        if seen.is_master() && !other.is_master() && (has_data || is_ahead_after_restart(view, seen, other)) {
            return serving(before, seen, true);
        }
        if is_more_complete_than_restarted(view, before, seen, site, other) {
            return MasterState::RestartedWithDataLoss {
                site: before.clone(),
                by: site.clone(),
            };
        }
    }
    let master = if seen.is_master() {
        Some((before, seen))
    } else {
        exactly_one(view.masters())
    };
    match master.filter(|(site, seen)| can_be_master(view, site, seen)) {
        Some((site, seen)) => serving(site, seen, false),
        None => MasterState::Unavailable { site: before.clone() },
    }
}
