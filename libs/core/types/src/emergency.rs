//! `status.emergency`: the record of an emergency failover, with its own revision and epoch.
//!
//! ```text
//! Detected ─► Revoking ─► WaitingForLease ─► Surveying ─► DrainingRelay ─► Promoting ─► Publishing ─► Ended
//!                 ▲                              ▲    └──── a blocked attempt is tried again ────┘│
//!                 └───────── the promoted site was lost before it was confirmed ──────────────────┘
//! ```
//!
//! A run in `Detected` does not hold the group's claim. It takes the claim when it enters `Revoking`.

mod cause;
mod command;
mod fact;
mod proof;

pub use command::{DrainRelay, EndLease, PromoteCandidate, SurveyCandidates};
pub use fact::{
    CandidateNotPromoted, CandidatePromoted, Consent, EmergencyWaiting, LeaseRevoked, LeaseSight, PrimaryBack,
    PrimaryLost, RelayDrained, RelayNotDrained, SurveyAnswer, Surveyed, SurveyedSite, WriterStopped,
};
pub use proof::{IncompleteProof, StopProof};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, Unpromotable, Warning};
use crate::ids::{Epoch, Revision, RunId, ServerUuid, SiteName};
use crate::lease::{HolderIdentity, LeaseDuration, LeaseEpoch};
use crate::record::{DnsPublication, Promotion, RecordedOutage};
use crate::released_text;
use crate::time::Timestamp;

/// An emergency failover, as recorded in the group's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyFailover {
    /// The run's ID.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The number of times that the run has updated this record.
    pub revision: Revision,
    /// The epoch of the run's claim. 0 until the run takes the claim.
    pub epoch: Epoch,
    /// The current phase.
    pub phase: EmergencyPhase,
    /// The cause of the emergency failover.
    #[serde(flatten, with = "cause")]
    #[schemars(with = "cause::Recorded")]
    pub cause: EmergencyCause,
    /// The former primary. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// The last known `server_uuid` of the former primary.
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
    /// The transactions that originated on the former primary, when it was last seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_gtid_set: Option<String>,
    /// Whether the primary responded but its commits hung. `cause` is then the same as for a group with no writable
    /// site.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commits_blocked: bool,
    /// When the loss of the primary was reported.
    pub start_time: Timestamp,
    /// When the claim was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_time: Option<Timestamp>,
    /// Why the run is waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<EmergencyWaitReason>,
    /// Details of the wait reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_detail: Option<String>,
    /// When the current wait reason began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_time: Option<Timestamp>,
    /// The revocation of the old primary's write lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<EmergencyLease>,
    /// The result of the latest probe of each site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<CandidateStatus>,
    /// The site to promote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_site: Option<SiteName>,
    /// The `server_uuid` of the target. No other server may be promoted at that site.
    #[serde(default, rename = "targetServerUUID", skip_serializing_if = "Option::is_none")]
    pub target_server_uuid: Option<ServerUuid>,
    /// The transactions that the target had received or executed when it was chosen. All of them are applied before it
    /// stops replicating.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_set: Option<String>,
    /// The transactions that other reachable servers have and the target lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<String>,
    /// The transactions that the former primary or another site is known to have had, and that the promoted site lacks.
    /// Omitted when the set is very long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_gtid: Option<String>,
    /// The number of lost transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_transaction_count: Option<u64>,
    /// The acknowledging replicas whose GTID sets were known when the target was chosen. Set only if they cover every
    /// acknowledged write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ackers_heard: Option<AckersHeard>,
    /// How many acknowledgements the target's commits will wait for: one for each site that can follow it, up to
    /// `spec.semiSync.waitCount`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_count: Option<u32>,
    /// The progress of applying the target's relay log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<RelayDrain>,
    /// The target's promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Promotion>,
    /// The update of the DNS record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsPublication>,
    /// The write outage, from the report of the loss until the new primary was published. It does not include the time
    /// that the detection took.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_outage: Option<RecordedOutage>,
    /// How the run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<EmergencyResult>,
    /// A human-readable message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The revocation of the old primary's write lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyLease {
    /// The lease epoch that the revocation wrote. It makes the holder's next renewal fail.
    pub epoch: LeaseEpoch,
    /// The lease duration at the time of the revocation, in seconds. The wait uses this value, even if the spec has
    /// changed since.
    pub duration: LeaseDuration,
    /// When the revocation was confirmed. The wait itself is measured on a monotonic clock.
    pub revocation_time: Timestamp,
    /// Proof that the old primary has stopped accepting writes. Absent until there is proof.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<StopProof>,
    /// The holder of the lease when it was revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderIdentity>,
}

/// The probe result for one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidateStatus {
    /// The site's name.
    pub name: SiteName,
    /// The site's `server_uuid`. Absent if it did not respond.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    pub server_uuid: Option<ServerUuid>,
    /// When the site's server started, if it may acknowledge commits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
    /// The number of transactions that the site has received or executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_count: Option<u64>,
    /// The transactions that this site has and no other reachable site has. Omitted when the set is very long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_gtid: Option<String>,
    /// The number of transactions that only this site has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_transaction_count: Option<u64>,
    /// Why the site cannot be promoted. Absent if it can.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::enums::unknown::unpromotable"
    )]
    pub reason: Option<Unpromotable>,
    /// A human-readable explanation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The transactions that any probe in this failover found received but not applied, excluding those seen applied
    /// since. A server restart loses exactly these. Absent until the receiver is seen to have heard from a source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unapplied_gtid: Option<String>,
    /// The site's `SOURCE_DELAY` before this failover, in seconds. If the failover has to suspend the delay, it
    /// restores this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_delay_seconds: Option<u64>,
    /// Whether this former primary was shut down without a fence, and may have confirmed commits that no other site has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfenced_shutdown: bool,
}

impl CandidateStatus {
    /// Whether the failover must wait for the last transaction of this site's shutdown.
    pub fn has_unfenced_shutdown(&self) -> bool {
        self.unfenced_shutdown
            || (self.detail.as_ref()).is_some_and(|detail| detail.starts_with(released_text::SHUT_DOWN))
    }
}

/// The sites whose GTID sets together contain every write that the old primary acknowledged
/// (`spec.durability: SemiSync`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AckersHeard {
    /// The acknowledging replicas whose GTID sets were known.
    pub heard: Vec<SiteName>,
    /// The total number of acknowledging replicas.
    pub ackers: u32,
    /// How many acknowledgements each commit waited for.
    pub wait_count: u32,
}

/// The progress of applying the target's relay log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RelayDrain {
    /// When the target started to apply its relay log.
    pub start_time: Timestamp,
    /// A site that has more of the lost primary's transactions than the target. The target fetches the rest from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_site: Option<SiteName>,
    /// When the target had applied all transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
}

/// The result of an emergency failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyResult {
    /// The state in which the run left the group.
    pub outcome: EmergencyOutcome,
    /// When the run ended.
    pub completion_time: Timestamp,
    /// Warnings attached to the outcome.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

impl EmergencyFailover {
    /// Whether the run is in progress.
    pub const fn is_live(&self) -> bool {
        !self.phase.is_terminal()
    }

    /// The recorded lease revocation, if any.
    pub fn revoked(&self) -> Option<LeaseRevoked> {
        let lease = self.lease.as_ref()?;
        Some(LeaseRevoked {
            lease_epoch: lease.epoch,
            duration: lease.duration,
            revocation_time: lease.revocation_time,
            holder: lease.holder.clone(),
        })
    }
}
