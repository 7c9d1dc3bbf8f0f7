//! `status.lineage`: the promotions that led to the group's current data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{ServerUuid, SiteName};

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
}

impl LineageEntry {
    /// The promotion of a server with this GTID set.
    pub const fn new(site: SiteName, server_uuid: ServerUuid, gtid_executed: String) -> Self {
        Self {
            site,
            server_uuid,
            gtid_executed,
        }
    }
}
