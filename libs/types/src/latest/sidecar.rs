//! What a sidecar reports about its server.

use serde::{Deserialize, Serialize};

use super::BinaryLogReport;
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
}

impl From<SidecarStatus> for SidecarReport {
    fn from(status: SidecarStatus) -> Self {
        Self {
            status,
            binary_logs: None,
            unfenced_shutdown: None,
        }
    }
}

/// A shutdown of a writable semi-sync primary. It confirms the commits that wait for an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UnfencedShutdown {
    /// Whether acknowledgements had stopped by then.
    pub was_stalled: bool,
}
