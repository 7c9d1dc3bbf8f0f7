//! Publishing: the NATS implementation of the `Bus` port.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::{Client, HeaderMap};
use bloodraven_messages::v1::{Kind, Message, Payload, encode};
use bloodraven_ports::{Actor, Bus, BusError, Clock, PresenceReply};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::run::RunRef;
use bloodraven_types::{Command, Fact, Group, Phase};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::error::Result;
use crate::recent::RecentMessages;
use crate::repeat::{Outgoing, Repeater};
use crate::{inquiry, presence};

/// How many messages can be queued for the client. A run has about 50, so the queue only fills if the component keeps
/// publishing during a long disconnection.
const QUEUE_CAPACITY: usize = 1024;
/// Timeout for a presence check.
const PRESENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// The bus on NATS. Cheap to clone. While a clone is alive, messages are republished until the stream has stored them.
#[derive(Clone, Debug)]
pub struct NatsBus<C> {
    shared: Arc<Shared<C>>,
}

#[derive(Debug)]
struct Shared<C> {
    clock: C,
    source: String,
    client: Client,
    queue: mpsc::Sender<Outgoing>,
    /// How many messages were published, and how many of them need no further retries.
    published: AtomicU64,
    settled: watch::Receiver<u64>,
    last_attempt: AtomicU64,
    recent: RecentMessages,
}

impl<C: Clock> NatsBus<C> {
    /// Creates a bus on `connection`. Facts and records are timestamped with `clock`.
    ///
    /// # Errors
    /// Fails if the client cannot subscribe, which only happens once it is closed.
    pub async fn new(connection: &Connection, clock: C) -> Result<Self> {
        let (queue, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        let (count, settled) = watch::channel(0);
        let repeater = Repeater::new(connection.client.clone(), outgoing, count).await?;
        tokio::spawn(repeater.run());
        Ok(Self {
            shared: Arc::new(Shared {
                clock,
                source: connection.name.clone(),
                client: connection.client.clone(),
                queue,
                published: AtomicU64::new(0),
                settled,
                last_attempt: AtomicU64::new(0),
                recent: RecentMessages::default(),
            }),
        })
    }

    /// Waits until every message published so far is stored in the stream or no longer retried. Returns false if that
    /// takes longer than `limit`. Call it before exiting, so that the last messages are not lost.
    pub async fn flush_within(&self, limit: Duration) -> bool {
        let published = self.shared.published.load(Ordering::Acquire);
        let mut settled = self.shared.settled.clone();
        let all = settled.wait_for(|settled| *settled >= published);
        matches!(tokio::time::timeout(limit, all).await, Ok(Ok(_)))
    }

    /// An attempt number for a message that has no counter of its own; see `bloodraven_messages::v1`.
    fn next_attempt(&self) -> u64 {
        let now = u64::try_from(self.shared.clock.now().inner().as_millisecond()).unwrap_or_default();
        let next = |last: u64| now.max(last.saturating_add(1));
        let last = &self.shared.last_attempt;
        last.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last)))
            .map_or(now, next)
    }

    fn publish(&self, message: &Message) -> std::result::Result<(), BusError> {
        let name = message.payload.name();
        let failed = |detail| BusError {
            name,
            group: message.about.group.to_string(),
            detail,
        };
        let payload = encode(message).map_err(|error| failed(format!("{error}: {}", error_source(&error))))?;
        let most = self.shared.client.max_payload();
        if payload.len() > most {
            return Err(failed(format!(
                "the message is {} bytes and the server's limit is {most}",
                payload.len()
            )));
        }
        let id = message.id();
        let stream_id = self.shared.recent.stream_id(message, Instant::now());
        let mut headers = HeaderMap::new();
        headers.insert(NATS_MESSAGE_ID, stream_id.to_string());
        let outgoing = Outgoing {
            id,
            subject: message.subject().into(),
            headers,
            payload: payload.into(),
            outlives_revision: message.payload.kind() == Kind::Record,
            can_defer: is_outage_record(&message.payload),
        };
        self.shared.queue.try_send(outgoing).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => failed(format!(
                "{QUEUE_CAPACITY} messages are already waiting for a connection"
            )),
            mpsc::error::TrySendError::Closed(_) => failed("the connection is closed".to_owned()),
        })?;
        self.shared.published.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

/// Whether the payload is a record committed during the write outage. Its commands are already in flight, and the
/// component that executes one reads the object itself. A dozen other processes reading the record would only slow that
/// component down.
const fn is_outage_record(payload: &Payload) -> bool {
    match payload {
        Payload::Record(record) => match record.planned_failover.phase {
            Phase::Draining
            | Phase::WaitingForLag
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::Promoting => true,
            Phase::Admitting
            | Phase::Deferred
            | Phase::Fencing
            | Phase::Publishing
            | Phase::RollingBack
            | Phase::Succeeded
            | Phase::Failed => false,
        },
        Payload::Fact(_) | Payload::Command(_) | Payload::Emergency(_) => false,
    }
}

fn error_source(error: &dyn std::error::Error) -> String {
    error.source().map(ToString::to_string).unwrap_or_default()
}

impl<C: Clock> Bus for NatsBus<C> {
    async fn report_fact(&self, about: &RunRef, fact: Fact) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        self.publish(&Message::fact(source, now, about.clone(), self.next_attempt(), fact))
    }

    async fn send_command(&self, about: &RunRef, attempt: u64, command: Command) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        self.publish(&Message::command(source, now, about.clone(), attempt, command))
    }

    async fn check_liveness(&self, of: Actor<'_>) -> PresenceReply {
        presence::check_presence(&self.shared.client, of, PRESENCE_TIMEOUT).await
    }

    async fn check_cache(&self, inquiry: &CacheInquiry) -> Option<CacheObstacle> {
        inquiry::request_cache_check(&self.shared.client, inquiry).await
    }

    async fn announce_record(&self, group: &Group) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        // A group that has had no run has no record to announce.
        Message::record(source, now, group, self.next_attempt()).map_or(Ok(()), |message| self.publish(&message))
    }

    async fn announce_emergency_record(&self, group: &Group) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        Message::emergency(source, now, group, self.next_attempt()).map_or(Ok(()), |message| self.publish(&message))
    }
}
