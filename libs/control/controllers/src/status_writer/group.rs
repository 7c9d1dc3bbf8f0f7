//! The loop that maintains one group's records. It handles facts, object changes, liveness replies and timer ticks, one
//! at a time.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::planned::absence::ManagerLiveness;
use bloodraven_failover::{emergency, needs_ticks};
use bloodraven_group::ownership::claim;
use bloodraven_group::run::step::Input;
use bloodraven_ports::{Actor, Bus, Clock, GroupStore, PresenceReply};
use bloodraven_types::{EmergencyFailover, Fact, Group, GroupKey, Phase, RunRef};
use futures::future::{BoxFuture, Fuse, FusedFuture};
use futures::stream::{Stream, StreamExt};
use futures::{FutureExt, select_biased};

use super::emergency::EmergencyWriter;
use super::record_writer::{EffectListener, InputResult, PendingFacts, RecordWriter, SiteProber};
use crate::common::commands::Receipt;
use crate::common::pace::Pace;
use crate::common::presence::ControllerPresence;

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
pub trait RetryableReceipt: Receipt {
    /// Asks for the message to be redelivered after `delay`.
    fn redeliver_after(self, delay: Duration);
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
    controllers: ControllerPresence,
    pace: Pace,
}

impl<S: GroupStore, B: Bus, C: Clock> GroupRecords<S, B, C> {
    /// Creates the writers for a group that has not been read yet. `listener` receives each effect after its commit.
    pub fn new(store: S, bus: B, clock: C, key: GroupKey, listener: EffectListener) -> Self {
        let emergencies = EmergencyWriter::new(
            store.clone(),
            bus.clone(),
            clock.clone(),
            key.clone(),
            EffectListener::clone(&listener),
        );
        Self {
            planned: RecordWriter::new(store, bus.clone(), clock.clone(), key.clone(), listener),
            emergencies,
            key,
            bus,
            clock,
            controllers: ControllerPresence::default(),
            pace: Pace::default(),
        }
    }

    /// Lets the loop withdraw `FailoverReady` when the topology manager is absent. All groups must share `pace`, which
    /// limits how many of them do so at a time.
    #[must_use]
    pub fn with_presence(self, controllers: ControllerPresence, pace: Pace) -> Self {
        Self {
            controllers,
            pace,
            ..self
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
    pub async fn run<R: RetryableReceipt>(
        mut self,
        input: impl Stream<Item = RecordInput<R>> + Send,
        count: FactCounter<'_>,
    ) {
        let mut input = std::pin::pin!(input.fuse());
        let mut timer = sleep(self.clock.clone(), Duration::ZERO).fuse();
        // Checked concurrently, so that an unresponsive manager does not delay a fact.
        let mut liveness = Fuse::terminated();
        loop {
            // The reply matters only to a run.
            if liveness.is_terminated() && self.has_live_run() {
                liveness = self.check_manager_liveness().fuse();
            }
            let gone = select_biased! {
                next = input.next() => match next {
                    Some(input) => Box::pin(self.handle_input(input, count)).await,
                    None => break,
                },
                manager = liveness => self.handle_manager_liveness(manager).await,
                () = timer => {
                    let gone = Box::pin(self.tick()).await;
                    timer = sleep(self.clock.clone(), TICK_INTERVAL).fuse();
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
    fn check_manager_liveness(&self) -> BoxFuture<'static, ManagerLiveness> {
        let (bus, clock, key) = (self.bus.clone(), self.clock.clone(), self.key.clone());
        async move {
            clock.sleep(LIVENESS_INTERVAL).await;
            match bus.check_liveness(Actor::TopologyManager(&key)).await {
                PresenceReply::Ready(_) => ManagerLiveness::Ready,
                PresenceReply::NotReady => ManagerLiveness::NotReady,
                PresenceReply::Absent => ManagerLiveness::Absent,
            }
        }
        .boxed()
    }

    /// Returns whether the group was deleted. A reply that cannot be processed now is superseded by the next check.
    async fn handle_manager_liveness(&mut self, manager: ManagerLiveness) -> bool {
        self.has_live_run() && self.planned.handle_manager_liveness(manager).await == InputResult::GroupDeleted
    }

    fn has_live_run(&self) -> bool {
        self.planned.cached_group().and_then(claim::live_run).is_some()
    }

    /// Handles one input, and returns whether the group was deleted.
    async fn handle_input<R: RetryableReceipt>(&mut self, input: RecordInput<R>, count: FactCounter<'_>) -> bool {
        match input {
            RecordInput::Fact { about, fact, receipt } => {
                let name = fact.name();
                let handled = self.handle_fact(&about, *fact).await;
                acknowledge(receipt, name, handled, count)
            }
            RecordInput::Changed(group) => {
                self.planned.handle_change(&group);
                self.emergencies.handle_change(group);
                let handled = match self.planned.cached_group() {
                    Some(group) if needs_ticks(group) => return false,
                    Some(_) | None => self.planned.handle_input(Input::Tick).await,
                };
                self.planned.update_summary().await;
                handled == InputResult::GroupDeleted
            }
            // The group may have been recreated since the watch saw the deletion, so an uncached read decides.
            RecordInput::Deleted => self.planned.handle_input_uncached(Input::Tick).await == InputResult::GroupDeleted,
            RecordInput::Unreadable(problem) => {
                tracing::warn!(group = %self.key, problem, "cannot parse the group; its failover is paused");
                false
            }
        }
    }

    async fn handle_fact(&mut self, about: &RunRef, fact: Fact) -> InputResult {
        // A lost primary is reported every second, which would flood the log.
        if !matches!(fact, Fact::PrimaryLost(_)) {
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, fact = fact.name(), "received a fact");
        }
        if !fact.is_of_emergency() {
            return self.planned.handle_fact(about, fact).await;
        }
        let handled = self.emergencies.handle_fact(about, fact).await;
        if let Some(group) = self.emergencies.cached_group() {
            self.planned.handle_change(group);
        }
        handled
    }

    /// Checks the deadlines of live runs, resends their commands, and cleans up after ended runs. Returns whether the
    /// group was deleted. An idle group costs nothing here.
    async fn tick(&mut self) -> bool {
        self.planned.expire_claim().await;
        if self.controllers.is_topology_manager_absent() && !self.pace.is_background_busy() {
            let slot = self.pace.background_slot().await;
            slot.run(&self.clock, Box::pin(self.planned.withdraw_readiness())).await;
        }
        self.planned.update_summary().await;
        if self.planned.cached_group().is_none_or(needs_ticks) && self.tick_planned().await {
            return true;
        }
        self.tick_emergency().await
    }

    async fn tick_planned(&mut self) -> bool {
        let handled = self.planned.handle_input(Input::Tick).await;
        let run = self.planned.cached_group().and_then(claim::live_run);
        match handled {
            InputResult::GroupDeleted => return true,
            InputResult::Retry(detail) if run.is_none_or(|run| run.phase.needs_claim()) => {
                let requeue_after = format!("{TICK_INTERVAL:?}");
                tracing::warn!(group = %self.key, detail, requeueAfter = requeue_after, "reconcile failed while a planned failover is in flight; retrying on the planned-failover cadence");
            }
            InputResult::Retry(_) | InputResult::Done => {}
        }
        if run.is_some_and(|run| run.phase != Phase::Deferred) {
            self.planned.resend_commands(RESEND_INTERVAL).await;
        }
        false
    }

    async fn tick_emergency(&mut self) -> bool {
        let live = self
            .emergencies
            .cached_group()
            .and_then(|group| group.status.emergency.as_deref())
            .is_some_and(EmergencyFailover::is_live);
        if !live {
            return false;
        }
        if self.emergencies.handle_input(emergency::Input::Tick).await == InputResult::GroupDeleted {
            return true;
        }
        self.emergencies.resend_commands(RESEND_INTERVAL).await;
        false
    }
}

fn sleep<C: Clock>(clock: C, duration: Duration) -> BoxFuture<'static, ()> {
    async move { clock.sleep(duration).await }.boxed()
}

/// Acknowledges or postpones a fact, and returns whether the group was deleted.
fn acknowledge<R: RetryableReceipt>(
    receipt: R,
    name: &'static str,
    handled: InputResult,
    count: FactCounter<'_>,
) -> bool {
    match handled {
        InputResult::Done => {
            count(name, FactResult::Handled);
            receipt.ack();
            false
        }
        InputResult::Retry(detail) => {
            tracing::warn!(fact = name, detail, "cannot process a fact; it will be redelivered");
            count(name, FactResult::Failed);
            receipt.redeliver_after(REDELIVERY_DELAY);
            false
        }
        InputResult::GroupDeleted => {
            receipt.ack();
            true
        }
    }
}
