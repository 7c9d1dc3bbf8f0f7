//! Compares the data of caches: whether one contains another's, and which has the most.
//!
//! A cache loses its data when it becomes a replica. It is therefore only attached to a master that also has that data
//! (X-CCH-01): either they share a replication ID, or the master has at least as many keys.

use bloodraven_group::primary;
use bloodraven_types::cache::{CacheObservation, CacheReport, StaleReason};
use bloodraven_types::{Group, SiteName};

use super::plan::{CacheProbe, is_empty};
use super::view::View;

/// The difference between two key counts that is no evidence of missing data, in percent and at least in keys.
const KEY_TOLERANCE_PERCENT: u64 = 2;
const MIN_KEY_TOLERANCE: u64 = 100;

/// Whether `one` has more than twice as many keys as `other`. Two snapshots of the same cache differ by less.
pub(super) fn has_far_more_keys(one: &CacheObservation, other: &CacheObservation) -> bool {
    one.keys
        .zip(other.keys)
        .is_none_or(|(one, other)| one > other.saturating_mul(2))
}

/// Whether `one` exceeds `other` by more keys than expiry and a moment of replication lag explain.
pub(super) fn has_clearly_more_keys(one: &CacheObservation, other: &CacheObservation) -> bool {
    let tolerance = other.keys.unwrap_or_default() / 100 * KEY_TOLERANCE_PERCENT;
    excess_keys(one, other) > tolerance.max(MIN_KEY_TOLERANCE)
}

/// How many more keys `one` is known to have than `other`.
pub(super) fn excess_keys(one: &CacheObservation, other: &CacheObservation) -> u64 {
    one.keys
        .zip(other.keys)
        .map_or(0, |(one, other)| one.saturating_sub(other))
}

/// The complete replicas whose offsets can be ranked: those of the recorded master at `master`, and of its predecessor. A master may
/// fail before the latter are attached to it.
pub(super) fn comparable_replicas<'a>(
    view: &View<'a>,
    master: &SiteName,
) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> {
    let former = &view.recorded_status.former_replication_id;
    in_reverse_order(view, master).filter(move |(_, seen)| {
        seen.is_complete_replica()
            && (has_current_id(view, seen) || (former.is_some() && seen.replication_id == *former))
    })
}

fn has_current_id(view: &View<'_>, seen: &CacheObservation) -> bool {
    let current = &view.recorded_status.master_replication_id;
    current.is_none() || seen.replication_id == *current
}

/// The most up-to-date complete replica of the recorded master at `master`. Ties go to a promotable site, then to the primary's
/// site, then to the first site in the spec.
pub(super) fn best_replica<'a>(view: &View<'a>, master: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    comparable_replicas(view, master).max_by_key(|(site, seen)| {
        let is_at_primary = primary::observed(view.group) == Some(site);
        (
            has_current_id(view, seen),
            seen.offset,
            view.is_promotable(site),
            is_at_primary,
        )
    })
}

/// The most complete cache other than `master`. A replica that has restarted as a master has no comparable offset, so it wins by
/// its key count, and not against a replica that kept up while it did not.
pub(super) fn best_successor<'a>(view: &View<'a>, master: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    let replica = best_replica(view, master);
    let restarted = in_reverse_order(view, master)
        .filter(|(site, seen)| seen.is_master() && view.stale.get(site) == Some(&StaleReason::Restarted))
        .filter(|(site, seen)| {
            replica.is_none_or(
                |(other, replica)| match (view.was_behind(site), view.was_behind(other)) {
                    (true, false) => false,
                    (false, true) => seen.keys >= replica.keys,
                    (true, true) | (false, false) => has_clearly_more_keys(seen, replica),
                },
            )
        });
    restarted
        .max_by_key(|(site, seen)| (seen.keys, !view.was_behind(site), view.is_promotable(site)))
        .or(replica)
}

/// The responding caches other than `but`, in reverse spec order, because `max_by_key` returns the last of equal
/// elements.
fn in_reverse_order<'a>(view: &View<'a>, but: &SiteName) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> {
    let sites = view.group.spec.sites.iter().rev().map(|site| &site.name);
    sites
        .filter(move |site| *site != but)
        .filter_map(|site| Some((site, view.report(site)?)))
}

/// Whether `follower` may hold data that `leading` lacks. `former` is the replication ID that `leading` had before its
/// promotion.
pub(super) fn may_lose_data(follower: &CacheObservation, leading: &CacheObservation, former: Option<&String>) -> bool {
    if is_empty(follower) {
        return false;
    }
    let history = follower.replication_id.as_ref();
    if history.is_some() && !is_empty(leading) && (history == leading.replication_id.as_ref() || history == former) {
        return false;
    }
    match (follower.keys, leading.keys) {
        (Some(has), Some(leading)) => has > leading,
        (None, _) | (_, None) => true,
    }
}

/// The replicas, if all caches respond and none is a master: each replicates from another cache or from a server that
/// is gone. A cache that is gone is ignored unless it may have been the master.
pub(super) fn masterless_replicas<'a>(view: &View<'a>) -> Option<Vec<(&'a SiteName, &'a CacheObservation)>> {
    let View {
        group,
        recorded_status: known,
        probes,
        ..
    } = view;
    let mut replicas = Vec::new();
    for spec in &group.spec.sites {
        if group.cache_endpoint(&spec.name).is_none() {
            continue;
        }
        let led_elsewhere = known.active_site.as_ref().is_some_and(|leads| *leads != spec.name);
        match probes.get_key_value(&spec.name)? {
            (site, CacheProbe::Responded(seen)) if !seen.is_master() => replicas.push((site, &seen.observation)),
            (_, CacheProbe::Gone) if led_elsewhere => {}
            (_, _) => return None,
        }
    }
    let fed = replicas
        .iter()
        .any(|(_, seen)| has_external_master(group, seen, &replicas));
    (!replicas.is_empty() && !fed).then_some(replicas)
}

/// Whether a replica may have a live master outside the group. A replica chained to another replica whose link is down
/// does not, although it may use a different address for that replica than the spec does.
fn has_external_master(group: &Group, seen: &CacheObservation, replicas: &[(&SiteName, &CacheObservation)]) -> bool {
    let Some(link) = seen.link().filter(|link| link.up || link.syncing) else {
        return false;
    };
    let is_source = |site: &SiteName| {
        let endpoint = group.cache_endpoint(site);
        endpoint.is_some_and(|(host, port)| link.host == host && link.port == port)
    };
    let below_another = replicas.iter().any(|(site, other)| {
        is_source(site) || (other.replication_id == seen.replication_id && other.link().is_some_and(|link| !link.up))
    });
    !below_another
}

/// Chooses the replica to make the master: the highest offset under the last master's replication ID, otherwise the
/// promotable one with the most keys. Returns `None` if that choice would lose another cache's data.
pub(super) fn choose_master(view: &View<'_>, replicas: &[(&SiteName, &CacheObservation)]) -> Option<SiteName> {
    let View {
        group,
        recorded_status: known,
        ..
    } = view;
    let history = known.master_replication_id.as_ref();
    // The last master may have restarted as a replica with all of its data, but under a new ID.
    let last_master = known.active_site.as_ref().and_then(|site| view.report(site));
    let last_master = last_master.filter(|seen| seen.replication_id.as_ref() != history);
    let rank = |site: &SiteName, seen: &CacheObservation| {
        let of_history = history.is_some()
            && seen.replication_id.as_ref() == history
            && !is_empty(seen)
            && last_master.is_none_or(|master| !has_clearly_more_keys(master, seen));
        // Offsets are comparable only under one replication ID. A cache with an unknown key count is treated as
        // non-empty.
        let offset = seen.offset.filter(|_| of_history);
        let is_at_primary = primary::observed(group) == Some(site);
        (
            of_history,
            offset,
            view.is_promotable(site),
            seen.keys.unwrap_or(1),
            is_at_primary,
        )
    };
    let mut best = None;
    for spec in &group.spec.sites {
        let found = replicas.iter().find(|(site, _)| **site == spec.name);
        let Some((site, seen)) = found.filter(|(_, seen)| seen.is_complete_replica()) else {
            continue;
        };
        let rank = rank(site, seen);
        if (rank.0 || view.is_promotable(site)) && best.as_ref().is_none_or(|(known, _, _)| rank > *known) {
            best = Some((rank, *site, *seen));
        }
    }
    let ((of_history, ..), target, leading) = best?;
    // Data under the last master's replication ID takes precedence, because any other data is older.
    let loses = !of_history && replicas.iter().any(|(_, seen)| may_lose_data(seen, leading, None));
    (!loses).then(|| target.clone())
}
