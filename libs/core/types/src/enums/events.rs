//! Event reasons.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

vocabulary!(
    /// The reasons of Kubernetes Events (reference, "Events").
    EventReason {
        /// A request was accepted, or a deferred one resumed.
        PlannedFailoverStarted,
        /// The target is already the primary.
        PlannedFailoverSkipped,
        /// The request is waiting for the cooldown or a deployment hold to end.
        PlannedFailoverDeferred,
        /// The admission wait reason or its detail changed.
        PlannedFailoverAdmissionDelayed,
        /// The run was granted the claim.
        PlannedFailoverClaimGranted,
        /// The source is fenced, and its application sessions are being killed.
        PlannedFailoverDrainStarted,
        /// The target has applied all of the source's transactions.
        PlannedFailoverTargetCaughtUp,
        /// The planned failover succeeded.
        PlannedFailoverSucceeded,
        /// The request was rejected or ignored.
        PlannedFailoverRejected,
        /// The run started to roll back.
        PlannedFailoverRollbackStarted,
        /// The run failed after it recorded the intent to fence the source.
        PlannedFailoverFailed,
        /// The target was promoted, but the DNS record was not updated.
        PlannedFailoverDNSUpdateFailed,
        /// The run ended with the outcome `PromotedUnconfirmed`.
        PlannedFailoverPromotionConfirmationFailed,
        /// The run holds the claim, but no topology manager is running.
        PlannedFailoverStalledManagerAbsent,
        /// The status could not be written, so the run ended with a terminal marker annotation.
        PlannedFailoverStatusStalled,
        /// A run record written by an older version was rejected.
        PlannedFailoverLegacyRunRefused,
        /// The run needs manual recovery, and an automation hold is in effect.
        PlannedFailoverManualRecoveryRequired,
        /// An automation hold is still in effect.
        PlannedFailoverHoldPersisted,
        /// The acknowledgement named a different run, or there is no hold.
        PlannedFailoverHoldAcknowledgmentIgnored,
        /// The automation hold was acknowledged and cleared.
        PlannedFailoverHoldAcknowledged,
        /// A topology change or an administrator revoked a deployment hold.
        DeploymentLeaseRevoked,
        /// The owner of a claim did not renew it in time, so failovers and repairs no longer wait for it.
        ClaimExpired,
        /// A cache promotion is starting.
        DragonflyPromotionStarted,
        /// A cache was promoted to master.
        DragonflyPromotionSucceeded,
        /// A cache promotion could not be confirmed.
        DragonflyPromotionFailed,
        /// A cache promotion could not be started yet.
        DragonflyPromotionDeferred,
        /// The target cache was not ready before the fence, or did not reach the source's offset in time.
        DragonflySyncTimedOut,
        /// A cache master has failed or restarted, and sessions may be lost.
        DragonflySessionsLost,
        /// A second cache accepts writes and holds data, and is not attached automatically.
        DragonflyStaleMasterDetected,
        /// A cache was reconfigured as a replica of the current master.
        DragonflyOldSiteReconfigured,
        /// A Dragonfly replica has copied a restarted master, so it lacks `--break_replication_on_master_restart`.
        DragonflyReplicaUnprotected,
        /// A cache is not replicating from the master and has not rejoined. The message gives the fix.
        CacheNotRejoined,
        /// The primary is lost, and an emergency failover has started.
        EmergencyFailoverStarted,
        /// An emergency failover is waiting. The message gives the reason.
        EmergencyFailoverWaiting,
        /// An emergency failover ended without a promotion.
        EmergencyFailoverEnded,
        /// An emergency failover promoted a site.
        FailoverExecuted,
        /// A promotion left behind transactions that another server has or may have, or errant transactions were found
        /// on a site.
        DataLossDetected,
        /// A recovered site is replicating from the primary again.
        RecoveryComplete,
        /// More than one promotable site is writable. The message says which site is kept and why, or that the choice
        /// cannot be made automatically.
        SplitBrainDetected,
        /// A site was fenced because it must not accept writes. The message gives the reason.
        SiteFenced,
        /// A primary that was left read-only was made writable again.
        PrimaryReasserted,
        /// Every site responds, but none is writable. The message says what prevents making one writable.
        NoPrimaryDetected,
        /// No site responds.
        TotalLossDetected,
        /// The primary is alone, or semi-synchronous replication is not in effect on a replica. The message gives the site and the fix.
        SemiSyncDegraded,
        /// Semi-synchronous replication is active: every write is acknowledged by `spec.semiSync.waitCount` sites.
        SemiSyncInForce,
        /// A reclone request was accepted. The site's data is discarded and cloned from another site.
        RecloneRequested,
        /// A reclone request was rejected, and no data was discarded. The message shows how to correct the request.
        RecloneRejected,
        /// A site needs a reclone before it can replicate from the primary. The message gives the reason.
        RecloneNeeded,
        /// A reclone failed. The message gives the reason.
        RecloneFailed,
        /// Event Scheduler events have not run since the primary changed. The message lists them.
        EventsDisabled,
        /// A sidecar's certificate expires within 14 days. After it expires, an emergency failover cannot promote a
        /// site.
        SidecarCertificateEnds,
        /// A candidate's sidecar is unreachable or reports a missing prerequisite. The site cannot be promoted until
        /// that is fixed.
        SidecarNotReady,
        /// Sessions were killed because they blocked a fence, a promotion, or writes on the new primary. The message
        /// names the site, the reason and the sessions.
        SessionsKilled,
        /// A site's volume is filling up with binary logs that are still needed. The message says by what, and when they
        /// will be purged.
        BinaryLogsAtRisk,
        /// The primary has purged binary logs that an unreachable site needs. The message has the command for its reclone.
        NeededBinaryLogsPurged,
        /// The Secret has lost a key that a site's data is encrypted with. The server keeps running, but a new pod cannot start.
        EncryptionKeyMissing,
        /// A snapshot upgrade of the caches waits for a failover, an automation hold or a deployment hold.
        DragonflyUpgradeDeferred,
        /// A snapshot upgrade of the caches has taken the claim.
        DragonflyUpgradeStarted,
        /// The cache master has restarted with its data, and the other caches have been restarted.
        DragonflyUpgradeCompleted,
        /// A snapshot upgrade was abandoned. If the master had already stopped, a replica with its data replaces it.
        DragonflyUpgradeFailed,
        /// A site has become the head of a standby group.
        HeadChanged,
        /// The head replicates from the source.
        SourceFollowed,
        /// The head cannot replicate from the source. The message has the cause and the way out.
        SourceNotFollowed,
        /// A cutover has ended the group's time as a standby.
        CutoverSucceeded,
        /// A cutover was refused, withdrawn or timed out. The group is still a standby.
        CutoverFailed,
        /// The former source has committed transactions after the cutover. The message has their GTIDs.
        FormerSourceWritten,
    }
);

impl EventReason {
    /// Whether the Event's type is `Warning` rather than `Normal` (PF-OBS-04).
    pub const fn is_warning(self) -> bool {
        match self {
            Self::PlannedFailoverStarted
            | Self::PlannedFailoverSkipped
            | Self::PlannedFailoverDeferred
            | Self::PlannedFailoverAdmissionDelayed
            | Self::PlannedFailoverClaimGranted
            | Self::PlannedFailoverDrainStarted
            | Self::PlannedFailoverTargetCaughtUp
            | Self::PlannedFailoverSucceeded
            | Self::PlannedFailoverHoldAcknowledged
            | Self::DragonflyPromotionStarted
            | Self::DragonflyPromotionSucceeded
            | Self::DragonflyPromotionDeferred
            | Self::DragonflyOldSiteReconfigured
            | Self::EmergencyFailoverEnded
            | Self::RecoveryComplete
            | Self::PrimaryReasserted
            | Self::RecloneRequested
            | Self::SemiSyncInForce
            | Self::DragonflyUpgradeDeferred
            | Self::DragonflyUpgradeStarted
            | Self::DragonflyUpgradeCompleted
            | Self::HeadChanged
            | Self::SourceFollowed
            | Self::CutoverSucceeded => false,
            Self::PlannedFailoverRejected
            | Self::PlannedFailoverRollbackStarted
            | Self::PlannedFailoverFailed
            | Self::PlannedFailoverDNSUpdateFailed
            | Self::PlannedFailoverPromotionConfirmationFailed
            | Self::PlannedFailoverStalledManagerAbsent
            | Self::PlannedFailoverStatusStalled
            | Self::PlannedFailoverLegacyRunRefused
            | Self::PlannedFailoverManualRecoveryRequired
            | Self::PlannedFailoverHoldPersisted
            | Self::PlannedFailoverHoldAcknowledgmentIgnored
            | Self::DeploymentLeaseRevoked
            | Self::ClaimExpired
            | Self::DragonflyPromotionFailed
            | Self::DragonflySyncTimedOut
            | Self::DragonflySessionsLost
            | Self::DragonflyStaleMasterDetected
            | Self::DragonflyReplicaUnprotected
            | Self::CacheNotRejoined
            | Self::EmergencyFailoverStarted
            | Self::EmergencyFailoverWaiting
            | Self::FailoverExecuted
            | Self::DataLossDetected
            | Self::SplitBrainDetected
            | Self::SiteFenced
            | Self::SessionsKilled
            | Self::NoPrimaryDetected
            | Self::TotalLossDetected
            | Self::SemiSyncDegraded
            | Self::RecloneRejected
            | Self::RecloneNeeded
            | Self::RecloneFailed
            | Self::EventsDisabled
            | Self::SidecarCertificateEnds
            | Self::SidecarNotReady
            | Self::BinaryLogsAtRisk
            | Self::NeededBinaryLogsPurged
            | Self::EncryptionKeyMissing
            | Self::DragonflyUpgradeFailed
            | Self::SourceNotFollowed
            | Self::FormerSourceWritten
            | Self::CutoverFailed => true,
        }
    }
}
