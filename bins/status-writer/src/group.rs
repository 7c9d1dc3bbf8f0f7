//! One group's task: the loop that keeps its records, with the clients of this program.

use std::sync::Arc;

use bloodraven_bus::{Connection, NatsBus, ask_site};
use bloodraven_controllers::status_writer::group::{FactResult, GroupRecords, LOOK, RecordInput};
use bloodraven_controllers::status_writer::record_writer::Looks;
use bloodraven_controllers::status_writer::router::GroupInputs;
use bloodraven_kubernetes::KubernetesStore;
use bloodraven_service::metrics::{MessageCounter, MessageResult};
use bloodraven_service::{Context, SystemClock, Tasks};
use bloodraven_types::GroupKey;
use bloodraven_worker::{Acknowledgement, BusOnlyConfig, Clients};
use futures::{FutureExt as _, StreamExt as _};
use tokio_util::sync::CancellationToken;

use crate::report;

/// One thing for a group's records.
pub(crate) type Input = RecordInput<Acknowledgement>;

/// What a group's task needs.
#[derive(Clone)]
pub(crate) struct GroupTask {
    pub(crate) tasks: Tasks,
    store: KubernetesStore,
    bus: NatsBus<SystemClock>,
    connection: Connection,
    pub(crate) clock: SystemClock,
    messages: MessageCounter,
    cancel: CancellationToken,
}

impl GroupTask {
    pub(crate) fn of(context: &Context<BusOnlyConfig>, clients: &Clients) -> Self {
        Self {
            tasks: context.tasks.clone(),
            store: clients.store.clone(),
            bus: clients.bus.clone(),
            connection: clients.connection.clone(),
            clock: clients.clock,
            messages: context.messages.clone(),
            cancel: context.cancel.clone(),
        }
    }

    /// Keeps the group's records until the group is gone or the process stops.
    pub(crate) async fn run(self, GroupInputs { key, mailbox, pending }: GroupInputs<Acknowledgement>) {
        let looks = self.looks(&key);
        let records = GroupRecords::new((self.store, self.bus, self.clock), key, Arc::new(report::report))
            .with_pending_facts(pending)
            .looking(looks);
        let heard = mailbox.take_until(self.cancel.cancelled());
        let messages = self.messages;
        let count = |name, result| {
            let result = match result {
                FactResult::Handled => MessageResult::Handled,
                FactResult::Failed => MessageResult::Failed,
            };
            messages.count(name, result);
        };
        records.run(heard, &count).await;
    }

    /// Has servers looked at by the group's topology manager.
    fn looks(&self, key: &GroupKey) -> Looks {
        let (connection, key) = (self.connection.clone(), key.clone());
        Arc::new(move |site| {
            let (connection, key) = (connection.clone(), key.clone());
            async move {
                let seen = ask_site(&connection, &key, &site, LOOK).await;
                seen.unwrap_or_default()
            }
            .boxed()
        })
    }
}
