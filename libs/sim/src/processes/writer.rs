//! The status writer's process, with the record writer that ships: facts, changes, and a timer.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::commands::Receipt;
use bloodraven_controllers::common::probe;
use bloodraven_controllers::common::time::timeout;
use bloodraven_controllers::status_writer::group::{GroupRecords, LOOK, LaterReceipt, RecordInput};
use bloodraven_controllers::status_writer::record_writer::{Listener, Looks, RecordWriter};
use bloodraven_controllers::status_writer::router::Router;
use bloodraven_failover::Effect;
use bloodraven_types::{Group, SiteName, SiteState};
use futures::future::{pending, ready};
use futures::{FutureExt, Stream, StreamExt, stream};

use super::role::{ProcessContext, TOPOLOGY_MANAGER};
use crate::bus::{Body, Inbox, SimBus};
use crate::clock::SimClock;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::network::Node;
use crate::store::SimStore;
use crate::world::World;

/// A record writer in a world.
pub type SimRecordWriter = RecordWriter<SimStore, SimBus, SimClock>;

impl World {
    /// A record writer that knows nothing yet.
    pub fn writer(&self) -> SimRecordWriter {
        RecordWriter::new(self.store(), self.bus(), self.clock(), self.key(), self.listener())
    }

    fn listener(&self) -> Listener {
        let world = self.clone();
        let listener = move |_: &Group, effect: &Effect| {
            let event = match effect {
                Effect::Log(line) => Event::Logged(line.clone()),
                Effect::Released { why } => Event::Released(why),
                Effect::Event { .. }
                | Effect::CachePromoted { .. }
                | Effect::EmergencyEnded { .. }
                | Effect::Ended { .. }
                | Effect::LagWaited { .. }
                | Effect::Deferred { .. } => {
                    return;
                }
            };
            world.state().note(|| event);
        };
        Arc::new(listener)
    }
}

impl World {
    /// Has servers looked at by the topology manager.
    fn looks(&self) -> Looks {
        let (world, manager) = (self.clone(), self.seen_by(TOPOLOGY_MANAGER));
        Arc::new(move |site| {
            let (world, manager) = (world.clone(), manager.clone());
            async move {
                let looked = timeout(&world.clock(), LOOK, manager.look_for(world.who(), &site)).await;
                looked.unwrap_or_default()
            }
            .boxed()
        })
    }

    /// What this process sees of the site, told to the process `asks`; no answer ever when one of them cannot be reached or this one does not act.
    async fn look_for(&self, asks: &'static str, site: &SiteName) -> SiteState {
        let answers = || {
            let state = self.state();
            let reaches = |name| {
                let (process, bus) = (Node::Process(name), Node::Bus);
                state.network.passes(&process, &bus) && state.network.passes(&bus, &process)
            };
            reaches(asks) && reaches(self.who()) && state.acts(self.who()) && !state.post.silent.contains(self.who())
        };
        if !answers() {
            return pending().await;
        }
        let seen = probe::state_now(&self.step_context(), &self.group(), site).await;
        if answers() { seen } else { pending().await }
    }
}

/// Acknowledges a message of the world's bus.
pub(super) struct Acknowledgement {
    inbox: Inbox,
    delivery: u64,
}

/// What the inbox brings, whether it came before, and its acknowledgement.
pub(super) fn deliveries(inbox: &Inbox) -> impl Stream<Item = (Body, bool, Acknowledgement)> {
    stream::repeat(inbox).then(|inbox| async move {
        let message = inbox.next().await;
        let receipt = Acknowledgement {
            inbox: inbox.clone(),
            delivery: message.delivery,
        };
        (message.body, message.redelivered, receipt)
    })
}

impl Receipt for Acknowledgement {
    fn done(self) {
        self.inbox.acknowledge(self.delivery);
    }
}

impl LaterReceipt for Acknowledgement {
    fn later(self, delay: Duration) {
        self.inbox.later(self.delivery, delay);
    }
}

/// Keeps the records for one life, with the loop that ships. What comes while it is busy waits in the memory of the process.
pub(super) async fn run(role: ProcessContext, inbox: Inbox) {
    let world = &role.world;
    let input = |(body, _, receipt): (Body, bool, Acknowledgement)| match body {
        Body::Changed(group) => Some(RecordInput::Changed(group)),
        Body::Fact(about, fact) => {
            if world.state().errs(Mutant::AcknowledgedBeforePersist) {
                inbox.acknowledge(receipt.delivery);
            }
            let fact = Box::new(fact);
            Some(RecordInput::Fact { about, fact, receipt })
        }
        Body::Command { .. } | Body::Record(_) | Body::Emergency(_) => None,
    };
    // A watch begins with the group as it is.
    let listed = stream::iter([RecordInput::Changed(Arc::new(world.group()))]);
    let mut router = Router::default();
    listed
        .chain(deliveries(&inbox).map(input).filter_map(ready))
        .filter_map(|input| ready(router.post(world.key(), input, world.time.now())))
        .for_each_concurrent(None, |inputs| {
            GroupRecords::new(
                (world.store(), world.bus(), world.clock()),
                inputs.key,
                world.listener(),
            )
            .with_pending_facts(inputs.pending)
            .looking(world.looks())
            .run(inputs.mailbox, &|_, _| {})
        })
        .await;
}
