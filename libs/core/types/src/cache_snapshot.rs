//! The progress of the cache master through a snapshot upgrade.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Epoch;

/// The cache master's snapshot in the latest snapshot upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheSnapshot {
    /// The epoch of the upgrade's claim. The entry has no effect under any other claim.
    pub epoch: Epoch,
    /// The replication ID of the master that is saved.
    #[serde(rename = "replicationID")]
    pub replication_id: String,
    /// How far the master has come.
    pub state: SnapshotState,
    /// The number of keys, once they are saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// The cause of a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The states of a [`CacheSnapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SnapshotState {
    /// The master's writes are being paused, and its data saved.
    Saving,
    /// The master's volume and a replica have every write, so the master may restart.
    Saved,
    /// The restarted master has the data.
    Loaded,
    /// The data could not be saved, or the restarted master lacks it.
    Failed,
}

impl CacheSnapshot {
    /// A snapshot that is about to be saved.
    pub const fn new(epoch: Epoch, replication_id: String) -> Self {
        Self {
            epoch,
            replication_id,
            state: SnapshotState::Saving,
            keys: None,
            problem: None,
        }
    }

    /// This snapshot, failed for the given cause.
    #[must_use]
    pub fn failed(&self, problem: impl Into<String>) -> Self {
        Self {
            state: SnapshotState::Failed,
            problem: Some(problem.into()),
            ..self.clone()
        }
    }
}
