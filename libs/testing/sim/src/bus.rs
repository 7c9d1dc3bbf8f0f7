//! The simulated message bus. It stores messages and may drop, duplicate or delay each one per subscriber.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::task::Poll;
use std::time::Duration;

use bloodraven_controllers::dragonfly_promoter::{CacheContext, check_cache};
use bloodraven_ports::{Actor, Bus, BusError, PresenceReply};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::{Command, Fact, Group, RunRef};

use crate::bus_state::Mailbox;
use crate::cache::SimCaches;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::network::Node;
use crate::world::{World, WorldState};

pub use crate::bus_state::{Body, BusFaults, BusState, Message, Subscription};

/// Delay before a message is redelivered after its subscriber crashed without acknowledging it.
const REDELIVERY_DELAY: Duration = Duration::from_millis(100);

/// A subscriber's queue. Like a durable consumer, it survives restarts of the subscriber's process.
#[derive(Clone)]
pub struct Inbox {
    world: World,
    index: usize,
}

/// The publishing side of the bus.
#[derive(Clone)]
pub struct SimBus(World);

impl World {
    /// The bus of this world.
    pub fn bus(&self) -> SimBus {
        SimBus(self.clone())
    }

    /// Creates a subscriber that receives messages published from now on.
    pub fn subscribe(&self, subscription: Subscription) -> Inbox {
        let mut state = self.state();
        state.bus.mailboxes.push(Mailbox {
            subscription,
            queue: BTreeMap::new(),
            open: BTreeMap::new(),
            watched_until: Duration::ZERO,
            waker: None,
        });
        Inbox {
            world: self.clone(),
            index: state.bus.mailboxes.len() - 1,
        }
    }
}

impl WorldState {
    pub(crate) fn deliver(&mut self, body: Body) {
        let now = self.now;
        self.bus.deliver(now, &body);
    }
}

impl Inbox {
    /// The next message.
    pub async fn next(&self) -> Message {
        poll_fn(|context| {
            let mut state = self.world.state();
            let now = state.now();
            let reached = state
                .network
                .can_reach(&Node::Bus, &Node::Process(self.world.process_name()));
            let is_mutated = state.has_mutant(Mutant::StreamCopyFirstHand);
            let believed = state
                .has_mutant(Mutant::ToldLossBelieved)
                .then(|| state.api.group().epoch());
            let Some(mailbox) = state.bus.mailboxes.get_mut(self.index) else {
                return Poll::Pending;
            };
            mailbox.waker = Some(context.waker().clone());
            let next = mailbox
                .queue
                .iter()
                .find(|(_, message)| reached || message.body.is_watch())
                .map(|(key, _)| *key);
            match next {
                Some(key) if key.0 <= now => {
                    let Some(mut message) = mailbox.queue.remove(&key) else {
                        return Poll::Pending;
                    };
                    if is_mutated {
                        message.disguise_as_first_delivery();
                    }
                    if let (Some(now), Body::Fact(about, Fact::PrimaryLost(_))) = (believed, &mut message.body) {
                        about.epoch = now;
                    }
                    if message.body.is_acknowledged() {
                        mailbox.open.insert(message.delivery, message.body.clone());
                    }
                    return Poll::Ready(message);
                }
                Some(key) => self.world.time.wake_at(key.0, context.waker().clone()),
                None => {}
            }
            Poll::Pending
        })
        .await
    }

    /// Acknowledges a message so that it is not redelivered.
    pub fn acknowledge(&self, delivery: u64) {
        let mut state = self.world.state();
        let Some(mailbox) = state.bus.mailboxes.get_mut(self.index) else {
            return;
        };
        if let Some(Body::Fact(about, fact)) = mailbox.open.remove(&delivery) {
            state.check_acknowledgement(&about, &fact);
        }
    }

    /// Redelivers a message after `delay`, marked as a redelivery.
    pub fn redeliver_after(&self, delivery: u64, delay: Duration) {
        let mut state = self.world.state();
        let at = state.now() + delay;
        state.bus.redeliver(self.index, delivery, at);
    }

    /// Marks all queued messages as redeliveries when the subscriber's process starts, because they predate the
    /// process.
    pub(crate) fn on_process_start(&self) {
        if let Some(mailbox) = self.world.state().bus.mailboxes.get_mut(self.index) {
            mailbox
                .queue
                .values_mut()
                .for_each(|message| message.redelivered = true);
        }
    }

    /// Handles a subscriber crash: redelivers its unacknowledged messages and restarts its watch.
    pub(crate) fn on_process_crash(&self) {
        let mut state = self.world.state();
        let now = state.now();
        let group = state.api.read().ok();
        let Some(mailbox) = state.bus.mailboxes.get_mut(self.index) else {
            return;
        };
        mailbox.queue.retain(|_, message| !message.body.is_watch());
        let open: Vec<u64> = mailbox.open.keys().copied().collect();
        for delivery in open {
            state.bus.redeliver(self.index, delivery, now + REDELIVERY_DELAY);
        }
        if let Some(group) = group {
            state.bus.queue_initial_event(self.index, now, &group);
        }
    }
}

impl SimBus {
    /// Publishes a message. If the process is partitioned from the bus, the message is lost, as if the process had
    /// crashed.
    fn publish(&self, event: impl FnOnce() -> Event, body: impl FnOnce() -> Body) {
        let mut state = self.0.state();
        state.record_event(event);
        if state
            .network
            .can_reach(&Node::Process(self.0.process_name()), &Node::Bus)
        {
            state.deliver(body());
        }
    }
}

impl Bus for SimBus {
    async fn report_fact(&self, about: &RunRef, mut fact: Fact) -> Result<(), BusError> {
        if let Fact::PrimaryLost(lost) = &mut fact
            && self.0.state().has_mutant(Mutant::RestartedAckerHeard)
        {
            lost.source_gtid_set = None;
        }
        self.publish(
            || Event::FactPublished(about.clone(), fact.clone()),
            || Body::Fact(about.clone(), fact.clone()),
        );
        Ok(())
    }

    async fn send_command(&self, about: &RunRef, attempt: u64, command: Command) -> Result<(), BusError> {
        {
            let mut state = self.0.state();
            state.check_command(about, command.is_of_emergency());
            state.on_command_sent(&command);
        }
        self.publish(
            || Event::CommandSent {
                about: about.clone(),
                attempt,
                command: command.clone(),
            },
            || Body::Command {
                about: about.clone(),
                attempt,
                command: command.clone(),
            },
        );
        Ok(())
    }

    async fn check_liveness(&self, of: Actor<'_>) -> PresenceReply {
        let name = match of {
            Actor::Controller(name) => name,
            Actor::TopologyManager(_) => "topology-manager",
        };
        let state = self.0.state();
        if state.bus.unresponsive.contains(name) {
            PresenceReply::Absent
        } else {
            PresenceReply::Ready(Some(state.wall_clock_of(name)))
        }
    }

    async fn check_cache(&self, inquiry: &CacheInquiry) -> Option<CacheObstacle> {
        let promoter = {
            let state = self.0.state();
            let reaches_bus = |who| state.network.can_reach(&Node::Process(who), &Node::Bus);
            let is_there = !state.bus.unresponsive.contains("dragonfly-promoter") && reaches_bus(self.0.process_name());
            state.caches().promoter.clone().filter(|_| is_there)
        };
        let caches = SimCaches::of(&self.0);
        let ctx = CacheContext {
            cache: caches.clone(),
            labels: caches,
            ctx: self.0.step_context(),
            gate: promoter?,
            takeovers: Default::default(),
        };
        Box::pin(check_cache(&ctx, inquiry, |_| ready(()))).await
    }

    async fn announce_record(&self, group: &Group) -> Result<(), BusError> {
        if let (Some(about), Some(run)) = (RunRef::of(group), group.run()) {
            let phase = run.phase;
            self.0.state().record_event(|| Event::Announced(about, phase));
        }
        let mut state = self.0.state();
        if state
            .network
            .can_reach(&Node::Process(self.0.process_name()), &Node::Bus)
        {
            state.deliver(Body::Record(Box::new(group.clone())));
        }
        Ok(())
    }

    async fn announce_emergency_record(&self, group: &Group) -> Result<(), BusError> {
        let mut state = self.0.state();
        if let (Some(about), Some(run)) = (RunRef::of_emergency(group), group.status.emergency.as_deref()) {
            let (phase, message) = (run.phase, run.message.clone());
            state.record_event(|| Event::Emergency(about, phase, message));
        }
        if state
            .network
            .can_reach(&Node::Process(self.0.process_name()), &Node::Bus)
        {
            state.deliver(Body::Emergency(Box::new(group.clone())));
        }
        Ok(())
    }
}
