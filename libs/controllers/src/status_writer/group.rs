//! The loop that keeps one group's records: facts, changes of the object, signs of life, and a timer, one at a time.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::planned::absence::Manager;
use bloodraven_failover::{Input, claim, emergency, needs_attention};
use bloodraven_ports::{Actor, Bus, Clock, GroupStore, PresenceReply};
use bloodraven_types::{EmergencyFailover, Fact, Group, GroupKey, Phase, RunRef};
use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};
use futures::{FutureExt, select_biased};

use super::emergency::EmergencyWriter;
use super::record_writer::{Handled, Listener, Looks, PendingFacts, RecordWriter};
use crate::common::commands::Receipt;

/// How often a live run's deadlines are looked at.
const TICK: Duration = Duration::from_millis(500);
/// How long commands may go unanswered before they are given again.
const REMINDER: Duration = Duration::from_secs(2);
/// When a fact that could not be taken in comes again.
const RETRY: Duration = Duration::from_millis(500);
/// How often the topology manager is asked for a sign of life.
const SIGNS: Duration = Duration::from_secs(2);
/// How long the topology manager may need to look at a server: a request waits for it, no run does.
pub const LOOK: Duration = Duration::from_secs(1);

/// A message that can be put off.
pub trait LaterReceipt: Receipt {
    /// The message is to come again after `delay`.
    fn later(self, delay: Duration);
}

/// What reaches the records of one group.
pub enum RecordInput<R> {
    /// A fact was told.
    Fact {
        /// What it speaks of.
        about: RunRef,
        /// The fact.
        fact: Box<Fact>,
        /// Acknowledges it, or puts it off.
        receipt: R,
    },
    /// The object changed.
    Changed(Arc<Group>),
    /// The object was deleted, as the watch says.
    Deleted,
    /// The object cannot be read.
    Unreadable(String),
}

/// What became of a fact, for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactResult {
    /// It was taken in, or had no place any more.
    Handled,
    /// It could not be taken in; it comes again.
    Failed,
}

/// Hears of each fact's result.
pub type FactCounter<'a> = &'a (dyn Fn(&'static str, FactResult) + Send + Sync);

/// The records of one group: a planned failover's and an emergency's. One process handles one input at a time.
pub struct GroupRecords<S: GroupStore, B: Bus, C: Clock> {
    planned: RecordWriter<S, B, C>,
    emergencies: EmergencyWriter<S, B, C>,
    key: GroupKey,
    bus: B,
    clock: C,
}

impl<S: GroupStore, B: Bus, C: Clock> GroupRecords<S, B, C> {
    /// Records of which nothing is known yet. `listener` hears each effect after its commit.
    pub fn new((store, bus, clock): (S, B, C), key: GroupKey, listener: Listener) -> Self {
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

    /// Has the facts told that wait while a record is being written.
    #[must_use]
    pub fn with_pending_facts(mut self, pending: PendingFacts) -> Self {
        self.planned = self.planned.with_pending_facts(pending);
        self
    }

    /// Has servers looked at by a program that reaches them.
    #[must_use]
    pub fn looking(mut self, looks: Looks) -> Self {
        self.planned = self.planned.looking(looks);
        self
    }

    /// Keeps the records until the group is gone or `heard` ends.
    pub async fn run<R: LaterReceipt>(
        mut self,
        heard: impl Stream<Item = RecordInput<R>> + Send,
        count: FactCounter<'_>,
    ) {
        let mut heard = std::pin::pin!(heard.fuse());
        let mut timer = pause(self.clock.clone(), Duration::ZERO).fuse();
        // Asked aside, so that no silence delays a fact.
        let mut sign = self.sign_of_life().fuse();
        loop {
            let gone = select_biased! {
                next = heard.next() => match next {
                    Some(heard) => Box::pin(self.hear(heard, count)).await,
                    None => break,
                },
                manager = sign => {
                    sign = self.sign_of_life().fuse();
                    self.manager_heard(manager).await
                }
                () = timer => {
                    let gone = Box::pin(self.tick()).await;
                    timer = pause(self.clock.clone(), TICK).fuse();
                    gone
                }
            };
            if gone {
                tracing::info!(group = %self.key, "the group is gone; its record is no longer kept");
                break;
            }
        }
    }

    /// After a while, what the group's topology manager says of itself.
    fn sign_of_life(&self) -> BoxFuture<'static, Manager> {
        let (bus, clock, key) = (self.bus.clone(), self.clock.clone(), self.key.clone());
        async move {
            clock.sleep(SIGNS).await;
            match bus.sign_of_life(Actor::TopologyManager(&key)).await {
                PresenceReply::Ready(_) => Manager::Ready,
                PresenceReply::NotReady => Manager::NotReady,
                PresenceReply::Absent => Manager::Absent,
            }
        }
        .boxed()
    }

    /// Whether the group is gone. A sign that cannot be taken in now is asked for again.
    async fn manager_heard(&mut self, manager: Manager) -> bool {
        let known = self.planned.known();
        let live = known.is_some_and(|group| claim::live_run(group).is_some());
        live && self.planned.manager(manager).await == Handled::Gone
    }

    /// Whether the group is gone.
    async fn hear<R: LaterReceipt>(&mut self, heard: RecordInput<R>, count: FactCounter<'_>) -> bool {
        match heard {
            RecordInput::Fact { about, fact, receipt } => {
                let name = fact.name();
                let handled = self.fact(&about, *fact).await;
                settle(receipt, (name, handled), count)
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
            // A deletion may be the watch's view of a group that was made again: the read decides.
            RecordInput::Deleted => self.planned.fresh(Input::Tick).await == Handled::Gone,
            RecordInput::Unreadable(problem) => {
                tracing::warn!(group = %self.key, problem, "a group cannot be read; its run waits");
                false
            }
        }
    }

    async fn fact(&mut self, about: &RunRef, fact: Fact) -> Handled {
        // A lost primary is told every second.
        if !matches!(fact, Fact::PrimaryLost(_)) {
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, fact = fact.name(), "a fact is told");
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

    /// Deadlines and reminders of live runs, and what ended ones have left. Whether the group is gone. A group at rest costs nothing here.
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
                let requeue_after = format!("{TICK:?}");
                tracing::warn!(group = %self.key, detail, requeueAfter = requeue_after, "reconcile failed while a planned failover is in flight; retrying on the planned-failover cadence");
            }
            Handled::Later(_) | Handled::Done => {}
        }
        if run.is_some_and(|run| run.phase != Phase::Deferred) {
            self.planned.remind(REMINDER).await;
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
        self.emergencies.remind(REMINDER).await;
        false
    }
}

fn pause<C: Clock>(clock: C, duration: Duration) -> BoxFuture<'static, ()> {
    async move { clock.sleep(duration).await }.boxed()
}

/// Whether the group is gone.
fn settle<R: LaterReceipt>(receipt: R, (name, handled): (&'static str, Handled), count: FactCounter<'_>) -> bool {
    match handled {
        Handled::Done => {
            count(name, FactResult::Handled);
            receipt.done();
            false
        }
        Handled::Later(detail) => {
            tracing::warn!(fact = name, detail, "a fact could not be taken in; it comes again");
            count(name, FactResult::Failed);
            receipt.later(RETRY);
            false
        }
        Handled::Gone => {
            receipt.done();
            true
        }
    }
}
