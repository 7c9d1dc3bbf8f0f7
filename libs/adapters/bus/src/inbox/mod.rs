//! Receiving: messages are delivered as soon as they are published, and missed ones are read from the stream.
//!
//! ```text
//! core subscription ───┐
//!                      ├─► InboxTask ── tracker: same id? ─► next() ─► done / later
//! durable pull ────────┘
//! ```
//!
//! Deferred messages wait in the inbox task. Each group has its own quota, so no group blocks another.
//!
//! Only a controller's leader pod receives messages. Those that the previous leader did not finish are redelivered.

mod consumer;
mod pull;
mod task;
mod tracker;

use std::sync::Arc;
use std::time::Duration;

use bloodraven_messages::v1::{Message, MessageId, SubjectFilter};
use futures::future::BoxFuture;
use futures::stream::SelectAll;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use self::consumer::durable_config;
use self::task::{Control, InboxTask};
use crate::backlog::Backlog;
use crate::connection::{Connection, subscribe};
use crate::error::Result;
use crate::records::RecordFeed;
use crate::stream::maintain_replicas;

/// How many messages can be in flight; further ones stay in the stream. This is enough for dozens of groups whose
/// messages cannot be handled.
pub(crate) const MAX_IN_FLIGHT: usize = 4096;
/// The byte budget for unread small messages, and separately for large ones.
const MAX_UNREAD_BYTES: usize = 16 << 20;

/// Selects the messages that a component receives.
#[derive(Clone, Debug)]
pub struct InboxOptions {
    /// The durable consumer's name: the component's name, which contains no dots.
    pub durable: String,
    /// The messages to deliver.
    pub filters: Vec<SubjectFilter>,
    /// Whether to also feed committed records, the latest of each group, without any delivery guarantee.
    pub record_feed: bool,
    /// Whether this component creates and updates the stream. Only one does; the others wait for the stream to exist.
    pub keeps_stream: bool,
}

/// A component's incoming messages, deduplicated across both delivery paths for as long as the process remembers their
/// ids.
#[derive(Debug)]
pub struct Inbox {
    deliveries: mpsc::Receiver<Delivery>,
    records: RecordFeed,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
}

/// One message to handle. Dropped without an outcome, it is delivered again.
#[derive(Debug)]
pub struct Delivery {
    message: Arc<Message>,
    redelivered: bool,
    first_copy: bool,
    control: mpsc::UnboundedSender<Control>,
    /// Taken once the outcome is known.
    id: Option<MessageId>,
}

impl Inbox {
    /// Starts receiving. The consumer (and, in the status writer, the stream) is created in the background, and
    /// recreated if it disappears.
    ///
    /// # Errors
    /// Fails if the client cannot subscribe, which only happens once it is closed.
    pub fn open(connection: &Connection, options: InboxOptions) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let client = &connection.client;
            let (mut others, mut announced) = (SelectAll::new(), SelectAll::new());
            let mut wanted: Vec<_> = options.filters.iter().map(SubjectFilter::subject).collect();
            if options.record_feed && !options.filters.contains(&SubjectFilter::RECORDS) {
                wanted.push(SubjectFilter::RECORDS.subject());
            }
            for subject in wanted {
                let is_records = subject == SubjectFilter::RECORDS.subject();
                let subjects = if is_records { &mut announced } else { &mut others };
                subjects.push(subscribe(client, subject).await?);
            }
            let backlogs = [others, announced].map(|subjects| Backlog::of(subjects, MAX_UNREAD_BYTES));
            let (deliver, deliveries) = mpsc::channel(MAX_IN_FLIGHT * 2);
            let records = RecordFeed::default();
            let stop = CancellationToken::new();
            let keeps_stream = options.keeps_stream;
            let task = InboxTask::new(
                connection.clone(),
                options,
                backlogs,
                deliver,
                records.clone(),
                stop.clone(),
            )
            .await?;
            if keeps_stream {
                tokio::spawn(
                    stop.clone()
                        .run_until_cancelled_owned(maintain_replicas(connection.clone())),
                );
            }
            let task = Some(tokio::spawn(task.run()));
            Ok(Self {
                deliveries,
                records,
                stop,
                task,
            })
        })
    }

    /// The next message, or `None` once the inbox is closed. Cancel safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        self.deliveries.recv().await
    }

    /// The feed of committed records. Empty unless [`InboxOptions::record_feed`] is set.
    pub fn records(&self) -> RecordFeed {
        self.records.clone()
    }

    /// Stops receiving and returns all unfinished messages to the stream.
    pub async fn close(mut self) {
        self.stop.cancel();
        self.deliveries.close();
        while self.deliveries.recv().await.is_some() {}
        if let Some(task) = self.task.take() {
            let _ = task.await;
        }
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Delivery {
    /// The message.
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// Whether it was delivered before, to this process or another one.
    pub const fn is_redelivered(&self) -> bool {
        self.redelivered
    }

    /// Whether this is the original publication, received directly on its subject. Only then is it certain that no
    /// process that exited before this one subscribed has seen it. Any other copy, including the stream's, may already
    /// have been acted on.
    pub const fn is_first_copy(&self) -> bool {
        self.first_copy
    }

    /// Marks the message as handled.
    pub fn ack(mut self) {
        self.settle(Control::Done);
    }

    /// Redelivers the message after `delay`. Other messages of its group may overtake it, and it is dropped if a newer
    /// one with the same name is deferred.
    pub fn defer(mut self, delay: Duration) {
        self.settle(|id| Control::Defer(id, delay));
    }

    fn settle(&mut self, control: impl FnOnce(MessageId) -> Control) {
        if let Some(id) = self.id.take() {
            // If the task has exited, it has already returned the message to the stream.
            let _ = self.control.send(control(id));
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.settle(Control::Abandoned);
    }
}
