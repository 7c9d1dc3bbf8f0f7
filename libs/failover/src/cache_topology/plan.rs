//! A look at the caches, what is remembered from look to look, and what one look makes of them.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::cache::{CacheObservation, CacheReport, CacheSiteRole, DragonflyStatus};
use bloodraven_types::record::TakeoverMethod;
use bloodraven_types::{EventReason, SiteName};

/// What one look at a cache came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheLook {
    /// It answered.
    Seen(Box<CacheReport>),
    /// Its address refuses connections, or its pod was deleted: the process is gone.
    Gone,
    /// No answer: it may be frozen or cut off, and serve others.
    Silent(String),
    /// It is loading, or locked by a takeover.
    Loading,
    /// It refuses us: a wrong password, say.
    Refused(String),
}

impl CacheLook {
    /// What the cache answered.
    pub fn report(&self) -> Option<&CacheReport> {
        match self {
            Self::Seen(seen) => Some(seen),
            Self::Gone | Self::Silent(_) | Self::Loading | Self::Refused(_) => None,
        }
    }
}

/// The looks at all caches, by site.
pub type CacheLooks = BTreeMap<SiteName, CacheLook>;

/// What is remembered from look to look. A new process begins anew, which only delays.
#[derive(Clone, Debug, Default)]
pub struct CacheTopology {
    /// For how many looks in a row something has been so.
    pub(super) counts: BTreeMap<(Anomaly, SiteName), u32>,
    /// What has been told since it was last otherwise.
    pub(super) told: BTreeSet<(EventReason, SiteName)>,
    /// Sites that led at the last look, so that their clients are cut when they no longer do.
    pub(super) led: Option<SiteName>,
    /// In how many more looks the clients of each former master are disconnected.
    pub(super) disconnections: BTreeMap<SiteName, u32>,
    /// How many keys the master had when it last answered.
    pub(super) keys: Option<u64>,
}

/// Something that has to last before it is acted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Anomaly {
    /// The leading cache does not serve.
    MasterAway,
    /// A cache follows no other one, or not the leading one.
    NotFollowing,
    /// The leading cache is at another site than the primary.
    Apart,
    /// A cache that should follow has not come back.
    NotRejoined,
}

/// What a look makes of the caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachePlan {
    /// What to write to `status.dragonfly`.
    pub status: DragonflyStatus,
    /// The labels of each site's pods: the role, and whether the group's Service leads there. None while a run has the labels.
    pub labels: Option<BTreeMap<SiteName, (CacheSiteRole, bool)>>,
    /// The one thing to do.
    pub action: Option<CacheAction>,
    /// Sites whose ordinary clients are to be cut.
    pub cut: Vec<SiteName>,
    /// What to say.
    pub events: Vec<(EventReason, String)>,
    /// Whether the master has restarted and lost sessions that no replica has kept.
    pub lost_sessions: bool,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheAction {
    /// Make a cache a replica of the leading one.
    Follow {
        /// The cache.
        site: SiteName,
        /// The leading one.
        master: SiteName,
    },
    /// Let a replica take over from a master that serves, so that the cache is where the primary is (PF-TOP-08).
    TakeOver {
        /// The master.
        source: SiteName,
        /// The replica.
        target: SiteName,
        /// How the engine does it.
        method: TakeoverMethod,
        /// Its budget, in whole seconds.
        timeout_seconds: u64,
    },
    /// Make a replica the master with what it has: its master is gone, or fenced.
    Lead {
        /// The old master.
        source: Option<SiteName>,
        /// The replica.
        target: SiteName,
        /// Why the old master cannot be in the way.
        cause: LeadCause,
    },
}

/// Why an old master cannot be in the way of a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadCause {
    /// Its process is gone.
    Gone,
    /// It does not answer, and its site lost MySQL's primary role: the group's Service sends no client there any more.
    SiteFenced,
    /// Another process stands in its place, with less than the replica has.
    Rewound,
    /// Every cache answers, and each is a replica.
    NoMaster,
}

impl LeadCause {
    /// The cause as the end of a sentence about the new master.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Gone => "the old master is down",
            Self::SiteFenced => "the old master does not answer and its site has lost the primary role",
            Self::Rewound => "the old master has restarted without some of its data",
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
    /// For how many looks in a row, this one counted, the matter has been so.
    pub(super) fn lasted(&mut self, anomaly: Anomaly, site: &SiteName) -> u32 {
        let count = self.counts.entry((anomaly, site.clone())).or_default();
        *count = count.saturating_add(1);
        *count
    }

    /// It is not so.
    pub(super) fn ended(&mut self, anomaly: Anomaly, site: &SiteName) {
        self.counts.remove(&(anomaly, site.clone()));
    }

    /// Emits an Event once, until it is settled. Returns whether it did so now.
    pub(super) fn tell_once(
        &mut self,
        reason: EventReason,
        site: &SiteName,
        message: String,
        plan: &mut CachePlan,
    ) -> bool {
        let is_new = self.told.insert((reason, site.clone()));
        if is_new {
            plan.events.push((reason, message));
        }
        is_new
    }

    /// What was told may be told again when it comes back.
    pub(super) fn settled(&mut self, reason: EventReason, site: &SiteName) {
        self.told.remove(&(reason, site.clone()));
    }
}
