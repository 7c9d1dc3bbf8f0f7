//! History that the invariant checks use to avoid blaming a process for the actions of others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_types::lease::Promise;
use bloodraven_types::{Group, LeaseEpoch, Revision, RunId, SiteName, WriteLease};

use crate::transaction::Transaction;

/// A write whose commit was acknowledged to a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcknowledgedWrite {
    pub(crate) transaction: Transaction,
    /// The write need not survive: either an administrator made the site writable and is responsible for it, or the
    /// server was frozen together with its sidecar.
    pub(crate) is_exempt: bool,
}

/// The past events of a simulation run, recorded for the invariant checks.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Sites that an administrator made writable manually, and when.
    pub(crate) made_writable_manually: BTreeMap<SiteName, Duration>,
    /// When an unreachable site last became reachable.
    pub(crate) back_at: BTreeMap<SiteName, Duration>,
    /// When a site's server was last restarted, replaced or changed manually.
    pub(crate) disturbed: BTreeMap<SiteName, Duration>,
    /// When another actor last took control through a claim, a failover record or a manual fence.
    pub(crate) rival: Option<Duration>,
    /// The latest run that made its target writable. From then on, the target has local transactions.
    pub(crate) made_writable_for: Option<RunId>,
    /// Writes that were acknowledged to clients.
    pub(crate) acknowledged: Vec<AcknowledgedWrite>,
    /// When the last of them was acknowledged.
    pub(crate) acknowledged_at: Duration,
    /// The current primary's term, if the in-sync set is checked.
    pub(crate) term: Option<Term>,
    /// The state of the group when each process last took each role lock.
    pub(crate) role_locks: BTreeMap<(&'static str, SiteName), RoleLockGrant>,
    /// The latest pass of each stale planner.
    pub(crate) stale_passes: BTreeMap<&'static str, StalePass>,
    /// When each process last read the object from the API server.
    pub(crate) claim_read: BTreeMap<&'static str, Duration>,
    /// The latest run for which a role-changing statement took effect.
    pub(crate) acted_for: Option<RunId>,
    /// When a process's clock was last stepped.
    pub(crate) stepped: BTreeMap<&'static str, Duration>,
    /// When each process last probed each server successfully.
    pub(crate) observed: BTreeMap<(&'static str, SiteName), Duration>,
    /// When the topology manager, while executing a command, last observed a site accepting writes.
    pub(crate) seen_serving: BTreeMap<SiteName, Duration>,
    /// Sessions that were reported to their process as killed, so that their statements must have no further effect.
    pub(crate) reported_killed: BTreeSet<u64>,
    /// The history of the write lease.
    pub(crate) lease: LeaseHistory,
    /// When a site's server froze.
    pub(crate) frozen_at: BTreeMap<SiteName, Duration>,
    /// Until when a resumed server may write without a violation: its sidecar was also unavailable, and the guard needs
    /// a second to fence it.
    pub(crate) excused_until: BTreeMap<SiteName, Duration>,
    /// Sites whose sidecar has sent the fence statement.
    pub(crate) fence_sent: BTreeSet<SiteName>,
    /// The last committed revision of each planned run.
    pub(crate) committed: BTreeMap<RunId, Revision>,
    /// The primary's state as the topology manager reports it to administrators.
    pub(crate) primary_state: Option<String>,
    /// State that mutants rely on instead of reading the server.
    pub(crate) assumes_fenced: bool,
    pub(crate) assumes_writable: bool,
    pub(crate) last_set: String,
    pub(crate) commanded: BTreeMap<&'static str, Box<Group>>,
    /// How many runs have begun.
    pub(crate) runs: u64,
}

/// The time since the last promotion.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) site: SiteName,
    /// The index of its first write in [`History::acknowledged`].
    pub(crate) first_write: usize,
    /// How many promotions have moved the primary.
    pub(crate) moves: u32,
}

/// The state of the group when a role lock was taken.
#[derive(Debug)]
pub(crate) struct RoleLockGrant {
    pub(crate) generation: Option<String>,
    pub(crate) is_in_failover: bool,
    /// The server's count. A sidecar may raise it under the lock, and no record relies on that.
    pub(crate) count: u64,
}

/// A stale planner's pass over one site.
#[derive(Debug)]
pub(crate) struct StalePass {
    /// The version of the group with which it began. Only mutants need it.
    pub(crate) view: Option<Box<Group>>,
    pub(crate) is_on_primary: bool,
    pub(crate) has_locked: bool,
}

/// The history of the write lease.
#[derive(Debug, Default)]
pub(crate) struct LeaseHistory {
    /// For each site that ever held the lease: the last accepted version that names it as holder, and when that version
    /// was accepted.
    pub(crate) held: BTreeMap<SiteName, (Duration, WriteLease)>,
    /// For each site: the candidates that its sidecar knows. A partitioned sidecar cannot ask a site that became a
    /// candidate later, so that site must not be made writable without the consent of the earlier candidates.
    pub(crate) known: BTreeMap<SiteName, Vec<SiteName>>,
    /// For each site: its sidecar's last promise, and when it was made.
    pub(crate) promised: BTreeMap<SiteName, (Duration, Promise)>,
    /// For each site: the newest epoch for which its sidecar returned a consent.
    pub(crate) consented: BTreeMap<SiteName, LeaseEpoch>,
    /// The last revoked version, and since when the lease has had no holder.
    pub(crate) revoked: Option<(Duration, WriteLease)>,
}
