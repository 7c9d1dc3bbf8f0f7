//! Keeps results that arrive before the record requests them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::planned::prefetch::{PREFETCH_MAX_AGE, is_due, is_prefetched};
use bloodraven_group::ownership::claim;
use bloodraven_group::run::step::Input;
use bloodraven_types::{Fact, Group, RunId, RunRef};

/// How many queued facts are kept during one write. Only two kinds of fact are useful here.
const MAX_PENDING: usize = 8;

/// The latest facts that arrived while the record writer was busy. Each is still processed and acknowledged in turn,
/// but a writer that already has the result for the next phase need not issue a command for it. Clones share the facts.
#[derive(Clone, Debug, Default)]
pub struct PendingFacts(Arc<Mutex<VecDeque<Pending>>>);

/// A queued fact.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) about: RunRef,
    fact: Fact,
    /// Monotonic arrival time.
    at: Duration,
}

impl PendingFacts {
    /// Queues a fact, if it is of a kind that can arrive before the record requests it.
    pub fn push(&self, about: &RunRef, fact: &Fact, at: Duration) {
        if !matches!(fact, Fact::CaughtUp(_) | Fact::CacheSynced(_)) {
            return;
        }
        let mut facts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if facts.len() == MAX_PENDING {
            facts.pop_front();
        }
        facts.push_back(Pending {
            about: about.clone(),
            fact: fact.clone(),
            at,
        });
    }

    /// Takes the facts queued since the last call, in arrival order.
    pub(super) fn take(&self) -> VecDeque<Pending> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The latest result of each kind. Kept in memory only, because a restarted record writer receives them again.
#[derive(Debug, Default)]
pub(super) struct Prefetched(Vec<PrefetchedResult>);

#[derive(Debug)]
struct PrefetchedResult {
    run: RunId,
    found: Input,
    /// Monotonic arrival time.
    at: Duration,
}

impl Prefetched {
    /// Keeps an input that a later phase of the group's run needs. Returns whether it was kept.
    pub(super) fn store_if_needed(&mut self, group: &Group, input: &Input, now: Duration) -> bool {
        let Some(run) = claim::live_run(group).filter(|run| is_prefetched(run, input)) else {
            return false;
        };
        self.put(run.run_id, input.clone(), now);
        true
    }

    /// Keeps a queued fact about the group's run, if the run needs it now or later.
    pub(super) fn store_pending(&mut self, group: &Group, pending: Pending) {
        let Some(run) = claim::live_run(group) else { return };
        if let Some(input) = Input::from_fact(run.run_id, pending.fact)
            && (is_due(run, &input) || is_prefetched(run, &input))
        {
            self.put(run.run_id, input, pending.at);
        }
    }

    fn put(&mut self, run: RunId, found: Input, at: Duration) {
        self.0
            .retain(|entry| entry.run == run && entry.found.name() != found.name());
        self.0.push(PrefetchedResult { run, found, at });
    }

    /// Takes the result that the group's run is now waiting for, if it is recent enough.
    pub(super) fn take_due(&mut self, group: &Group, now: Duration) -> Option<Input> {
        let run = claim::live_run(group)?;
        let index = self
            .0
            .iter()
            .position(|entry| entry.run == run.run_id && is_due(run, &entry.found))?;
        let entry = self.0.swap_remove(index);
        (now.saturating_sub(entry.at) < PREFETCH_MAX_AGE).then_some(entry.found)
    }
}
