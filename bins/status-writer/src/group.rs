//! One group's task: runs the record loop with the production clients.

use std::sync::Arc;

use bloodraven_bus::{Connection, NatsBus, request_site_probe};
use bloodraven_controllers::common::pace::Pace;
use bloodraven_controllers::common::presence::ControllerPresence;
use bloodraven_controllers::status_writer::group::{FactResult, GroupRecords, RecordInput, SITE_PROBE_TIMEOUT};
use bloodraven_controllers::status_writer::record_writer::SiteProber;
use bloodraven_controllers::status_writer::router::GroupInputs;
use bloodraven_kubernetes::KubernetesStore;
use bloodraven_runtime::{Acknowledgement, BusOnlyConfig, Clients};
use bloodraven_service::metrics::{MessageCounter, MessageResult};
use bloodraven_service::{Context, SystemClock, Tasks};
use bloodraven_types::GroupKey;
use futures::{FutureExt as _, StreamExt as _};
use tokio_util::sync::CancellationToken;

use crate::report;

/// An input to a group's record loop.
pub(crate) type Input = RecordInput<Acknowledgement>;

/// The dependencies of a group's task.
#[derive(Clone)]
pub(crate) struct GroupTask {
    pub(crate) tasks: Tasks,
    store: KubernetesStore,
    bus: NatsBus<SystemClock>,
    connection: Connection,
    pub(crate) clock: SystemClock,
    messages: MessageCounter,
    cancel: CancellationToken,
    controllers: ControllerPresence,
    pace: Pace,
}

impl GroupTask {
    pub(crate) fn of(context: &Context<BusOnlyConfig>, clients: &Clients, controllers: ControllerPresence) -> Self {
        Self {
            tasks: context.tasks.clone(),
            store: clients.store.clone(),
            bus: clients.bus.clone(),
            connection: clients.connection.clone(),
            clock: clients.clock,
            messages: context.messages.clone(),
            cancel: context.cancel.clone(),
            controllers,
            pace: Pace::default(),
        }
    }

    /// Maintains the group's records until the group is deleted or the process stops.
    pub(crate) async fn run(self, GroupInputs { key, mailbox, pending }: GroupInputs<Acknowledgement>) {
        let site_prober = self.site_prober(&key);
        let records = GroupRecords::new(self.store, self.bus, self.clock, key, Arc::new(report::report))
            .with_pending_facts(pending)
            .with_presence(self.controllers, self.pace)
            .with_site_prober(site_prober);
        let inputs = mailbox.take_until(self.cancel.cancelled());
        let messages = self.messages;
        let count = |name, result| {
            let result = match result {
                FactResult::Handled => MessageResult::Handled,
                FactResult::Failed => MessageResult::Failed,
            };
            messages.count(name, result);
        };
        records.run(inputs, &count).await;
    }

    /// Probes servers through the group's topology manager.
    fn site_prober(&self, key: &GroupKey) -> SiteProber {
        let (connection, key) = (self.connection.clone(), key.clone());
        Arc::new(move |site| {
            let (connection, key) = (connection.clone(), key.clone());
            async move {
                let seen = request_site_probe(&connection, &key, &site, SITE_PROBE_TIMEOUT).await;
                seen.unwrap_or_default()
            }
            .boxed()
        })
    }
}
