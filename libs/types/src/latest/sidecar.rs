//! What a sidecar reports about its server.

use serde::{Deserialize, Serialize};

use super::{BinaryLogReport, NeededKey};
use crate::lease::SidecarStatus;

/// A sidecar's status, with the fields that [`SidecarStatus`] does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SidecarReport {
    /// The state of the write lease.
    #[serde(flatten)]
    pub status: SidecarStatus,
    /// Absent if the sidecar is of a release that purges no logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_logs: Option<BinaryLogReport>,
    /// Present until the server is writable or a replica again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfenced_shutdown: Option<UnfencedShutdown>,
    /// Present if the server's keyring is built from a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed_key: Option<NeededKey>,
}

impl From<SidecarStatus> for SidecarReport {
    fn from(status: SidecarStatus) -> Self {
        Self {
            status,
            binary_logs: None,
            unfenced_shutdown: None,
            needed_key: None,
        }
    }
}

/// A shutdown of a writable semi-sync primary. It confirms the commits that wait for an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UnfencedShutdown {
    /// The last transaction in the binary logs, as a GTID set. Absent while the server can still commit, and if the sidecar cannot
    /// read the logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_gtid: Option<String>,
}
