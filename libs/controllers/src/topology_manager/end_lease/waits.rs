//! The in-memory state of this process's waits for revoked write leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_failover::lease::Waiter;
use bloodraven_types::emergency::EndLease;
use bloodraven_types::{RunId, SiteName};

use crate::common::step_context::ReceivedCommand;
use crate::topology_manager::latest_probes::LatestProbes;

/// This process's state for emergency failovers: the lease waits by run, and the latest probes of the primaries.
#[derive(Clone, Debug, Default)]
pub struct Waits {
    waiters: Arc<Mutex<BTreeMap<RunId, Wait>>>,
    pub(super) latest_probes: LatestProbes,
}

/// The wait of one emergency failover.
#[derive(Clone, Debug)]
struct Wait {
    /// The lost primary for which the wait was started.
    source: Option<SiteName>,
    waiter: Waiter,
}

impl Waits {
    /// Creates an empty set of waits. Reported losses are verified against `latest_probes`.
    pub fn with_probes(latest_probes: LatestProbes) -> Self {
        Self {
            waiters: Arc::default(),
            latest_probes,
        }
    }

    /// Drops a wait that concerned an earlier primary, when the promoted site was lost too.
    pub(super) fn drop_stale_wait(&self, given: &ReceivedCommand<EndLease>) {
        let run = given.about.run_id;
        let mut waits = self.lock();
        // The lease holder cannot be used here: a site that was lost before it was granted the lease does not hold it.
        let is_former = waits.get(&run).is_some_and(|wait| wait.source != given.command.source);
        if given.command.revoked.is_none() && is_former {
            waits.remove(&run);
        }
    }

    pub(super) fn get(&self, run: RunId) -> Option<Waiter> {
        self.lock().get(&run).map(|wait| wait.waiter.clone())
    }

    pub(super) fn put(&self, given: &ReceivedCommand<EndLease>, waiter: Waiter) {
        let mut waits = self.lock();
        let source = given.command.source.clone();
        waits.insert(given.about.run_id, Wait { source, waiter });
        // Run ids are ordered by time, so this drops the oldest wait. It restarts if that run continues.
        while waits.len() > MAX_WAITS {
            waits.pop_first();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<RunId, Wait>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An upper bound, far above the number of emergency failovers that one process handles at once.
const MAX_WAITS: usize = 256;
