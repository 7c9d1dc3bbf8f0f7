//! Speaking: the `Bus` port on NATS.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::{Client, HeaderMap, HeaderValue};
use bloodraven_messages::latest::{Kind, Message, Payload, encode};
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

/// How many messages can wait to be handed to the client. A run has some 50; this is only full when the connection has
/// been gone for long and the program goes on publishing.
const QUEUE: usize = 1024;
/// How long an actor may take to give a sign of life.
const SIGN_OF_LIFE: Duration = Duration::from_millis(500);

/// The bus on NATS. Cheap to clone; what was said is repeated until the stream has it for as long as a clone lives.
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
    /// How many messages were said, and how many of them need nothing more.
    said: AtomicU64,
    settled: watch::Receiver<u64>,
    last_attempt: AtomicU64,
    said_before: RecentMessages,
}

impl<C: Clock> NatsBus<C> {
    /// A bus on that connection; facts and records are stamped with the clock's time.
    ///
    /// # Errors
    /// When the client takes no subscription, which is only so once it is closed.
    pub async fn new(connection: &Connection, clock: C) -> Result<Self> {
        let (queue, outgoing) = mpsc::channel(QUEUE);
        let (count, settled) = watch::channel(0);
        let repeater = Repeater::new(connection.client.clone(), outgoing, count).await?;
        tokio::spawn(repeater.run());
        Ok(Self {
            shared: Arc::new(Shared {
                clock,
                source: connection.name.clone(),
                client: connection.client.clone(),
                queue,
                said: AtomicU64::new(0),
                settled,
                last_attempt: AtomicU64::new(0),
                said_before: RecentMessages::default(),
            }),
        })
    }

    /// Waits until the stream has everything that was said before, or it is no longer repeated; false when it has not within `limit`. For
    /// the end of a process, so that its last messages are kept.
    pub async fn settled_within(&self, limit: Duration) -> bool {
        let said = self.shared.said.load(Ordering::Acquire);
        let mut settled = self.shared.settled.clone();
        let all = settled.wait_for(|settled| *settled >= said);
        matches!(tokio::time::timeout(limit, all).await, Ok(Ok(_)))
    }

    /// A number for a telling that has no count of its own; see `bloodraven_messages::v1`.
    fn next_attempt(&self) -> u64 {
        let now = u64::try_from(self.shared.clock.now().inner().as_millisecond()).unwrap_or_default();
        let next = |last: u64| now.max(last.saturating_add(1));
        let last = &self.shared.last_attempt;
        last.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last)))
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
                "it has {} bytes and the server takes {most}",
                payload.len()
            )));
        }
        let id = message.id();
        let kept_as = self.shared.said_before.kept_as(message, Instant::now());
        let mut headers = HeaderMap::new();
        headers.insert(NATS_MESSAGE_ID, HeaderValue::from(kept_as.to_string()));
        let outgoing = Outgoing {
            id,
            subject: message.subject().into(),
            headers,
            payload: payload.into(),
            outlives_revision: message.payload.kind() == Kind::Record,
            may_rest: is_of_an_outage(&message.payload),
        };
        self.shared.queue.try_send(outgoing).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => failed(format!("{QUEUE} messages wait for a connection already")),
            mpsc::error::TrySendError::Closed(_) => failed("the connection is closed".to_owned()),
        })?;
        self.shared.said.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

/// Whether it is a record that was committed while writes stand still. Its commands are on their way already, and the program that carries
/// one out reads the object; a dozen processes that read the record as well would only delay it.
const fn is_of_an_outage(payload: &Payload) -> bool {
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
    async fn tell(&self, about: &RunRef, fact: Fact) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        self.publish(&Message::fact(source, now, about.clone(), self.next_attempt(), fact))
    }

    async fn give(&self, about: &RunRef, attempt: u64, command: Command) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        self.publish(&Message::command(source, now, about.clone(), attempt, command))
    }

    async fn sign_of_life(&self, of: Actor<'_>) -> PresenceReply {
        presence::ask(&self.shared.client, of, SIGN_OF_LIFE).await
    }

    async fn check_cache(&self, inquiry: &CacheInquiry) -> Option<CacheObstacle> {
        inquiry::ask_cache(&self.shared.client, inquiry).await
    }

    async fn announce(&self, group: &Group) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        // A group that has had no run has no record to announce.
        Message::record(source, now, group, self.next_attempt()).map_or(Ok(()), |message| self.publish(&message))
    }

    async fn announce_emergency(&self, group: &Group) -> std::result::Result<(), BusError> {
        let (source, now) = (&self.shared.source, self.shared.clock.now());
        Message::emergency(source, now, group, self.next_attempt()).map_or(Ok(()), |message| self.publish(&message))
    }
}
