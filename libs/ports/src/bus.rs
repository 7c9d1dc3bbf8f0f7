//! The bus as the procedures use it: tell a fact, give a command, announce a record.

use std::future::Future;

use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::run::RunRef;
use bloodraven_types::{Command, Fact, Group};

use crate::presence::{Actor, PresenceReply};

/// Why nothing was handed to the bus. Never a reason to stop: the record re-derives what was to be said.
#[derive(Debug, thiserror::Error)]
#[error("could not publish {name} for {group}: {detail}")]
pub struct BusError {
    /// The fact's, command's or record's name.
    pub name: &'static str,
    /// `namespace/name`.
    pub group: String,
    /// What the client said.
    pub detail: String,
}

/// Sends messages; the programs' own loops receive them.
///
/// Every call hands the message to the subject's listeners at once and returns without waiting for the stream's
/// acknowledgement; the adapter repeats the message under the same id until the stream has it.
pub trait Bus: Clone + Send + Sync + 'static {
    /// Tells the status writer what was seen or done.
    fn tell(&self, about: &RunRef, fact: Fact) -> impl Future<Output = Result<(), BusError>> + Send;

    /// Asks a program to do what the committed record says. `attempt` is 1 right after the record's commit; a repeat has a higher number
    /// that no other repeat has, whichever process gives it: a number that was used makes the message a copy, which reaches no program.
    fn give(&self, about: &RunRef, attempt: u64, command: Command)
    -> impl Future<Output = Result<(), BusError>> + Send;

    /// Asks whether an actor answers right now. It takes half a second at most.
    fn sign_of_life(&self, of: Actor<'_>) -> impl Future<Output = PresenceReply> + Send;

    /// Asks the dragonfly promoter what keeps the cache from moving. Nothing if it can move, and if there is no answer: the run's own
    /// steps find every obstacle too, only later.
    fn check_cache(&self, inquiry: &CacheInquiry) -> impl Future<Output = Option<CacheObstacle>> + Send;

    /// Announces the record that was just committed.
    fn announce(&self, group: &Group) -> impl Future<Output = Result<(), BusError>> + Send;

    /// Announces the record of an emergency that was just committed.
    fn announce_emergency(&self, group: &Group) -> impl Future<Output = Result<(), BusError>> + Send;
}
