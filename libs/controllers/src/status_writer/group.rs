//! The loop that maintains one group's records. It handles facts, object changes, liveness replies and timer ticks, one
//! at a time.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::ownership::claim;
use bloodraven_failover::planned::absence::Manager;
use bloodraven_failover::{Input, emergency, needs_attention};
use bloodraven_ports::{Actor, Bus, Clock, GroupStore, PresenceReply};
use bloodraven_types::{EmergencyFailover, Fact, Group, GroupKey, Phase, RunRef};
use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};
use futures::{FutureExt, select_biased};

use super::emergency::EmergencyWriter;
use super::record_writer::{Handled, Listener, PendingFacts, RecordWriter, SiteProber};
use crate::common::commands::Receipt;

/// How often a live run's deadlines are checked.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// How long commands may go unanswered before they are resent.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before a fact that could not be processed is redelivered.
const REDELIVERY_DELAY: Duration = Duration::from_millis(500);
/// How often the topology manager's liveness is checked.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long the topology manager may take to probe a server. Only a request waits for this, never a running failover.
pub const SITE_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A message that can be postponed.
pub trait LaterReceipt: Receipt {
    /// Asks for the message to be redelivered after `delay`.
    fn later(self, delay: Duration);
}

/// An input to one group's record loop.
pub enum RecordInput<R> {
    /// A fact was reported.
    Fact {
        /// The run and revision that the fact belongs to.
        about: RunRef,
        /// The fact.
        fact: Box<Fact>,
        /// Acknowledges or postpones the fact.
        receipt: R,
    },
    /// The object changed.
    Changed(Arc<Group>),
    /// The watch reported that the object was deleted.
    Deleted,
    /// The object cannot be read.
    Unreadable(String),
}

/// The outcome of a fact message, for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactResult {
    /// The fact was processed, or no longer applied.
    Handled,
    /// The fact could not be processed and will be redelivered.
    Failed,
}

/// A callback that counts each fact's result.
pub type FactCounter<'a> = &'a (dyn Fn(&'static str, FactResult) + Send + Sync);

/// The planned and emergency failover records of one group. One process handles one input at a time.
pub struct GroupRecords<S: GroupStore, B: Bus, C: Clock> {
    planned: RecordWriter<S, B, C>,
    emergencies: EmergencyWriter<S, B, C>,
    key: GroupKey,
    bus: B,
    clock: C,
}

impl<S: GroupStore, B: Bus, C: Clock> GroupRecords<S, B, C> {
    /// Creates the writers for a group that has not been read yet. `listener` receives each effect after its commit.
    pub fn new(store: S, bus: B, clock: C, key: GroupKey, listener: Listener) -> Self {
        let emergencies = EmergencyWriter::new(
            store.clone(),
            bus.clone(),
            clock.clone(),
            key.clone(),
            Listener::clone(&listener),
        );
        Self {
            planned: RecordWriter::new(store, bus.clone(), clock.clone(), key.clone(), listener),
            emergencies,
            key,
            bus,
            clock,
        }
    }

    /// Gives the planned record's writer access to the facts that are queued during a write.
    #[must_use]
    pub fn with_pending_facts(mut self, pending: PendingFacts) -> Self {
        self.planned = self.planned.with_pending_facts(pending);
        self
    }

    /// Sets the callback that probes servers through a controller that can reach them.
    #[must_use]
    pub fn with_site_prober(mut self, prober: SiteProber) -> Self {
        self.planned = self.planned.with_site_prober(prober);
        self
    }

    /// Maintains the records until the group is deleted or `input` ends.
    pub async fn run<R: LaterReceipt>(
        mut self,
        input: impl Stream<Item = RecordInput<R>> + Send,
        count: FactCounter<'_>,
    ) {
        let mut input = std::pin::pin!(input.fuse());
        let mut timer = pause(self.clock.clone(), Duration::ZERO).fuse();
        // Checked concurrently, so that an unresponsive manager does not delay a fact.
        let mut liveness = self.check_manager_liveness().fuse();
        loop {
            let gone = select_biased! {
                next = input.next() => match next {
                    Some(input) => Box::pin(self.handle_input(input, count)).await,
                    None => break,
                },
                manager = liveness => {
                    liveness = self.check_manager_liveness().fuse();
                    self.handle_manager_liveness(manager).await
                }
                () = timer => {
                    let gone = Box::pin(self.tick()).await;
                    timer = pause(self.clock.clone(), TICK_INTERVAL).fuse();
                    gone
                }
            };
            if gone {
                tracing::info!(group = %self.key, "the group was deleted; stopping its record writer");
                break;
            }
        }
    }

    /// Waits one interval, then asks the group's topology manager for its state.
    fn check_manager_liveness(&self) -> BoxFuture<'static, Manager> {
        let (bus, clock, key) = (self.bus.clone(), self.clock.clone(), self.key.clone());
        async move {
            clock.sleep(LIVENESS_INTERVAL).await;
            match bus.sign_of_life(Actor::TopologyManager(&key)).await {
                PresenceReply::Ready(_) => Manager::Ready,
                PresenceReply::NotReady => Manager::NotReady,
                PresenceReply::Absent => Manager::Absent,
            }
        }
        .boxed()
    }

    /// Returns whether the group was deleted. A reply that cannot be processed now is superseded by the next check.
    async fn handle_manager_liveness(&mut self, manager: Manager) -> bool {
        let known = self.planned.known();
        let live = known.is_some_and(|group| claim::live_run(group).is_some());
        live && self.planned.manager(manager).await == Handled::Gone
    }

    /// Handles one input, and returns whether the group was deleted.
    async fn handle_input<R: LaterReceipt>(&mut self, input: RecordInput<R>, count: FactCounter<'_>) -> bool {
        match input {
            RecordInput::Fact { about, fact, receipt } => {
                let name = fact.name();
                let handled = self.fact(&about, *fact).await;
                acknowledge(receipt, name, handled, count)
            }
            RecordInput::Changed(group) => {
                self.planned.changed(&group);
                self.emergencies.changed(group);
                if self.planned.known().is_some() {
                    return false;
                }
                let handled = self.planned.feed(Input::Tick).await;
                self.planned.summarise().await;
                handled == Handled::Gone
            }
            // The group may have been recreated since the watch saw the deletion, so an uncached read decides.
            RecordInput::Deleted => self.planned.fresh(Input::Tick).await == Handled::Gone,
            RecordInput::Unreadable(problem) => {
                tracing::warn!(group = %self.key, problem, "cannot parse the group; its failover is paused");
                false
            }
        }
    }

    async fn fact(&mut self, about: &RunRef, fact: Fact) -> Handled {
        // A lost primary is reported every second, which would flood the log.
        if !matches!(fact, Fact::PrimaryLost(_)) {
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, fact = fact.name(), "received a fact");
        }
        if !fact.is_of_emergency() {
            return self.planned.fact(about, fact).await;
        }
        let handled = self.emergencies.fact(about, fact).await;
        if let Some(group) = self.emergencies.known() {
            self.planned.changed(group);
        }
        handled
    }

    /// Checks the deadlines of live runs, resends their commands, and cleans up after ended runs. Returns whether the
    /// group was deleted. An idle group costs nothing here.
    async fn tick(&mut self) -> bool {
        self.planned.lapse_claim().await;
        self.planned.summarise().await;
        if self.planned.known().is_none_or(needs_attention) && self.tick_planned().await {
            return true;
        }
        self.tick_emergency().await
    }

    async fn tick_planned(&mut self) -> bool {
        let handled = self.planned.feed(Input::Tick).await;
        let run = self.planned.known().and_then(claim::live_run);
        match handled {
            Handled::Gone => return true,
            Handled::Later(detail) if run.is_none_or(|run| run.phase.needs_claim()) => {
                let requeue_after = format!("{TICK_INTERVAL:?}");
                tracing::warn!(group = %self.key, detail, requeueAfter = requeue_after, "reconcile failed while a planned failover is in flight; retrying on the planned-failover cadence");
            }
            Handled::Later(_) | Handled::Done => {}
        }
        if run.is_some_and(|run| run.phase != Phase::Deferred) {
            self.planned.remind(RESEND_INTERVAL).await;
        }
        false
    }

    async fn tick_emergency(&mut self) -> bool {
        let live = self
            .emergencies
            .known()
            .and_then(|group| group.status.emergency.as_deref())
            .is_some_and(EmergencyFailover::is_live);
        if !live {
            return false;
        }
        if self.emergencies.feed(emergency::Input::Tick).await == Handled::Gone {
            return true;
        }
        self.emergencies.remind(RESEND_INTERVAL).await;
        false
    }
}

fn pause<C: Clock>(clock: C, duration: Duration) -> BoxFuture<'static, ()> {
    async move { clock.sleep(duration).await }.boxed()
}

/// Acknowledges or postpones a fact, and returns whether the group was deleted.
fn acknowledge<R: LaterReceipt>(receipt: R, name: &'static str, handled: Handled, count: FactCounter<'_>) -> bool {
    match handled {
        Handled::Done => {
            count(name, FactResult::Handled);
            receipt.done();
            false
        }
        Handled::Later(detail) => {
            tracing::warn!(fact = name, detail, "cannot process a fact; it will be redelivered");
            count(name, FactResult::Failed);
            receipt.later(REDELIVERY_DELAY);
            false
        }
        Handled::Gone => {
            receipt.done();
            true
        }
    }
}
