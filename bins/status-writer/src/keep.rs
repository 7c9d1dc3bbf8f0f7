//! Hearing facts and changes, and handing each to its group's task: one group's things one at a time, groups in parallel.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bloodraven_bus::{Delivery, Inbox, InboxOptions};
use bloodraven_controllers::status_writer::record_writer::PendingFacts;
use bloodraven_kubernetes::{GroupEvent, watch_groups};
use bloodraven_messages::latest::{Payload, SubjectFilter};
use bloodraven_ports::Clock as _;
use bloodraven_service::{BoxError, Context};
use bloodraven_types::GroupKey;
use bloodraven_worker::mailboxes::{Acknowledgement, Mailboxes, Posted};
use bloodraven_worker::{BusOnlyConfig, Clients};
use futures::StreamExt;

use crate::group::{GroupTask, Mail};

/// The loop is alive while it goes round at least this often or waits.
const HEARTBEAT: Duration = Duration::from_secs(60);
/// How many groups can have a task before the watch has shown them. Facts may be ahead of the watch; but each task takes memory and asks the
/// API server, also about a group that does not exist.
const MOST_UNSEEN: usize = 16;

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
    let mut events = Box::pin(watch_groups(clients.client.clone(), clients.namespace.as_deref()));
    let mut groups = Groups {
        context: GroupTask::of(context, clients),
        mailboxes: Mailboxes::default(),
        pending: HashMap::new(),
        unseen: HashSet::new(),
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
                    groups.unseen.remove(&group.key);
                    groups.post(group.key.clone(), Mail::Changed(group.into()));
                }
                Some(Turn::Seen(GroupEvent::Deleted { key, .. })) => groups.post(key, Mail::Deleted),
                Some(Turn::Seen(GroupEvent::Unreadable { key, problem })) => {
                    groups.post(key, Mail::Unreadable(problem))
                }
                None => break,
            }
        }
        groups.mailboxes.close();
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
    mailboxes: Mailboxes<GroupKey, Box<Mail>>,
    /// What the record writer of each group's task may have a use for before its turn.
    pending: HashMap<GroupKey, PendingFacts>,
    /// The groups whose task a fact has started, and that the watch has not shown since.
    unseen: HashSet<GroupKey>,
}

fn note(pending: &PendingFacts, mail: &Mail, now: Duration) {
    if let Mail::Fact { about, fact, .. } = mail {
        pending.note(about, fact, now);
    }
}

impl Groups {
    fn told(&mut self, delivery: Delivery) {
        let message = delivery.message();
        let Payload::Fact(fact) = &message.payload else {
            delivery.done();
            return;
        };
        if !self.admits(&message.about.group) {
            // The task of a real group gives its commands again when it starts, and requests and losses are told until they are answered.
            tracing::debug!(group = %message.about.group, "dropped a fact about one of too many unknown groups");
            delivery.done();
            return;
        }
        let (about, fact) = (message.about.clone(), Box::new(fact.clone()));
        let receipt = Acknowledgement(delivery);
        self.post(about.group.clone(), Mail::Fact { about, fact, receipt });
    }

    /// Whether a fact about this group has a task, or may start one.
    fn admits(&mut self, key: &GroupKey) -> bool {
        if self.mailboxes.is_served(key) {
            return true;
        }
        self.unseen.retain(|key| self.mailboxes.is_served(key));
        self.unseen.len() < MOST_UNSEEN && self.unseen.insert(key.clone())
    }

    fn post(&mut self, key: GroupKey, mail: Mail) {
        let now = self.context.clock.monotonic();
        if let Some(pending) = self.pending.get(&key) {
            note(pending, &mail, now);
        }
        let mail = match self.mailboxes.post(&key, Box::new(mail)) {
            Posted::Taken => return,
            Posted::Full => {
                tracing::warn!(group = %key, "a group's mailbox is full; the message comes again");
                return;
            }
            Posted::NoTask(mail) => mail,
        };
        if matches!(*mail, Mail::Deleted | Mail::Unreadable(_)) && !self.pending.contains_key(&key) {
            return;
        }
        self.pending.retain(|key, _| self.mailboxes.is_served(key));
        let pending = PendingFacts::default();
        note(&pending, &mail, now);
        let mails = self.mailboxes.open(key.clone(), mail);
        let task = self.context.clone();
        self.context
            .tasks
            .spawn(format!("group {key}"), task.run(key.clone(), mails, pending.clone()));
        self.pending.insert(key, pending);
    }
}
