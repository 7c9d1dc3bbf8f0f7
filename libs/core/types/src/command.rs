//! Commands: the actions that the run record requires of the controllers. They are derived from the record and never
//! stored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::emergency::{DrainRelay, EndLease, PromoteCandidate, SurveyCandidates};
use crate::ids::{ServerUuid, SiteName};
use crate::record::{fence_grace, is_fence_grace, is_max_lag_at_fence, max_lag_at_fence};
use crate::time::{ConfigDuration, Timestamp};

/// An action that a run record requires.
///
/// A command is rejected if its run is not live, its revision differs from the record's, or its deadline has passed. A
/// rejected command sends no statement at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "name", content = "data", rename_all = "kebab-case")]
pub enum Command {
    /// Probe every site and report whether the claim can be granted (topology-manager).
    ProbeGrant(ProbeGrant),
    /// Fence the source (fencer).
    Fence(FenceSource),
    /// Kill the source's application sessions (fencer).
    Drain(DrainSource),
    /// Wait until the target has applied the fenced set (lag-watcher).
    AwaitCatchUp(AwaitCatchUp),
    /// Read the source cache's offset and wait until the target cache has it (dragonfly-promoter).
    SyncCache(SyncCache),
    /// Promote the target cache (dragonfly-promoter).
    TakeOverCache(TakeOverCache),
    /// Promote the target (promoter).
    Promote(PromoteTarget),
    /// Restore the target as a running replica after an aborted promotion (promoter).
    RestoreTarget(RestoreTarget),
    /// Make the source writable again (fencer).
    Unfence(UnfenceSource),
    /// Publish the primary that the record names (publisher).
    Publish(PublishAuthority),
    /// Revoke the old primary's write lease and wait for proof that it has stopped (topology-manager).
    EndLease(EndLease),
    /// Probe every site until a target can be chosen (topology-manager).
    SurveyCandidates(SurveyCandidates),
    /// Apply the target's entire relay log (lag-watcher).
    DrainRelay(DrainRelay),
    /// Promote the target of an emergency failover (promoter).
    PromoteCandidate(PromoteCandidate),
    /// Publish the primary that an emergency failover promoted (publisher).
    PublishEmergency(PublishAuthority),
}

/// See [`Command::ProbeGrant`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProbeGrant {
    /// The site to promote.
    pub target: SiteName,
    /// When the request times out.
    pub deadline: Timestamp,
    /// The maximum replication lag of the target (X-LAG-01).
    #[serde(default = "max_lag_at_fence", skip_serializing_if = "is_max_lag_at_fence")]
    pub max_lag_at_fence: ConfigDuration,
    /// Sessions that have blocked for less than this do not delay the request, because the fence waits for them
    /// (X-BUSY-01).
    #[serde(default = "fence_grace", skip_serializing_if = "is_fence_grace")]
    pub fence_grace: ConfigDuration,
    /// Whether the run starts despite blocking sessions, which the fence kills after the grace period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub end_blockers: bool,
}

/// See [`Command::Fence`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FenceSource {
    /// The site to fence.
    pub source: SiteName,
    /// The only server that may be fenced at that site.
    pub source_server_uuid: ServerUuid,
    /// The site to promote afterwards.
    pub target: SiteName,
    /// The deadline for verifying the fence (PF-FEN-03).
    pub deadline: Timestamp,
    /// How long the fence waits for blocking sessions before it kills them (X-FEN-01).
    #[serde(default = "fence_grace", skip_serializing_if = "is_fence_grace")]
    pub grace: ConfigDuration,
}

/// See [`Command::Drain`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainSource {
    /// The fenced site.
    pub source: SiteName,
    /// The fenced server.
    pub source_server_uuid: ServerUuid,
    /// When the drain ends, even if sessions remain (PF-DRN-01).
    pub deadline: Timestamp,
}

/// See [`Command::AwaitCatchUp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AwaitCatchUp {
    /// The fenced site, which is monitored during the wait.
    pub source: SiteName,
    /// The fenced server.
    pub source_server_uuid: ServerUuid,
    /// The site to promote.
    pub target: SiteName,
    /// The fenced set.
    pub gtid_set: String,
    /// When the wait ends with `LagTimeout` (PF-LAG-01).
    pub deadline: Timestamp,
}

/// See [`Command::SyncCache`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SyncCache {
    /// The site of the current cache master.
    pub source: SiteName,
    /// The site of the cache to promote.
    pub target: SiteName,
    /// The captured offset, once it is recorded.
    pub source_offset: Option<u64>,
    /// When the wait ends with `DragonflySyncTimeout`.
    pub deadline: Timestamp,
}

/// See [`Command::TakeOverCache`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TakeOverCache {
    /// The site of the current cache master.
    pub source: SiteName,
    /// The site of the cache to promote.
    pub target: SiteName,
    /// The takeover's own timeout in whole seconds, rounded up (PF-DFY-03).
    pub timeout_seconds: u64,
    /// The recorded source offset. A source with a lower offset is not the server whose offset was captured
    /// (report B66).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_offset: Option<u64>,
    /// No takeover is started after this time (PF-DFY-07).
    pub deadline: Timestamp,
}

/// See [`Command::Promote`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromoteTarget {
    /// The fenced site.
    pub source: SiteName,
    /// The fenced server.
    pub source_server_uuid: ServerUuid,
    /// The site to promote.
    pub target: SiteName,
    /// The `server_uuid` of the target. No other server may be promoted at that site.
    pub target_server_uuid: ServerUuid,
    /// The fenced set. The target's `gtid_executed` must equal it (PF-PRO-02).
    pub gtid_set: String,
    /// When the promotion is abandoned if statements keep failing (PF-PRO-07).
    pub deadline: Timestamp,
}

/// See [`Command::RestoreTarget`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreTarget {
    /// The fenced site, which the target replicates from.
    pub source: SiteName,
    /// The fenced server.
    pub source_server_uuid: ServerUuid,
    /// The target.
    pub target: SiteName,
    /// The server that the promotion intent recorded.
    pub target_server_uuid: ServerUuid,
    /// The fenced set.
    pub gtid_set: String,
    /// The rollback's deadline.
    pub deadline: Timestamp,
}

/// See [`Command::Unfence`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnfenceSource {
    /// The fenced site.
    pub source: SiteName,
    /// The fenced server. The run may lift only this server's fence (PF-RBK-06).
    pub source_server_uuid: ServerUuid,
    /// The target.
    pub target: SiteName,
    /// The server that the promotion intent recorded. Absent if there was no intent, in which case nothing was written
    /// to the target.
    pub target_server_uuid: Option<ServerUuid>,
    /// The fenced set, once there is one.
    pub gtid_set: Option<String>,
    /// Whether the run may lift a fence found on that server. False if the run lost its authority before it sent its
    /// own fence.
    pub attributable: bool,
    /// Whether to retry until the deadline. A lost source is probed only once (PF-LOS-01).
    pub retry: bool,
    /// The rollback's deadline.
    pub deadline: Timestamp,
}

/// See [`Command::Publish`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PublishAuthority {
    /// The promoted site.
    pub target: SiteName,
    /// The former primary.
    pub source: SiteName,
}

impl Command {
    /// The name on the wire, the last token of the subject.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ProbeGrant(_) => "probe-grant",
            Self::Fence(_) => "fence",
            Self::Drain(_) => "drain",
            Self::AwaitCatchUp(_) => "await-catch-up",
            Self::SyncCache(_) => "sync-cache",
            Self::TakeOverCache(_) => "take-over-cache",
            Self::Promote(_) => "promote",
            Self::RestoreTarget(_) => "restore-target",
            Self::Unfence(_) => "unfence",
            Self::Publish(_) => "publish",
            Self::EndLease(_) => "end-lease",
            Self::SurveyCandidates(_) => "survey-candidates",
            Self::DrainRelay(_) => "drain-relay",
            Self::PromoteCandidate(_) => "promote-candidate",
            Self::PublishEmergency(_) => "publish-emergency",
        }
    }

    /// Whether the command changes a server's role. If so, the effect of an interrupted attempt must be checked before
    /// any statement is sent.
    pub const fn changes_a_role(&self) -> bool {
        match self {
            Self::Fence(_)
            | Self::TakeOverCache(_)
            | Self::Promote(_)
            | Self::RestoreTarget(_)
            | Self::Unfence(_)
            | Self::PromoteCandidate(_) => true,
            Self::ProbeGrant(_)
            | Self::Drain(_)
            | Self::AwaitCatchUp(_)
            | Self::SyncCache(_)
            | Self::Publish(_)
            | Self::EndLease(_)
            | Self::SurveyCandidates(_)
            | Self::DrainRelay(_)
            | Self::PublishEmergency(_) => false,
        }
    }

    /// The time after which the command must not be executed. `None` for publishing and for emergency failover
    /// commands.
    pub const fn deadline(&self) -> Option<Timestamp> {
        match self {
            Self::ProbeGrant(command) => Some(command.deadline),
            Self::Fence(command) => Some(command.deadline),
            Self::Drain(command) => Some(command.deadline),
            Self::AwaitCatchUp(command) => Some(command.deadline),
            Self::SyncCache(command) => Some(command.deadline),
            Self::TakeOverCache(command) => Some(command.deadline),
            Self::Promote(command) => Some(command.deadline),
            Self::RestoreTarget(command) => Some(command.deadline),
            Self::Unfence(command) => Some(command.deadline),
            // An emergency failover is level-triggered: it retries until it succeeds or is no longer needed.
            Self::Publish(_)
            | Self::EndLease(_)
            | Self::SurveyCandidates(_)
            | Self::DrainRelay(_)
            | Self::PromoteCandidate(_)
            | Self::PublishEmergency(_) => None,
        }
    }

    /// Whether the command belongs to an emergency failover rather than a planned one.
    pub const fn is_of_emergency(&self) -> bool {
        match self {
            Self::EndLease(_)
            | Self::SurveyCandidates(_)
            | Self::DrainRelay(_)
            | Self::PromoteCandidate(_)
            | Self::PublishEmergency(_) => true,
            Self::ProbeGrant(_)
            | Self::Fence(_)
            | Self::Drain(_)
            | Self::AwaitCatchUp(_)
            | Self::SyncCache(_)
            | Self::TakeOverCache(_)
            | Self::Promote(_)
            | Self::RestoreTarget(_)
            | Self::Unfence(_)
            | Self::Publish(_) => false,
        }
    }
}
