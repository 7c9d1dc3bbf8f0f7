//! The context of every procedure: the ports, the session pool, its command and its cancellation flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_group::deadlines;
use bloodraven_group::ownership::claim::{self, NotLive};
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, Ports, StoreError};
use bloodraven_types::{Group, GroupKey, RunRef, Timestamp};

use crate::common::admissions::Admissions;
use crate::common::errant::ErrantProofs;
use crate::common::missing_data::TablePresence;
use crate::common::restarts::RestartBackoff;
use crate::common::sessions::SessionPool;

/// A claim read longer ago than this is read again before a role change, because it may have changed during a slow
/// operation.
pub(crate) const CLAIM_READ_MAX_AGE: Duration = Duration::from_millis(100);

/// The ports that a procedure works with.
#[derive(Clone)]
pub struct StepContext<P: Ports> {
    /// Warm sessions to the sites' servers.
    pub sessions: SessionPool<P::Database>,
    /// Uncached reads of the group.
    pub store: P::Store,
    /// The clock.
    pub clock: P::Clock,
    /// The state of runs that wait in admission.
    pub admissions: Admissions,
    /// The restart backoff of replicas.
    pub restarts: RestartBackoff,
    /// The servers known to have application tables.
    pub table_presence: TablePresence,
    /// Which errant transactions change no data.
    pub errant_proofs: ErrantProofs,
}

/// A command as received by this process.
#[derive(Clone, Debug)]
pub struct ReceivedCommand<C> {
    /// The run and the revision that the command was derived from.
    pub about: RunRef,
    /// The command.
    pub command: C,
    /// Whether this process was already watching the run when the command was issued, and received the original
    /// delivery. If so, no earlier process can have executed any part of it.
    pub first_hand: bool,
}

/// Set once the record has moved on. The procedure stops at its next check of the flag, never in the middle of a
/// statement.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<CancelState>);

#[derive(Debug, Default)]
struct CancelState {
    is_cancelled: AtomicBool,
    is_shutting_down: AtomicBool,
}

/// The most that one attempt can add to a loss window. It is less than the window, because no timeout in an attempt is
/// that long.
const MAX_UNRESPONSIVE_TIME_PER_ATTEMPT: Duration = deadlines::LOSS_WINDOW.saturating_sub(Duration::from_secs(1));

/// Measures how long a server has been unresponsive (PF-LOS-01).
#[derive(Clone, Copy, Debug, Default)]
pub struct LossWindow {
    silent_since: Option<Duration>,
}

/// Why a procedure stopped without a result. The command loop logs it but reports no fact, because the record has
/// already moved on.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The record no longer requests the command.
    #[error(transparent)]
    NotLive(#[from] NotLive),
    /// The group was deleted.
    #[error("the group no longer exists: {0}")]
    GroupDeleted(#[source] StoreError),
    /// A newer record superseded the command, or the process is shutting down.
    #[error("cancelled by a newer record or by shutdown")]
    Cancelled,
}

impl CancelFlag {
    /// Cancels the procedure.
    pub fn set(&self) {
        self.0.is_cancelled.store(true, Ordering::Release);
    }

    /// Cancels the procedure for shutdown. The record still requests the command, and the next process executes it.
    pub fn set_for_shutdown(&self) {
        self.0.is_shutting_down.store(true, Ordering::Release);
        self.set();
    }

    /// Whether the procedure was cancelled.
    pub fn is_set(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Acquire)
    }

    /// Whether the procedure was cancelled because this process is shutting down.
    pub fn is_shutting_down(&self) -> bool {
        self.0.is_shutting_down.load(Ordering::Acquire)
    }
}

impl<C> ReceivedCommand<C> {
    /// Takes the command out, so that the procedure can be given a [`ReceivedCommand`] of its own kind.
    pub fn split(self) -> (C, ReceivedCommand<()>) {
        let envelope = ReceivedCommand {
            about: self.about,
            command: (),
            first_hand: self.first_hand,
        };
        (self.command, envelope)
    }
}

impl ReceivedCommand<()> {
    /// The same [`ReceivedCommand`] with this command.
    pub fn with_command<C>(self, command: C) -> ReceivedCommand<C> {
        ReceivedCommand {
            about: self.about,
            command,
            first_hand: self.first_hand,
        }
    }
}

impl LossWindow {
    /// Whether the server responded to the last attempt.
    pub const fn is_responding(&self) -> bool {
        self.silent_since.is_none()
    }

    /// Records a response, which resets the window.
    pub fn record_response(&mut self) {
        self.silent_since = None;
    }

    /// Records that an attempt started at `began` had no response at `now`, both monotonic, and returns whether the
    /// window has expired. The time counts from `began`, because a hung server makes an attempt last as long as its
    /// timeouts. Time beyond those timeouts means that this process was frozen, and does not count against the server.
    pub fn record_no_response(&mut self, began: Duration, now: Duration) -> bool {
        let began = began.max(now.saturating_sub(MAX_UNRESPONSIVE_TIME_PER_ATTEMPT));
        let since = *self.silent_since.get_or_insert(began);
        now.saturating_sub(since) >= deadlines::LOSS_WINDOW
    }

    /// How long the server has been unresponsive.
    pub fn unresponsive_for(&self, now: Duration) -> Duration {
        self.silent_since
            .map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Records an error, and returns whether the window has expired. Only a missing response counts; any other error
    /// resets the window.
    pub fn record_error(&mut self, error: &DatabaseError, began: Duration, now: Duration) -> bool {
        if error.is_unresponsive() {
            self.record_no_response(began, now)
        } else {
            self.record_response();
            false
        }
    }
}

impl<D: Database, S: GroupStore, C: Clock> StepContext<(D, S, C)> {
    /// The context of a newly started process, with no sessions and no history.
    pub fn new(database: D, store: S, clock: C) -> Self {
        Self {
            sessions: SessionPool::new(database),
            store,
            clock,
            admissions: Admissions::default(),
            restarts: RestartBackoff::default(),
            table_presence: TablePresence::default(),
            errant_proofs: ErrantProofs::default(),
        }
    }
}

impl<P: Ports> StepContext<P> {
    /// Opens sessions to the group's sites, so that no handshake adds to the write outage. Best effort: a procedure
    /// that finds no session opens its own.
    pub async fn warm_sessions(&self, group: &GroupKey) {
        if let Ok(group) = self.store.get(group).await {
            self.sessions.warm(&group).await;
        }
    }

    /// Waits before the next attempt at a step.
    ///
    /// # Errors
    /// [`Refused::Cancelled`], without waiting, when the step is no longer wanted.
    pub(crate) async fn sleep_unless_cancelled(&self, duration: Duration, cancel: &CancelFlag) -> Result<(), Refused> {
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
        self.clock.sleep(duration).await;
        Ok(())
    }

    /// Reads the group uncached, and verifies that the claim is still the one that the command was issued under
    /// (PF-CLM-04). Retries an unresponsive API server until the deadline, because no statement may be sent without
    /// this proof.
    ///
    /// # Errors
    /// When the record has moved on.
    pub async fn read_claimed_group(
        &self,
        about: &RunRef,
        deadline: Timestamp,
        cancel: &CancelFlag,
    ) -> Result<Group, Refused> {
        let mut pause = Duration::from_millis(20);
        loop {
            match self.store.get(&about.group).await {
                Ok(group) => {
                    claim::check_claimed(&group, about, Some(deadline), self.clock.now())?;
                    return Ok(group);
                }
                Err(error @ StoreError::NotFound { .. }) => return Err(Refused::GroupDeleted(error)),
                Err(error) => {
                    tracing::warn!(group = %about.group, %error, "cannot read the claim; no statement is sent to MySQL until the read succeeds");
                    if self.clock.now() >= deadline {
                        return Err(NotLive::DeadlinePassed { deadline }.into());
                    }
                }
            }
            self.sleep_unless_cancelled(pause, cancel).await?;
            pause = (pause * 2).min(Duration::from_secs(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One failed attempt does not make a server lost, even if this process was frozen for longer than the window.
    /// Several consecutive failures do.
    /// spec: PF-LOS-01
    #[test]
    fn a_process_pause_loses_no_server() {
        let seconds = Duration::from_secs;
        let mut window = LossWindow::default();
        assert!(
            !window.record_no_response(seconds(100), seconds(140)),
            "the server may have responded long ago"
        );
        window.record_response();
        assert!(!window.record_no_response(seconds(150), seconds(155)));
        assert!(!window.record_no_response(seconds(155), seconds(159)));
        assert!(window.record_no_response(seconds(159), seconds(160)));
    }
}
