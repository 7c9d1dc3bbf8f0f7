//! The commands of an emergency failover.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::LeaseRevoked;
use crate::ids::{ServerUuid, SiteName};
use crate::lease::LeaseEpoch;

/// Revoke the old primary's write lease, request consent from the candidates' sidecars, and wait for proof that the old
/// primary has stopped (topology-manager).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndLease {
    /// The former primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// The revocation, if it is already recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<LeaseRevoked>,
}

/// Probe every site until a target can be chosen (topology-manager).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SurveyCandidates {
    /// The lease epoch that a candidate's sidecar must have consented to.
    pub lease_epoch: LeaseEpoch,
    /// Whether there is direct proof, beyond elapsed time, that the old primary has stopped. If so, the sidecars'
    /// promises to it no longer apply.
    pub stopped: bool,
    /// Whether an earlier survey was inconclusive. If so, this one starts after a short delay.
    pub paced: bool,
}

/// Apply the target's entire relay log (lag-watcher).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainRelay {
    /// The site to promote.
    pub target: SiteName,
    /// The `server_uuid` of the target. No other server may be promoted at that site.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// The GTID set that the target must have executed.
    pub gtid_set: String,
    /// The site to fetch the remaining transactions from, if the relay log does not contain all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<SiteName>,
}

/// Promote the target: pass the promotion gate, acquire the write lease, and set `super_read_only=OFF` (promoter).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromoteCandidate {
    /// The former primary, which is unreachable or fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// The site to promote.
    pub target: SiteName,
    /// The `server_uuid` of the target. No other server may be promoted at that site.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// The GTID set that the target must have executed.
    pub gtid_set: String,
    /// The transactions that are known to be left behind. If a server turns out to have more, the survey is repeated
    /// first.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub left_behind: String,
    /// The lease epoch that the revocation wrote. Granting the lease to the target is conditional on it.
    pub lease_epoch: LeaseEpoch,
    /// Whether an earlier command of this promotion may have made the target writable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_writable: bool,
}
