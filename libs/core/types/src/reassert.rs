//! `status.reassert`: the latest re-assert, which makes a primary that was left read-only writable again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::StepState;
use crate::ids::{RunId, ServerUuid, SiteName};
use crate::time::Timestamp;

/// `status.reassert`. Re-asserts start at least ten seconds apart, to prevent a tight loop (PF-HEA-02, X-NOW-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reassert {
    /// The site that is made writable again.
    pub site: SiteName,
    /// The site's `server_uuid`.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// The planned failover that applied the fence. Absent if the site was chosen from the failover record or the write
    /// lease.
    #[serde(default, rename = "runID", skip_serializing_if = "Option::is_none")]
    pub run_id: Option<RunId>,
    /// When the intent was recorded.
    pub time: Timestamp,
    /// `Intended` until the site is verified writable, then `Applied`.
    pub state: StepState,
}
