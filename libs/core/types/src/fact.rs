//! Facts: the observations and results that controllers report to the status writer. A fact is only a hint until it is
//! recorded in the status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::emergency::{
    CandidateNotPromoted, CandidatePromoted, EmergencyWaiting, LeaseRevoked, PrimaryBack, PrimaryLost, RelayDrained,
    RelayNotDrained, Surveyed, WriterStopped,
};
use crate::enums::{Reason, StepState, WaitReason, Warning};
use crate::ids::{ServerUuid, SiteName};
use crate::record::TakeoverMethod;
use crate::session::NamedSession;
use crate::time::Timestamp;

/// A report about a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "name", content = "data", rename_all = "kebab-case")]
pub enum Fact {
    /// An annotation requests a run.
    Requested(Requested),
    /// The annotation of a deferred request was removed.
    Cancelled(Cancelled),
    /// All probes for the claim passed.
    Granted(Granted),
    /// The claim cannot be granted yet.
    Waiting(Waiting),
    /// The request is rejected for a reason that waiting cannot fix.
    Refused(Refused),
    /// The source is verified read-only.
    Fenced(Fenced),
    /// The fence could not be applied or verified.
    FenceFailed(StepFailed),
    /// No application session remains on the source, or the drain timed out.
    Drained(Drained),
    /// During the drain, the source lost the run's fence or stopped responding.
    DrainFailed(StepFailed),
    /// The target has applied exactly the fenced set.
    CaughtUp(CaughtUp),
    /// The target is still applying transactions. Informational only.
    Lagging(Lagging),
    /// The target cannot catch up.
    CatchUpFailed(StepFailed),
    /// The source cache's offset was read.
    CacheOffset(CacheOffset),
    /// The target cache has reached the source cache's offset.
    CacheSynced(CacheSynced),
    /// The target cache took over.
    CacheTakenOver(CacheTakenOver),
    /// The cache could not be synced or promoted.
    CacheFailed(CacheFailed),
    /// The target is verified writable.
    Promoted(Promoted),
    /// The promotion was not performed, or could not be verified.
    PromotionFailed(PromotionFailed),
    /// The target's state after a rollback restored it.
    TargetRestored(TargetRestored),
    /// The source is verified writable.
    Unfenced(Unfenced),
    /// The source was not unfenced.
    UnfenceFailed(UnfenceFailed),
    /// The labels and the DNS record were updated to match the status.
    Published(Published),
    /// The primary is lost.
    PrimaryLost(PrimaryLost),
    /// The group has a writable primary again, so no failover is needed.
    PrimaryBack(PrimaryBack),
    /// The old primary can no longer renew the write lease. Recorded while the run waits for the lease to expire.
    LeaseRevoked(LeaseRevoked),
    /// The old primary is proven to have stopped accepting writes.
    WriterStopped(WriterStopped),
    /// A step of an emergency failover is blocked for now.
    EmergencyWaiting(EmergencyWaiting),
    /// The results of one probe of every site.
    Surveyed(Surveyed),
    /// The target has applied its entire relay log.
    RelayDrained(RelayDrained),
    /// The target cannot apply its relay log.
    RelayNotDrained(RelayNotDrained),
    /// The target is verified writable.
    CandidatePromoted(CandidatePromoted),
    /// The target was not promoted, or the promotion could not be verified.
    CandidateNotPromoted(CandidateNotPromoted),
    /// The labels and the DNS record were updated after an emergency failover.
    EmergencyPublished(Published),
}

/// An annotation requests a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Requested {
    /// The annotation's value, exactly as it was read. The annotation is removed only while it has this value
    /// (PF-REQ-08).
    pub value: String,
}

/// The annotation of a deferred request was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cancelled {}

/// All probes for the claim passed (PF-ADM-11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Granted {
    /// The only writable site.
    pub source: SiteName,
    /// The source's `server_uuid`.
    pub source_server_uuid: ServerUuid,
    /// The target's `server_uuid`.
    pub target_server_uuid: ServerUuid,
    /// ReadOnly sites that did not respond.
    pub unreachable_readers: Vec<SiteName>,
    /// Preflight findings that do not block the run (X-PRE-01).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The non-blocking findings as human-readable text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// When the probes ran, on the prober's clock. The evidence is valid only for that time. Absent if an older release
    /// probed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// Why the run does not fail over the cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_skip_reason: Option<String>,
}

/// The claim cannot be granted yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// The wait reason.
    pub reason: WaitReason,
    /// A human-readable explanation.
    pub detail: String,
}

/// The request is rejected for a reason that waiting cannot fix (PF-ADM-15).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Refused {
    /// The reason for the rejection.
    pub reason: Reason,
    /// A human-readable explanation.
    pub detail: String,
}

/// The source is verified read-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fenced {
    /// The server that was fenced, read on the same session.
    pub source_server_uuid: ServerUuid,
    /// The source's `gtid_executed` once it was read-only.
    pub gtid_set: String,
    /// When the fence was verified.
    pub apply_time: Timestamp,
    /// ReadOnly sites that did not respond right after the fence.
    pub unreachable_peers: Vec<SiteName>,
    /// Sessions that were killed because they blocked the fence for longer than its grace period (X-FEN-01).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_sessions: Vec<NamedSession>,
    /// The target's state, if it already had exactly the fenced GTID set when it was probed after the fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_caught_up: Option<CaughtUp>,
}

/// A step failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StepFailed {
    /// The reason for the failure.
    pub reason: Reason,
    /// A human-readable explanation.
    pub detail: String,
    /// Whether a statement that changes a role may have reached a server.
    pub sent: bool,
}

/// The drain has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Drained {
    /// The number of application sessions that remain. Absent if they could not be counted.
    pub remaining_connections: Option<u32>,
    /// The number of sessions that were killed.
    pub killed: u32,
    /// The query error, if any.
    pub error: Option<String>,
    /// Sessions that remain because the controllers' account lacks the privilege to kill them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protected_sessions: Vec<NamedSession>,
}

/// The target has applied exactly the fenced set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaughtUp {
    /// The target's server, read on the same session.
    pub target_server_uuid: ServerUuid,
    /// The target's `gtid_executed`.
    pub gtid_executed: String,
}

/// The target is still applying transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Lagging {
    /// How many transactions of the fenced set are missing.
    pub missing_transactions: u64,
}

/// The source cache's offset was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheOffset {
    /// The offset. Absent if it could not be read (PF-DFY-02).
    pub offset: Option<u64>,
}

/// The target cache has reached the source cache's offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheSynced {
    /// The target's offset.
    pub target_offset: u64,
    /// The source's offset, if it was captured and reached in the same poll.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_offset: Option<u64>,
    /// The takeover method for the engine that the cache servers report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<TakeoverMethod>,
}

/// The target cache took over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheTakenOver {
    /// The target's offset at that time.
    pub target_offset: Option<u64>,
    /// The takeover method that was used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<TakeoverMethod>,
    /// The new master's replication ID.
    #[serde(default, rename = "replicationID", skip_serializing_if = "Option::is_none")]
    pub replication_id: Option<String>,
}

/// The cache could not be synced or promoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheFailed {
    /// `DragonflySyncTimeout` or `DragonflyPromotionFailed`, which `onSyncTimeout` handles. Or a MySQL failure during
    /// the cache step, which ends the run as in any other phase (PF-LOS-01, PF-LOS-02).
    pub reason: Reason,
    /// A human-readable explanation.
    pub detail: String,
    /// Whether another cache operation prevented the takeover from starting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deferred: bool,
    /// Whether the caches were checked and no loss of sessions was found.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_loss_found: bool,
}

/// The target is verified writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Promoted {
    /// The promoted server, read on the same session.
    pub target_server_uuid: ServerUuid,
    /// When the target was verified writable.
    pub confirmation_time: Timestamp,
    /// Sites that did not respond at a step that tolerates this.
    pub unreachable_peers: Vec<SiteName>,
    /// The highest connection ID among the sessions that the server had as a replica. Absent if it had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replica_session: Option<u64>,
}

/// The promotion was not performed, or could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromotionFailed {
    /// The reason for the failure.
    pub reason: Reason,
    /// A human-readable explanation.
    pub detail: String,
    /// How far the target may have been changed.
    pub reached: PromotionReach,
    /// Sites that were writable or could not be probed.
    pub ambiguous_sites: Vec<SiteName>,
}

/// How far a promotion may have progressed on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PromotionReach {
    /// It is certain that `super_read_only=OFF` was not sent.
    NothingWritten,
    /// `super_read_only=OFF` may have reached the target.
    MayBeWritable,
    /// The target is verified to accept writes.
    Writable,
}

/// The target's state after a rollback restored it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TargetRestored {
    /// Whether the target has `super_read_only=ON`.
    pub super_read_only: bool,
    /// Whether replication is running on the target.
    pub replicating: bool,
    /// The error, if any.
    pub detail: String,
}

/// The source is verified writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Unfenced {
    /// The server that responded.
    pub source_server_uuid: ServerUuid,
    /// Whether the source was already writable, so that no statement was sent.
    pub already_writable: bool,
    /// The state in which the target's replication was left.
    pub target: TargetRestored,
}

/// The source was not unfenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnfenceFailed {
    /// The obstacle that stopped the rollback.
    pub cause: UnfenceObstacle,
    /// A human-readable explanation.
    pub detail: String,
    /// Whether replication is running on the target.
    pub target_replicating: bool,
    /// Sites that were writable or could not be probed.
    pub ambiguous_sites: Vec<SiteName>,
    /// The source's `server_uuid`, if it responded. A server other than the fenced one is reported (PF-RBK-08).
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
}

/// An obstacle that prevents a rollback from making the source writable again (PF-RBK-02).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UnfenceObstacle {
    /// The target cannot be probed, so it may have accepted writes.
    TargetUnreadable,
    /// The target holds transactions outside the fenced set.
    TargetHasOtherTransactions,
    /// The source is writable and so is the target, which the run may have written to.
    BothWritable,
    /// Another site is writable.
    ForeignWritable,
    /// The source did not respond within the loss window.
    SourceLost,
    /// The run cannot prove that it applied the fence.
    FenceNotAttributable,
    /// Statements kept failing.
    StatementsFailed,
}

/// The labels and the DNS record were updated to match the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Published {
    /// `Applied` or `Failed`. Absent when the group has no DNS record.
    pub dns: Option<StepState>,
    /// The error from the DNS update.
    pub dns_error: Option<String>,
    /// The error from the label update. The level-triggered publisher repairs the labels later.
    pub label_error: Option<String>,
    /// When the update was attempted.
    pub attempt_time: Timestamp,
}

impl Fact {
    /// Whether the fact concerns an emergency failover rather than a planned one.
    pub const fn is_of_emergency(&self) -> bool {
        match self {
            Self::PrimaryLost(_)
            | Self::PrimaryBack(_)
            | Self::LeaseRevoked(_)
            | Self::WriterStopped(_)
            | Self::EmergencyWaiting(_)
            | Self::Surveyed(_)
            | Self::RelayDrained(_)
            | Self::RelayNotDrained(_)
            | Self::CandidatePromoted(_)
            | Self::CandidateNotPromoted(_)
            | Self::EmergencyPublished(_) => true,
            Self::Requested(_)
            | Self::Cancelled(_)
            | Self::Granted(_)
            | Self::Waiting(_)
            | Self::Refused(_)
            | Self::Fenced(_)
            | Self::FenceFailed(_)
            | Self::Drained(_)
            | Self::DrainFailed(_)
            | Self::CaughtUp(_)
            | Self::Lagging(_)
            | Self::CatchUpFailed(_)
            | Self::CacheOffset(_)
            | Self::CacheSynced(_)
            | Self::CacheTakenOver(_)
            | Self::CacheFailed(_)
            | Self::Promoted(_)
            | Self::PromotionFailed(_)
            | Self::TargetRestored(_)
            | Self::Unfenced(_)
            | Self::UnfenceFailed(_)
            | Self::Published(_) => false,
        }
    }

    /// Whether the fact reports a verified promotion.
    pub const fn is_promotion(&self) -> bool {
        matches!(self, Self::Promoted(_) | Self::CandidatePromoted(_))
    }

    /// The name on the wire, the last token of the subject.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Requested(_) => "requested",
            Self::Cancelled(_) => "cancelled",
            Self::Granted(_) => "granted",
            Self::Waiting(_) => "waiting",
            Self::Refused(_) => "refused",
            Self::Fenced(_) => "fenced",
            Self::FenceFailed(_) => "fence-failed",
            Self::Drained(_) => "drained",
            Self::DrainFailed(_) => "drain-failed",
            Self::CaughtUp(_) => "caught-up",
            Self::Lagging(_) => "lagging",
            Self::CatchUpFailed(_) => "catch-up-failed",
            Self::CacheOffset(_) => "cache-offset",
            Self::CacheSynced(_) => "cache-synced",
            Self::CacheTakenOver(_) => "cache-taken-over",
            Self::CacheFailed(_) => "cache-failed",
            Self::Promoted(_) => "promoted",
            Self::PromotionFailed(_) => "promotion-failed",
            Self::TargetRestored(_) => "target-restored",
            Self::Unfenced(_) => "unfenced",
            Self::UnfenceFailed(_) => "unfence-failed",
            Self::Published(_) => "published",
            Self::PrimaryLost(_) => "primary-lost",
            Self::PrimaryBack(_) => "primary-back",
            Self::LeaseRevoked(_) => "lease-revoked",
            Self::WriterStopped(_) => "writer-stopped",
            Self::EmergencyWaiting(_) => "emergency-waiting",
            Self::Surveyed(_) => "surveyed",
            Self::RelayDrained(_) => "relay-drained",
            Self::RelayNotDrained(_) => "relay-not-drained",
            Self::CandidatePromoted(_) => "candidate-promoted",
            Self::CandidateNotPromoted(_) => "candidate-not-promoted",
            Self::EmergencyPublished(_) => "emergency-published",
        }
    }
}
