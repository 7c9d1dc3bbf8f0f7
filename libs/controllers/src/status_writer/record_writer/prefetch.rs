//! What looks have found ahead of the record, until the record gets there.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::Input;
use bloodraven_failover::claim;
use bloodraven_failover::planned::prefetch::{LOOK_HOLDS_FOR, is_due, is_prefetched};
use bloodraven_types::{Fact, Group, RunId, RunRef};

/// How many facts a record writer can have a use for during one write: there are two kinds of them.
const MOST_PENDING: usize = 8;

/// The latest facts that have reached the status writer while the record writer is busy. The record writer is given each in its turn as well,
/// and it is acknowledged only then; but a record writer that knows already what its record waits for next need not ask for it. Clones share
/// the facts.
#[derive(Clone, Debug, Default)]
pub struct PendingFacts(Arc<Mutex<VecDeque<Pending>>>);

/// A fact that has come.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) about: RunRef,
    fact: Fact,
    /// When it came, monotonic.
    at: Duration,
}

impl PendingFacts {
    /// A fact has come. One that no record waits for before it asks is of no use here.
    pub fn note(&self, about: &RunRef, fact: &Fact, at: Duration) {
        if !matches!(fact, Fact::CaughtUp(_) | Fact::CacheSynced(_)) {
            return;
        }
        let mut facts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if facts.len() == MOST_PENDING {
            facts.pop_front();
        }
        facts.push_back(Pending {
            about: about.clone(),
            fact: fact.clone(),
            at,
        });
    }

    /// What has come since this was last asked, in that order.
    pub(super) fn take(&self) -> VecDeque<Pending> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The latest look of each kind. Kept in memory only: a record writer that starts anew hears of them again.
#[derive(Debug, Default)]
pub(super) struct Prefetched(Vec<Look>);

#[derive(Debug)]
struct Look {
    run: RunId,
    found: Input,
    /// When it was heard of, monotonic.
    at: Duration,
}

impl Prefetched {
    /// Keeps what a later phase of the group's run waits for. Whether it was that.
    pub(super) fn keep(&mut self, group: &Group, input: &Input, now: Duration) -> bool {
        let Some(run) = claim::live_run(group).filter(|run| is_prefetched(run, input)) else {
            return false;
        };
        self.put(run.run_id, input.clone(), now);
        true
    }

    /// Keeps a pending fact about the group's run, if it waits for that now or later.
    pub(super) fn keep_pending(&mut self, group: &Group, pending: Pending) {
        let Some(run) = claim::live_run(group) else { return };
        if let Some(input) = Input::from_fact(run.run_id, pending.fact)
            && (is_due(run, &input) || is_prefetched(run, &input))
        {
            self.put(run.run_id, input, pending.at);
        }
    }

    fn put(&mut self, run: RunId, found: Input, at: Duration) {
        self.0
            .retain(|look| look.run == run && look.found.name() != found.name());
        self.0.push(Look { run, found, at });
    }

    /// What the group's run waits for now, when it was found a moment ago.
    pub(super) fn due(&mut self, group: &Group, now: Duration) -> Option<Input> {
        let run = claim::live_run(group)?;
        let index = self
            .0
            .iter()
            .position(|look| look.run == run.run_id && is_due(run, &look.found))?;
        let look = self.0.swap_remove(index);
        (now.saturating_sub(look.at) < LOOK_HOLDS_FOR).then_some(look.found)
    }
}
