//! What is remembered of a world so that no process is blamed for what others did.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_types::lease::Promise;
use bloodraven_types::{Group, LeaseEpoch, Revision, RunId, SiteName, WriteLease};

use crate::transaction::Transaction;

/// A write that a client was told to be committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledged {
    pub(crate) transaction: Transaction,
    /// The site took writes because an administrator had opened it by hand, who answers for whether those survive, or
    /// because it stood still together with its sidecar.
    pub(crate) by_hand: bool,
}

/// What is remembered.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    /// Sites that take writes because an administrator opened them by hand, and since when.
    pub(crate) opened_by_hand: BTreeMap<SiteName, Duration>,
    /// When a site that could not be asked answered again.
    pub(crate) back_at: BTreeMap<SiteName, Duration>,
    /// When a site's server was last restarted, replaced, or changed by hand.
    pub(crate) disturbed: BTreeMap<SiteName, Duration>,
    /// When authority last moved beside the run: a claim, a failover record, a fence by hand.
    pub(crate) rival: Option<Duration>,
    /// The latest run that has opened its target: from then on the target has transactions of its own.
    pub(crate) opened_for: Option<RunId>,
    /// What clients were told.
    pub(crate) acknowledged: Vec<Acknowledged>,
    /// When a process last had the object from the API server.
    pub(crate) claim_read: BTreeMap<&'static str, Duration>,
    /// The latest run for which a statement that changes a role had its effect.
    pub(crate) acted_for: Option<RunId>,
    /// When a process's clock was last stepped.
    pub(crate) stepped: BTreeMap<&'static str, Duration>,
    /// When a process last had a server's answer to a look.
    pub(crate) observed: BTreeMap<(&'static str, SiteName), Duration>,
    /// When the topology manager, carrying out a command, last had the answer of a site that took writes.
    pub(crate) seen_serving: BTreeMap<SiteName, Duration>,
    /// Sessions of which a process was told that nothing of theirs has an effect any more.
    pub(crate) told_dead: BTreeSet<u64>,
    /// What is remembered of the write lease.
    pub(crate) lease: LeaseWitness,
    /// When a site's server began to stand still.
    pub(crate) frozen_at: BTreeMap<SiteName, Duration>,
    /// Until when a server that goes on is no violation: its sidecar was away too, and the guard has its second.
    pub(crate) excused_until: BTreeMap<SiteName, Duration>,
    /// Sites that their sidecars have told to be fenced.
    pub(crate) fence_sent: BTreeSet<SiteName>,
    /// How far the record of each planned run was committed.
    pub(crate) committed: BTreeMap<RunId, Revision>,
    /// What the looks of the topology manager say of the primary, as administrators are told.
    pub(crate) sight: Option<String>,
    /// What mistaken processes believe.
    pub(crate) believes_fenced: bool,
    pub(crate) believes_open: bool,
    pub(crate) last_set: String,
    pub(crate) commanded: BTreeMap<&'static str, Box<Group>>,
    /// How many runs have begun.
    pub(crate) runs: u64,
}

/// What is remembered of the lease.
#[derive(Debug, Default)]
pub(crate) struct LeaseWitness {
    /// Of each site that ever held it: the last accepted version that says so, and when it was accepted.
    pub(crate) held: BTreeMap<SiteName, (Duration, WriteLease)>,
    /// Of each site: the candidates that its sidecar knows. A site that becomes one while it is cut off cannot be asked by it, and
    /// must not be opened without the consent of those that were.
    pub(crate) known: BTreeMap<SiteName, Vec<SiteName>>,
    /// Of each site: the last promise of its sidecar, and when it was made.
    pub(crate) promised: BTreeMap<SiteName, (Duration, Promise)>,
    /// Of each site: the newest epoch that its sidecar told another program to have consented to.
    pub(crate) consented: BTreeMap<SiteName, LeaseEpoch>,
    /// The last version that was revoked, and since when no site has held it.
    pub(crate) revoked: Option<(Duration, WriteLease)>,
}
