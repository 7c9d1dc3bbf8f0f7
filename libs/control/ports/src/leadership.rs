//! Leader election: a controller's leader Lease, and the check that this process is still the leader.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use bloodraven_types::{LeaderContent, LeaderLease};

/// An error reading or writing a leader Lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderError {
    /// The Lease has changed since the version that the write was conditional on.
    #[error("the lease {lease} was changed by another pod since version {version}")]
    Conflict {
        /// The Lease's name.
        lease: String,
        /// The version that the write was conditional on. Empty if the write was to create the Lease.
        version: String,
    },
    /// The request was refused or got no response. A write without a response may have been accepted, or may still be.
    #[error("the lease {lease} cannot be used: {detail}")]
    Failed {
        /// The Lease's name.
        lease: String,
        /// The error message of the server or the client.
        detail: String,
    },
}

/// A controller's leader Lease. Reads are uncached, but only an accepted write is proof.
pub trait LeaderStore: Clone + Send + Sync + 'static {
    /// Reads the current Lease. `None` if it does not exist.
    fn read_leader_lease(&self) -> impl Future<Output = Result<Option<LeaderLease>, LeaderError>> + Send;

    /// Replaces exactly the version `over`. If `over` is `None`, creates the Lease, which must not exist. Never
    /// retried.
    fn write_leader_lease(
        &self,
        over: Option<&LeaderLease>,
        content: &LeaderContent,
    ) -> impl Future<Output = Result<LeaderLease, LeaderError>> + Send;
}

/// Whether this process is still the leader. It is checked immediately before every request that can change something.
/// Cheap to clone.
///
/// A paused process resumes in the middle of its work, possibly long after another process has taken over. This check
/// is its only chance to notice in time.
#[derive(Clone)]
pub struct Leadership(Arc<dyn Fn() -> bool + Send + Sync>);

impl Leadership {
    /// Leadership that lasts while `holds` returns true.
    pub fn new(holds: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(holds))
    }

    /// Whether this process may act now.
    pub fn is_leader(&self) -> bool {
        (self.0)()
    }

    /// Returns immediately while this process is the leader, and otherwise never. The calling task is about to be
    /// dropped, and must not draw conclusions from a request that was never sent.
    pub async fn block_unless_leader(&self) {
        if !self.is_leader() {
            std::future::pending::<()>().await;
        }
    }
}

/// Without leader election, the process is always the leader.
impl Default for Leadership {
    fn default() -> Self {
        Self::new(|| true)
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Leadership").field(&self.is_leader()).finish()
    }
}
