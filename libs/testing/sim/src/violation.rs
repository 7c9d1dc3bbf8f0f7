//! The invariants, and the record of a violation.

use std::fmt;
use std::time::Duration;

/// A property that must hold in every simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// At most one site accepts writes at a time.
    OneWriter,
    /// A role changes only as the committed record announces, and only by a process that has just read the record.
    Announced,
    /// Only the session that holds the server's role lock changes its role.
    RoleLockHeld,
    /// A statement that was reported as killed never takes effect afterwards.
    KilledStatement,
    /// A target is made writable only after recent probes of the source and every required peer.
    Evidence,
    /// No command is sent, and no fact acknowledged, before the corresponding record is committed.
    CommitFirst,
    /// A role is changed only on the server that the record names.
    SameServer,
    /// No step is taken after its deadline.
    Deadline,
    /// A target is made writable only if it has exactly the fenced GTID set.
    ExactGtidSet,
    /// Every acknowledged write survives.
    NoDataLoss,
    /// Every server applies the clients' updates in one order and without holes, so two histories are never merged.
    OneHistory,
    /// Servers with equal GTID sets have equal contents.
    EqualContents,
    /// Record writes are conditional: revisions increase by one, and other writers' changes are never overwritten.
    ConditionalWrites,
    /// Phases follow the order in the reference.
    Phases,
    /// Each phase has its own time budget.
    PhaseBudget,
    /// The reason is valid for the outcome.
    ValidReason,
    /// The recorded outcome matches the state of the servers.
    AccurateOutcome,
    /// A run that needs manual recovery puts automation on hold until an administrator acknowledges the hold.
    Hold,
    /// The claim has one holder, and its epoch increases by one each time it is taken.
    OneClaim,
    /// Clients are routed to a site only after its promotion is recorded.
    RecordedFirst,
    /// The record was true when it was written.
    AccurateRecord,
    /// A site that acknowledges a client's write holds the write lease or every other candidate's promise (X-LEASE-01,
    /// X-LEASE-02, X-LEASE-03).
    Permitted,
    /// A sidecar that consented to an epoch never makes a promise for an older one, even after a restart (X-LEASE-02).
    ConsentKept,
    /// No site is made writable before the old primary's lease expires as recorded, unless the old primary is fenced.
    LeaseExpiry,
    /// The lease is revoked only from a primary that is actually lost, regardless of what was reported (X-SEC-03).
    ConfirmedLoss,
    /// The recorded proof that the old primary stopped is true.
    ValidProof,
    /// A holder releases the lease only after it has stopped accepting writes (B46).
    StoppedFirst,
    /// With semi-synchronous durability, a newly writable server waits for acknowledgements from its first commit.
    Protected,
    /// Unless the primary is alone, it waits for the recorded count, only members acknowledge, and every write is in the last
    /// promotion's GTID set or has reached that many members, counting those that have restarted since their entries.
    InSyncSet,
    /// A count is lowered, or a replica admitted, only after a write of the record under the same role lock.
    WeakenedAfterRecord,
    /// No site automatically replaces a lone primary that does not respond.
    LonePrimaryKept,
    /// Once the faults are over, writes succeed and wait for as many replicas as they can.
    GroupRecovers,
    /// A sidecar only fences; it never makes a server writable.
    OnlyFences,
    /// A target applies all received transactions before its relay log is discarded.
    RelayLogApplied,
    /// A cache is promoted only as the object announces, once per intent, and never while its master is running
    /// (PF-DFY-04, PF-DFY-06).
    OneTakeover,
    /// If sessions are reported as preserved, none was lost (PF-DFY-08).
    SessionsPreserved,
    /// A restore discards data only after it has recorded that, with every writer stopped and every acknowledged write archived.
    RestoreReversible,
    /// From a restore's point of no return, clients write only to the restored data, and no discarded GTID is assigned again.
    RestoredData,
    /// After all faults are cleared, the cache Service routes to the master, or the status explains why not.
    CachesSettle,
    /// After all faults are cleared, one site accepts writes, or the group reports a wait reason.
    WriterReturns,
    /// If a safe site exists, writes resume within the lease duration plus 15 s, or within the limit of the script.
    Availability,
    /// Every run completes and cleans up.
    Completion,
    /// Without faults, nothing fails.
    Progress,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Virtual time since the simulation started.
    pub at: Duration,
    /// The violated invariant.
    pub invariant: Invariant,
    /// The evidence.
    pub detail: String,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}: {}", self.at, self.invariant, self.detail)
    }
}
