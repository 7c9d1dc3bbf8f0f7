//! The types of a cache poll: probe results, the state kept between polls, and the resulting plan.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::cache::{CacheObservation, CacheReport, CacheSiteRole, DragonflyStatus};
use bloodraven_types::cache_snapshot::CacheSnapshot;
use bloodraven_types::record::TakeoverMethod;
use bloodraven_types::{EventReason, SiteName};

/// The result of probing one cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheProbe {
    /// The cache responded.
    Responded(Box<CacheReport>),
    /// The process is gone: its address refuses connections, or its pod was deleted.
    Gone,
    /// No response. The cache may be frozen, or partitioned and still serving other clients.
    Unresponsive(String),
    /// The cache is loading data, or is locked by a takeover.
    Loading,
    /// The cache rejected the probe, for example because of a wrong password.
    Refused(String),
}

impl CacheProbe {
    /// The cache's report, if it responded.
    pub fn report(&self) -> Option<&CacheReport> {
        match self {
            Self::Responded(seen) => Some(seen),
            Self::Gone | Self::Unresponsive(_) | Self::Loading | Self::Refused(_) => None,
        }
    }
}

/// The probe results of all caches, by site.
pub type CacheProbes = BTreeMap<SiteName, CacheProbe>;

/// The state kept between polls. A restart resets it, which only delays actions.
#[derive(Clone, Debug, Default)]
pub struct CacheTopology {
    /// The number of consecutive polls that showed each anomaly.
    pub(super) anomaly_counts: BTreeMap<(Anomaly, SiteName), u32>,
    /// The Events already emitted for conditions that still hold.
    pub(super) emitted_events: BTreeSet<(EventReason, SiteName)>,
    /// The master at the last poll, whose clients must be disconnected if it is demoted.
    pub(super) last_master: Option<SiteName>,
    /// The number of remaining polls in which each former master's clients are disconnected.
    pub(super) disconnections: BTreeMap<SiteName, u32>,
    /// The master when it last served.
    pub(super) previous_master: Option<CacheObservation>,
}

/// A condition that must persist for several polls before it triggers an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Anomaly {
    /// The master is not serving clients.
    MasterUnavailable,
    /// A cache is not replicating from the master.
    NotReplicating,
    /// The master is not at the MySQL primary's site.
    MasterNotAtPrimary,
    /// A cache has not rejoined as a replica.
    NotRejoined,
}

/// The changes that result from one poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachePlan {
    /// The new `status.dragonfly`.
    pub status: DragonflyStatus,
    /// Each site's pod labels: the role, and whether the group's Service routes there. `None` while a run owns the
    /// labels.
    pub labels: Option<BTreeMap<SiteName, (CacheSiteRole, bool)>>,
    /// Whether a master responds and may serve clients.
    pub is_serving: bool,
    /// The role change to make, if any.
    pub action: Option<CacheAction>,
    /// The sites whose application clients must be disconnected.
    pub disconnect_sites: Vec<SiteName>,
    /// The Events to emit.
    pub events: Vec<(EventReason, String)>,
    /// Whether the master has restarted and lost sessions that no replica has kept.
    pub lost_sessions: bool,
    /// The new `status.cacheSnapshot`, if the master of a snapshot upgrade has restarted.
    pub snapshot: Option<CacheSnapshot>,
}

/// A role change of a cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheAction {
    /// Make a cache a replica of the master.
    Attach {
        /// The future replica.
        site: SiteName,
        /// The master.
        master: SiteName,
    },
    /// Have a replica take over from a running master, to move the master to the primary's site (PF-TOP-08).
    TakeOver {
        /// The master.
        source: SiteName,
        /// The replica.
        target: SiteName,
        /// The engine's takeover command.
        method: TakeoverMethod,
        /// The takeover timeout.
        timeout_seconds: u64,
    },
    /// Promote a replica with its current data, because its master is gone or fenced.
    Promote {
        /// The old master.
        source: Option<SiteName>,
        /// The replica.
        target: SiteName,
        /// Why the promotion is safe without the old master.
        cause: CachePromotionCause,
    },
}

/// Why a replica can be promoted without the old master's cooperation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachePromotionCause {
    /// The old master's process is gone.
    Gone,
    /// The old master is unresponsive and its site lost the MySQL primary role, so the group's Service no longer routes
    /// to it.
    SiteFenced,
    /// The old master restarted with less data than the replica has.
    RestartedWithDataLoss,
    /// All caches respond, and all are replicas.
    NoMaster,
}

impl CachePromotionCause {
    /// The cause as a clause that follows "because".
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Gone => "the old master is down",
            Self::SiteFenced => "the old master is unresponsive and its site has lost the MySQL primary role",
            Self::RestartedWithDataLoss => "the old master lost data in a restart",
            Self::NoMaster => "no cache is a master",
        }
    }
}

/// Whether a cache is a complete replica whose link is up.
pub(super) fn is_ready_replica(seen: &CacheObservation) -> bool {
    seen.is_complete_replica() && seen.link().is_some_and(|link| link.up)
}

pub(super) fn is_empty(seen: &CacheObservation) -> bool {
    seen.keys == Some(0)
}

impl CacheTopology {
    /// Counts the anomaly for this poll and returns the number of consecutive polls that showed it.
    pub(super) fn count_anomaly(&mut self, anomaly: Anomaly, site: &SiteName) -> u32 {
        let count = self.anomaly_counts.entry((anomaly, site.clone())).or_default();
        *count = count.saturating_add(1);
        *count
    }

    /// Resets the anomaly's count.
    pub(super) fn clear_anomaly(&mut self, anomaly: Anomaly, site: &SiteName) {
        self.anomaly_counts.remove(&(anomaly, site.clone()));
    }

    /// Emits an Event unless it was already emitted since the last `rearm_event`. Returns whether it was emitted now.
    pub(super) fn emit_once(
        &mut self,
        reason: EventReason,
        site: &SiteName,
        message: String,
        plan: &mut CachePlan,
    ) -> bool {
        let is_new = self.emitted_events.insert((reason, site.clone()));
        if is_new {
            plan.events.push((reason, message));
        }
        is_new
    }

    /// Allows the Event to be emitted again if its condition recurs.
    pub(super) fn rearm_event(&mut self, reason: EventReason, site: &SiteName) {
        self.emitted_events.remove(&(reason, site.clone()));
    }
}
