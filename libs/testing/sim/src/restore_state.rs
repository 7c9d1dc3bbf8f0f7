//! The simulated archive, and the request to restore a point of it.

use bloodraven_gtid::GtidSet;
use bloodraven_types::ServerUuid;
use bloodraven_types::lineage::LineageEntry;

use crate::server::Server;

/// Stands for the restore in `status.backup`, as `<request>/<attempt>`. Changing it takes away an attempt's right to act.
pub(crate) const RESTORE_OPERATION: &str = "example.org/restore";

#[derive(Default)]
pub(crate) struct RestoreState {
    /// The primary at the point to restore.
    pub(crate) backup: Option<Server>,
    /// The scratch server.
    pub(crate) donor: Option<Server>,
    /// The transactions that a restore has found in the archive.
    pub(crate) archived: GtidSet,
    /// The marker and the first primary of the newest timeline.
    pub(crate) timeline: Option<(ServerUuid, LineageEntry)>,
    /// The number of requests so far.
    pub(crate) requests: u32,
    /// The result of the latest request, once it has ended.
    pub(crate) result: Option<Result<(), String>>,
    /// The GTIDs that the sites had when a restore discarded their data.
    pub(crate) discarded: GtidSet,
}
