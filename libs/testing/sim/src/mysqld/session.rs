//! A session of a server: its transaction, and the statement that it runs, step by step.

use std::collections::VecDeque;
use std::time::Duration;

use super::locks::Request;
use super::statement::{Statement, Table, WaitState, Xid};

/// A session.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) is_admin: bool,
    pub(super) lock_wait_timeout: Duration,
    pub(super) transaction: Transaction,
    /// The rows that its transaction has written.
    pub(super) written: Vec<Table>,
    pub(super) running: Option<RunningStatement>,
}

/// A transaction of several statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    Open,
    Xa(Xid),
}

/// The writes of a prepared transaction.
#[derive(Clone, Debug)]
pub(super) struct PreparedTransaction {
    pub(super) written: Vec<Table>,
}

/// A running statement.
#[derive(Clone, Debug)]
pub(super) struct RunningStatement {
    pub(super) statement: Statement,
    pub(super) steps: VecDeque<Step>,
    /// When the current step started.
    pub(super) since: Duration,
    /// The client has disconnected, so the session closes when the statement completes.
    pub(super) client_gone: bool,
}

/// A part of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Lock(Request),
    Work(Duration),
    /// A read-only server refuses here.
    MayWrite,
    Acknowledgement,
    /// `read_only` is set; `super_read_only` asks for its locks once more.
    ReadOnlyIsSet,
}

impl Session {
    pub(super) const fn new(is_admin: bool, lock_wait_timeout: Duration) -> Self {
        Self {
            is_admin,
            lock_wait_timeout,
            transaction: Transaction::None,
            written: Vec::new(),
            running: None,
        }
    }

    /// Whether a client is waiting for a result.
    pub(super) fn has_client(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.client_gone)
    }

    /// When the current step completes or times out without outside action.
    pub(super) fn next_change_at(&self) -> Option<Duration> {
        let running = self.running.as_ref()?;
        match running.steps.front()? {
            Step::Lock(_) => running.since.checked_add(self.lock_wait_timeout),
            Step::Work(length) => Some(running.since + *length),
            Step::MayWrite | Step::Acknowledgement | Step::ReadOnlyIsSet => None,
        }
    }
}

impl RunningStatement {
    pub(super) fn new(statement: Statement, steps: impl Into<VecDeque<Step>>, since: Duration) -> Self {
        Self {
            statement,
            steps: steps.into(),
            since,
            client_gone: false,
        }
    }

    /// The lock that the statement is waiting for.
    pub(super) fn request(&self) -> Option<Request> {
        match self.steps.front()? {
            Step::Lock(request) => Some(*request),
            Step::Work(_) | Step::MayWrite | Step::Acknowledgement | Step::ReadOnlyIsSet => None,
        }
    }

    pub(super) fn wait_state(&self) -> WaitState {
        match self.steps.front() {
            Some(Step::Lock(request)) => request.key.wait_state(),
            Some(Step::Acknowledgement) => WaitState::Acknowledgement,
            Some(Step::Work(_) | Step::MayWrite | Step::ReadOnlyIsSet) | None => WaitState::Executing,
        }
    }
}
