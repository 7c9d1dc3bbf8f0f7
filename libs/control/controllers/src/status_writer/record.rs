//! Logic shared by a group's two record writers. Each write is conditional on the version that was read, a write with
//! an unknown outcome is settled, and commands and announcements follow only after the commit.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::{commands, emergency};
use bloodraven_group::durability::spare_ackers;
use bloodraven_group::run::step::{Effect, Write};
use bloodraven_ports::{Bus, Clock, GroupStore, StoreError};
use bloodraven_types::command::Command;
use bloodraven_types::{Group, GroupKey, RunRef};

use super::commands_given::{FIRST_ATTEMPT, IssuedCommands};
use super::settle::{WriteOutcome, resolve_ambiguous_write};

/// Receives every effect after its commit, to turn it into metrics and log lines.
pub type EffectListener = Arc<dyn Fn(&Group, &Effect) + Send + Sync>;

/// The result of handling an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputResult {
    /// The input was processed or no longer applies; acknowledge it.
    Done,
    /// The input could not be processed now; the message should be redelivered.
    Retry(String),
    /// The group was deleted.
    GroupDeleted,
}

/// The kind of run that a record belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Planned,
    Emergency,
}

/// One record of a group, as known to its writer.
pub(super) struct Record<S: GroupStore, B: Bus, C: Clock> {
    kind: Kind,
    pub(super) store: S,
    bus: B,
    pub(super) clock: C,
    pub(super) key: GroupKey,
    pub(super) listener: EffectListener,
    /// The object as last read or committed. It may be stale, so every write is conditional on its version.
    pub(super) cached_group: Option<Arc<Group>>,
    /// When the current commands were last issued.
    given: IssuedCommands,
}

impl<S: GroupStore, B: Bus, C: Clock> Record<S, B, C> {
    pub(super) fn new(kind: Kind, store: S, bus: B, clock: C, key: GroupKey, listener: EffectListener) -> Self {
        Self {
            kind,
            store,
            bus,
            clock,
            key,
            listener,
            cached_group: None,
            given: IssuedCommands::default(),
        }
    }

    /// The cached object, or a fresh read if there is none. The planned record's writer has its own `read`, which also
    /// inspects each fresh read.
    pub(super) async fn read(&mut self) -> Result<Arc<Group>, InputResult> {
        match &self.cached_group {
            Some(known) => Ok(Arc::clone(known)),
            None => self.read_uncached().await,
        }
    }

    pub(super) async fn read_uncached(&mut self) -> Result<Arc<Group>, InputResult> {
        match self.store.get(&self.key).await {
            Ok(group) => {
                let group = Arc::new(group);
                self.cached_group = Some(Arc::clone(&group));
                Ok(group)
            }
            Err(StoreError::NotFound { .. }) => Err(InputResult::GroupDeleted),
            Err(error) => Err(InputResult::Retry(error.to_string())),
        }
    }

    /// Makes one write, conditional on the version of `group`. `None` means that the write is proven not to have
    /// committed; the object must then be read again, unless settling has already cached it.
    pub(super) async fn commit(&mut self, group: &Group, write: &Write) -> Result<Option<Group>, InputResult> {
        let written = match write {
            Write::Status(status) => {
                let with_spares = spare_ackers::hand_over(group, status);
                self.store
                    .write_status(group, with_spares.as_ref().unwrap_or(status))
                    .await
            }
            Write::Annotations(changes) => self.store.write_annotations(group, changes).await,
        };
        let error = match written {
            Ok(committed) => return Ok(Some(committed)),
            Err(error) => error,
        };
        self.cached_group = None;
        match error {
            StoreError::Conflict { .. } => Ok(None),
            StoreError::NotFound { .. } => Err(InputResult::GroupDeleted),
            StoreError::Ambiguous { detail, .. } => {
                match self.kind {
                    Kind::Planned => {
                        tracing::warn!(group = %group.key, detail, "planned failover: status write ambiguous; settling");
                    }
                    Kind::Emergency => {
                        tracing::warn!(group = %group.key, detail, "emergency failover: status write ambiguous; settling");
                    }
                }
                match resolve_ambiguous_write(&self.store, &self.clock, group, write).await {
                    WriteOutcome::Committed(found) => Ok(Some(*found)),
                    WriteOutcome::NotCommitted(found) => {
                        self.cached_group = Some(Arc::from(found));
                        Ok(None)
                    }
                    WriteOutcome::Unknown => Err(InputResult::Retry(detail)),
                }
            }
            error @ (StoreError::Refused { .. } | StoreError::Malformed { .. }) => {
                match self.kind {
                    Kind::Planned => tracing::warn!(group = %group.key, %error, "cannot write the failover record"),
                    Kind::Emergency => {
                        tracing::warn!(group = %group.key, %error, "cannot write the emergency failover record");
                    }
                }
                Err(InputResult::Retry(error.to_string()))
            }
        }
    }

    /// Announces a committed record and emits its effects. Call this after issuing the commands, which are on the
    /// write-outage path.
    pub(super) async fn announce(&self, committed: &Group, effects: &[Effect]) {
        let announced = match self.kind {
            Kind::Planned => self.bus.announce_record(committed).await,
            Kind::Emergency => self.bus.announce_emergency_record(committed).await,
        };
        if let Err(error) = announced {
            tracing::debug!(group = %self.key, %error, "cannot announce the record");
        }
        self.emit_effects(committed, effects).await;
    }

    pub(super) async fn emit_effects(&self, group: &Group, effects: &[Effect]) {
        let outcome = effects.iter().find_map(|effect| {
            if let Effect::Ended { outcome, .. } = effect {
                Some(*outcome)
            } else {
                None
            }
        });
        for effect in effects {
            (self.listener)(group, effect);
            if let Effect::Event { reason, message } = effect {
                self.store.emit_with_outcome(group, *reason, message, outcome).await;
            }
        }
    }

    /// Issues the record's commands right after its commit. Controllers assume that no earlier process can have
    /// executed these.
    pub(super) async fn issue_commands(&mut self, committed: &Group) {
        self.issue_attempt(committed, FIRST_ATTEMPT).await;
    }

    /// Resends the record's commands with a new attempt number, if they were issued more than `interval` ago.
    pub(super) async fn resend_commands(&mut self, interval: Duration) {
        let Some(group) = self.cached_group.clone() else { return };
        let (now, monotonic) = (self.clock.now(), self.clock.monotonic());
        if let Some(attempt) = self
            .given
            .next_attempt(self.run_ref(&group).as_ref(), interval, now, monotonic)
        {
            self.issue_attempt(&group, attempt).await;
        }
    }

    async fn issue_attempt(&mut self, group: &Group, attempt: u64) {
        let Some(about) = self.run_ref(group) else { return };
        for command in self.commands(group) {
            if let Err(error) = self.bus.send_command(&about, attempt, command).await {
                tracing::warn!(group = %self.key, %error, "cannot publish a command to the bus; it will be resent");
            }
        }
        self.given.record_issued(about, attempt, self.clock.monotonic());
    }

    fn run_ref(&self, group: &Group) -> Option<RunRef> {
        match self.kind {
            Kind::Planned => RunRef::of(group),
            Kind::Emergency => RunRef::of_emergency(group),
        }
    }

    fn commands(&self, group: &Group) -> Vec<Command> {
        match self.kind {
            Kind::Planned => commands(group),
            Kind::Emergency => emergency::commands(group),
        }
    }
}

/// Whether a fact belongs to this record and its current claim, and is not ahead of its revision.
pub(super) fn is_about(record: Option<RunRef>, about: &RunRef) -> bool {
    record.is_some_and(|record| {
        record.uid == about.uid
            && record.run_id == about.run_id
            && record.epoch == about.epoch
            && about.revision <= record.revision
    })
}
