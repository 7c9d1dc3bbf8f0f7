//! How a site that cannot replicate returns to its group: the policy, and the transactions that are saved first.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::time::Timestamp;

/// With `Automatic`, an empty server is cloned, and a former primary is rewound or recloned if its extra transactions were
/// provably never acknowledged. `Manual` discards nothing without a request. If unset, it is `Automatic`
/// unless `durability` or `semiSync.minWaitCount` selects `Async` or a floor above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RejoinPolicy {
    /// Data is discarded only at an administrator's request.
    Manual,
    /// Empty servers are cloned, and transactions that were never acknowledged are saved and discarded.
    Automatic,
}

/// A copy of the last transactions of a former primary, which its successor lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SavedTail {
    /// The emergency failover that replaced the primary.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The transactions.
    pub gtid_set: String,
    /// The binary log file that has them, in the sidecar's container.
    pub path: String,
    /// The running server's errant transactions, once they were found to be the saved ones and not later ones with their GTIDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_gtid: Option<String>,
    /// When the server last started, if that was after it had logged the last transaction that the group has kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_start_time: Option<Timestamp>,
    /// When the server was shut down, if its clients may still have waited for these commits. A shutdown confirms them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfenced_shutdown_time: Option<Timestamp>,
}

impl SavedTail {
    /// The tail that was saved at `path` after this failover.
    pub const fn new(run_id: RunId, gtid_set: String, path: String) -> Self {
        Self {
            run_id,
            gtid_set,
            path,
            verified_gtid: None,
            server_start_time: None,
            unfenced_shutdown_time: None,
        }
    }
}
