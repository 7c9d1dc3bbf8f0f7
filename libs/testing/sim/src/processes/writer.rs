//! The status writer process: the production record writer, driven by facts, object changes and a timer.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::commands::Receipt;
use bloodraven_controllers::common::probe;
use bloodraven_controllers::common::time::timeout;
use bloodraven_controllers::status_writer::group::{GroupRecords, RecordInput, RetryableReceipt, SITE_PROBE_TIMEOUT};
use bloodraven_controllers::status_writer::record_writer::{EffectListener, RecordWriter, SiteProber};
use bloodraven_controllers::status_writer::router::Router;
use bloodraven_group::run::step::Effect;
use bloodraven_types::{Group, SiteName, SiteState};
use futures::future::{pending, ready};
use futures::{FutureExt, Stream, StreamExt, stream};

use super::context::ProcessContext;
use crate::bus::{Body, Inbox, SimBus};
use crate::clock::SimClock;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::network::Node;
use crate::process_names::TOPOLOGY_MANAGER;
use crate::store::SimStore;
use crate::world::World;

/// A record writer in a world.
pub type SimRecordWriter = RecordWriter<SimStore, SimBus, SimClock>;

impl World {
    /// Creates a record writer with no cached state.
    pub fn writer(&self) -> SimRecordWriter {
        RecordWriter::new(self.store(), self.bus(), self.clock(), self.key(), self.listener())
    }

    fn listener(&self) -> EffectListener {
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
            world.state().record_event(|| event);
        };
        Arc::new(listener)
    }
}

impl World {
    /// Builds a callback that asks the topology manager to probe a server.
    fn site_prober(&self) -> SiteProber {
        let (world, manager) = (self.clone(), self.for_process(TOPOLOGY_MANAGER));
        Arc::new(move |site| {
            let (world, manager) = (world.clone(), manager.clone());
            async move {
                let probed = timeout(
                    &world.clock(),
                    SITE_PROBE_TIMEOUT,
                    manager.probe_site(world.process_name(), &site),
                )
                .await;
                probed.unwrap_or_default()
            }
            .boxed()
        })
    }

    /// Probes the site on behalf of the process `prober`. Never completes if either process is partitioned from the bus,
    /// or if this process is not running.
    async fn probe_site(&self, prober: &'static str, site: &SiteName) -> SiteState {
        let answers = || {
            let state = self.state();
            let reaches = |name| {
                let (process, bus) = (Node::Process(name), Node::Bus);
                state.network.can_reach(&process, &bus) && state.network.can_reach(&bus, &process)
            };
            reaches(prober)
                && reaches(self.process_name())
                && state.is_running(self.process_name())
                && !state.bus.unresponsive.contains(self.process_name())
        };
        if !answers() {
            return pending().await;
        }
        let seen = probe::probe_site_state(&self.step_context(), &self.group(), site).await;
        if answers() { seen } else { pending().await }
    }
}

/// Acknowledges a message of the world's bus.
pub(super) struct Acknowledgement {
    inbox: Inbox,
    delivery: u64,
}

/// Streams each message's body, its redelivery flag and its acknowledgement handle.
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
    fn ack(self) {
        self.inbox.acknowledge(self.delivery);
    }
}

impl RetryableReceipt for Acknowledgement {
    fn redeliver_after(self, delay: Duration) {
        self.inbox.redeliver_after(self.delivery, delay);
    }
}

/// Runs the production record loop until the process exits. Inputs that arrive while it is busy are queued in memory.
pub(super) async fn run(role: ProcessContext, inbox: Inbox) {
    let world = &role.world;
    let input = |(body, _, receipt): (Body, bool, Acknowledgement)| match body {
        Body::Changed(mut group) => {
            if world.state().has_mutant(Mutant::LonePrimaryReplaced) {
                world.state().corrupt_read(role.name, Arc::make_mut(&mut group));
            }
            Some(RecordInput::Changed(group))
        }
        Body::Fact(about, fact) => {
            if world.state().has_mutant(Mutant::AcknowledgedBeforePersist) {
                inbox.acknowledge(receipt.delivery);
            }
            let fact = Box::new(fact);
            Some(RecordInput::Fact { about, fact, receipt })
        }
        Body::Command { .. } | Body::Record(_) | Body::Emergency(_) => None,
    };
    // A watch starts with the current group.
    let listed = stream::iter([RecordInput::Changed(Arc::new(world.group()))]);
    let mut router = Router::default();
    listed
        .chain(deliveries(&inbox).map(input).filter_map(ready))
        .filter_map(|input| ready(router.post(world.key(), input, world.time.now())))
        .for_each_concurrent(None, |inputs| {
            GroupRecords::new(world.store(), world.bus(), world.clock(), inputs.key, world.listener())
                .with_pending_facts(inputs.pending)
                .with_site_prober(world.site_prober())
                .run(inputs.mailbox, &|_, _| {})
        })
        .await;
}
