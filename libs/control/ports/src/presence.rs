//! Liveness checks of controllers. They can only delay an operation: no decision to change a server depends on one.

use bloodraven_types::{GroupKey, Timestamp};

/// The subject of a liveness check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor<'a> {
    /// Any process of the named controller.
    Controller(&'a str),
    /// The topology manager's actor for one group.
    TopologyManager(&'a GroupKey),
}

/// The result of a liveness check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PresenceReply {
    /// The actor is ready. Contains its wall-clock time, which older releases do not report.
    Ready(Option<Timestamp>),
    /// The actor is running but not ready.
    NotReady,
    /// The actor did not respond in time.
    Absent,
}
