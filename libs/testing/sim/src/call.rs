//! A statement in flight to a server.

use std::time::Duration;

use bloodraven_types::SiteName;

use crate::statement::Statement;

/// A statement in flight to a server.
pub(crate) struct Call {
    pub(crate) ticket: u64,
    pub(crate) site: SiteName,
    /// The process that sent the statement.
    pub(crate) by: &'static str,
    /// When the statement was sent.
    pub(crate) sent: Duration,
    pub(crate) session: u64,
    pub(crate) statement: Statement,
    pub(crate) call_outcome: CallOutcome,
}

/// The predetermined outcome of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    /// The statement executes and its response arrives.
    Answered,
    /// The statement executes, but its response is lost.
    Unanswered,
    /// The server refuses the statement with this error number.
    Refused(u16),
    /// The statement never arrives.
    Lost,
}
