//! The context of every procedure: the ports, the session pool, its command and its cancellation flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_failover::deadlines;
use bloodraven_failover::ownership::claim::{self, NotLive};
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, StoreError};
use bloodraven_types::{Group, GroupKey, RunRef, Timestamp};

use crate::common::admissions::Admissions;
use crate::common::copies::Copies;
use crate::common::errant::ErrantProofs;
use crate::common::restarts::Restarts;
use crate::common::sessions::Sessions;

/// A claim read longer ago than this is read again before a role change, because it may have changed during a slow
/// operation.
pub(crate) const CLAIM_READ_MAX_AGE: Duration = Duration::from_millis(100);

/// The ports that a procedure works with.
#[derive(Clone)]
pub struct StepContext<D: Database, S: GroupStore, C: Clock> {
    /// Warm sessions to the sites' servers.
    pub sessions: Sessions<D>,
    /// Uncached reads of the group.
    pub store: S,
    /// The clock.
    pub clock: C,
    /// The state of runs that wait in admission.
    pub admissions: Admissions,
    /// The restart backoff of replicas.
    pub restarts: Restarts,
    /// The servers known to have application tables.
    pub copies: Copies,
    /// Which errant transactions change no data.
    pub errant: ErrantProofs,
}

/// A command as received by this process.
#[derive(Clone, Debug)]
pub struct GivenCommand<C> {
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
const MAX_SILENCE_PER_ATTEMPT: Duration = deadlines::LOSS_WINDOW.saturating_sub(Duration::from_secs(1));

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
    Gone(#[source] StoreError),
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

impl<C> GivenCommand<C> {
    /// Takes the command out, so that the procedure can be given a [`GivenCommand`] of its own kind.
    pub fn open(self) -> (C, GivenCommand<()>) {
        let envelope = GivenCommand {
            about: self.about,
            command: (),
            first_hand: self.first_hand,
        };
        (self.command, envelope)
    }
}

impl GivenCommand<()> {
    /// The same [`GivenCommand`] with this command.
    pub fn with<C>(self, command: C) -> GivenCommand<C> {
        GivenCommand {
            about: self.about,
            command,
            first_hand: self.first_hand,
        }
    }
}

impl LossWindow {
    /// Whether the server responded to the last attempt.
    pub const fn is_answering(&self) -> bool {
        self.silent_since.is_none()
    }

    /// Records a response, which resets the window.
    pub fn answered(&mut self) {
        self.silent_since = None;
    }

    /// Records that an attempt started at `began` had no response at `now`, both monotonic, and returns whether the
    /// window has expired. The time counts from `began`, because a hung server makes an attempt last as long as its
    /// timeouts. Time beyond those timeouts means that this process was frozen, and does not count against the server.
    pub fn silent(&mut self, began: Duration, now: Duration) -> bool {
        let began = began.max(now.saturating_sub(MAX_SILENCE_PER_ATTEMPT));
        let since = *self.silent_since.get_or_insert(began);
        now.saturating_sub(since) >= deadlines::LOSS_WINDOW
    }

    /// How long the server has been unresponsive.
    pub fn silence(&self, now: Duration) -> Duration {
        self.silent_since
            .map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Records an error, and returns whether the window has expired. Only a missing response counts; any other error
    /// resets the window.
    pub fn failed(&mut self, error: &DatabaseError, began: Duration, now: Duration) -> bool {
        if error.is_no_answer() {
            self.silent(began, now)
        } else {
            self.answered();
            false
        }
    }
}

impl<D: Database, S: GroupStore, C: Clock> StepContext<D, S, C> {
    /// The context of a newly started process, with no sessions and no history.
    pub fn new(database: D, store: S, clock: C) -> Self {
        Self {
            sessions: Sessions::new(database),
            store,
            clock,
            admissions: Admissions::default(),
            restarts: Restarts::default(),
            copies: Copies::default(),
            errant: ErrantProofs::default(),
        }
    }

    /// Opens sessions to the group's sites, so that no handshake adds to the write outage. Best effort: a procedure
    /// that finds no session opens its own.
    pub async fn warm(&self, group: &GroupKey) {
        if let Ok(group) = self.store.get(group).await {
            self.sessions.warm(&group).await;
        }
    }

    /// Waits before the next attempt at a step.
    ///
    /// # Errors
    /// [`Refused::Cancelled`], without waiting, when the step is no longer wanted.
    pub(crate) async fn pause(&self, duration: Duration, cancel: &CancelFlag) -> Result<(), Refused> {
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
    pub async fn claimed(&self, about: &RunRef, deadline: Timestamp, cancel: &CancelFlag) -> Result<Group, Refused> {
        let mut pause = Duration::from_millis(20);
        loop {
            match self.store.get(&about.group).await {
                Ok(group) => {
                    claim::check_claimed(&group, about, Some(deadline), self.clock.now())?;
                    return Ok(group);
                }
                Err(error @ StoreError::NotFound { .. }) => return Err(Refused::Gone(error)),
                Err(error) => {
                    tracing::warn!(group = %about.group, %error, "cannot read the claim; no statement is sent to MySQL until the read succeeds");
                    if self.clock.now() >= deadline {
                        return Err(NotLive::DeadlinePassed { deadline }.into());
                    }
                }
            }
            self.pause(pause, cancel).await?;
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
    fn standing_still_loses_no_server() {
        let seconds = Duration::from_secs;
        let mut window = LossWindow::default();
        assert!(
            !window.silent(seconds(100), seconds(140)),
            "the server may have responded long ago"
        );
        window.answered();
        assert!(!window.silent(seconds(150), seconds(155)));
        assert!(!window.silent(seconds(155), seconds(159)));
        assert!(window.silent(seconds(159), seconds(160)));
    }
}
