//! Who holds what: whether one cache's data is in another's, and which of them has the most.
//!
//! A cache that is made a replica loses what it has. So it is asked for only where the other one has that too (X-CCH-01): because the two
//! share a history, or because it holds at least as many keys.

use bloodraven_types::cache::{CacheObservation, CacheReport, StaleReason};
use bloodraven_types::{Group, SiteName, SiteRole};

use super::plan::{CacheLook, is_empty};
use super::view::View;

/// Whether `one` has more than twice the keys of `other`. Two copies of one cache from different moments differ by less.
pub(super) fn has_far_more(one: &CacheObservation, other: &CacheObservation) -> bool {
    one.keys
        .zip(other.keys)
        .is_none_or(|(one, other)| one > other.saturating_mul(2))
}

/// The complete replica that has the most of the data of the recorded master at `master`. A promotable site is preferred to any other,
/// and among equals the primary's site, then the first declared.
pub(super) fn best_replica<'a>(view: &View<'a>, master: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    let (current, former) = (&view.known.master_replication_id, &view.known.former_replication_id);
    let ranked = in_reverse_order(view, master).filter_map(|(site, seen)| {
        let is_current = current.is_none() || seen.replication_id == *current;
        // A master may fail before the replicas of its predecessor are attached to it.
        let is_usable =
            seen.is_complete_replica() && (is_current || (former.is_some() && seen.replication_id == *former));
        let is_at_primary = view.group.status.active_site.as_ref() == Some(site);
        let rank = (view.is_promotable(site), is_current, seen.offset, is_at_primary);
        is_usable.then_some((rank, site, seen))
    });
    ranked
        .max_by_key(|(rank, ..)| *rank)
        .map(|(_, site, seen)| (site, seen))
}

/// Of the promotable replicas of `master` that have restarted as masters, the one with the most keys.
pub(super) fn fullest_restarted<'a>(view: &View<'a>, master: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    let restarted = in_reverse_order(view, master).filter(|(site, seen)| {
        seen.is_master() && view.is_promotable(site) && view.stale.get(site) == Some(&StaleReason::Restarted)
    });
    restarted.max_by_key(|(_, seen)| seen.keys)
}

/// The other caches that answered, the last declared first: of equal elements, `max_by_key` returns the last.
fn in_reverse_order<'a>(view: &View<'a>, but: &SiteName) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> {
    let sites = view.group.spec.sites.iter().rev().map(|site| &site.name);
    sites
        .filter(move |site| *site != but)
        .filter_map(|site| Some((site, view.report(site)?)))
}

/// Whether `follower` holds what is not in `leading`, as far as that can be known. `former` is the history that the leading one had before
/// it took the role over.
pub(super) fn would_lose(follower: &CacheObservation, leading: &CacheObservation, former: Option<&String>) -> bool {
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

/// The looks at the caches when every one answers and none of them is a master: each follows another one, or a server that is gone. One
/// that is gone and did not lead is no master either.
pub(super) fn headless<'a>(view: &View<'a>) -> Option<Vec<(&'a SiteName, &'a CacheObservation)>> {
    let View {
        group, known, looks, ..
    } = view;
    let mut replicas = Vec::new();
    for spec in &group.spec.sites {
        if group.cache_endpoint(&spec.name).is_none() {
            continue;
        }
        let led_elsewhere = known.active_site.as_ref().is_some_and(|leads| *leads != spec.name);
        match looks.get_key_value(&spec.name)? {
            (site, CacheLook::Seen(seen)) if !seen.is_master() => replicas.push((site, &seen.observation)),
            (_, CacheLook::Gone) if led_elsewhere => {}
            (_, _) => return None,
        }
    }
    let fed = replicas
        .iter()
        .any(|(_, seen)| is_fed_from_outside(group, seen, &replicas));
    (!replicas.is_empty() && !fed).then_some(replicas)
}

/// Whether a replica may have a living master that is none of the group's. One whose link is up below another replica, whose own link is
/// down, has none: it may know that one by another address than the group does.
fn is_fed_from_outside(group: &Group, seen: &CacheObservation, replicas: &[(&SiteName, &CacheObservation)]) -> bool {
    let Some(link) = seen.link().filter(|link| link.up || link.syncing) else {
        return false;
    };
    let told = |site: &SiteName| {
        let endpoint = group.cache_endpoint(site);
        endpoint.is_some_and(|(host, port)| link.host == host && link.port == port)
    };
    let below_another = replicas.iter().any(|(site, other)| {
        told(site) || (other.replication_id == seen.replication_id && other.link().is_some_and(|link| !link.up))
    });
    !below_another
}

/// Of caches without a master the one to lead: it may be promoted, and has the most of the last leading cache's history, else the most
/// keys. None when neither decides, since another one holds what would be lost under it.
pub(super) fn fullest(view: &View<'_>, replicas: &[(&SiteName, &CacheObservation)]) -> Option<SiteName> {
    let View { group, known, .. } = view;
    let history = known.master_replication_id.as_ref();
    let rank = |site: &SiteName, seen: &CacheObservation| {
        let of_history = history.is_some() && seen.replication_id.as_ref() == history && !is_empty(seen);
        // Offsets compare under one history only. One that does not say how many keys it has is not empty.
        let offset = seen.offset.filter(|_| of_history);
        let is_at_primary = group.status.active_site.as_ref() == Some(site);
        (of_history, offset, seen.keys.unwrap_or(1), is_at_primary)
    };
    let promotable = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let mut best = None;
    for spec in promotable {
        let found = replicas.iter().find(|(site, _)| **site == spec.name);
        let Some((site, seen)) = found.filter(|(_, seen)| seen.is_complete_replica()) else {
            continue;
        };
        let rank = rank(site, seen);
        if best.as_ref().is_none_or(|(known, _, _)| rank > *known) {
            best = Some((rank, *site, *seen));
        }
    }
    let ((of_history, ..), target, leading) = best?;
    // What has the last leading cache's history is what counts; other data is older, whichever cache has it.
    let loses = !of_history && replicas.iter().any(|(_, seen)| would_lose(seen, leading, None));
    (!loses).then(|| target.clone())
}
