//! What this process has seen of the runs that wait in admission. A run is looked at by one command after the other, since each reason to
//! wait makes a new record; what it has waited for already counts through all of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::blocker_wait::BlockerWait;
use bloodraven_failover::lag::LagWatch;
use bloodraven_types::RunId;

/// More runs than one process ever waits for at once.
const MOST: usize = 256;

/// The runs, by their ids.
#[derive(Clone, Debug, Default)]
pub struct Admissions(Arc<Mutex<BTreeMap<RunId, Seen>>>);

/// What was seen of one run.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// What it has waited for on its source.
    pub source_wait: BlockerWait,
    /// What it has waited for on its target.
    pub target_wait: BlockerWait,
    /// How its target catches up.
    pub lag: LagWatch,
    /// Since when it has waited for its cache, monotonic.
    pub cache_wait: Option<Duration>,
    /// Held for the length of a look. A command that follows another one waits for the other's look: two of them would make slow servers
    /// slower.
    pub turn: Arc<futures::lock::Mutex<()>>,
}

impl Admissions {
    /// Works with what was seen of a run; nothing at first.
    pub fn with<T>(&self, run: RunId, work: impl FnOnce(&mut Seen) -> T) -> T {
        let mut runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = work(runs.entry(run).or_default());
        // Runs are made in the order of their ids, so the oldest goes.
        while runs.len() > MOST {
            runs.pop_first();
        }
        outcome
    }
}
