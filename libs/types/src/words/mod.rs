//! The closed vocabularies of the interface: roles, phases, outcomes, reasons, warnings, events.
//!
//! Each is an enum whose variants serialise as their names, so that a misspelt reason does not compile.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Declares an enum whose variants are their own spelling on every interface, and whose documentation is what users read
/// about them: a variant without a line of it does not compile.
macro_rules! vocabulary {
    ($(#[$doc:meta])* $name:ident { $($(#[doc = $meaning:literal])+ $variant:ident),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum $name {
            $($(#[doc = $meaning])+ $variant),+
        }

        impl $name {
            /// Every value, in the order of `k8s/reference.md`.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The spelling on the interface.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant)),+
                }
            }

            /// What it means, for users.
            pub fn meaning(self) -> &'static str {
                let text = match self {
                    $(Self::$variant => concat!($($meaning),+)),+
                };
                text.trim()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

mod emergency;
mod ends;
mod events;
mod settings;
mod topology;

pub use emergency::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, Unpromotable};
pub use events::EventReason;
pub use settings::{Durability, OnCooldown, OnSyncTimeout, StepState, TsigAlgorithm};
pub use topology::{ConvergenceReason, ConvergenceState, DivergentTail, ReclonePhase, RecoveryState, SiteState};

vocabulary!(
    /// What a site is for (`spec.sites[].role`).
    SiteRole {
        /// May be promoted.
        PrimaryCandidate,
        /// Holds a copy for disasters; never promoted, must answer read-only before a promotion.
        DisasterRecovery,
        /// Serves reads; never promoted and not needed to answer.
        ReadOnly,
    }
);

impl SiteRole {
    /// Whether a planned run needs a live read-only answer of such a site (reference, "Strict by design").
    pub const fn must_answer(self) -> bool {
        match self {
            Self::PrimaryCandidate | Self::DisasterRecovery => true,
            Self::ReadOnly => false,
        }
    }

    /// Whether such a site may acknowledge the primary's commits (`spec.durability`): one that keeps a copy, not one for reads.
    pub const fn may_acknowledge(self) -> bool {
        match self {
            Self::PrimaryCandidate | Self::DisasterRecovery => true,
            Self::ReadOnly => false,
        }
    }
}

vocabulary!(
    /// Where a run stands (`status.plannedFailover.phase`).
    Phase {
        /// The request has an id and owns nothing yet.
        Admitting,
        /// The request waits for a cooldown or a deployment hold and owns nothing.
        Deferred,
        /// The claim is granted and the intent to fence the source is durable.
        Fencing,
        /// The fence is proven; application sessions are being ended.
        Draining,
        /// The target is applying the fenced set.
        WaitingForLag,
        /// The target cache is reaching the source cache's offset.
        WaitingForDragonflySync,
        /// The target cache is being promoted.
        PromotingDragonfly,
        /// The intent to promote the target is durable.
        Promoting,
        /// The promotion is confirmed, recorded and published; the claim is released.
        Publishing,
        /// Nothing was written to the target; the source is being made writable again.
        RollingBack,
        /// Ended well.
        Succeeded,
        /// Ended otherwise; the outcome says in what state the group was left.
        Failed,
    }
);

impl Phase {
    /// Whether the run has ended.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Succeeded | Self::Failed => true,
            Self::Admitting
            | Self::Deferred
            | Self::Fencing
            | Self::Draining
            | Self::WaitingForLag
            | Self::WaitingForDragonflySync
            | Self::PromotingDragonfly
            | Self::Promoting
            | Self::Publishing
            | Self::RollingBack => false,
        }
    }

    /// Whether a run of this phase needs the claim (PF-CLM-01); the confirmed annotation ends that earlier.
    pub const fn needs_claim(self) -> bool {
        match self {
            Self::Fencing
            | Self::Draining
            | Self::WaitingForLag
            | Self::WaitingForDragonflySync
            | Self::PromotingDragonfly
            | Self::Promoting
            | Self::RollingBack => true,
            Self::Admitting | Self::Deferred | Self::Publishing | Self::Succeeded | Self::Failed => false,
        }
    }
}

vocabulary!(
    /// What the group was left in (`result.outcome`).
    Outcome {
        /// Promoted, confirmed, recorded and published.
        Succeeded,
        /// Nothing was sent to any site.
        NotStarted,
        /// The source is writable again and nothing was written to the target.
        RolledBack,
        /// Nothing was written to the target and the source stays read-only.
        SourceLeftFenced,
        /// The target may be writable and could not be confirmed.
        PromotedUnconfirmed,
        /// A write is possible and the result cannot be explained; automation is held.
        ManualRecoveryRequired,
    }
);

impl Outcome {
    /// The metric label: the outcome in kebab case (PF-OBS-03).
    pub const fn label(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::NotStarted => "not-started",
            Self::RolledBack => "rolled-back",
            Self::SourceLeftFenced => "source-left-fenced",
            Self::PromotedUnconfirmed => "promoted-unconfirmed",
            Self::ManualRecoveryRequired => "manual-recovery-required",
        }
    }
}

vocabulary!(
    /// Why a run ended (`result.reason`) or rolls back (`rollback.reason`).
    Reason {
        /// The annotation's value could not be read, or an override was out of range.
        InvalidAnnotation,
        /// A site is not in `spec.sites`.
        UnknownSite,
        /// The target is no PrimaryCandidate.
        TargetNotPromotable,
        /// The target is the active site.
        AlreadyActive,
        /// The target is no healthy read-only replica, or its cache cannot take over and `onSyncTimeout` is `Fail`.
        TargetUnhealthy,
        /// The target is in a keyring rotation.
        KeyringRotation,
        /// A failover was recorded within the cooldown.
        CooldownActive,
        /// An ordered update, a restore or a deployment hold owns the sites.
        ConcurrentOperation,
        /// The durable failover record cannot be read.
        InvalidFailoverState,
        /// The request was withdrawn before the run owned anything.
        Canceled,
        /// The active site is another than the request expected (X-CAS-01).
        UnexpectedActiveSite,
        /// The target holds transactions that the source does not.
        DivergentTarget,
        /// An automation hold stands.
        ManualRecoveryPending,
        /// The claim was not granted within the admission deadline.
        AdmissionTimeout,
        /// Authority over the source moved.
        AuthorityChanged,
        /// The block was written by something older.
        LegacyRunRefused,
        /// The fence could not be applied and proven in time.
        FenceFailed,
        /// The source did not answer.
        SourceLost,
        /// The source's fence disappeared before the promotion.
        SourceUnfenced,
        /// The target did not answer.
        TargetLost,
        /// Another site answered writable.
        ForeignWritable,
        /// A site that must answer did not.
        PeerUnreadable,
        /// The target did not apply the fenced set in time.
        LagTimeout,
        /// The fenced set could not be parsed.
        InvalidGTID,
        /// The cache did not reach the source's offset in time.
        DragonflySyncTimeout,
        /// The cache takeover was not confirmed.
        DragonflyPromotionFailed,
        /// The target is not the server, or not in the state, that the intent recorded.
        TargetChanged,
        /// The promotion statements kept failing before anything was written.
        PromotionAborted,
        /// A write may have been sent and could not be confirmed.
        PromotionUnconfirmed,
        /// No topology manager ran for the group.
        ManagerUnavailable,
        /// Status writes kept failing.
        StatusStalled,
        /// The promotion failed in a way that the run cannot explain.
        ExecuteFailed,
        /// The run's own records contradict each other.
        InternalError,
    }
);

vocabulary!(
    /// What qualifies an outcome (`result.warnings`).
    Warning {
        /// Promoted, but the DNS record was not updated.
        DNSUpdateFailed,
        /// The cache moved and MySQL did not.
        DragonflySessionsLost,
        /// A rollback left the target without a running channel.
        TargetReplicationNotRestored,
        /// A peer did not answer where that is allowed.
        UnreachablePeers,
        /// The source is read-only and the fence is not provably the run's.
        FenceNotAttributable,
        /// Ended with a terminal marker.
        StatusStalled,
        /// The source's server UUID changed during the run.
        SourceReplaced,
        /// The target could not be verified back at `super_read_only=ON`.
        TargetSuperReadOnlyNotRestored,
        /// Sessions that held the fence up past its grace were ended (X-FEN-01).
        FenceBlockersEnded,
        /// Events stay disabled on the new primary (report B75).
        EventsDisabled,
        /// A follower needs transactions that the new primary has purged (report B74).
        FollowersNeedReclone,
    }
);

vocabulary!(
    /// Why a request waits in admission (`admission.waitReason`).
    WaitReason {
        /// No topology manager answers for the group.
        ManagerAbsent,
        /// The topology manager has not completed a poll.
        ManagerNotReady,
        /// The topology manager is being replaced.
        ManagerRetiring,
        /// A replaced topology manager is still changing the sites.
        PredecessorBusy,
        /// No unique writable primary is settled.
        AuthorityUnsettled,
        /// A site that must answer did not.
        PeerUnreadable,
        /// The target cannot take over yet.
        TargetNotReady,
        /// The target is too far behind to fence the source for it (X-LAG-01).
        TargetLagging,
        /// Something would block the fence (X-PRE-01, report B16).
        FenceWouldBlock,
        /// A pre-check of the servers, their accounts or the binaries' rights fails (X-PRE-01).
        PreflightFailed,
        /// A binary that the run needs gives no sign of life, so that a fence would stand for nothing.
        ExecutorAbsent,
        /// An emergency promotion holds the sites.
        PromotionInFlight,
        /// An ordered update holds the sites.
        UpdateInFlight,
        /// A restore holds the sites.
        RestoreInFlight,
        /// A bootstrap holds the sites.
        BootstrapInFlight,
        /// A recovery or convergence step is running.
        RecoveryInFlight,
        /// A keyring rotation of the target is being admitted.
        KeyringRotation,
        /// A cache snapshot upgrade is in flight.
        DragonflyUpgradeInFlight,
        /// Another run holds the claim.
        ClaimHeld,
        /// Reserved.
        StatusUnsettled,
    }
);

vocabulary!(
    /// What the pre-checks of a planned failover look at (X-PRE-01, X-DRY-01).
    Check {
        /// What the object itself says of the request.
        Request,
        /// What the claim's probes say.
        Claim,
        /// How far the target is behind (X-LAG-01).
        TargetLagging,
        /// Statements that write for long (report B16).
        FenceWouldBlock,
        /// Commits that wait for an acknowledgement (report B19).
        FenceBlockedSemiSync,
        /// Locks of backups (report B24).
        BackupLockHeld,
        /// Locks on tables.
        TableLockHeld,
        /// Transactions that are open for long: the fence makes their COMMIT fail.
        LongTransaction,
        /// XA transactions that are prepared (report B25).
        PreparedTransactions,
        /// Semi-sync replication without enough replicas to acknowledge (report B19).
        SemiSyncAckMissing,
        /// The target could not be a source: its binary log is off or leaves out what it applies (report B74).
        BinaryLogUnusable,
        /// Followers that need transactions which the target has purged (report B74).
        FollowersNeedReclone,
        /// Events that would stay disabled (report B75).
        EventsDisabled,
        /// Privileges that the controllers' account lacks.
        PrivilegeMissing,
        /// The replication account cannot log in (report B71), or the old primary would follow with a connection that is protected less than
        /// the followers' are now.
        ReplicationLoginFails,
        /// Rights that a binary lacks at the API server (report B62).
        ApiRightMissing,
        /// A binary that does not answer on the bus.
        ProgramSilent,
        /// Something cannot be seen, so that nothing can be said of it.
        NotVisible,
    }
);

vocabulary!(
    /// What a finding means for a run.
    Severity {
        /// It keeps a run from starting.
        Blocks,
        /// It is named, and the run goes on.
        Warns,
    }
);

vocabulary!(
    /// Why a request is deferred (`admission.deferReason`).
    DeferReason {
        /// A failover was recorded within the cooldown.
        CooldownActive,
        /// A deployment holds the group.
        DeploymentHold,
    }
);

vocabulary!(
    /// Why a deployment finds the group unstable (PF-OBS-07).
    UnstableReason {
        /// A planned failover is in flight.
        PlannedFailover,
        /// An automation hold stands.
        AutomaticFailoverHeld,
        /// Another actor holds the claim.
        ClaimHeld,
        /// No site is the unique writable primary, or a failover is not published yet.
        AuthorityUnsettled,
    }
);
