//! The automatic purge of binary logs: its setting, and what a sidecar reports about it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How the servers' binary logs are kept from filling their volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BinaryLogsSpec {
    /// Whether each sidecar purges its server's oldest binary logs when the volume is filling up. Logs that a site or the
    /// archive needs go last. The `mysql-group` chart enables this.
    #[serde(default)]
    pub auto_purge: bool,
}

/// The state of one server's binary logs. The messages contain no sizes, so that the status does not change with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BinaryLogReport {
    /// Why the volume is filling up although the sidecar purges logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub risk: Option<String>,
    /// Why the sidecar cannot purge logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The server's `gtid_purged`, unless it is too long for a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_purged: Option<String>,
}
