//! The run record: `status.plannedFailover`, whose fields keep their names, nesting and formats (PF-OBS-06).
//!
//! The record is the run's entire state. Everything that a restarted controller needs is in the record or in the run's
//! annotations.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::{DeferReason, OnSyncTimeout, Outcome, Phase, Reason, StepState, WaitReason, Warning};
use crate::ids::{Revision, RunId, ServerUuid, SiteName};
use crate::session::NamedSession;
use crate::time::{ConfigDuration, Timestamp};

/// A planned failover, as recorded in the group's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedFailover {
    /// The run's ID.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The number of times that the run has updated this record.
    pub revision: Revision,
    /// The current phase.
    pub phase: Phase,
    /// The site to promote.
    pub target_site: SiteName,
    /// The primary that the run demotes. Set when the claim is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// The settings for this run, fixed when the request was accepted.
    // spec: PF-SET-02
    pub settings: Settings,
    /// When the run ID was assigned.
    pub start_time: Timestamp,
    /// When the claim was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_time: Option<Timestamp>,
    /// The failover record when the claim was taken. If the record changes later, the run has lost its authority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_baseline: Option<ClaimBaseline>,
    /// The state of admission, which precedes the claim.
    #[serde(default)]
    pub admission: Admission,
    /// The fence on the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// The drain of application sessions from the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Drain>,
    /// The wait for the target to catch up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_wait: Option<LagWait>,
    /// The cache failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<DragonflyRun>,
    /// The target's promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Promotion>,
    /// The update of the DNS record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsPublication>,
    /// The rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The write outage, from the fence intent until the new primary was published or the rollback completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_outage: Option<RecordedOutage>,
    /// How the run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<RunResult>,
    /// A human-readable message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A run's write outage, measured on the status writer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecordedOutage {
    /// When the outage began, in milliseconds since the Unix epoch.
    pub start_unix_milliseconds: i64,
    /// How long the outage lasted. Absent until the run knows that a site accepts writes again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milliseconds: Option<u64>,
}

impl RecordedOutage {
    /// An outage that begins at `now`.
    pub fn begin(now: Timestamp) -> Self {
        Self {
            start_unix_milliseconds: now.inner().as_millisecond(),
            milliseconds: None,
        }
    }

    /// Ends the outage at `now`, unless it has already ended. A clock that was set back gives a length of zero.
    pub fn end(&mut self, now: Timestamp) {
        let length = now
            .inner()
            .as_millisecond()
            .saturating_sub(self.start_unix_milliseconds);
        self.milliseconds.get_or_insert(u64::try_from(length).unwrap_or(0));
    }
}

/// The settings of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The timeout for the target to apply the fenced source's GTID set, 1s to 1h.
    pub max_lag_wait: ConfigDuration,
    /// The timeout for killing application sessions on the source, 1s to 10m.
    pub drain_timeout: ConfigDuration,
    /// The maximum replication lag of the target at which the source is fenced. Omitted when it is the default.
    // spec: PF-OBS-06
    #[serde(default = "max_lag_at_fence", skip_serializing_if = "is_max_lag_at_fence")]
    pub max_lag_at_fence: ConfigDuration,
    /// How long the fence waits for blocking sessions before it kills them. Omitted when it is the default.
    // spec: PF-OBS-06
    #[serde(default = "fence_grace", skip_serializing_if = "is_fence_grace")]
    pub fence_grace: ConfigDuration,
    /// Whether the run starts despite blocking sessions, which the fence then kills. Omitted when false.
    // spec: PF-OBS-06
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub end_blockers: bool,
    /// The cache settings. Absent if the group had no cache when the request was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<DragonflySettings>,
}

pub(crate) const fn max_lag_at_fence() -> ConfigDuration {
    MAX_LAG_AT_FENCE
}

pub(crate) const fn fence_grace() -> ConfigDuration {
    FENCE_GRACE
}

pub(crate) fn is_max_lag_at_fence(span: &ConfigDuration) -> bool {
    *span == MAX_LAG_AT_FENCE
}

pub(crate) fn is_fence_grace(span: &ConfigDuration) -> bool {
    *span == FENCE_GRACE
}

/// The cache settings of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DragonflySettings {
    /// The timeout for the target cache to reach the source cache's replication offset, 1s to 10m.
    pub max_sync_wait: ConfigDuration,
    /// What to do when the target cache does not catch up in time.
    pub on_sync_timeout: OnSyncTimeout,
}

/// The failover record that was current when the claim was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimBaseline {
    /// When that failover was confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// The site that the failover promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<SiteName>,
}

/// The state of admission, which precedes the claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Admission {
    /// When the request times out if the claim has not been granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_time: Option<Timestamp>,
    /// When the request first passed validation. From then on, the request annotation is removed.
    // spec: PF-REQ-10
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validation_time: Option<Timestamp>,
    /// Why the claim is not granted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<WaitReason>,
    /// Details of the wait reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_detail: Option<String>,
    /// Why the request is deferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defer_reason: Option<DeferReason>,
    /// When a deferred request is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_time: Option<Timestamp>,
    /// Why the run does not fail over the cache, as determined before the fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_skip_reason: Option<String>,
}

/// The fence on the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Fence {
    /// `Intended` before any statement is sent, `Applied` once the fence is verified.
    pub state: StepState,
    /// When the intent was recorded. The fence's deadline is measured from this time.
    pub intent_time: Timestamp,
    /// The `server_uuid` of the fenced server.
    #[serde(rename = "sourceServerUUID")]
    pub source_server_uuid: ServerUuid,
    /// When the fence was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_time: Option<Timestamp>,
    /// The fenced set: the source's `gtid_executed` once it was verified read-only. It is stored as the server returned
    /// it, so that an unparsable set is reported as `InvalidGTID`. An empty set is valid.
    // spec: PF-FEN-04
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_set: Option<String>,
    /// Warnings from the probes around the fence. They are copied to `promotion.warnings`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Sessions that were killed because they blocked the fence for longer than `fenceGrace`.
    // spec: X-FEN-01
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_sessions: Vec<NamedSession>,
}

/// The drain of application sessions from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// When the drain started. `drainTimeout` is measured from this time.
    pub start_time: Timestamp,
    /// When the drain ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// The number of sessions that remained. Absent if they could not be counted.
    // spec: PF-DRN-02
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_connections: Option<u32>,
}

/// The wait for the target to catch up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LagWait {
    /// When the wait started. `maxLagWait` is measured from this time.
    pub start_time: Timestamp,
    /// When the target had applied the fenced set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_time: Option<Timestamp>,
}

/// The cache failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DragonflyRun {
    /// When the wait for the target cache started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_wait_start_time: Option<Timestamp>,
    /// Whether the source cache's replication offset could be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_offset_state: Option<OffsetState>,
    /// The source cache's replication offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_offset: Option<u64>,
    /// Whole seconds spent waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_wait_seconds: Option<u64>,
    /// The takeover by the target cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<Takeover>,
    /// Whether the cached sessions were preserved. Absent if the cache did not fail over and kept its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<Sessions>,
    /// Why the cache did not fail over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
}

/// Whether the source cache's offset could be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OffsetState {
    /// The offset was read.
    Captured,
    /// The offset could not be read (PF-DFY-02).
    Unavailable,
}

/// Whether the cached sessions survived the failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Sessions {
    /// The target cache took over with all data.
    Preserved,
    /// The target cache did not take over with all data, and no master with all sessions was found.
    Lost,
}

/// The cache's takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Takeover {
    /// `Intended`, then `Succeeded` or `Failed`.
    pub state: StepState,
    /// When the intent was recorded. The phase's deadline is measured from this time.
    pub intent_time: Timestamp,
    /// When the takeover ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// The takeover command, which depends on the cache engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<TakeoverMethod>,
    /// The target's offset when the takeover was confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_offset: Option<u64>,
}

/// How a cache takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TakeoverMethod {
    /// Dragonfly's `REPLTAKEOVER`.
    ReplTakeover,
    /// Valkey's coordinated `FAILOVER TO`.
    Failover,
}

/// The target's promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Promotion {
    /// `Intended` before any statement is sent, `Confirmed` once the promotion is verified on the server.
    pub state: StepState,
    /// When the intent was recorded.
    pub intent_time: Timestamp,
    /// The `server_uuid` of the promoted server.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// When the promotion was confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation_time: Option<Timestamp>,
    /// How many acknowledgements the target's commits wait for from the start. Absent under asynchronous replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_count: Option<u32>,
    /// `status.semiSync.generation` when the intent was recorded. `waitCount` holds only while that is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semi_sync_generation: Option<String>,
    /// The run's warnings, kept here so that the status writer has them for the terminal record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Why the role labels could not be updated. The publisher keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label_error: Option<String>,
}

/// The update of the DNS record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DnsPublication {
    /// `Applied` or `Failed`.
    pub state: StepState,
    /// When the update was attempted.
    pub attempt_time: Timestamp,
    /// The last error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// The rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollback {
    /// The reason for the rollback.
    pub reason: Reason,
    /// When the rollback was decided. Its deadline is measured from this time.
    pub intent_time: Timestamp,
    /// A human-readable explanation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// The target's state after the rollback. Absent until the promoter has restored the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<RollbackTarget>,
}

/// The target's state after a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackTarget {
    /// Whether the target has `super_read_only=ON`.
    pub super_read_only: bool,
    /// Whether replication is running on the target.
    pub replicating: bool,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunResult {
    /// The state in which the run left the group.
    pub outcome: Outcome,
    /// The reason for the outcome. Absent for `Succeeded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// When the run ended.
    pub completion_time: Timestamp,
    /// Warnings attached to the outcome.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// The default of `spec.plannedFailover.fenceGrace`.
pub const FENCE_GRACE: ConfigDuration = ConfigDuration::seconds(2);

/// The default of `spec.plannedFailover.maxLagAtFence`.
pub const MAX_LAG_AT_FENCE: ConfigDuration = ConfigDuration::seconds(10);
