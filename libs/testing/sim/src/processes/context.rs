//! The context that each process runs with.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::random::Random;
use crate::world::World;

/// Options for running the processes.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How long a process takes to start again.
    pub restart: RangeInclusive<Duration>,
    /// The pause between client writes; `None` disables clients.
    pub client_pause: Option<RangeInclusive<Duration>>,
    /// Whether clients keep writing at full rate while the record is unchanged.
    pub writes_at_full_rate: bool,
    /// Whether the topology manager repoints replicas and repairs sites while no run holds the claim.
    pub converges: bool,
    /// Whether a worker for restores runs.
    pub restores: bool,
}

/// The context of one process.
#[derive(Clone)]
pub(crate) struct ProcessContext {
    pub(crate) world: World,
    pub(crate) plan: Plan,
    pub(crate) random: Random,
    pub(crate) name: &'static str,
}

impl Default for Plan {
    /// No client writes.
    fn default() -> Self {
        Self {
            restart: Duration::from_millis(5)..=Duration::from_millis(1500),
            client_pause: None,
            writes_at_full_rate: false,
            converges: false,
            restores: false,
        }
    }
}
