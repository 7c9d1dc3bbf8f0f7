//! Feeds the router with the facts of the bus and the changes that the watch shows.

use std::time::Duration;

use bloodraven_bus::{Delivery, Inbox, InboxOptions};
use bloodraven_controllers::status_writer::router::Router;
use bloodraven_kubernetes::{GroupEvent, watch_groups};
use bloodraven_messages::latest::{Payload, SubjectFilter};
use bloodraven_ports::Clock as _;
use bloodraven_service::{BoxError, Context};
use bloodraven_types::GroupKey;
use bloodraven_worker::{Acknowledgement, BusOnlyConfig, Clients};
use futures::StreamExt;

use crate::group::{GroupTask, Input};

/// The loop is alive while it goes round at least this often or waits.
const HEARTBEAT: Duration = Duration::from_secs(60);

/// Begins to keep records.
pub(crate) async fn spawn(context: &Context<BusOnlyConfig>, clients: &Clients) -> Result<(), BoxError> {
    let options = InboxOptions {
        durable: context.binary.to_owned(),
        filters: vec![SubjectFilter::FACTS],
        record_feed: false,
        keeps_stream: true,
    };
    let mut inbox = Inbox::open(&clients.connection, options).await?;
    let ready = context.health.check("groups");
    let heartbeat = context.health.heartbeat("facts", HEARTBEAT);
    let cancel = context.cancel.clone();
    let mut events = watch_groups(clients.client.clone(), clients.namespace.as_deref());
    let mut groups = Groups {
        context: GroupTask::of(context, clients),
        router: Router::default(),
    };
    context.tasks.spawn_loop("facts", async move {
        loop {
            let turn = heartbeat.idle(async {
                // In no order: a flood of facts about one group must not hide the changes of the others.
                tokio::select! {
                    () = cancel.cancelled() => None,
                    delivery = inbox.next() => delivery.map(Turn::Told),
                    event = events.next() => event.map(Turn::Seen),
                }
            });
            match turn.await {
                Some(Turn::Told(delivery)) => groups.told(delivery),
                Some(Turn::Seen(GroupEvent::Listed)) => ready.ready(),
                Some(Turn::Seen(GroupEvent::Applied(group))) => {
                    groups.post(group.key.clone(), Input::Changed(group.into()));
                }
                Some(Turn::Seen(GroupEvent::Deleted { key, .. })) => groups.post(key, Input::Deleted),
                Some(Turn::Seen(GroupEvent::Unreadable { key, problem })) => {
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

/// What one turn of the loop brought.
enum Turn {
    Told(Delivery),
    Seen(GroupEvent),
}

struct Groups {
    context: GroupTask,
    router: Router<Acknowledgement>,
}

impl Groups {
    fn told(&mut self, delivery: Delivery) {
        let message = delivery.message();
        let Payload::Fact(fact) = &message.payload else {
            delivery.done();
            return;
        };
        let (about, fact) = (message.about.clone(), Box::new(fact.clone()));
        let receipt = Acknowledgement(delivery);
        self.post(about.group.clone(), Input::Fact { about, fact, receipt });
    }

    fn post(&mut self, key: GroupKey, mail: Input) {
        if let Some(inputs) = self.router.post(key, mail, self.context.clock.monotonic()) {
            let name = format!("group {}", inputs.key);
            self.context.tasks.spawn(name, self.context.clone().run(inputs));
        }
    }
}
