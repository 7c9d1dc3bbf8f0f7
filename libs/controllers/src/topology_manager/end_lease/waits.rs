//! The waits for write leases that one process has begun.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_failover::lease::Waiter;
use bloodraven_types::emergency::EndLease;
use bloodraven_types::{RunId, SiteName};

use crate::common::step_context::GivenCommand;
use crate::topology_manager::latest_probes::LatestProbes;

/// What this process remembers for the emergencies that it carries out: its waits, by run, and what it sees of the primaries.
#[derive(Clone, Debug, Default)]
pub struct Waits {
    waiters: Arc<Mutex<BTreeMap<RunId, Wait>>>,
    pub(super) latest_probes: LatestProbes,
}

/// One emergency's wait.
#[derive(Clone, Debug)]
struct Wait {
    /// The lost primary that it was begun for.
    source: Option<SiteName>,
    waiter: Waiter,
}

impl Waits {
    /// No wait yet; losses are compared with these probes.
    pub fn beside(latest_probes: LatestProbes) -> Self {
        Self {
            waiters: Arc::default(),
            latest_probes,
        }
    }

    /// Drops a wait that concerned an earlier primary, when the promoted site was lost too.
    pub(super) fn leave_former(&self, given: &GivenCommand<EndLease>) {
        let run = given.about.run_id;
        let mut waits = self.lock();
        // The lease's holder says nothing here: a site that was lost before it was given the lease is not the one that has it.
        let is_former = waits.get(&run).is_some_and(|wait| wait.source != given.command.source);
        if given.command.revoked.is_none() && is_former {
            waits.remove(&run);
        }
    }

    pub(super) fn get(&self, run: RunId) -> Option<Waiter> {
        self.lock().get(&run).map(|wait| wait.waiter.clone())
    }

    pub(super) fn put(&self, given: &GivenCommand<EndLease>, waiter: Waiter) {
        let mut waits = self.lock();
        let source = given.command.source.clone();
        waits.insert(given.about.run_id, Wait { source, waiter });
        // Run ids are ordered by time, so this drops the oldest wait. It restarts if that run continues.
        while waits.len() > MOST_WAITS {
            waits.pop_first();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<RunId, Wait>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// More emergencies than one process ever waits for at once.
const MOST_WAITS: usize = 256;
