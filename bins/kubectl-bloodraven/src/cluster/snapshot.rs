//! A group together with the evidence from its Leases.

use bloodraven_types::{Group, Timestamp};

use super::liveness::{Leases, Liveness};

/// A group as returned by one API server response.
#[derive(Clone, Debug)]
pub(crate) struct GroupSnapshot {
    /// The group.
    pub(crate) group: Group,
    /// The object's creation time.
    pub(crate) created: Option<Timestamp>,
    /// The evidence from the Leases.
    pub(crate) liveness: Liveness,
}

impl GroupSnapshot {
    /// Replaces the evidence from the Leases.
    pub(crate) fn observe(&mut self, leases: &Leases) {
        self.liveness = leases.liveness(&self.group);
    }
}
