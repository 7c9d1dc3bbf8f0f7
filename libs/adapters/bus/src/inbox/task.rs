//! The task behind an inbox: receives messages from their subjects and from the stream, tracks them, acknowledges.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{AckKind, Message as Stored};
use async_nats::{Client, Subject, Subscriber};
use bloodraven_messages::v1::{Kind, Message, MessageId, decode};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio::task::unconstrained;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::consumer::{PROGRESS_ACK_INTERVAL, ensure_consumer};
use super::pull::{Pull, PullOutcome};
use super::tracker::{DeliveryTracker, Verdict};
use super::{Delivery, InboxOptions, MAX_IN_FLIGHT};
use crate::backlog::Backlog;
use crate::connection::{Connection, subscribe};
use crate::error::Result;
use crate::records::RecordFeed;
use crate::repeat::is_repetition;

/// The redelivery delay for a message that its handler dropped without an outcome.
const ABANDONED_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The initial delay before retrying a failed setup of the stream and consumer. It doubles after that.
const INITIAL_SETUP_DELAY: Duration = Duration::from_millis(250);
/// The longest delay between setup attempts.
const MAX_SETUP_DELAY: Duration = Duration::from_secs(2);
/// How long a closing inbox may take to return its messages to the stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A handler's outcome for a message.
#[derive(Debug)]
pub(crate) enum Control {
    /// The message was handled.
    Done(MessageId),
    /// Redeliver the message after the delay.
    Defer(MessageId, Duration),
    /// The message was dropped without an outcome.
    Abandoned(MessageId),
}

/// A message from the stream.
struct StreamCopy {
    message: Arc<Message>,
    size: usize,
    redelivered: bool,
    reply: Subject,
}

type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The task behind an inbox.
pub(super) struct InboxTask {
    connection: Connection,
    options: InboxOptions,
    /// Commands and facts. Messages that this backlog drops arrive later from the stream, at the inbox's pace.
    subjects: Backlog,
    /// Records, buffered separately so that they never crowd out commands.
    announced: Backlog,
    answers: Subscriber,
    deliver: mpsc::Sender<Delivery>,
    control: mpsc::UnboundedSender<Control>,
    controls: mpsc::UnboundedReceiver<Control>,
    records: RecordFeed,
    stop: CancellationToken,
    tracker: DeliveryTracker,
    pull: Pull,
    progress: Interval,
    ensuring: Option<Task<Result<()>>>,
    ensure_pause: Duration,
    had_consumer: bool,
}

impl InboxTask {
    pub(super) async fn new(
        connection: Connection,
        options: InboxOptions,
        [subjects, announced]: [Backlog; 2],
        deliver: mpsc::Sender<Delivery>,
        records: RecordFeed,
        stop: CancellationToken,
    ) -> Result<Self> {
        let inbox = connection.client.new_inbox();
        let subject = format!("{inbox}.*");
        let answers = subscribe(&connection.client, subject).await?;
        // Handlers answer at most once for each message in flight, so the number of messages bounds the channel.
        let (control, controls) = mpsc::unbounded_channel();
        let mut progress = interval(PROGRESS_ACK_INTERVAL);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut task = Self {
            pull: Pull::new(inbox),
            tracker: DeliveryTracker::default(),
            progress,
            ensuring: None,
            ensure_pause: INITIAL_SETUP_DELAY,
            had_consumer: false,
            connection,
            options,
            subjects,
            announced,
            answers,
            deliver,
            control,
            controls,
            records,
            stop,
        };
        task.schedule_setup(Duration::ZERO);
        Ok(task)
    }

    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        let mut disruptions = self.connection.disruptions.clone();
        while !stop.is_cancelled() {
            let wakes_at = self.pull.next_wakeup();
            let redeliver_at = self.tracker.next_wakeup();
            tokio::select! {
                () = stop.cancelled() => {}
                Some(control) = self.controls.recv() => self.handle_control(control).await,
                Some(message) = self.subjects.next() => self.on_subject_message(&message),
                Some(message) = self.announced.next() => self.on_subject_message(&message),
                Some(message) = self.answers.next() => self.on_pull_response(message).await,
                ensured = pending_or(&mut self.ensuring) => self.on_setup_result(ensured),
                _ = self.progress.tick() => self.send_progress_acks().await,
                () = sleep_until(wakes_at.unwrap_or_else(Instant::now)), if wakes_at.is_some() => self.wake().await,
                () = sleep_until(redeliver_at.unwrap_or_else(Instant::now)), if redeliver_at.is_some() => self.redeliver_due(),
                Ok(()) = disruptions.changed() => self.pull.on_reconnect(Instant::now()),
            }
        }
        self.close().await;
    }

    /// Schedules setup of the stream and consumer after `pause`.
    fn schedule_setup(&mut self, pause: Duration) {
        self.pull.stop();
        let ensured = ensure_consumer(self.connection.clone(), self.options.clone(), self.had_consumer);
        self.ensuring = Some(Box::pin(async move {
            tokio::time::sleep(pause).await;
            ensured.await
        }));
    }

    fn on_setup_result(&mut self, ensured: Result<()>) {
        match ensured {
            Ok(()) => {
                self.had_consumer = true;
                self.ensure_pause = INITIAL_SETUP_DELAY;
                self.pull.start(Instant::now());
            }
            Err(error) => {
                let source = std::error::Error::source(&error)
                    .map(ToString::to_string)
                    .unwrap_or_default();
                warn!(%error, source, "cannot set up the consumer; missed messages will arrive when the stream is available again");
                self.schedule_setup(self.ensure_pause);
                self.ensure_pause = self.ensure_pause.saturating_mul(2).min(MAX_SETUP_DELAY);
            }
        }
    }

    async fn wake(&mut self) {
        // Read buffered messages first. Another request would add its batch to the one already in memory.
        if let Some(Some(message)) = unconstrained(self.answers.next()).now_or_never() {
            return self.on_pull_response(message).await;
        }
        let now = Instant::now();
        if self.pull.wake(now) == PullOutcome::Gone {
            self.schedule_setup(Duration::ZERO);
            return;
        }
        if let Some(request) = self.pull.request(&self.options.durable, now) {
            let client = &self.connection.client;
            let sent = client
                .publish_with_reply(request.subject, request.reply, request.payload.into())
                .await;
            if let Err(error) = sent {
                debug!(%error, "could not send a pull request; retrying");
            }
        }
    }

    /// Handles a message received directly on its subject.
    fn on_subject_message(&mut self, message: &async_nats::Message) {
        let size = message.payload.len();
        let first_copy = !is_repetition(message.headers.as_ref());
        let message = match decode(Some(&message.subject), &message.payload) {
            Ok(message) => message,
            // The warning is logged for the stream's copy, which arrives only once.
            Err(error) => return debug!(%error, subject = %message.subject, "ignored a message that cannot be decoded"),
        };
        if self.options.record_feed && message.payload.kind() == Kind::Record {
            self.records.put(message.clone());
        }
        if !self.is_subscribed_to(&message) {
            return;
        }
        let message = Arc::new(message);
        // If the inbox is full, the stream delivers the message later.
        let has_room = self.tracker.in_flight_count() < MAX_IN_FLIGHT;
        if has_room && self.tracker.record_copy(&message, size, None, Instant::now()) == Verdict::Deliver {
            self.deliver(message, false, first_copy);
        }
    }

    fn is_subscribed_to(&self, message: &Message) -> bool {
        let (kind, name) = (message.payload.kind(), message.payload.name());
        self.options
            .filters
            .iter()
            .any(|filter| filter.kind == kind && filter.name.is_none_or(|wanted| wanted == name))
    }

    /// Handles a response to a pull request: a stored message or a status.
    async fn on_pull_response(&mut self, message: async_nats::Message) {
        let now = Instant::now();
        if let Some(status) = message.status {
            if self.pull.on_status(status, &message, now) == PullOutcome::Gone {
                self.schedule_setup(Duration::ZERO);
            }
            return;
        }
        self.pull.on_message(now);
        if let Some(copy) = self.read(message).await {
            self.handle(copy).await;
        }
    }

    async fn read(&mut self, message: async_nats::Message) -> Option<StreamCopy> {
        let stored = Stored {
            message,
            context: self.connection.jetstream.clone(),
        };
        let reply = stored.message.reply.clone()?;
        let info = match stored.info() {
            Ok(info) => info,
            Err(error) => {
                warn!(%error, "a stream message has no valid JetStream metadata");
                return None;
            }
        };
        match decode(Some(&stored.message.subject), &stored.message.payload) {
            Ok(message) => {
                let redelivered = info.delivered > 1;
                Some(StreamCopy {
                    message: Arc::new(message),
                    size: stored.message.payload.len(),
                    redelivered,
                    reply,
                })
            }
            Err(error) => {
                warn!(%error, subject = %stored.message.subject, "dropped a message that cannot be decoded");
                send_ack(&self.connection.client, reply, AckKind::Term).await;
                None
            }
        }
    }

    async fn handle(&mut self, copy: StreamCopy) {
        match self
            .tracker
            .record_copy(&copy.message, copy.size, Some(copy.reply.clone()), Instant::now())
        {
            Verdict::Deliver => self.deliver(copy.message, copy.redelivered, false),
            Verdict::InFlight => {}
            Verdict::Discard => send_ack(&self.connection.client, copy.reply, AckKind::Ack).await,
        }
    }

    /// Redelivers the deferred messages that are due.
    fn redeliver_due(&mut self) {
        while let Some(message) = self.tracker.pop_due(Instant::now()) {
            self.deliver(message, true, false);
        }
    }

    fn deliver(&self, message: Arc<Message>, redelivered: bool, first_copy: bool) {
        let id = Some(message.id());
        let delivery = Delivery {
            message,
            redelivered,
            first_copy,
            control: self.control.clone(),
            id,
        };
        if self.deliver.try_send(delivery).is_err() {
            // Dropping the delivery has scheduled its redelivery.
            debug!("the delivery queue is full; the message will be redelivered");
        }
    }

    async fn handle_control(&mut self, control: Control) {
        let now = Instant::now();
        let over = match control {
            Control::Done(id) => self.tracker.mark_done(&id),
            Control::Defer(id, delay) => self.tracker.defer(&id, delay, now),
            Control::Abandoned(id) => self.tracker.defer(&id, ABANDONED_RETRY_DELAY, now),
        };
        for reply in over {
            send_ack(&self.connection.client, reply, AckKind::Ack).await;
        }
    }

    async fn send_progress_acks(&mut self) {
        for reply in self.tracker.reply_subjects() {
            send_ack(&self.connection.client, reply, AckKind::Progress).await;
        }
    }

    async fn close(&mut self) {
        while let Ok(control) = self.controls.try_recv() {
            self.handle_control(control).await;
        }
        for reply in self.tracker.release_all() {
            send_ack(&self.connection.client, reply, AckKind::Nak(None)).await;
        }
        let nak_buffered = async {
            // Messages that the server has already sent would otherwise be delayed by the ack wait.
            if self.answers.drain().await.is_ok() {
                while let Some(message) = self.answers.next().await {
                    if let (Some(reply), None) = (message.reply, message.status) {
                        send_ack(&self.connection.client, reply, AckKind::Nak(None)).await;
                    }
                }
            }
            let _ = self.connection.client.flush().await;
        };
        if timeout(CLOSE_TIMEOUT, nak_buffered).await.is_err() {
            debug!("timed out returning messages to the stream on close");
        }
    }
}

/// Awaits the task and clears it. Never completes if there is no task.
async fn pending_or<T>(task: &mut Option<Task<T>>) -> T {
    let Some(running) = task else {
        return std::future::pending().await;
    };
    let result = running.await;
    *task = None;
    result
}

async fn send_ack(client: &Client, reply: Subject, kind: AckKind) {
    if let Err(error) = client.publish(reply, kind.into()).await {
        debug!(%error, "could not send an acknowledgement; the stream will redeliver the message");
    }
}
