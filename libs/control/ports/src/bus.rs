//! The message bus port: publishes facts, commands and records.

use std::future::Future;

use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::run::RunRef;
use bloodraven_types::{Command, Fact, Group};

use crate::presence::{Actor, PresenceReply};

/// A message could not be published. This is never fatal, because the message is derived from the record again.
#[derive(Debug, thiserror::Error)]
#[error("could not publish {name} for {group}: {detail}")]
pub struct BusError {
    /// The name of the fact, command or record.
    pub name: &'static str,
    /// `namespace/name`.
    pub group: String,
    /// The client's error message.
    pub detail: String,
}

/// Sends messages. Each controller receives them in its own loop.
///
/// Every call delivers the message to the subject's subscribers immediately, and returns without waiting for the
/// stream's acknowledgement. The adapter resends the message under the same ID until the stream has it.
pub trait Bus: Clone + Send + Sync + 'static {
    /// Reports an observation or result to the status writer.
    fn report_fact(&self, about: &RunRef, fact: Fact) -> impl Future<Output = Result<(), BusError>> + Send;

    /// Sends a command derived from the committed record. `attempt` is 1 right after the record is committed. Each
    /// retry needs a higher number that is unique across all processes, because a reused number marks the message as a
    /// duplicate and it is not delivered.
    fn send_command(
        &self,
        about: &RunRef,
        attempt: u64,
        command: Command,
    ) -> impl Future<Output = Result<(), BusError>> + Send;

    /// Checks whether an actor responds now. Takes at most half a second.
    fn check_liveness(&self, of: Actor<'_>) -> impl Future<Output = PresenceReply> + Send;

    /// Asks the dragonfly promoter whether anything prevents a cache failover. Returns `None` if nothing does, and also
    /// if there is no response: the run's own steps find every obstacle too, only later.
    fn check_cache(&self, inquiry: &CacheInquiry) -> impl Future<Output = Option<CacheObstacle>> + Send;

    /// Announces the record that was just committed.
    fn announce_record(&self, group: &Group) -> impl Future<Output = Result<(), BusError>> + Send;

    /// Announces the emergency failover record that was just committed.
    fn announce_emergency_record(&self, group: &Group) -> impl Future<Output = Result<(), BusError>> + Send;
}
