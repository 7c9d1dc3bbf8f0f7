//! The fields of `spec` that [`crate::GroupSpec`] does not have.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The newer fields of `spec`. Each is optional, so that stored objects stay valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SpecAdditions {
    /// The purge of binary logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_logs: Option<super::BinaryLogsSpec>,
    /// Makes the group a standby: no site accepts writes, and one replicates from this server. Adding it to a running group
    /// stops that group's writes. Only `kubectl bloodraven cutover` ends that; removing this field does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<super::SourceSpec>,
}
