//! The state of the bus: the messages queued for each subscriber, and the configured faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bloodraven_types::{Command, Fact, Group, RunRef};

use crate::random::Random;

/// A message as delivered to a subscriber.
#[derive(Clone, Debug)]
pub struct Message {
    /// The payload.
    pub body: Body,
    /// Whether this copy is known to be a redelivery.
    pub redelivered: bool,
    /// The id with which to acknowledge the message.
    pub delivery: u64,
}

/// The payload of a message.
#[derive(Clone, Debug)]
pub enum Body {
    /// A fact.
    Fact(RunRef, Fact),
    /// A command.
    Command {
        /// The run and revision that the command belongs to.
        about: RunRef,
        /// The attempt number.
        attempt: u64,
        /// The command.
        command: Command,
    },
    /// A record was committed.
    Record(Box<Group>),
    /// An emergency failover record was committed.
    Emergency(Box<Group>),
    /// The object changed. This comes from the API server's watch, not from the bus.
    Changed(Arc<Group>),
}

/// The messages that a subscriber receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// Facts, and changes of the object.
    Facts,
    /// Commands with these names, and records.
    Commands(&'static [&'static str]),
    /// Changes of the object.
    Changes,
}

/// The faults that the bus applies to messages.
#[derive(Clone, Debug)]
pub struct BusFaults {
    /// Probability, per mille, that a message is dropped for a subscriber.
    pub lost: u64,
    /// Probability, per mille, that a message is delivered twice.
    pub duplicate_per_mille: u64,
    /// The range of delivery delays.
    pub delay: RangeInclusive<Duration>,
}

/// The bus's own state.
pub struct BusState {
    /// The configured faults.
    pub faults: BusFaults,
    /// Controllers that do not respond to presence checks, by name, including `topology-manager`.
    pub unresponsive: BTreeSet<&'static str>,
    pub(crate) random: Random,
    pub(crate) sequence: u64,
    pub(crate) mailboxes: Vec<Mailbox>,
}

pub(crate) struct Mailbox {
    pub(crate) subscription: Subscription,
    pub(crate) queue: BTreeMap<(Duration, u64), Message>,
    /// Delivered and not acknowledged.
    pub(crate) open: BTreeMap<u64, Body>,
    /// The earliest delivery time for the next watch event, which keeps watch events in order.
    pub(crate) watched_until: Duration,
    pub(crate) waker: Option<Waker>,
}

impl BusState {
    pub(crate) const fn new(random: Random) -> Self {
        Self {
            faults: BusFaults {
                lost: 0,
                duplicate_per_mille: 0,
                delay: Duration::from_micros(200)..=Duration::from_micros(800),
            },
            unresponsive: BTreeSet::new(),
            random,
            sequence: 0,
            mailboxes: Vec::new(),
        }
    }

    pub(crate) fn deliver(&mut self, now: Duration, body: &Body) {
        for mailbox in self
            .mailboxes
            .iter_mut()
            .filter(|mailbox| mailbox.subscription.matches(body))
        {
            // The API server's watch is a separate stream: events may be delayed, but not lost or duplicated.
            let is_watch = body.is_watch();
            if !is_watch && self.random.chance(self.faults.lost) {
                continue;
            }
            let copies = 1 + u32::from(!is_watch && self.random.chance(self.faults.duplicate_per_mille));
            for copy in 0..copies {
                self.sequence += 1;
                let mut at = now + self.random.duration(&self.faults.delay);
                if is_watch {
                    at = at.max(mailbox.watched_until);
                    mailbox.watched_until = at;
                }
                mailbox.put(at, self.sequence, body.clone(), copy > 0);
            }
        }
    }

    /// Drops all stored messages. Watch events are unaffected.
    pub fn wipe(&mut self) {
        for mailbox in &mut self.mailboxes {
            mailbox.queue.retain(|_, message| message.body.is_watch());
            mailbox.open.clear();
        }
    }

    /// Wakes every subscriber to check for messages.
    pub fn wake_all(&mut self) {
        for mailbox in &mut self.mailboxes {
            mailbox.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Body {
    /// Whether this is a watch event from the API server rather than a bus message.
    pub const fn is_watch(&self) -> bool {
        match self {
            Self::Changed(_) => true,
            Self::Fact(..) | Self::Command { .. } | Self::Record(_) | Self::Emergency(_) => false,
        }
    }

    /// Whether subscribers acknowledge this kind of message. For the other kinds, only the newest matters.
    pub(crate) const fn is_acknowledged(&self) -> bool {
        match self {
            Self::Fact(..) | Self::Command { .. } => true,
            Self::Changed(_) | Self::Record(_) | Self::Emergency(_) => false,
        }
    }
}

impl Message {
    /// Disguises a redelivery as the first delivery, for the `StreamCopyFirstHand` mutant.
    pub(crate) const fn disguise_as_first_delivery(&mut self) {
        self.redelivered = false;
        if let Body::Command { attempt, .. } = &mut self.body {
            *attempt = 1;
        }
    }
}

impl Mailbox {
    pub(crate) fn put(&mut self, at: Duration, sequence: u64, body: Body, redelivered: bool) {
        let message = Message {
            body,
            redelivered,
            delivery: sequence,
        };
        self.queue.insert((at, sequence), message);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Subscription {
    pub(crate) fn matches(self, body: &Body) -> bool {
        match (self, body) {
            (Self::Facts, Body::Fact(..) | Body::Changed(_))
            | (Self::Commands(_), Body::Record(_) | Body::Emergency(_))
            | (Self::Changes, Body::Changed(_)) => true,
            (Self::Commands(names), Body::Command { command, .. }) => names.contains(&command.name()),
            (Self::Facts | Self::Changes, Body::Command { .. } | Body::Record(_) | Body::Emergency(_))
            | (Self::Commands(_) | Self::Changes, Body::Fact(..))
            | (Self::Commands(_), Body::Changed(_)) => false,
        }
    }
}

impl BusState {
    pub(crate) fn redeliver(&mut self, index: usize, delivery: u64, at: Duration) {
        self.sequence += 1;
        let sequence = self.sequence;
        let Some(mailbox) = self.mailboxes.get_mut(index) else {
            return;
        };
        if let Some(body) = mailbox.open.remove(&delivery) {
            mailbox.put(at, sequence, body, true);
        }
    }

    /// Queues the current object as the first event of a watch.
    pub(crate) fn queue_initial_event(&mut self, index: usize, at: Duration, group: &Group) {
        self.sequence += 1;
        let sequence = self.sequence;
        let Some(mailbox) = self.mailboxes.get_mut(index) else {
            return;
        };
        let body = Body::Changed(Arc::new(group.clone()));
        if mailbox.subscription.matches(&body) {
            mailbox.put(at, sequence, body, false);
        }
    }
}
