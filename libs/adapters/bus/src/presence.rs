//! Presence checks: whether a component is responding right now, using only the bus. They can delay a run but never
//! prove anything.

use std::time::Duration;

use bloodraven_messages::v1::{manager_presence, program_presence};
use bloodraven_ports::{Actor, Clock, PresenceReply};
use bloodraven_types::Timestamp;

use crate::backlog::{Backlog, INQUIRY_BUDGET_BYTES};
use crate::connection::{Connection, subscribe};
use crate::error::Result;

/// The reply of a ready component, followed by its clock time. Older releases treat any reply except `NOT_READY` as
/// ready.
const READY: &str = "ready ";
const NOT_READY: &[u8] = b"not-ready";

/// Answers presence checks for one actor. Call it from the actor's work loop, so that a stuck actor stops responding.
#[derive(Debug)]
pub struct Presence {
    client: async_nats::Client,
    asked: Backlog,
}

impl Presence {
    /// Subscribes to presence checks for this actor.
    ///
    /// # Errors
    /// Fails if the client cannot subscribe, which only happens once it is closed.
    pub async fn of(connection: &Connection, actor: Actor<'_>) -> Result<Self> {
        let asked = Backlog::of(
            subscribe(&connection.client, subject(actor)).await?,
            INQUIRY_BUDGET_BYTES,
        );
        Ok(Self {
            client: connection.client.clone(),
            asked,
        })
    }

    /// Waits for one check and answers it. Returns false once the connection is closed. Cancel safe.
    pub async fn respond(&mut self, ready: bool, clock: &impl Clock) -> bool {
        let Some(question) = self.asked.next().await else {
            return false;
        };
        if let Some(reply) = question.reply {
            let word = if ready {
                format!("{READY}{}", clock.now().to_precise_string()).into_bytes()
            } else {
                NOT_READY.to_vec()
            };
            // If the reply is lost, the caller asks again.
            let _ = self.client.publish(reply, word.into()).await;
        }
        true
    }
}

/// Checks an actor's presence. A missing subscriber is detected immediately, a stuck one after `within`.
pub(crate) async fn check_presence(client: &async_nats::Client, actor: Actor<'_>, within: Duration) -> PresenceReply {
    let request = client.request(subject(actor), Vec::new().into());
    match tokio::time::timeout(within, request).await {
        Ok(Ok(answer)) if answer.payload.as_ref() == NOT_READY => PresenceReply::NotReady,
        Ok(Ok(answer)) => PresenceReply::Ready(parse_reply_time(&answer.payload)),
        Ok(Err(_)) | Err(_) => PresenceReply::Absent,
    }
}

fn parse_reply_time(answer: &[u8]) -> Option<Timestamp> {
    std::str::from_utf8(answer).ok()?.strip_prefix(READY)?.parse().ok()
}

fn subject(actor: Actor<'_>) -> String {
    match actor {
        Actor::Controller(name) => program_presence(name),
        Actor::TopologyManager(group) => manager_presence(group),
    }
}
