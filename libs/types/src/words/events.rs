//! The reasons of Events.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

vocabulary!(
    /// The Kubernetes Events (reference, "Events").
    EventReason {
        /// A request was accepted, or a deferred one resumed.
        PlannedFailoverStarted,
        /// The target is the active primary already.
        PlannedFailoverSkipped,
        /// The request waits for a cooldown or a hold.
        PlannedFailoverDeferred,
        /// The admission wait reason or its detail changed.
        PlannedFailoverAdmissionDelayed,
        /// The claim was granted.
        PlannedFailoverClaimGranted,
        /// The source is fenced.
        PlannedFailoverDrainStarted,
        /// The target applied the fenced set.
        PlannedFailoverTargetCaughtUp,
        /// Succeeded.
        PlannedFailoverSucceeded,
        /// Refused or ignored.
        PlannedFailoverRejected,
        /// The run entered RollingBack.
        PlannedFailoverRollbackStarted,
        /// Failed after a fence intent.
        PlannedFailoverFailed,
        /// Promoted, but DNS did not update.
        PlannedFailoverDNSUpdateFailed,
        /// PromotedUnconfirmed.
        PlannedFailoverPromotionConfirmationFailed,
        /// No topology manager while the run holds the claim.
        PlannedFailoverStalledManagerAbsent,
        /// Ended with a terminal marker.
        PlannedFailoverStatusStalled,
        /// An older block was refused.
        PlannedFailoverLegacyRunRefused,
        /// Automation is held.
        PlannedFailoverManualRecoveryRequired,
        /// A hold still stands.
        PlannedFailoverHoldPersisted,
        /// The acknowledgement named another run or no hold.
        PlannedFailoverHoldAcknowledgmentIgnored,
        /// The hold was cleared.
        PlannedFailoverHoldAcknowledged,
        /// A topology change ended a deployment hold.
        DeploymentLeaseRevoked,
        /// A cache promotion is about to be asked for.
        DragonflyPromotionStarted,
        /// A cache took over.
        DragonflyPromotionSucceeded,
        /// A cache promotion is not confirmed.
        DragonflyPromotionFailed,
        /// A cache promotion could not be started yet.
        DragonflyPromotionDeferred,
        /// The target cache was not ready before the fence, or did not reach the source's offset in time.
        DragonflySyncTimedOut,
        /// A cache master has failed or restarted, and sessions may be lost.
        DragonflySessionsLost,
        /// A second cache accepts writes and holds data, and is not attached automatically.
        DragonflyStaleMasterDetected,
        /// A cache was made a replica of the leading one.
        DragonflyOldSiteReconfigured,
        /// A Dragonfly replica has copied a restarted master, so it lacks `--break_replication_on_master_restart`.
        DragonflyReplicaUnprotected,
        /// A cache does not follow the leading one and has not come back; the message says what to do about it.
        CacheNotRejoined,
        /// The primary is lost and its role is being moved.
        EmergencyFailoverStarted,
        /// An emergency failover waits; the message says for what.
        EmergencyFailoverWaiting,
        /// An emergency failover ended without a promotion.
        EmergencyFailoverEnded,
        /// An emergency failover promoted a site.
        FailoverExecuted,
        /// A promotion leaves transactions behind that another server has, or may have; or a site was found to hold some that the
        /// primary does not.
        DataLossDetected,
        /// A site that held back follows the primary again.
        RecoveryComplete,
        /// More than one promotable site takes writes; the message says which one is kept and why, or that nothing tells.
        SplitBrainDetected,
        /// A site was fenced because it must not take writes; the message says why.
        SiteFenced,
        /// A primary that was left read-only was made writable again.
        PrimaryReasserted,
        /// Every site answers and none takes writes; the message says what stands in the way of making one writable.
        NoPrimaryDetected,
        /// No site answers.
        TotalLossDetected,
        /// `spec.durability: SemiSync` is not what a site does; the message says which site and what is to be done.
        SemiSyncDegraded,
        /// Every write is acknowledged by as many sites as `spec.semiSync.waitCount` says.
        SemiSyncInForce,
        /// A site's data is thrown away and replaced by another site's, as was asked for.
        RecloneRequested,
        /// A reclone was asked for and is not carried out; the message says how to ask for it. Nothing was lost.
        RecloneRejected,
        /// A site can follow the primary only once its data is replaced; the message says why.
        RecloneNeeded,
        /// A reclone was given up; the message says why.
        RecloneFailed,
        /// Events of the event scheduler do not fire since the primary role moved; the message names them.
        EventsDisabled,
        /// The certificate by which a site's sidecar proves who it is ends within 14 days; once it has ended no emergency can promote a site.
        SidecarCertificateEnds,
        /// The sidecar of a candidate does not answer, or says what it lacks; its site cannot be promoted meanwhile.
        SidecarNotReady,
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
            | Self::SemiSyncInForce => false,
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
            | Self::NoPrimaryDetected
            | Self::TotalLossDetected
            | Self::SemiSyncDegraded
            | Self::RecloneRejected
            | Self::RecloneNeeded
            | Self::RecloneFailed
            | Self::EventsDisabled
            | Self::SidecarCertificateEnds
            | Self::SidecarNotReady => true,
        }
    }
}
