//! Runbook sections, so that a message about a problem can link to its procedure.

use crate::enums::EventReason;

/// A section of `k8s/runbook.md`. There is one for each alert, under the alert's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// No site is writable.
    GroupWithoutWriter,
    /// Two sites are writable.
    GroupWithTwoWriters,
    /// A planned failover needs manual intervention.
    FailoverNeedsHuman,
    /// An automation hold is in effect.
    AutomationHeld,
    /// A failover is stuck.
    FailoverStuck,
    /// The primary was lost and another site was promoted.
    FailedOver,
    /// A site's replication has stopped with an error.
    ReplicaStopped,
    /// A site lacks transactions that all other sites have purged.
    SiteNeedsReclone,
    /// A site has errant transactions.
    SiteHasParted,
    /// A sidecar is down, or reports a missing prerequisite.
    SidecarNotReady,
    /// A sidecar certificate is about to expire.
    CertificateEnds,
    /// A controller has no leader.
    WithoutLeader,
    /// A volume is filling up with binary logs that are still needed.
    BinaryLogsAtRisk,
    /// A standby does not replicate from its source.
    SourceNotFollowed,
    /// The source has accepted writes after the cutover.
    FormerSourceWritten,
}

impl Section {
    /// Every section.
    pub const ALL: [Self; 15] = [
        Self::GroupWithoutWriter,
        Self::GroupWithTwoWriters,
        Self::FailoverNeedsHuman,
        Self::AutomationHeld,
        Self::FailoverStuck,
        Self::FailedOver,
        Self::ReplicaStopped,
        Self::SiteNeedsReclone,
        Self::SiteHasParted,
        Self::SidecarNotReady,
        Self::CertificateEnds,
        Self::WithoutLeader,
        Self::BinaryLogsAtRisk,
        Self::SourceNotFollowed,
        Self::FormerSourceWritten,
    ];

    /// The link to the section, as used in the alerts.
    pub const fn link(self) -> &'static str {
        match self {
            Self::GroupWithoutWriter => "k8s/runbook.md#mysqlgroupwithoutwriter",
            Self::GroupWithTwoWriters => "k8s/runbook.md#mysqlgroupwithtwowriters",
            Self::FailoverNeedsHuman => "k8s/runbook.md#mysqlfailoverneedshuman",
            Self::AutomationHeld => "k8s/runbook.md#mysqlautomationheld",
            Self::FailoverStuck => "k8s/runbook.md#mysqlfailoverstuck",
            Self::FailedOver => "k8s/runbook.md#mysqlfailedover",
            Self::ReplicaStopped => "k8s/runbook.md#mysqlreplicastopped",
            Self::SiteNeedsReclone => "k8s/runbook.md#mysqlsiteneedsreclone",
            Self::SiteHasParted => "k8s/runbook.md#mysqlsitehasparted",
            Self::SidecarNotReady => "k8s/runbook.md#mysqlsidecarnotready",
            Self::CertificateEnds => "k8s/runbook.md#bloodravencertificateends",
            Self::WithoutLeader => "k8s/runbook.md#bloodravenwithoutleader",
            Self::BinaryLogsAtRisk => "k8s/runbook.md#mysqlbinarylogsatrisk",
            Self::SourceNotFollowed => "k8s/runbook.md#mysqlsourcenotfollowed",
            Self::FormerSourceWritten => "k8s/runbook.md#mysqlformersourcewritten",
        }
    }

    /// The section for a warning Event. `None` if no alert covers the state that the Event reports.
    pub const fn of_event(reason: EventReason) -> Option<Self> {
        match reason {
            EventReason::EmergencyFailoverWaiting | EventReason::NoPrimaryDetected | EventReason::TotalLossDetected => {
                Some(Self::GroupWithoutWriter)
            }
            EventReason::SplitBrainDetected => Some(Self::GroupWithTwoWriters),
            EventReason::PlannedFailoverFailed
            | EventReason::PlannedFailoverPromotionConfirmationFailed
            | EventReason::PlannedFailoverManualRecoveryRequired => Some(Self::FailoverNeedsHuman),
            EventReason::PlannedFailoverHoldPersisted => Some(Self::AutomationHeld),
            EventReason::PlannedFailoverStatusStalled => Some(Self::FailoverStuck),
            EventReason::FailoverExecuted => Some(Self::FailedOver),
            EventReason::DataLossDetected => Some(Self::SiteHasParted),
            EventReason::RecloneNeeded | EventReason::NeededBinaryLogsPurged => Some(Self::SiteNeedsReclone),
            EventReason::BinaryLogsAtRisk => Some(Self::BinaryLogsAtRisk),
            EventReason::SourceNotFollowed => Some(Self::SourceNotFollowed),
            EventReason::FormerSourceWritten => Some(Self::FormerSourceWritten),
            EventReason::SidecarNotReady => Some(Self::SidecarNotReady),
            EventReason::SidecarCertificateEnds => Some(Self::CertificateEnds),
            EventReason::PlannedFailoverStalledManagerAbsent => Some(Self::WithoutLeader),
            EventReason::PlannedFailoverStarted
            | EventReason::PlannedFailoverSkipped
            | EventReason::PlannedFailoverDeferred
            | EventReason::PlannedFailoverAdmissionDelayed
            | EventReason::PlannedFailoverClaimGranted
            | EventReason::PlannedFailoverDrainStarted
            | EventReason::PlannedFailoverTargetCaughtUp
            | EventReason::PlannedFailoverSucceeded
            | EventReason::PlannedFailoverRejected
            | EventReason::PlannedFailoverRollbackStarted
            | EventReason::PlannedFailoverDNSUpdateFailed
            | EventReason::PlannedFailoverLegacyRunRefused
            | EventReason::PlannedFailoverHoldAcknowledgmentIgnored
            | EventReason::PlannedFailoverHoldAcknowledged
            | EventReason::DeploymentLeaseRevoked
            | EventReason::ClaimExpired
            | EventReason::DragonflyPromotionStarted
            | EventReason::DragonflyPromotionSucceeded
            | EventReason::DragonflyPromotionFailed
            | EventReason::DragonflyPromotionDeferred
            | EventReason::DragonflySyncTimedOut
            | EventReason::DragonflySessionsLost
            | EventReason::DragonflyStaleMasterDetected
            | EventReason::DragonflyOldSiteReconfigured
            | EventReason::DragonflyReplicaUnprotected
            | EventReason::CacheNotRejoined
            | EventReason::EmergencyFailoverStarted
            | EventReason::EmergencyFailoverEnded
            | EventReason::RecoveryComplete
            | EventReason::SiteFenced
            | EventReason::SessionsKilled
            | EventReason::PrimaryReasserted
            | EventReason::SemiSyncDegraded
            | EventReason::SemiSyncInForce
            | EventReason::RecloneRequested
            | EventReason::RecloneRejected
            | EventReason::RecloneFailed
            | EventReason::EventsDisabled
            | EventReason::DragonflyUpgradeDeferred
            | EventReason::DragonflyUpgradeStarted
            | EventReason::DragonflyUpgradeCompleted
            | EventReason::HeadChanged
            | EventReason::SourceFollowed
            | EventReason::CutoverSucceeded
            | EventReason::EncryptionKeyMissing
            | EventReason::DragonflyUpgradeFailed
            | EventReason::CutoverFailed => None,
        }
    }
}

impl EventReason {
    /// The link to the runbook's section for a warning. `None` if no alert covers the state that the Event reports.
    pub fn runbook_link(self) -> Option<&'static str> {
        Section::of_event(self).map(Section::link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each link points to a runbook heading, and only warning Events have a link.
    #[test]
    fn links_lead_to_headings() {
        let runbook = include_str!("../../../../k8s/runbook.md");
        let headings: Vec<String> = runbook
            .lines()
            .filter_map(|line| line.strip_prefix("## "))
            .map(|heading| format!("k8s/runbook.md#{}", heading.to_lowercase()))
            .collect();
        for section in Section::ALL {
            assert!(headings.iter().any(|link| link == section.link()), "{section:?}");
        }
        for reason in EventReason::ALL {
            let is_valid = |link: &str| reason.is_warning() && headings.iter().any(|heading| heading == link);
            assert!(reason.runbook_link().is_none_or(is_valid), "{reason}");
        }
    }
}
