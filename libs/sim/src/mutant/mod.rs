//! Mutants: deliberate mistakes, each of which the simulation must find.
//!
//! A mutant is a mistaken process. It errs where the process meets the world, at the ports: it believes what it
//! did not see, skips what it should send, or writes something else than it was told to. So no production code knows of
//! mutants, and none can be left on: a world has one only when it is told so.

mod database;
mod store;

use std::fmt;

macro_rules! mutants {
    ($($name:ident $words:literal),+ $(,)?) => {
        /// A deliberate mistake.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "each says itself what it is, see `words`")]
        pub enum Mutant {
            $($name),+
        }

        impl Mutant {
            /// Every one.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// What is wrong with it.
            pub const fn words(self) -> &'static str {
                match self {
                    $(Self::$name => $words),+
                }
            }
        }
    };
}

mutants! {
    TakeoverRepeated "a cache takeover that was not confirmed is asked for again",
    TakeoverByAnother "a cache takeover is asked for again by the next process",
    TakeoverInMilliseconds "a cache takeover is given a thousand times its time",
    UnconfirmedTakeoverBelieved "a cache takeover without an answer counts as done",
    RingLeftAlone "caches that follow each other are taken for fed by another one",
    SilentCacheTakenForGone "a cache that does not answer counts as gone",
    GateBlindToSource "the gate takes the source for fenced, whatever it answers",
    GateBlindToPeers "the gate takes every peer for read-only, whatever it answers",
    SilenceIsConsent "the gate takes a peer that does not answer for read-only",
    BlindToErrantTransactions "a target with transactions of its own counts as caught up",
    BlindToMissingTransactions "a target that lacks transactions counts as caught up",
    FenceNotSent "the fence is told and not set",
    FenceErrorIgnored "a fence that the server refused counts as set",
    StaleFencedSet "the fenced set is read before the fence",
    LockIgnored "roles are changed without the authority lock",
    TimedOutStatementAbandoned "a statement that timed out is abandoned, not killed",
    WrongServerAccepted "another server at the site's address is fenced and opened",
    StaleClaimTrusted "the claim is what it was when the command was given",
    OpeningNotConfirmed "a target counts as open because it was told to open",
    UnfenceNotConfirmed "a source counts as unfenced because it was told to open",
    RestoreNotDone "the target counts as restored without a statement",
    PossibleWriteDenied "an opening without an answer counts as never sent",
    StreamCopyFirstHand "every copy of a command counts as the first one",
    SpokenBeforeCommit "commands are given before their record is committed",
    SentIsCommitted "a write counts as committed once it is sent",
    AmbiguousIsCommitted "a write of unknown outcome counts as committed",
    UnconditionedWrite "the status is written without a condition",
    ConflictIgnored "a write that met a conflict is sent again as it was",
    AcknowledgedBeforePersist "facts are acknowledged before the record has them",
    DeadlineReused "the rollback inherits the fence's time",
    PromotionBudgetReused "the promotion inherits the fence's time",
    PromotionIntentForgotten "the rollback forgets that a promotion was intended",
    UnfencedAfterPossiblePromotion "a promotion that may have happened is rolled back",
    HoldForgotten "an end that cannot be explained is not held",
    OthersClaimCleared "the claim of another actor is cleared",
    EpochNotCounted "the claim is taken without counting it",
    RevisionNotCounted "the record is written without counting it",
    RollbackSkipped "a run that fails after its fence leaves the source fenced",
    ReasonMixedUp "an end has a reason that means something else",
    ReleasedBeforeRecorded "the claim is released before the promotion is on the record",
    FailoverBackdated "the failover record is older than the promotion",
    PublishedEarly "clients are sent to the target before its promotion is recorded",
    DnsFailureHidden "a DNS record that was not changed counts as changed",
    PreparedOverlooked "a prepared transaction is overlooked",
    ClaimKeptWithoutPublisher "a claim is kept for as long as the publisher is away",
    ToldLossBelieved "a loss is believed because it was told, however long ago",
    GtidModeNotLookedAt "every server counts as one with gtid_mode=ON",
    LeaseWaitSkipped "an emergency does not wait for the old writer's lease",
    OwnDuration "the spec's duration is waited for, not the recorded one",
    SidecarOnWallClock "a sidecar counts on the wall clock",
    WaiterOnWallClock "the wait for a lease is counted on the wall clock",
    ReadAsProof "a read of the lease counts as a renewal",
    SidecarUnfences "a sidecar opens the server that it has fenced",
    ReceivedNotLookedAt "what a candidate has received and not applied is not looked at",
    RelayTakenForApplied "what a target has received counts as applied",
    PromiseNotOnDisk "a sidecar's promise is forgotten with its process",
    ConsentNotOnDisk "a sidecar's consent is forgotten with its process",
    ConsentWithoutRest "a consent says that no promise runs",
    ConsentNotAsked "no candidate is asked for its consent",
    SilentPeerPromises "a peer that does not answer has promised",
    GuardMissing "no guard is inside the servers",
    GuardLentTooLong "the guard's session may be idle for longer than the lease",
    FenceTakenForRead "a fence that was sent counts as read back",
    HungTakenForGone "a server that hangs counts as gone",
    LeaseUnconditioned "the lease is written without a condition",
    GrantNotSent "a target is opened without being given the lease",
    SourceTakenForFenced "the former holder counts as fenced, whatever it answers",
    OneFlagTakenForFence "a server counts as fenced as soon as super_read_only reads ON",
    CooldownWithoutWriter "a cooldown keeps a group without a writer",
    GuardHangsUnderBackup "the guard does not run while a backup keeps events waiting",
    FallsBackToAsync "commits go on after a while without their acknowledgements",
    OfflineModeLeftOn "the program that opens a server leaves its applications shut out",
    OpenedUnprotected "a target is opened before its commits wait for any acker",
    ClientsToldByFence "a fence lets commits go while their clients are connected",
    WritersToldByFence "a fence lets commits go while administrators still write",
    RestWaitedFor "a replica is stopped while its applier waits for the rest of a transaction",
    RestartedAckerHeard "what a restarted site has lost is neither asked for nor missed",
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
