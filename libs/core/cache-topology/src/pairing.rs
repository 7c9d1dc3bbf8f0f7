//! Checks, before MySQL is fenced, whether the target's cache can take over from the source's (X-CCH-02).

use bloodraven_group::run::sites::SitePair;
use bloodraven_types::cache::CacheObstacleKind::{self, AtTarget, Lasting, Temporary};
use bloodraven_types::cache::{CacheEngine, CacheObstacle, CacheReport, StaleReason};
use bloodraven_types::{Group, SiteName, Timestamp};

use super::plan::{CacheProbe, CacheProbes, is_ready_replica};
use super::roles::{is_attached, is_replica_of};
use super::staleness::may_attach;
use super::support::describe_manager_conflict;
use super::view::View;

/// How the target's cache relates to the source's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pairing {
    /// The target replicates from the source.
    Linked {
        /// The source's offset.
        source_offset: u64,
        /// The target's offset.
        target_offset: u64,
    },
    /// The target does not replicate from the source, but can be attached without data loss.
    Attachable,
    /// The target cannot take over now.
    Obstructed(CacheObstacle),
}

/// Evaluates one poll of the caches at `source` and `target`.
pub fn evaluate_pairing(group: &Group, sites: SitePair<'_>, probes: &CacheProbes, now: Timestamp) -> Pairing {
    let SitePair { source, target } = sites;
    let view = View::new(group, probes, now);
    try_pair(&view, source, target).unwrap_or_else(Pairing::Obstructed)
}

fn try_pair(view: &View<'_>, source: &SiteName, target: &SiteName) -> Result<Pairing, CacheObstacle> {
    let is_recorded = |site: &SiteName, seen: &CacheReport| {
        let id = view.recorded_status.master_replication_id.as_ref();
        seen.is_master()
            && view.recorded_status.active_site.as_ref() == Some(site)
            && id.is_none_or(|id| seen.replication_id.as_ref() == Some(id))
    };
    if view.report(target).is_some_and(|seen| is_recorded(target, seen)) {
        return Err(obstacle(AtTarget, target, "is already the master"));
    }
    if let Some(problem) = describe_manager_conflict(view.probes) {
        return Err(CacheObstacle::new(Lasting, problem));
    }
    let (replica, master) = (require_report(view, target)?, require_report(view, source)?);
    if !master.is_master() {
        // A ready replica at the primary's site is about to take over.
        let kind = if is_ready_replica(master) { Temporary } else { Lasting };
        return Err(obstacle(kind, source, "is not the master"));
    }
    if master.engine != replica.engine {
        let (theirs, ours) = (replica.engine.as_str(), master.engine.as_str());
        return Err(obstacle(
            Lasting,
            target,
            &format!("runs {theirs}, but its master runs {ours}"),
        ));
    }
    let id = master.replication_id.as_ref();
    let is_linked = is_ready_replica(replica) && is_replica_of(view.group, replica, source, id);
    if let (Some(source_offset), Some(target_offset)) = (master.offset, replica.offset)
        && is_linked
        && replica.replication_id.as_ref() == id
    {
        return Ok(Pairing::Linked {
            source_offset,
            target_offset,
        });
    }
    if is_attached(view.group, replica, source) && replica.link().is_some_and(|link| link.syncing) {
        return Err(obstacle(Temporary, target, "is running a full synchronisation"));
    }
    if !is_recorded(source, master) {
        return Err(obstacle(Temporary, source, "is not yet confirmed as the master"));
    }
    if may_attach(
        view,
        target,
        source,
        view.recorded_status.former_replication_id.as_ref(),
    ) {
        return Ok(Pairing::Attachable);
    }
    let problem = "holds data that the master may lack; to discard that data, make it a replica with REPLICAOF";
    Err(obstacle(Lasting, target, problem))
}

/// The site's report, or why there is none.
fn require_report<'a>(view: &View<'a>, site: &SiteName) -> Result<&'a CacheReport, CacheObstacle> {
    match view.probes.get(site) {
        Some(CacheProbe::Responded(seen)) => Ok(seen),
        Some(CacheProbe::Loading) => Err(obstacle(Temporary, site, "is loading data")),
        // A restarting cache may hang or be unreachable instead of refusing connections.
        Some(CacheProbe::Gone | CacheProbe::Unresponsive(_)) if is_restarting(view, site) => {
            Err(obstacle(Temporary, site, "is restarting after its takeover"))
        }
        Some(CacheProbe::Gone) => Err(obstacle(Lasting, site, "is not running")),
        Some(CacheProbe::Unresponsive(detail) | CacheProbe::Refused(detail)) => {
            Err(CacheObstacle::new(Lasting, detail.clone()))
        }
        None => Err(CacheObstacle::new(
            Lasting,
            format!("\"{site}\" has no cache in spec.sites"),
        )),
    }
}

/// Whether the site was the source of a takeover within `maxSyncWait`. Dragonfly exits after a takeover, and its
/// supervisor restarts it.
fn is_restarting(view: &View<'_>, site: &SiteName) -> bool {
    let limit = view
        .group
        .spec
        .dragonfly
        .as_ref()
        .map(|cache| cache.planned_failover.max_sync_wait.get());
    let failover = view.group.status.last_failover.as_ref().map(|record| record.time);
    let moved = failover.max(view.recorded_status.last_promotion_time);
    let was_dragonfly = view.recorded_site(site).is_some_and(|site| {
        site.stale_reason == Some(StaleReason::Superseded) && site.engine == Some(CacheEngine::Dragonfly)
    });
    was_dragonfly
        && moved
            .zip(limit)
            .is_some_and(|(moved, limit)| view.now.since(moved) < limit)
}

fn obstacle(kind: CacheObstacleKind, site: &SiteName, problem: &str) -> CacheObstacle {
    CacheObstacle::new(kind, format!("the cache at \"{site}\" {problem}"))
}
