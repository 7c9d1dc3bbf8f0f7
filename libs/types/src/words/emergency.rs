//! Words about an emergency failover.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

vocabulary!(
    /// Where an emergency failover stands (`status.emergency.phase`).
    EmergencyPhase {
        /// The primary is lost and something stands in the way; the run owns nothing.
        Detected,
        /// The claim is taken; the old primary's lease is being revoked.
        Revoking,
        /// The lease is revoked; nothing proves yet that the old writer has stopped.
        WaitingForLease,
        /// The old writer has stopped; the candidates are looked at.
        Surveying,
        /// The target applies what it has received.
        DrainingRelay,
        /// The intent to promote the target is durable.
        Promoting,
        /// The promotion is confirmed and recorded; it is being published.
        Publishing,
        /// Ended; the outcome says how.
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

    /// Whether a run of this phase holds the claim.
    pub const fn needs_claim(self) -> bool {
        match self {
            Self::Revoking | Self::WaitingForLease | Self::Surveying | Self::DrainingRelay | Self::Promoting => true,
            Self::Detected | Self::Publishing | Self::Ended => false,
        }
    }
}

vocabulary!(
    /// Why an emergency began (`status.emergency.cause`).
    EmergencyCause {
        /// The primary has not answered for the debounce.
        PrimaryUnreachable,
        /// The primary's sidecar released the lease and the server does not answer.
        PrimaryGone,
        /// The site that was promoted was lost before that could be confirmed.
        PromotedSiteLost,
        /// No site takes writes, and the primary answers read-only and cannot just be opened again.
        NoWriter,
    }
);

vocabulary!(
    /// Why an emergency does not go on (`status.emergency.waitReason`).
    EmergencyWaitReason {
        /// An automation hold stands.
        AutomationHeld,
        /// A planned failover holds the claim and decides first.
        PlannedFailoverInProgress,
        /// Another actor holds the claim.
        ClaimHeld,
        /// A failover was recorded within the cooldown and the old primary is not proven stopped.
        CooldownActive,
        /// The durable failover record cannot be read.
        InvalidFailoverState,
        /// The lease could not be read or revoked, or does not exist.
        LeaseUnreachable,
        /// The lease is revoked and its recorded duration has not passed.
        LeaseNotEnded,
        /// No candidate answers.
        NoCandidate,
        /// No candidate that answers has a sidecar that consents to the new epoch.
        ConsentMissing,
        /// Every possible promotion loses data that an administrator has to accept: the candidates have diverged, lack data, or are further
/// behind than `spec.replication.maxDataLossSeconds`.
        IncomparableCandidates,
        /// A site takes writes.
        SiteWritable,
        /// What a candidate has received cannot be applied, and would be lost.
        RelayNotApplied,
        /// With `spec.durability: SemiSync`, unreachable sites may hold the only copy of acknowledged writes, or too few sites are left to
/// acknowledge the commits of a new primary.
        AckersSilent,
        /// A set could not be parsed.
        InvalidGTID,
        /// The target is not what the survey saw.
        TargetChanged,
        /// The target does not answer.
        TargetUnreachable,
        /// The lease could not be given to the target.
        LeaseNotGranted,
        /// The statements failed, or could not be read back.
        PromotionUnconfirmed,
    }
);

vocabulary!(
    /// Why a site cannot be promoted in an emergency (`status.emergency.candidates[].reason`).
    Unpromotable {
        /// Its role is not PrimaryCandidate, or a problem in `status.sites[].problems` keeps it from that role.
        Role,
        /// It does not answer.
        Silent,
        /// It takes writes.
        Writable,
        /// Its sidecar has not consented to the new epoch.
        ConsentMissing,
        /// Its sidecar's last promise to the old primary still runs.
        PromiseRunning,
        /// Its sets cannot be parsed.
        InvalidGTID,
        /// What it has received cannot be applied.
        RelayNotApplied,
        /// Its data was thrown away for a reclone, and it has no whole copy yet; or it needs one, and an administrator has to accept what it lacks.
        Recloning,
        /// Another candidate has everything that it has, and more or an earlier place.
        LessPreferred,
    }
);

vocabulary!(
    /// How an emergency ended (`status.emergency.result.outcome`).
    EmergencyOutcome {
        /// Promoted, confirmed, recorded and published.
        Promoted,
        /// Nothing was changed: the primary is back, or another site has the role.
        NotNeeded,
        /// A planned failover or another actor took over before anything was changed.
        Superseded,
        /// The lease was revoked, and a site takes writes all the same: automation leaves the group to split-brain handling.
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
