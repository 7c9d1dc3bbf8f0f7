//! The in-memory state of this process's waits for revoked write leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_lease::Waiter;
use bloodraven_types::emergency::EndLease;
use bloodraven_types::{GroupKey, RunId, SiteName};

use crate::common::step_context::ReceivedCommand;
use crate::topology_manager::latest_probes::LatestProbes;

/// This process's state for emergency failovers: each group's latest lease wait, and the latest probes of the primaries.
#[derive(Clone, Debug, Default)]
pub struct Waits {
    waiters: Arc<Mutex<BTreeMap<GroupKey, Wait>>>,
    pub(super) latest_probes: LatestProbes,
}

/// The wait of one emergency failover.
#[derive(Clone, Debug)]
struct Wait {
    run: RunId,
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
        let (group, mut waits) = (&given.about.group, self.lock());
        // The lease holder cannot be used here: a site that was lost before it was granted the lease does not hold it.
        let is_former = waits.get(group).is_some_and(|wait| wait.source != given.command.source);
        if given.command.revoked.is_none() && is_former {
            waits.remove(group);
        }
    }

    pub(super) fn get(&self, given: &ReceivedCommand<EndLease>) -> Option<Waiter> {
        let waits = self.lock();
        let wait = waits.get(&given.about.group)?;
        (wait.run == given.about.run_id).then(|| wait.waiter.clone())
    }

    pub(super) fn put(&self, given: &ReceivedCommand<EndLease>, waiter: Waiter) {
        let (run, source) = (given.about.run_id, given.command.source.clone());
        self.lock()
            .insert(given.about.group.clone(), Wait { run, source, waiter });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<GroupKey, Wait>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
