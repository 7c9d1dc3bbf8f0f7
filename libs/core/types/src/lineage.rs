//! `status.lineage`: the promotions that led to the group's current data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{RunId, ServerUuid, SiteName};
use crate::time::Timestamp;

/// One promotion. The group's history continues from this GTID set with the transactions of this server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LineageEntry {
    /// The promoted site.
    pub site: SiteName,
    /// The `server_uuid` of the promoted server.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// The server's `gtid_executed` at its promotion. For a primary that no failover promoted, the set that it had when
    /// it was first seen.
    pub gtid_executed: String,
    /// The primary that this promotion replaced, if the failover knew every write that it had acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<ReplacedPrimary>,
}

/// What an emergency failover has proved about a lost primary: no client saw a commit succeed that the successor lacks. The site
/// needs this proof when it returns, which may be after further failovers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacedPrimary {
    /// The failover.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The lost primary's site.
    pub site: SiteName,
    /// Its `server_uuid`.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// When the failover began.
    pub start_time: Timestamp,
    /// When the successor was promoted.
    pub promotion_time: Timestamp,
    /// The transactions that the proof does not cover, because another site had them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_behind: Option<String>,
}

impl LineageEntry {
    /// The promotion of a server with this GTID set.
    pub const fn new(site: SiteName, server_uuid: ServerUuid, gtid_executed: String) -> Self {
        Self {
            site,
            server_uuid,
            gtid_executed,
            replaced: None,
        }
    }
}
