//! The output of a plan.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::Timestamp;

use super::changes::Change;
use super::desired::Desired;
use super::evidence::{Evidence, Read};
use super::record::RecordChange;

/// One stage of a pass over a site.
pub trait Plan: Sized {
    /// The result of the pass.
    type Output;

    /// Decides the stage.
    ///
    /// # Errors
    /// With the first piece of evidence that the decision needs and lacks.
    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Self>;
}

/// A step, or the read that must precede it.
pub type Decision<P> = Result<Step<P>, Read>;

/// The actions of one stage. The first that fails ends the pass.
pub struct Step<P: Plan> {
    /// In order.
    pub actions: Vec<Action>,
    /// What follows them.
    pub then: Then<P>,
}

/// How a pass continues.
pub enum Then<P: Plan> {
    /// With this stage.
    Stage(P),
    /// It releases the role lock, and ends with this result.
    Done(P::Output),
    /// It ends without a result, because something else is changing the group.
    Abandon,
}

/// Something for the executor to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Takes the role lock and confirms the mandate, or abandons the pass.
    Lock(Locking),
    /// Releases the role lock.
    Unlock,
    /// Returns the session to the pool, so that a probe can use it during a request to the API server.
    ReturnSession,
    /// Changes the site.
    Change(Change),
    /// Starts the receiver while the source's `max_connections` is raised.
    StartReceiverOnFullSource,
    /// Makes the applier give up a partly received transaction, for which `STOP REPLICA` would wait.
    DropPartialTransaction,
    /// Reports the prepared XA transactions of a former primary, and kills its applications' sessions.
    DrainApplications,
    /// Commits empty transactions with these errant GTIDs on the source.
    AdoptOnSource(GtidSet),
    /// Commits an empty transaction with this GTID, whose acknowledgement also covers the commits before it.
    ReleaseCommits(GtidSet),
    /// Commits an empty transaction in the place of the one that the head has failed to apply.
    Skip(GtidSet),
    /// Writes the status, on the condition that the mandate holds.
    Record(RecordChange),
    /// Removes the annotation that waives the floor.
    EndWaiver,
    /// Starts the backoff. Over a slow link a receiver needs many seconds to connect, and every pass would restart it.
    CountRestart,
    /// Waits.
    Wait(Duration),
    /// Writes to the log.
    Log(Notice),
}

/// How the role lock is taken. That kills its holder, which must not be a run whose claim this process has not seen, so the
/// mandate is also confirmed beforehand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locking {
    /// Only takes the lock.
    Plain,
    /// Also reads the server's state for the next stage, in the same round trip.
    Observing,
    /// Like `Observing`, during a write outage. The group was read just before the pass, and the session is not tested first.
    Immediate,
}

/// A change that the log reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The replica is about to be connected to the primary.
    Converging,
    /// A diverged replica is about to apply its relay log.
    ApplyingRelayLog,
    /// A relay log with these transactions is about to be deleted.
    DiscardingRelayLog(GtidSet),
    /// A spare is about to be moved to this run's target.
    MovingSpare(bloodraven_types::RunId),
    /// The head is about to be connected to the source at this address.
    FollowingSource(String),
    /// The replica has begun to acknowledge.
    Acknowledging,
    /// Commits now wait for this many acknowledgements.
    CommitsWait(u32),
    /// Commits no longer wait.
    CommitsDoNotWait,
}

impl From<Change> for Action {
    fn from(change: Change) -> Self {
        Self::Change(change)
    }
}

impl From<RecordChange> for Action {
    fn from(change: RecordChange) -> Self {
        Self::Record(change)
    }
}

impl From<Notice> for Action {
    fn from(notice: Notice) -> Self {
        Self::Log(notice)
    }
}

impl From<Locking> for Action {
    fn from(locking: Locking) -> Self {
        Self::Lock(locking)
    }
}

/// Builds a [`Step`].
#[must_use]
pub(super) struct Actions(Vec<Action>);

impl Actions {
    pub(super) const NONE: Self = Self(Vec::new());

    pub(super) fn of(action: impl Into<Action>) -> Self {
        Self(vec![action.into()])
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn and(self, action: impl Into<Action>) -> Self {
        self.and_all([action])
    }

    pub(super) fn and_if(self, condition: bool, action: impl Into<Action>) -> Self {
        self.and_all(condition.then_some(action))
    }

    pub(super) fn and_all(mut self, actions: impl IntoIterator<Item: Into<Action>>) -> Self {
        self.0.extend(actions.into_iter().map(Into::into));
        self
    }

    /// Takes the role lock for this one change.
    pub(super) fn and_locked(self, change: Change) -> Self {
        self.and(Locking::Plain).and(change).and(Action::Unlock)
    }

    pub(super) fn then<P: Plan>(self, stage: P) -> Decision<P> {
        self.into_step(Then::Stage(stage))
    }

    pub(super) fn done<P: Plan>(self, output: P::Output) -> Decision<P> {
        self.into_step(Then::Done(output))
    }

    pub(super) fn abandon<P: Plan>(self) -> Decision<P> {
        self.into_step(Then::Abandon)
    }

    fn into_step<P: Plan>(self, then: Then<P>) -> Decision<P> {
        Ok(Step { actions: self.0, then })
    }
}
