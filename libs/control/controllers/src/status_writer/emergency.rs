//! The writer of `status.emergency`. It works like the writer of the planned failover's record.
//!
//! ```text
//! fact / tick ─► emergency::step(object, input, now) ─► conditional write ─► commands, record, events
//! ```
//!
//! A group's two record writers share one object and make every write conditional on its version. When two writes
//! conflict, the loser is recomputed against the winner's result.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::emergency::{Input, step};
use bloodraven_group::run::step::Verdict;
use bloodraven_ports::{Bus, Clock, GroupStore};
use bloodraven_types::{Fact, Group, GroupKey, RunRef};

use super::record::{EffectListener, InputResult, Kind, Record, is_about};

/// An input causes one write; further attempts are due to conflicts with other writers.
const ATTEMPTS_PER_PASS: u32 = 12;

/// Writes the emergency failover record of one group, one input at a time.
pub struct EmergencyWriter<S: GroupStore, B: Bus, C: Clock> {
    record: Record<S, B, C>,
}

impl<S: GroupStore, B: Bus, C: Clock> EmergencyWriter<S, B, C> {
    /// Creates a writer that has not read the group yet.
    pub fn new(store: S, bus: B, clock: C, key: GroupKey, listener: EffectListener) -> Self {
        Self {
            record: Record::new(Kind::Emergency, store, bus, clock, key, listener),
        }
    }

    /// The object as it was last read or committed.
    pub fn cached_group(&self) -> Option<&Arc<Group>> {
        self.record.cached_group.as_ref()
    }

    /// Stores a version of the group from the watch, which may be slightly stale.
    pub fn handle_change(&mut self, group: Arc<Group>) {
        self.record.cached_group = Some(group);
    }

    /// Processes a fact. Drops a fact about another object, another run, or a revision that the record has not reached.
    pub async fn handle_fact(&mut self, about: &RunRef, fact: Fact) -> InputResult {
        let begins = matches!(fact, Fact::PrimaryLost(_));
        let name = fact.name();
        let Some(input) = Input::from_fact(about.run_id, fact) else {
            return InputResult::Done;
        };
        // The record may be one step ahead of the cached version, so read the object.
        let group = match self.record.read_uncached().await {
            Ok(group) => group,
            Err(handled) => return handled,
        };
        // Each acquisition of the claim starts an epoch. A loss from an earlier epoch has been handled, or is reported
        // again if it persists.
        let belongs = if begins {
            group.uid == about.uid && group.epoch() == about.epoch
        } else {
            is_about(RunRef::of_emergency(&group), about)
        };
        if !belongs {
            tracing::debug!(group = %self.record.key, run = %about.run_id, revision = %about.revision, fact = name, "dropped a fact that does not match the emergency failover's record");
            return InputResult::Done;
        }
        self.handle_input(input).await
    }

    /// Processes an input.
    pub async fn handle_input(&mut self, input: Input) -> InputResult {
        for _ in 0..ATTEMPTS_PER_PASS {
            let group = match self.record.read().await {
                Ok(group) => group,
                Err(handled) => return handled,
            };
            let step = match step(&group, input.clone(), self.record.clock.now()) {
                Ok(Verdict::Write(step)) => step,
                Ok(Verdict::Nothing(effects)) => {
                    self.record.emit_effects(&group, &effects).await;
                    return InputResult::Done;
                }
                Err(illegal) => {
                    tracing::debug!(group = %self.record.key, %illegal, "dropped an input that is not valid in the current phase");
                    return InputResult::Done;
                }
            };
            match self.record.commit(&group, &step.write).await {
                Ok(Some(committed)) => {
                    // Issue the commands first, because the write outage is in progress.
                    self.record.issue_commands(&committed).await;
                    self.record.announce(&committed, &step.effects).await;
                    self.record.cached_group = Some(Arc::new(committed));
                    return InputResult::Done;
                }
                // Another writer won. Apply the same input to the current object.
                Ok(None) => {}
                Err(handled) => return handled,
            }
        }
        InputResult::Retry("every write of the emergency failover's record conflicted with another writer".to_owned())
    }

    /// Resends the record's commands with a new attempt number, if they were issued more than `interval` ago.
    pub async fn resend_commands(&mut self, interval: Duration) {
        self.record.resend_commands(interval).await;
    }
}
