//! The result of a convergence pass, as the status shows it.

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};

/// The result of one convergence pass over a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvergenceResult {
    /// Whether the replica replicates from the primary.
    pub state: ConvergenceState,
    /// The reason for the state.
    pub reason: ConvergenceReason,
    /// Transactions that the primary does not have.
    pub divergent: Option<GtidSet>,
    /// Details of the problem, for the site's status message.
    pub detail: Option<String>,
}

impl ConvergenceResult {
    /// A replica that replicates from the primary.
    pub const CONVERGED: Self = Self {
        state: ConvergenceState::Converged,
        reason: ConvergenceReason::DirectSource,
        divergent: None,
        detail: None,
    };

    /// A replica that a later pass may find converged.
    pub fn pending(reason: ConvergenceReason, detail: impl Into<String>) -> Self {
        Self {
            state: ConvergenceState::Pending,
            reason,
            divergent: None,
            detail: Some(detail.into()),
        }
    }

    pub(super) fn blocked(reason: ConvergenceReason, detail: impl Into<String>) -> Self {
        Self {
            state: ConvergenceState::Blocked,
            ..Self::pending(reason, detail)
        }
    }

    pub(super) fn starting() -> Self {
        Self::pending(
            ConvergenceReason::SourceMismatch,
            "repointed to the primary; the replication threads are starting",
        )
    }

    pub(super) fn paused() -> Self {
        Self::pending(
            ConvergenceReason::SourceMismatch,
            "the receiver is stopped until the applier has freed space on the volume",
        )
    }

    pub(super) fn is_converged(&self) -> bool {
        self.state == ConvergenceState::Converged
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.state == ConvergenceState::Blocked
    }
}
