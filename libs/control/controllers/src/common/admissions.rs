//! In-memory state of the runs that wait in admission. Each new wait reason produces a new record and a new command, so
//! the time already waited must carry over from one command to the next.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::checks::blocker_wait::BlockerWait;
use bloodraven_failover::checks::lag::LagWatch;
use bloodraven_failover::checks::waits::AdmissionWait;
use bloodraven_types::RunId;

/// More runs than one process ever waits for at once.
const MAX_RUNS: usize = 256;

/// The admission state of each run, by run id.
#[derive(Clone, Debug, Default)]
pub struct Admissions(Arc<Mutex<BTreeMap<RunId, AdmissionState>>>);

/// The admission state of one run.
#[derive(Clone, Debug, Default)]
pub struct AdmissionState {
    /// The wait for blockers on the source.
    pub source_wait: BlockerWait,
    /// The wait for blockers on the target.
    pub target_wait: BlockerWait,
    /// The target's catch-up progress.
    pub lag: LagWatch,
    /// Monotonic time at which the run started waiting for its cache.
    pub cache_wait: Option<Duration>,
    /// Whether this process has tried to attach acknowledgers to the target.
    pub has_tried_spares: bool,
    /// The wait that this process reported last.
    pub last_reported: Option<AdmissionWait>,
    /// Held during a probe, so that a command waits for the previous command's probe. Concurrent probes would make slow
    /// servers slower.
    pub probe_lock: Arc<futures::lock::Mutex<()>>,
}

impl Admissions {
    /// Calls `work` with the state of a run, which starts empty.
    pub fn with_state<T>(&self, run: RunId, work: impl FnOnce(&mut AdmissionState) -> T) -> T {
        let mut runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = work(runs.entry(run).or_default());
        // Run ids sort by creation time, so this evicts the oldest.
        while runs.len() > MAX_RUNS {
            runs.pop_first();
        }
        outcome
    }
}
