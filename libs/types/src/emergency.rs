//! The record of an emergency failover: `status.emergency`, with a revision and an epoch of its own.
//!
//! ```text
//! Detected ─► Revoking ─► WaitingForLease ─► Surveying ─► DrainingRelay ─► Promoting ─► Publishing ─► Ended
//!                 ▲                              ▲    └──── a blocked attempt is tried again ────┘│
//!                 └───────── the promoted site was lost before it was confirmed ──────────────────┘
//! ```
//!
//! `Detected` owns nothing. From `Revoking` on the run holds the group's claim.

mod cause;
mod command;
mod fact;
mod proof;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Revision, RunId, ServerUuid, SiteName};
use crate::lease::{HolderIdentity, LeaseDuration, LeaseEpoch};
use crate::record::{DnsPublication, Promotion};
use crate::time::Timestamp;
use crate::words::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, Unpromotable, Warning};

pub use command::{DrainRelay, EndLease, PromoteCandidate, SurveyCandidates};
pub use fact::{
    CandidateNotPromoted, CandidatePromoted, Consent, EmergencyWaiting, LeaseRevoked, LeaseSight, PrimaryBack,
    PrimaryLost, RelayDrained, RelayNotDrained, SurveyAnswer, Surveyed, SurveyedSite, WriterStopped,
};
pub use proof::{IncompleteProof, StopProof};

/// One emergency failover, as it is kept in the status of its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyFailover {
    /// The run's id.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// How many durable writes the run has made.
    pub revision: Revision,
    /// The claim's epoch that the run took; 0 while it owns nothing.
    pub epoch: Epoch,
    /// Where the run stands.
    pub phase: EmergencyPhase,
    /// Why it began.
    #[serde(flatten, with = "cause")]
    #[schemars(with = "cause::Recorded")]
    pub cause: EmergencyCause,
    /// The site that had the role; absent when it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// Its server, as it was last seen.
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
    /// What that server had committed itself when it was seen last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_gtid_set: Option<String>,
    /// Whether the primary responded but its commits hung. `cause` is then that of a group without a writer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commits_blocked: bool,
    /// When the loss was told.
    pub start_time: Timestamp,
    /// When the claim was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_time: Option<Timestamp>,
    /// Why the run does not go on at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<EmergencyWaitReason>,
    /// What exactly is waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_detail: Option<String>,
    /// Since when the reason is this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_time: Option<Timestamp>,
    /// What became of the old primary's write lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<EmergencyLease>,
    /// What the last survey said of each site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<CandidateStatus>,
    /// The site to promote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_site: Option<SiteName>,
    /// The only server that may be promoted there.
    #[serde(default, rename = "targetServerUUID", skip_serializing_if = "Option::is_none")]
    pub target_server_uuid: Option<ServerUuid>,
    /// What the target has received or executed when it was chosen: all of this is applied before it is detached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_set: Option<String>,
    /// What other servers that answered have, and the target has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<String>,
    /// The transactions that the former primary or another site is known to have had, and that the promoted site lacks. Omitted when the
    /// set is very long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_gtid: Option<String>,
    /// How many transactions that is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_transaction_count: Option<u64>,
    /// Whose sets were known when the target was chosen, where that is enough to know every write that was ever acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ackers_heard: Option<AckersHeard>,
    /// The relay log's part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<RelayDrain>,
    /// The target's promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Promotion>,
    /// The publication in DNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsPublication>,
    /// How the run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<EmergencyResult>,
    /// One sentence for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// What became of the old primary's write lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyLease {
    /// The lease's epoch that the revocation wrote; the holder's next renewal fails against it.
    pub epoch: LeaseEpoch,
    /// The duration that was recorded in the lease when it was revoked, in seconds: it binds every program that waits, whatever the spec
    /// says now.
    pub duration: LeaseDuration,
    /// When the revocation was seen to have committed. The wait itself is measured on a monotonic clock.
    pub revocation_time: Timestamp,
    /// What proves that the old writer has stopped; absent until something does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<StopProof>,
    /// Who held the lease when it was revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderIdentity>,
}

/// What a survey said of one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidateStatus {
    /// The site.
    pub name: SiteName,
    /// Its server; absent when it did not answer.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    pub server_uuid: Option<ServerUuid>,
    /// How many transactions it has received or executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_count: Option<u64>,
    /// Transactions that it has and no other site that answered: exactly which. Left out when it is very long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_gtid: Option<String>,
    /// How many those are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_transaction_count: Option<u64>,
    /// Why it cannot be promoted; absent when it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Unpromotable>,
    /// What exactly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// What it had received and not applied at any look of this emergency, as far as it has not been seen to apply it since. A server
    /// that starts anew loses just this. Absent while its receiver was not seen to have heard of a source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unapplied_gtid: Option<String>,
    /// Its `SOURCE_DELAY` before this failover, in seconds. If the failover has to suspend the delay, it restores this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_delay_seconds: Option<u64>,
}

/// Everything that the old primary had acknowledged is in the sets of these sites (`spec.durability: SemiSync`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AckersHeard {
    /// The ackers whose sets were known.
    pub heard: Vec<SiteName>,
    /// How many ackers there were.
    pub ackers: u32,
    /// How many acknowledgements each commit waited for.
    pub wait_count: u32,
}

/// The application of what the target has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RelayDrain {
    /// When it began.
    pub start_time: Timestamp,
    /// The site that has more of the lost primary than the target has received: the target gets the rest from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_site: Option<SiteName>,
    /// When everything was applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
}

/// How an emergency ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyResult {
    /// What the group was left in.
    pub outcome: EmergencyOutcome,
    /// When.
    pub completion_time: Timestamp,
    /// What qualifies it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

impl EmergencyFailover {
    /// Whether the run is under way.
    pub const fn is_live(&self) -> bool {
        !self.phase.is_terminal()
    }

    /// The revocation on the record.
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
