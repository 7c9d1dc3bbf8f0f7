//! Enums for site state and replica recovery.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The observed state of a site's server (`status.sites[].state`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SiteState {
    /// Not observed yet.
    #[default]
    Unknown,
    /// Accepts writes.
    Writable,
    /// Rejects writes.
    ReadOnly,
    /// Does not respond.
    Unreachable,
    /// Rejects new connections because it has too many. The server is alive, so this does not trigger a failover
    /// (report B36).
    Saturated,
}

impl SiteState {
    /// The value used in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Writable => "writable",
            Self::ReadOnly => "read-only",
            Self::Unreachable => "unreachable",
            Self::Saturated => "saturated",
        }
    }
}

impl fmt::Display for SiteState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

vocabulary!(
    /// Whether a replica replicates directly from the primary (`status.sites[].sourceConvergenceState`).
    ConvergenceState {
        /// The replica replicates directly from the primary.
        Converged,
        /// The replica is being repointed to the primary.
        Pending,
        /// The replica cannot be repointed to the primary. See `sourceConvergenceReason`.
        Blocked,
    }
);

vocabulary!(
    /// The reason for a replica's convergence state.
    ConvergenceReason {
        /// The replica's source is the primary.
        DirectSource,
        /// The replica has a different source, or none.
        SourceMismatch,
        /// The replica could not be probed.
        ProbeFailed,
        /// A statement that reconfigures the replica failed.
        MutationFailed,
        /// The replica has errant transactions that the primary does not have.
        GTIDDiverged,
        /// The replica lacks transactions that the primary has purged from its binary logs, or data that predates
        /// GTIDs. It needs a reclone.
        TransactionsPurged,
        /// The replica is being recloned from another site.
        Recloning,
        /// A reclone discarded the replica's data and did not complete.
        RecloneFailed,
    }
);

vocabulary!(
    /// The phase of a reclone (`status.reclone.phase`).
    ReclonePhase {
        /// The site is being fenced, and a donor is being chosen.
        Preparing,
        /// The data is being cloned, and the server restarts with it.
        Cloning,
        /// The clone is complete. The site is being configured as a replica of the primary.
        Rejoining,
        /// The site is replicating from the primary.
        Succeeded,
        /// The reclone failed. The site's data is incomplete, and it needs another reclone.
        Failed,
    }
);

impl ReclonePhase {
    /// Whether the reclone has ended.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Succeeded | Self::Failed => true,
            Self::Preparing | Self::Cloning | Self::Rejoining => false,
        }
    }
}

vocabulary!(
    /// The recovery state of a former primary (`status.sites[].recoveryState`).
    RecoveryState {
        /// The site is being configured as a replica of the primary.
        RecoveryInProgress,
        /// The site has errant transactions. They are never discarded automatically, so the site waits for a reclone
        /// request.
        RecoveryBlocked,
        /// The site has no errant transactions, but the primary has purged transactions that it lacks. It needs a
        /// reclone.
        NeedsReclone,
    }
);

/// Whether a former primary's errant transactions may have been acknowledged to clients
/// (`status.sites[].divergentTail`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DivergentTail {
    /// None was acknowledged. During the failover, enough acknowledging replicas responded that every acknowledged
    /// transaction must have been on one of them, and all of their transactions are accounted for.
    NeverAcknowledged,
    /// Some may have been acknowledged.
    AcknowledgedPossible,
}

impl DivergentTail {
    /// What the value means for the errant transactions.
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::NeverAcknowledged => "no client saw them commit",
            Self::AcknowledgedPossible => "clients may have seen them commit",
        }
    }

    /// The value used in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NeverAcknowledged => "never-acknowledged",
            Self::AcknowledgedPossible => "acknowledged-possible",
        }
    }
}

impl fmt::Display for DivergentTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
