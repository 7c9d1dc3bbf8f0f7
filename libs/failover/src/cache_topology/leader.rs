//! Which cache is the master.

use bloodraven_types::SiteName;
use bloodraven_types::cache::{CacheEngine, CacheReport};

use super::holdings::{best_replica, fullest_restarted, has_far_more, headless, would_lose};
use super::plan::is_empty;
use super::view::View;

/// The state of the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    /// It serves clients.
    Serving {
        /// The site.
        site: SiteName,
        /// Its replication ID.
        replication_id: Option<String>,
        /// Whether it is the recorded master, or is known to have that one's data.
        is_complete: bool,
    },
    /// The recorded master does not serve clients.
    Away {
        /// The site.
        site: SiteName,
    },
    /// The recorded master has restarted without data that another cache has (report B66).
    Rewound {
        /// The site.
        site: SiteName,
        /// The cache that has the data.
        by: SiteName,
    },
    /// Every cache answers and each is a replica.
    Headless {
        /// The recorded master.
        before: Option<SiteName>,
    },
    /// It cannot be determined.
    Unknown(&'static str),
}

/// The recorded master as long as it is the same process, otherwise the cache that has its data.
pub(super) fn leader(view: &View<'_>) -> Leader {
    let recorded = view.known.active_site.as_ref();
    if headless(view).is_some() {
        let before = recorded.cloned();
        return Leader::Headless { before };
    }
    let Some(before) = recorded else {
        return first_leader(view);
    };
    let away = || Leader::Away { site: before.clone() };
    match view.report(before) {
        Some(seen) if is_replaced(view, before, seen) => after_restart(view, before, seen),
        Some(seen) if seen.is_master() => serving(before, seen, true),
        // It was made a replica by a takeover or by an administrator, who may choose any master.
        Some(_) => promoted(view, before)
            .or_else(|| only(view.masters().filter(|(site, seen)| may_lead(view, site, seen))))
            .map_or_else(away, |(site, seen)| serving(site, seen, true)),
        None => promoted(view, before).map_or_else(away, |(site, seen)| serving(site, seen, true)),
    }
}

/// The recorded master, if it has restarted as a master with data, and the replica that it has to match.
pub(super) fn to_compare(view: &View<'_>) -> Option<(SiteName, SiteName)> {
    let site = view.known.active_site.as_ref()?;
    let seen = view.report(site).filter(|seen| seen.is_master() && !is_empty(seen))?;
    let (replica, _) = best_replica(view, site).filter(|_| is_replaced(view, site, seen))?;
    Some((site.clone(), replica.clone()))
}

/// Without a recorded master: the only master, the only one with data, or among empty ones that of the primary's site.
fn first_leader(view: &View<'_>) -> Leader {
    let masters: Vec<_> = view.masters().collect();
    let with_data: Vec<_> = masters.iter().filter(|(_, seen)| !is_empty(seen)).collect();
    match (masters.as_slice(), with_data.as_slice()) {
        ([], _) => Leader::Unknown("no cache is a master"),
        ([(site, seen)], _) if may_lead(view, site, seen) => serving(site, seen, true),
        (_, [(site, seen)]) => serving(site, seen, true),
        ([(site, seen), ..], []) if !may_lead(view, site, seen) => {
            Leader::Unknown("only empty caches are masters and a replica holds data; make that one the master")
        }
        (_, []) => {
            let active = view.group.status.active_site.as_ref();
            match masters.iter().find(|(site, _)| Some(*site) == active) {
                Some((site, seen)) => serving(site, seen, true),
                None => Leader::Unknown("several empty caches are masters, none of them at the primary's site"),
            }
        }
        (_, [_, _, ..]) => Leader::Unknown(SEVERAL_MASTERS),
    }
}

const SEVERAL_MASTERS: &str =
    "several caches are masters and hold data; choose one, and make the others its replicas with REPLICAOF";

fn serving(site: &SiteName, seen: &CacheReport, is_complete: bool) -> Leader {
    Leader::Serving {
        site: site.clone(),
        replication_id: seen.replication_id.clone(),
        is_complete,
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The masters other than `before` whose data is not known to be outdated.
fn current_masters<'a>(view: &View<'a>, before: &SiteName) -> impl Iterator<Item = (&'a SiteName, &'a CacheReport)> {
    view.masters()
        .filter(move |(site, seen)| *site != before && !view.stale.contains_key(site) && may_lead(view, site, seen))
}

/// The replica that has become a master, by a takeover that was not confirmed or by an administrator.
fn promoted<'a>(view: &View<'a>, before: &SiteName) -> Option<(&'a SiteName, &'a CacheReport)> {
    only(current_masters(view, before))
}

/// An empty cache must not be the master while another one has data: attaching that one would erase the data.
fn may_lead(view: &View<'_>, site: &SiteName, seen: &CacheReport) -> bool {
    !is_empty(seen) || view.seen().all(|(other, seen)| other == site || is_empty(seen))
}

/// Whether another process runs in the place of the recorded master.
fn is_replaced(view: &View<'_>, site: &SiteName, seen: &CacheReport) -> bool {
    let has_restarted = view.has_restarted(site);
    if !seen.is_master() {
        return has_restarted;
    }
    match (&seen.replication_id, &view.known.master_replication_id) {
        (Some(id), Some(recorded)) if id == recorded => false,
        // Valkey and Redis also change the ID when they create their backlog and when they abort a failover.
        (Some(_), Some(_)) => {
            let is_timed = view
                .recorded(site)
                .is_some_and(|recorded| recorded.start_time.is_some());
            seen.engine == CacheEngine::Dragonfly || has_restarted || !is_timed
        }
        (None, _) | (_, None) => has_restarted || !may_lead(view, site, seen),
    }
}

/// The recorded master has restarted. It keeps its role unless another cache has data that it lacks.
fn after_restart(view: &View<'_>, before: &SiteName, seen: &CacheReport) -> Leader {
    let others: Vec<_> = current_masters(view, before)
        .filter(|(_, seen)| !is_empty(seen))
        .collect();
    match others.as_slice() {
        [] => {}
        [(site, other)] => return serving(site, other, true),
        [..] => return Leader::Unknown(SEVERAL_MASTERS),
    }
    let rewound = |by: &SiteName| Leader::Rewound {
        site: before.clone(),
        by: by.clone(),
    };
    if let Some((site, replica)) = best_replica(view, before).filter(|(_, replica)| !is_empty(replica)) {
        // Offsets say nothing here: those of two replication IDs cannot be compared.
        let has_data = seen
            .has_replica_keys
            .unwrap_or_else(|| !would_lose(replica, seen, None));
        return match (seen.is_master() && has_data, view.is_promotable(site)) {
            (true, _) => serving(before, seen, true),
            (false, true) => rewound(site),
            (false, false) => Leader::Unknown(
                "the master has restarted without data that only a site which is never promoted has; choose one cache, and make the others its replicas with REPLICAOF",
            ),
        };
    }
    if let Some((site, _)) = fullest_restarted(view, before).filter(|(_, other)| has_far_more(other, seen)) {
        return rewound(site);
    }
    let master = if seen.is_master() {
        Some((before, seen))
    } else {
        only(view.masters())
    };
    match master.filter(|(site, seen)| may_lead(view, site, seen)) {
        Some((site, seen)) => serving(site, seen, false),
        None => Leader::Away { site: before.clone() },
    }
}
