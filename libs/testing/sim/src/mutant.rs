//! Mutants: deliberate bugs that the simulation must detect.
//!
//! A mutant injects its bug at the ports: it falsifies a response, skips a request or alters a write. Production code
//! therefore knows nothing about mutants, and none can be left enabled by accident: a world has a mutant only if one is
//! set explicitly.

use std::fmt;

macro_rules! mutants {
    ($($name:ident $description:literal),+ $(,)?) => {
        /// A deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "`description` describes each variant")]
        pub enum Mutant {
            $($name),+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// A description of the bug.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description),+
                }
            }
        }
    };
}

mutants! {
    TakeoverRepeated "an unconfirmed cache takeover is retried",
    TakeoverByAnother "a cache takeover is repeated by the next process",
    TakeoverInMilliseconds "the cache takeover timeout is 1000 times too long",
    UnconfirmedTakeoverBelieved "a cache takeover without a response counts as successful",
    RingLeftAlone "caches in a replication cycle are assumed to have an external master",
    SilentCacheTakenForGone "an unresponsive cache is treated as down",
    GateBlindToSource "the gate assumes that the source is fenced, regardless of its response",
    GateBlindToPeers "the gate assumes that every peer is read-only, regardless of its response",
    SilenceIsConsent "the gate assumes that an unreachable peer is read-only",
    BlindToErrantTransactions "a target with errant transactions counts as caught up",
    BlindToMissingTransactions "a target that lacks transactions counts as caught up",
    FenceNotSent "the fence is reported but never set",
    FenceErrorIgnored "a fence that the server refused counts as set",
    StaleFencedSet "the fenced set is read before the fence",
    LockIgnored "roles are changed without the role lock",
    TimedOutStatementAbandoned "a statement that timed out is abandoned, not killed",
    WrongServerAccepted "a different server at the site's address is fenced or made writable",
    StaleClaimTrusted "the claim is not read again after the command is sent",
    OpeningNotConfirmed "a target counts as writable without verification",
    UnfenceNotConfirmed "a source counts as unfenced without verification",
    RestoreNotDone "the target counts as restored without a statement",
    PossibleWriteDenied "a timed-out statement that makes the target writable counts as never sent",
    StreamCopyFirstHand "a redelivered command counts as the first delivery",
    SpokenBeforeCommit "commands are sent before their record is committed",
    SentIsCommitted "a write counts as committed once it is sent",
    AmbiguousIsCommitted "a write of unknown outcome counts as committed",
    UnconditionedWrite "the status is written without a condition",
    ConflictIgnored "a write that hit a conflict is resent unchanged",
    AcknowledgedBeforePersist "facts are acknowledged before they are recorded",
    DeadlineReused "the rollback inherits the fence's start time",
    PromotionBudgetReused "the promotion inherits the fence's start time",
    PromotionIntentForgotten "the rollback forgets that a promotion was intended",
    UnfencedAfterPossiblePromotion "a promotion that may have happened is rolled back",
    HoldForgotten "a run that needs manual recovery sets no hold",
    OthersClaimCleared "the claim of another actor is cleared",
    EpochNotCounted "the claim is taken without incrementing the epoch",
    RevisionNotCounted "the record is written without incrementing the revision",
    RollbackSkipped "a run that fails after its fence leaves the source fenced",
    ReasonMixedUp "an outcome is recorded with the wrong reason",
    ReleasedBeforeRecorded "the claim is released before the promotion is recorded",
    FailoverBackdated "the failover record is older than the promotion",
    PublishedEarly "clients are sent to the target before its promotion is recorded",
    DnsFailureHidden "a DNS record that was not changed counts as changed",
    PreparedOverlooked "a prepared transaction is overlooked",
    ClaimKeptWithoutPublisher "the claim is kept for as long as the publisher is down",
    ToldLossBelieved "a report of a lost primary is trusted regardless of its age",
    GtidModeNotLookedAt "every server is assumed to have gtid_mode=ON",
    LeaseWaitSkipped "an emergency failover does not wait for the old primary's lease to expire",
    OwnDuration "the wait uses the lease duration in the spec instead of the recorded one",
    SidecarOnWallClock "a sidecar measures time with the wall clock",
    WaiterOnWallClock "the lease wait is measured with the wall clock",
    ReadAsProof "a read of the lease counts as a renewal",
    SidecarUnfences "a sidecar makes its server writable after fencing it",
    ReceivedNotLookedAt "a candidate's received but unapplied transactions are ignored",
    RelayTakenForApplied "a target's received transactions count as applied",
    PromiseNotOnDisk "a sidecar's promise is lost on restart",
    ConsentNotOnDisk "a sidecar's consent is lost on restart",
    ConsentWithoutRest "a consent omits the remaining time of an active promise",
    ConsentNotAsked "no candidate is asked for its consent",
    SilentPeerPromises "an unreachable peer counts as having promised",
    GuardMissing "the servers have no guard",
    GuardLentTooLong "the guard's session may be idle for longer than the lease",
    FenceTakenForRead "a fence counts as verified once it is sent",
    HungTakenForGone "a hung server is treated as down",
    LeaseUnconditioned "the lease is written without a condition",
    GrantNotSent "a target is made writable without being granted the lease",
    SourceTakenForFenced "the former lease holder counts as fenced, regardless of its response",
    OneFlagTakenForFence "a server counts as fenced as soon as super_read_only reads ON",
    CooldownWithoutWriter "a cooldown prolongs a write outage",
    GuardHangsUnderBackup "the guard does not run while a backup blocks events",
    ErrantTakenForEmpty "errant transactions are assumed to change no data, and are covered with empty ones",
    FallsBackToAsync "commits fall back to asynchronous replication after a timeout",
    OfflineModeLeftOn "offline_mode stays on when a server is made writable",
    OpenedUnprotected "a target is made writable before semi-sync is enabled",
    ClientsToldByFence "a fence releases waiting commits while their clients are connected",
    WritersToldByFence "a fence releases waiting commits while administrators still write",
    RestWaitedFor "a replica is stopped while its applier waits for the rest of a transaction",
    RestartedAckerHeard "transactions that a replica lost in a restart go unnoticed",
    RestoreWithoutLock "a restore changes servers without the role lock",
    RestoreFenceAssumed "a restore takes every server for fenced",
    RestoreTailNotArchived "a restore checks the archive only before its fence",
    RestoreReusesGtids "a restore does not reserve the GTIDs that it discards",
    RestoreGivenUp "a restore ends with an error after it has discarded data",
    RestoreClaimKept "a complete restore does not release the claim",
    SourceTakenForReadOnly "a cutover takes its source for read-only",
    CutoverBeforeCatchUp "a cutover takes the head for caught up with its source",
    FormerPrimaryTakenForFenced "a new standby reports that its writes have stopped before they have",
    SourceNotCompared "the head is connected to a source that lacks some of its transactions",
    ApplierLimitIgnored "the head applies what it receives after MySQL has reconnected on its own",
    AdmittedWithoutWrite "a listed replica is admitted without a new generation",
    AdmittedUnderClaim "a replica is admitted under a failover's claim",
    LoweredWithoutWrite "the count is lowered without a new generation if the record already allows it",
    LoweredBeforeRecord "the count is lowered on the server, but not in the record",
    LoweredUnderClaim "the count is lowered under a failover's claim",
    LoweredOnFormerPrimary "the count is lowered on a primary that has been replaced",
    ReopenedBelowCount "the primary is reopened below its recorded count",
    SilentMemberDropped "an unreachable member is removed",
    BarrierSkipped "a count is recorded before the members have the barrier",
    BarrierWithoutOwned "the barrier lacks the commits in progress",
    StartTimeReadLate "the members' start times are read when the record is written",
    VerifiedDespiteWrite "a verification is recorded although the generation has changed",
    VerifiedDespiteClaim "a verification is recorded although a failover or a re-assert has reopened the primary",
    LonePrimaryReplaced "a failover assumes that a lone primary's commits waited",
    StartTimeIgnored "a failover trusts a restarted member that has reached a source",
    PromotionSetIgnored "a failover does not require the last promotion's GTID set",
    PromotionDropsSilentMember "a promotion removes the members that do not respond",
    CountNeverLowered "the primary never runs alone",
    CountNeverRaised "the count is never raised",
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
