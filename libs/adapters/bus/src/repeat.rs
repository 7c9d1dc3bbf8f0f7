//! Republishes messages under the same id until the stream has stored them.
//!
//! Each message is published immediately. If the stream does not acknowledge it (its leader, the stream or the
//! connection was lost), it is published again. Subscribers and the stream deduplicate by id.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use async_nats::{Client, HeaderMap, Subject, Subscriber, connection::State};
use bloodraven_messages::v1::MessageId;
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use crate::connection::subscribe;
use crate::error::Result;

/// The delay before the first retry. It doubles after that.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The longest retry delay. A lost stream leader is replaced within 4 to 8 s.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// When retries stop. By then the message has long been derived from the record again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a deferrable message is delayed: longer than the write outage of a planned failover.
const DEFER_DELAY: Duration = Duration::from_millis(500);
/// How many messages can await acknowledgement. Further ones are published once, without retries.
const MAX_UNACKNOWLEDGED: usize = 4096;

/// Marks a republished message. A process that has since exited may already have acted on an earlier copy.
const REPETITION_HEADER: &str = "Bloodraven-Repetition";

/// Whether the headers mark a republished message.
pub(crate) fn is_repetition(headers: Option<&HeaderMap>) -> bool {
    headers.is_some_and(|headers| headers.get(REPETITION_HEADER).is_some())
}

/// A message to publish.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) id: MessageId,
    pub(crate) subject: Subject,
    pub(crate) headers: HeaderMap,
    pub(crate) payload: Bytes,
    /// Whether the message is still useful after the run has advanced. True for records, false for facts and commands.
    pub(crate) outlives_revision: bool,
    /// Whether the message can be delayed briefly because no component waits for it. It still precedes any later
    /// record.
    pub(crate) can_defer: bool,
}

#[derive(Debug)]
struct PendingMessage {
    message: Outgoing,
    since: Instant,
    pause: Duration,
    due: Instant,
}

/// The task behind a `NatsBus`.
#[derive(Debug)]
pub(crate) struct Repeater {
    client: Client,
    queue: mpsc::Receiver<Outgoing>,
    settled: watch::Sender<u64>,
    inbox: String,
    answers: Subscriber,
    /// Deferred messages and when each is due.
    deferred: VecDeque<(Instant, Outgoing)>,
    waiting: BTreeMap<u64, PendingMessage>,
    /// Also the number of messages published so far.
    next_token: u64,
}

impl Repeater {
    pub(crate) async fn new(
        client: Client,
        queue: mpsc::Receiver<Outgoing>,
        settled: watch::Sender<u64>,
    ) -> Result<Self> {
        let inbox = client.new_inbox();
        let subject = format!("{inbox}.*");
        let answers = subscribe(&client, subject).await?;
        Ok(Self {
            client,
            queue,
            settled,
            inbox,
            answers,
            deferred: VecDeque::new(),
            waiting: BTreeMap::new(),
            next_token: 0,
        })
    }

    /// Runs until every `NatsBus` handle is dropped and all their messages are stored or given up.
    pub(crate) async fn run(mut self) {
        let mut open = true;
        while open || !self.waiting.is_empty() {
            let deferred_until = self.deferred.front().map(|(until, _)| *until);
            let due = self
                .waiting
                .values()
                .map(|waiting| waiting.due)
                .chain(deferred_until)
                .min();
            tokio::select! {
                message = self.queue.recv(), if open => match message {
                    Some(message) => self.publish_or_defer(message).await,
                    None => {
                        open = false;
                        self.flush_deferred(true).await;
                    }
                },
                Some(answer) = self.answers.next() => self.handle_ack(&answer),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.flush_deferred(false).await;
                    self.repeat_due().await;
                }
            }
            self.settled
                .send_replace(self.next_token.saturating_sub(self.waiting_count()));
        }
    }

    /// Publishes or defers a message. Records stay in order; commands and facts do not wait for deferred records.
    async fn publish_or_defer(&mut self, message: Outgoing) {
        if message.can_defer {
            self.deferred.push_back((Instant::now() + DEFER_DELAY, message));
            return;
        }
        if message.outlives_revision {
            self.flush_deferred(true).await;
        }
        self.publish_and_track(message).await;
    }

    /// Publishes the deferred messages that are due, or all of them.
    async fn flush_deferred(&mut self, all: bool) {
        let now = Instant::now();
        while let Some((_, message)) = self.deferred.pop_front_if(|(until, _)| all || *until <= now) {
            self.publish_and_track(message).await;
        }
    }

    fn waiting_count(&self) -> u64 {
        u64::try_from(self.waiting.len()).unwrap_or(u64::MAX)
    }

    async fn publish_and_track(&mut self, message: Outgoing) {
        self.forget_superseded(&message.id);
        let token = self.next_token;
        self.next_token += 1;
        self.publish(token, &message).await;
        if self.waiting.len() >= MAX_UNACKNOWLEDGED {
            warn!(id = %message.id, "too many unacknowledged messages; this one will not be retried");
            return;
        }
        let now = Instant::now();
        let waiting = PendingMessage {
            message,
            since: now,
            pause: INITIAL_RETRY_DELAY,
            due: now + INITIAL_RETRY_DELAY,
        };
        self.waiting.insert(token, waiting);
    }

    /// Stops retrying messages about earlier revisions of the run, which receivers would now reject.
    fn forget_superseded(&mut self, by: &MessageId) {
        self.waiting.retain(|_, waiting| {
            let id = &waiting.message.id;
            waiting.message.outlives_revision || id.run_id != by.run_id || id.revision >= by.revision
        });
    }

    async fn publish(&self, token: u64, message: &Outgoing) {
        let reply = format!("{}.{token}", self.inbox);
        let Outgoing {
            subject,
            headers,
            payload,
            ..
        } = message;
        let published = self
            .client
            .publish_with_reply_and_headers(subject.clone(), reply, headers.clone(), payload.clone())
            .await;
        if let Err(error) = published {
            debug!(%error, id = %message.id, "could not publish; retrying");
        }
    }

    fn handle_ack(&mut self, answer: &async_nats::Message) {
        let token = answer
            .subject
            .rsplit('.')
            .next()
            .and_then(|token| token.parse::<u64>().ok());
        let stored = answer.status.is_none()
            && serde_json::from_slice::<Value>(&answer.payload)
                .is_ok_and(|answer| answer.get("stream").is_some() && answer.get("error").is_none());
        if let (Some(token), true) = (token, stored) {
            self.waiting.remove(&token);
        }
    }

    async fn repeat_due(&mut self) {
        let now = Instant::now();
        self.waiting.retain(|_, waiting| {
            let kept = now.duration_since(waiting.since) < RETRY_TIMEOUT;
            if !kept {
                warn!(id = %waiting.message.id, "the stream did not acknowledge the message; giving up");
            }
            kept
        });
        // While disconnected, the client buffers published messages, so retries would only pile up there.
        let connected = self.client.connection_state() == State::Connected;
        let mut due = Vec::new();
        for (token, waiting) in &mut self.waiting {
            if waiting.due <= now {
                waiting.due = now + waiting.pause;
                if connected {
                    waiting.pause = waiting.pause.saturating_mul(2).min(MAX_RETRY_DELAY);
                    waiting.message.headers.insert(REPETITION_HEADER, "true");
                    due.push(*token);
                }
            }
        }
        for token in due {
            if let Some(waiting) = self.waiting.get(&token) {
                self.publish(token, &waiting.message).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only republished messages carry the header.
    #[test]
    fn repetitions_are_distinguished_from_first_copies() {
        let mut headers = HeaderMap::new();
        assert!(!is_repetition(None) && !is_repetition(Some(&headers)));
        headers.insert(REPETITION_HEADER, "true");
        assert!(is_repetition(Some(&headers)));
    }
}
