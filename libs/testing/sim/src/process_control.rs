//! The faults that are scheduled or active for each process.

use std::task::Waker;
use std::time::Duration;

use crate::process_names::{PROBER, TOPOLOGY_MANAGER};

/// The fault state of a process.
#[derive(Debug, Default)]
pub(crate) struct Control {
    /// The number of further awaits before the process crashes.
    pub(crate) ends_after: Option<u64>,
    /// Until when the process is frozen.
    pub(crate) stopped_until: Duration,
    /// Until when the process is down.
    pub(crate) missing_until: Duration,
    /// When the process last crashed.
    pub(crate) ended_at: Option<Duration>,
    /// When the latest freeze ends or ended.
    pub(crate) resumed_at: Option<Duration>,
    pub(crate) waker: Option<Waker>,
    /// Until when the process is frozen while the other controller pod takes over.
    pub(crate) taken_over: Option<Duration>,
}

/// Maps an actor to its process. The prober runs inside the topology manager and crashes with it.
pub(crate) fn process_of(name: &str) -> &str {
    if name == PROBER { TOPOLOGY_MANAGER } else { name }
}
