//! Committed transactions.

use std::time::Duration;

use bloodraven_types::ServerUuid;

/// One committed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transaction {
    /// The server on which the transaction originated.
    pub origin: ServerUuid,
    /// The sequence number on that server. Transactions with and without GTIDs are numbered separately.
    pub number: u64,
    /// Whether the transaction has a GTID. Without one, comparing GTID sets cannot detect its loss.
    pub has_gtid: bool,
    pub(crate) change: Change,
}

/// A transaction's effect on the data, as the binary log carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Nothing,
    /// Inserts a row of its own, and so commutes with every other transaction.
    Insert,
    /// Also appends to the list that all clients update.
    Append {
        before: u64,
        after: u64,
    },
}

/// A commit that is in the binary log, but has not returned to its client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingCommit {
    pub(crate) transaction: Transaction,
    /// When the binary log is flushed.
    pub(crate) at: Duration,
    /// The length of the binary log with this commit.
    pub(crate) position: usize,
}

/// A transaction, and when a particular server committed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommittedTransaction {
    pub(crate) transaction: Transaction,
    pub(crate) at: Duration,
}
