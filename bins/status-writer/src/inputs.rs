//! Feeds the router with facts from the bus and changes from the watch.

use std::time::Duration;

use bloodraven_bus::{Delivery, Inbox, InboxOptions};
use bloodraven_controllers::common::presence::ControllerPresence;
use bloodraven_controllers::status_writer::router::Router;
use bloodraven_kubernetes::{GroupEvent, watch_groups};
use bloodraven_messages::v1::{Payload, SubjectFilter};
use bloodraven_ports::Clock as _;
use bloodraven_runtime::{Acknowledgement, BusOnlyConfig, Clients};
use bloodraven_service::{BoxError, Context};
use bloodraven_types::GroupKey;
use futures::{FutureExt as _, StreamExt as _};

use crate::group::{GroupTask, Input};

/// The loop is alive while it waits, or iterates at least this often.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the loop that routes facts and changes.
pub(crate) async fn spawn(context: &Context<BusOnlyConfig>, clients: &Clients) -> Result<(), BoxError> {
    let options = InboxOptions {
        durable: context.binary.to_owned(),
        filters: vec![SubjectFilter::FACTS],
        record_feed: false,
        keeps_stream: true,
    };
    let mut inbox = Inbox::open(&clients.connection, options).await?;
    let ready = context.health.register_check("groups");
    let heartbeat = context.health.register_heartbeat("facts", HEARTBEAT_TIMEOUT);
    let cancel = context.cancel.clone();
    let mut events = watch_groups(clients.client.clone(), clients.namespace.as_deref());
    let controllers = ControllerPresence::default();
    let checks = controllers
        .clone()
        .check_topology_manager(clients.bus.clone(), clients.clock);
    let checks = cancel.clone().run_until_cancelled_owned(checks);
    context.tasks.spawn("presence", checks.map(drop));
    let mut groups = Groups {
        context: GroupTask::of(context, clients, controllers),
        router: Router::default(),
    };
    context.tasks.spawn_loop("facts", async move {
        loop {
            let next = heartbeat.beat_while_waiting(async {
                // Not biased: a flood of facts about one group must not starve the changes of the others.
                tokio::select! {
                    () = cancel.cancelled() => None,
                    delivery = inbox.next() => delivery.map(Next::Fact),
                    event = events.next() => event.map(Next::Watch),
                }
            });
            match next.await {
                Some(Next::Fact(delivery)) => groups.route_fact(delivery),
                Some(Next::Watch(GroupEvent::Listed)) => ready.set_ready(),
                Some(Next::Watch(GroupEvent::Applied(group))) => {
                    groups.post(group.key.clone(), Input::Changed(group.into()));
                }
                Some(Next::Watch(GroupEvent::Deleted { key, .. })) => groups.post(key, Input::Deleted),
                Some(Next::Watch(GroupEvent::Unreadable { key, problem })) => {
                    groups.post(key, Input::Unreadable(problem))
                }
                None => break,
            }
        }
        drop(groups);
        inbox.close().await;
        Ok::<(), BoxError>(())
    });
    Ok(())
}

/// The input of one loop iteration.
enum Next {
    Fact(Delivery),
    Watch(GroupEvent),
}

struct Groups {
    context: GroupTask,
    router: Router<Acknowledgement>,
}

impl Groups {
    fn route_fact(&mut self, delivery: Delivery) {
        let message = delivery.message();
        let Payload::Fact(fact) = &message.payload else {
            delivery.ack();
            return;
        };
        let (about, fact) = (message.about.clone(), Box::new(fact.clone()));
        let receipt = Acknowledgement(delivery);
        self.post(about.group.clone(), Input::Fact { about, fact, receipt });
    }

    fn post(&mut self, key: GroupKey, input: Input) {
        if let Some(inputs) = self.router.post(key, input, self.context.clock.monotonic()) {
            let name = format!("group {}", inputs.key);
            self.context.tasks.spawn(name, self.context.clone().run(inputs));
        }
    }
}
