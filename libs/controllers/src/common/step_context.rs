//! What every procedure works with: the ports, the warm sessions, its command, and how it learns that it is no longer wanted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_failover::claim::{self, NotLive};
use bloodraven_failover::deadlines;
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, StoreError};
use bloodraven_types::{Group, GroupKey, RunRef, Timestamp};

use crate::common::admissions::Admissions;
use crate::common::copies::Copies;
use crate::common::errant::ErrantProofs;
use crate::common::restarts::Restarts;
use crate::common::sessions::Sessions;

/// A claim that was read longer ago than this is read once more before a role changes: something else may have taken its time since.
pub(crate) const CLAIM_HOLDS_FOR: Duration = Duration::from_millis(100);

/// The ports that a procedure works with.
#[derive(Clone)]
pub struct StepContext<D: Database, S: GroupStore, C: Clock> {
    /// Warm sessions to the sites' servers.
    pub sessions: Sessions<D>,
    /// Uncached reads of the group.
    pub store: S,
    /// Time.
    pub clock: C,
    /// What was seen of runs that wait.
    pub admissions: Admissions,
    /// When followers were started again.
    pub restarts: Restarts,
    /// Which followers have the applications' tables.
    pub copies: Copies,
    /// Which errant transactions change no data.
    pub errant: ErrantProofs,
}

/// One command as it reached this process.
#[derive(Clone, Debug)]
pub struct GivenCommand<C> {
    /// The run and the revision that the command was derived from.
    pub about: RunRef,
    /// The command.
    pub command: C,
    /// Whether this process was watching the run before the command was given and has the first copy of it: then
    /// nothing of it can have been carried out by an earlier process.
    pub first_hand: bool,
}

/// Set once the record has moved on: the procedure stops at its next look, never in the middle of a statement.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<Wanted>);

#[derive(Debug, Default)]
struct Wanted {
    no_longer: AtomicBool,
    process_ends: AtomicBool,
}

/// What one attempt can say about a server's silence: less than the window, since nothing in it is waited for that long.
const LONGEST_SILENCE: Duration = deadlines::LOSS_WINDOW.saturating_sub(Duration::from_secs(1));

/// Counts how long a server has been silent (PF-LOS-01).
#[derive(Clone, Copy, Debug, Default)]
pub struct LossWindow {
    silent_since: Option<Duration>,
}

/// Why a procedure did nothing. Logged by the loop that carries out the commands, never told: the record has moved on by itself.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The record does not ask for it any more.
    #[error(transparent)]
    NotLive(#[from] NotLive),
    /// The object is gone.
    #[error("the group is gone: {0}")]
    Gone(#[source] StoreError),
    /// A newer record or the end of the process.
    #[error("the record has moved on")]
    Cancelled,
}

impl CancelFlag {
    /// From now on the procedure is no longer wanted.
    pub fn set(&self) {
        self.0.no_longer.store(true, Ordering::Release);
    }

    /// The same, since this process ends: the record still asks for it, and the next process carries it out.
    pub fn set_by_the_end(&self) {
        self.0.process_ends.store(true, Ordering::Release);
        self.set();
    }

    /// Whether it is no longer wanted.
    pub fn is_set(&self) -> bool {
        self.0.no_longer.load(Ordering::Acquire)
    }

    /// Whether that is so because this process ends.
    pub fn process_ends(&self) -> bool {
        self.0.process_ends.load(Ordering::Acquire)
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
    /// Whether the last attempt was answered.
    pub const fn is_answering(&self) -> bool {
        self.silent_since.is_none()
    }

    /// The server answered.
    pub fn answered(&mut self) {
        self.silent_since = None;
    }

    /// An attempt that began at `began` had no answer at `now`, both monotonic. The silence counts from the beginning: a hung
    /// server lets an attempt last as long as its timeouts. One that lasted longer says that this process stood still, which
    /// is no silence of the server. Whether the window is over.
    pub fn silent(&mut self, began: Duration, now: Duration) -> bool {
        let began = began.max(now.saturating_sub(LONGEST_SILENCE));
        let since = *self.silent_since.get_or_insert(began);
        now.saturating_sub(since) >= deadlines::LOSS_WINDOW
    }

    /// How long the server has been silent.
    pub fn silence(&self, now: Duration) -> Duration {
        self.silent_since
            .map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Takes an error into account: only silence counts. Whether the window is over.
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
    /// The context of a process that has just begun: no session is open, and nothing was seen.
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

    /// Opens sessions to the group's sites, so that no handshake is on the write-outage path. Best effort: a procedure that finds none
    /// opens one itself.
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

    /// The claim, read uncached, must still be the one that the command was given under (PF-CLM-04). An API server that does not answer is
    /// asked again until the deadline: no proof, no statement.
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
                    tracing::warn!(group = %about.group, %error, "the claim cannot be read; nothing is sent until it can");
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

    /// A process that stood still for longer than the window has seen one attempt fail: that is no lost server. One that is
    /// silent through several is. spec: PF-LOS-01
    #[test]
    fn standing_still_loses_no_server() {
        let seconds = Duration::from_secs;
        let mut window = LossWindow::default();
        assert!(
            !window.silent(seconds(100), seconds(140)),
            "it may have answered long ago"
        );
        window.answered();
        assert!(!window.silent(seconds(150), seconds(155)));
        assert!(!window.silent(seconds(155), seconds(159)));
        assert!(window.silent(seconds(159), seconds(160)));
    }
}
