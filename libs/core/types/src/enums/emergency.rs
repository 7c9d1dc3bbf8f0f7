//! Enums that describe an emergency failover.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

vocabulary!(
    /// The phase of an emergency failover (`status.emergency.phase`).
    EmergencyPhase {
        /// The primary is lost, but the failover is blocked. The run does not hold the claim.
        Detected,
        /// The run holds the claim and is revoking the old primary's write lease.
        Revoking,
        /// The write lease is revoked. The run is waiting for proof that the old primary has stopped accepting writes.
        WaitingForLease,
        /// The old primary has stopped accepting writes. The run is probing the candidates.
        Surveying,
        /// The target is applying its relay log.
        DrainingRelay,
        /// The intent to promote the target is recorded, and the promotion is in progress.
        Promoting,
        /// The promotion is confirmed and recorded. The new primary is being published.
        Publishing,
        /// The run has ended. See the outcome.
        Ended,
    }
);

impl EmergencyPhase {
    /// Whether the run has ended.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Ended => true,
            Self::Detected
            | Self::Revoking
            | Self::WaitingForLease
            | Self::Surveying
            | Self::DrainingRelay
            | Self::Promoting
            | Self::Publishing => false,
        }
    }

    /// Whether a run in this phase holds the claim.
    pub const fn needs_claim(self) -> bool {
        match self {
            Self::Revoking | Self::WaitingForLease | Self::Surveying | Self::DrainingRelay | Self::Promoting => true,
            Self::Detected | Self::Publishing | Self::Ended => false,
        }
    }
}

vocabulary!(
    /// The cause of an emergency failover (`status.emergency.cause`).
    EmergencyCause {
        /// The primary has not responded for the debounce period.
        PrimaryUnreachable,
        /// The primary's sidecar released the write lease, and the server does not respond.
        PrimaryGone,
        /// The promoted site was lost before the promotion could be confirmed.
        PromotedSiteLost,
        /// No site is writable. The primary responds, but is read-only and cannot simply be made writable again.
        NoWriter,
    }
);

vocabulary!(
    /// Why an emergency failover is waiting (`status.emergency.waitReason`).
    EmergencyWaitReason {
        /// An automation hold is in effect.
        AutomationHeld,
        /// A planned failover holds the claim and must finish or yield first.
        PlannedFailoverInProgress,
        /// Another operation holds the claim.
        ClaimHeld,
        /// The failover cooldown is active, and there is no proof that the old primary has stopped.
        CooldownActive,
        /// The durable failover record cannot be read.
        InvalidFailoverState,
        /// The write lease could not be read or revoked, or does not exist.
        LeaseUnreachable,
        /// The write lease is revoked but has not expired yet.
        LeaseNotEnded,
        /// No candidate responds.
        NoCandidate,
        /// No reachable candidate has a sidecar that consents to the new lease epoch.
        ConsentMissing,
        /// Every possible promotion loses data that an administrator has to accept: the candidates have diverged, lack
        /// data, or are further behind than `spec.replication.maxDataLossSeconds`.
        IncomparableCandidates,
        /// A site is writable.
        SiteWritable,
        /// A candidate's relay log cannot be applied, and its transactions would be lost.
        RelayNotApplied,
        /// Unless `spec.durability` is `Async`: unreachable sites may hold the only copy of acknowledged writes, or too
        /// few sites are left to acknowledge the commits of a new primary.
        AckersSilent,
        /// A GTID set could not be parsed.
        InvalidGTID,
        /// The target has changed since the candidates were probed.
        TargetChanged,
        /// The target does not respond.
        TargetUnreachable,
        /// The write lease could not be granted to the target.
        LeaseNotGranted,
        /// The promotion statements failed, or their effect could not be verified.
        PromotionUnconfirmed,
    }
);

vocabulary!(
    /// Why an emergency failover cannot promote a site (`status.emergency.candidates[].reason`).
    Unpromotable {
        /// The site is not a PrimaryCandidate, or a problem in `status.sites[].problems` disqualifies it.
        Role,
        /// The site does not respond.
        Silent,
        /// The site is writable.
        Writable,
        /// The site's sidecar has not consented to the new lease epoch.
        ConsentMissing,
        /// The site's sidecar promised the old primary not to take over, and the promise has not expired.
        PromiseRunning,
        /// The site's GTID sets cannot be parsed.
        InvalidGTID,
        /// The site's relay log cannot be applied.
        RelayNotApplied,
        /// A reclone discarded the site's data and has not completed. Or the site has diverged or is incomplete, and
        /// an administrator has to accept the missing data.
        Recloning,
        /// Another candidate has all of this site's transactions, and has either more transactions or a higher
        /// priority.
        LessPreferred,
    }
);

vocabulary!(
    /// The outcome of an emergency failover (`status.emergency.result.outcome`).
    EmergencyOutcome {
        /// The target was promoted, and the promotion was confirmed, recorded and published.
        Promoted,
        /// Nothing was changed: the primary recovered, or another site is already the primary.
        NotNeeded,
        /// A planned failover or another operation took over before anything was changed.
        Superseded,
        /// A site is writable even though the write lease was revoked. Split-brain resolution takes over.
        SiteWritable,
    }
);

impl EmergencyOutcome {
    /// The metric label: the outcome in kebab case.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Promoted => "promoted",
            Self::NotNeeded => "not-needed",
            Self::Superseded => "superseded",
            Self::SiteWritable => "site-writable",
        }
    }
}
