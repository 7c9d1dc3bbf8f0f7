//! The enums of the API: roles, phases, outcomes, reasons, warnings and Event reasons.
//!
//! Each variant serialises as its name, so a misspelt reason does not compile.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Declares an enum whose variant names are its API values. Each variant's doc comment is its user-facing description,
/// so a variant without one does not compile.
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

            /// The value used in the API.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant)),+
                }
            }

            /// The user-facing description.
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

pub(crate) use vocabulary;

mod emergency;
mod ends;
mod events;
mod settings;
mod topology;
pub(crate) mod unknown;

pub use emergency::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, Unpromotable};
pub use events::EventReason;
pub use settings::{Durability, OnCooldown, OnSyncTimeout, StepState, TsigAlgorithm};
pub use topology::{ConvergenceReason, ConvergenceState, DivergentTail, ReclonePhase, RecoveryState, SiteState};

vocabulary!(
    /// The role of a site (`spec.sites[].role`).
    SiteRole {
        /// Can be promoted to primary.
        PrimaryCandidate,
        /// A replica for disaster recovery. It is never promoted, and must be reachable and read-only before a
        /// promotion.
        DisasterRecovery,
        /// A replica that serves reads. It is never promoted, and need not be reachable for a promotion.
        ReadOnly,
    }
);

impl SiteRole {
    /// Whether a planned failover requires a site with this role to be reachable and read-only (reference, "Strict by
    /// design").
    pub const fn must_answer(self) -> bool {
        match self {
            Self::PrimaryCandidate | Self::DisasterRecovery => true,
            Self::ReadOnly => false,
        }
    }

    /// Whether a site with this role may acknowledge the primary's commits (`spec.durability`). Read replicas may not.
    pub const fn may_acknowledge(self) -> bool {
        match self {
            Self::PrimaryCandidate | Self::DisasterRecovery => true,
            Self::ReadOnly => false,
        }
    }
}

vocabulary!(
    /// The phase of a planned failover (`status.plannedFailover.phase`).
    Phase {
        /// The request has a run ID and does not hold the claim yet.
        Admitting,
        /// The request is waiting for the cooldown or a deployment hold to end. It does not hold the claim.
        Deferred,
        /// The run holds the claim and has recorded the intent to fence the source.
        Fencing,
        /// The fence is verified. Application sessions on the source are being killed.
        Draining,
        /// The target is applying the source's remaining transactions.
        WaitingForLag,
        /// The target cache is catching up to the source cache's replication offset.
        WaitingForDragonflySync,
        /// The target cache is being promoted.
        PromotingDragonfly,
        /// The intent to promote the target is recorded, and the promotion is in progress.
        Promoting,
        /// The promotion is confirmed, recorded and published, and the claim is released.
        Publishing,
        /// Nothing was written to the target. The source is being made writable again.
        RollingBack,
        /// The run succeeded.
        Succeeded,
        /// The run failed. The outcome gives the resulting state of the group.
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

    /// Whether a run in this phase needs the claim (PF-CLM-01). The confirmed annotation releases it earlier.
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
    /// The state in which a planned failover left the group (`result.outcome`).
    Outcome {
        /// The target was promoted, and the promotion was confirmed, recorded and published.
        Succeeded,
        /// The run did not change any site.
        NotStarted,
        /// The source is writable again and nothing was written to the target.
        RolledBack,
        /// Nothing was written to the target and the source stays read-only.
        SourceLeftFenced,
        /// The target may be writable, but the promotion could not be confirmed.
        PromotedUnconfirmed,
        /// A site may have accepted writes, and the run cannot explain the state that it found. An automation hold is
        /// in effect.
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
        /// The annotation's value could not be parsed, or an override was out of range.
        InvalidAnnotation,
        /// A site is not in `spec.sites`.
        UnknownSite,
        /// The target is not a PrimaryCandidate.
        TargetNotPromotable,
        /// The target is already the active site.
        AlreadyActive,
        /// The target is not a healthy read-only replica, or its cache cannot take over and `onSyncTimeout` is `Fail`.
        TargetUnhealthy,
        /// A keyring rotation is in progress on the target.
        KeyringRotation,
        /// The cooldown after the last failover has not ended.
        CooldownActive,
        /// An ordered update, a restore or a deployment hold blocks the failover.
        ConcurrentOperation,
        /// The durable failover record cannot be read.
        InvalidFailoverState,
        /// The request was canceled before the run took the claim.
        Canceled,
        /// The active site is not the one that the request expected (X-CAS-01).
        UnexpectedActiveSite,
        /// The target has errant transactions that the source does not have.
        DivergentTarget,
        /// An automation hold is in effect.
        ManualRecoveryPending,
        /// The claim was not granted before the admission deadline.
        AdmissionTimeout,
        /// The run lost its authority over the source, for example because another failover was recorded.
        AuthorityChanged,
        /// The run record was written by an older version.
        LegacyRunRefused,
        /// The fence could not be applied and verified in time.
        FenceFailed,
        /// The source did not respond.
        SourceLost,
        /// The source's fence was lifted before the promotion.
        SourceUnfenced,
        /// The target did not respond.
        TargetLost,
        /// Another site was found to be writable.
        ForeignWritable,
        /// A PrimaryCandidate or DisasterRecovery site did not respond.
        PeerUnreadable,
        /// The target did not apply the source's transactions within `maxLagWait`.
        LagTimeout,
        /// The fenced source's GTID set could not be parsed.
        InvalidGTID,
        /// The target cache did not reach the source cache's replication offset in time.
        DragonflySyncTimeout,
        /// The cache takeover was not confirmed.
        DragonflyPromotionFailed,
        /// The target's identity or state differs from the one recorded with the promotion intent.
        TargetChanged,
        /// The promotion statements kept failing before anything was written.
        PromotionAborted,
        /// A statement that makes the target writable may have been sent, and its result could not be confirmed.
        PromotionUnconfirmed,
        /// No topology manager was running for the group.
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
    /// A warning attached to an outcome (`result.warnings`).
    Warning {
        /// The target was promoted, but the DNS record was not updated.
        DNSUpdateFailed,
        /// The cache failed over, but MySQL did not.
        DragonflySessionsLost,
        /// A rollback could not restart replication on the target.
        TargetReplicationNotRestored,
        /// A site did not respond at a step that tolerates this.
        UnreachablePeers,
        /// The source is read-only, but the run cannot prove that it applied the fence.
        FenceNotAttributable,
        /// The status could not be written, so the run ended with a terminal marker annotation.
        StatusStalled,
        /// The source's server UUID changed during the run.
        SourceReplaced,
        /// The run could not verify that the target is back at `super_read_only=ON`.
        TargetSuperReadOnlyNotRestored,
        /// Sessions that blocked the fence for longer than `fenceGrace` were killed (X-FEN-01).
        FenceBlockersEnded,
        /// Event Scheduler events remain disabled on the new primary (report B75).
        EventsDisabled,
        /// A replica needs transactions that the new primary has purged (report B74).
        FollowersNeedReclone,
    }
);

vocabulary!(
    /// Why a request is waiting in admission (`admission.waitReason`).
    WaitReason {
        /// No topology manager responds for the group.
        ManagerAbsent,
        /// The topology manager has not completed a poll.
        ManagerNotReady,
        /// The topology manager is being replaced.
        ManagerRetiring,
        /// A replaced topology manager is still changing the sites.
        PredecessorBusy,
        /// The group does not have a single, settled writable primary.
        AuthorityUnsettled,
        /// A PrimaryCandidate or DisasterRecovery site did not respond.
        PeerUnreadable,
        /// The target is not ready to be promoted.
        TargetNotReady,
        /// The target's replication lag is too high to fence the source (X-LAG-01).
        TargetLagging,
        /// A session or lock on the source would block the fence (X-PRE-01, report B16).
        FenceWouldBlock,
        /// A preflight check of the servers, the MySQL accounts or the controllers' RBAC permissions failed (X-PRE-01).
        PreflightFailed,
        /// A controller that the run needs does not respond, so fencing the source would only cause a write outage.
        ExecutorAbsent,
        /// An emergency failover is in progress.
        PromotionInFlight,
        /// An ordered update is in progress.
        UpdateInFlight,
        /// A restore is in progress.
        RestoreInFlight,
        /// A bootstrap is in progress.
        BootstrapInFlight,
        /// A recovery or convergence step is running.
        RecoveryInFlight,
        /// A keyring rotation of the target is being admitted.
        KeyringRotation,
        /// A cache snapshot upgrade is in progress.
        DragonflyUpgradeInFlight,
        /// Another run holds the claim.
        ClaimHeld,
        /// Reserved.
        StatusUnsettled,
    }
);

vocabulary!(
    /// The preflight checks of a planned failover (X-PRE-01, X-DRY-01).
    Check {
        /// Validation of the request against the group's spec and status.
        Request,
        /// The probes that precede the claim.
        Claim,
        /// The target's replication lag (X-LAG-01).
        TargetLagging,
        /// Long-running write statements (report B16).
        FenceWouldBlock,
        /// Commits that are waiting for a semi-synchronous acknowledgement (report B19).
        FenceBlockedSemiSync,
        /// Backup locks (report B24).
        BackupLockHeld,
        /// Table locks.
        TableLockHeld,
        /// Long-running transactions, whose COMMIT fails after the fence.
        LongTransaction,
        /// Prepared XA transactions (report B25).
        PreparedTransactions,
        /// Semi-sync replication without enough replicas to acknowledge (report B19).
        SemiSyncAckMissing,
        /// The target cannot be a replication source: its binary log is disabled or omits replicated transactions
        /// (report B74).
        BinaryLogUnusable,
        /// Replicas that need transactions which the target has purged (report B74).
        FollowersNeedReclone,
        /// Event Scheduler events that would remain disabled (report B75).
        EventsDisabled,
        /// MySQL privileges that the controllers' account lacks.
        PrivilegeMissing,
        /// The replication account cannot log in (report B71), or the old primary would replicate over a less secure
        /// connection than the replicas use now.
        ReplicationLoginFails,
        /// RBAC permissions that a controller lacks (report B62).
        ApiRightMissing,
        /// A controller that does not respond on the message bus, or whose requests to the API server fail.
        ProgramSilent,
        /// A check could not be performed because its data is not visible.
        NotVisible,
    }
);

vocabulary!(
    /// The effect of a preflight finding on a run.
    Severity {
        /// The finding prevents the run from starting.
        Blocks,
        /// The finding is reported, and the run continues.
        Warns,
    }
);

vocabulary!(
    /// Why a request is deferred (`admission.deferReason`).
    DeferReason {
        /// The cooldown after the last failover has not ended.
        CooldownActive,
        /// A deployment hold is in effect.
        DeploymentHold,
    }
);

vocabulary!(
    /// Why the group is not stable enough for a deployment (PF-OBS-07).
    UnstableReason {
        /// A planned failover is in progress.
        PlannedFailover,
        /// An automation hold is in effect.
        AutomaticFailoverHeld,
        /// Another operation holds the claim.
        ClaimHeld,
        /// There is no single writable primary, or a failover has not been published yet.
        AuthorityUnsettled,
    }
);
