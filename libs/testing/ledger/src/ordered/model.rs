//! The workload as plain values: its transactions, its tables, and the effect of each transaction on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{MonotonicTime, ServerUuid};

/// Few enough for contention, and enough for several commits to be in progress when a server crashes.
pub(super) const LISTS: u64 = 16;
pub(super) const ACCOUNTS: u64 = 32;
/// The seats of each list.
const SEATS: u64 = 4;
/// A list's row keeps only its newest items, so that row images stay small. The journal has all of them.
const KEPT_ITEMS: usize = 4;

/// Identifies a transaction. It is attempted only once.
pub type TransactionId = u64;

/// The change that a transaction makes besides appending to its list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// No other change.
    Append,
    /// Moves money between two accounts.
    Transfer {
        /// The account that pays.
        from: u64,
        /// The account that is paid.
        to: u64,
        /// The amount.
        amount: i64,
    },
    /// Replaces the ticket for this seat, which is a unique key, with a new `AUTO_INCREMENT` row.
    Book(u64),
    /// Deletes the ticket for this seat.
    Cancel(u64),
    /// Replaces the contents of the bulk table with this many rows of about 100 bytes.
    Large(u64),
}

impl Operation {
    /// Derives a small operation from the id. Bookings are rare: in two histories they collide, which stops replication and would
    /// prevent the silent merge that the workload is meant to expose.
    pub(super) fn small(id: TransactionId) -> Self {
        let random = mix(mix(id));
        let (first, second) = (random >> 16, random >> 40);
        match random % 20 {
            0 => Self::Book(first % SEATS),
            1 => Self::Cancel(first % SEATS),
            2..8 => Self::Transfer {
                from: first % ACCOUNTS,
                to: (first + 1 + second % (ACCOUNTS - 1)) % ACCOUNTS,
                amount: 1 + (second % 1_000).cast_signed(),
            },
            _ => Self::Append,
        }
    }

    /// Large transactions all replace the same rows, so they share one list that orders them.
    pub(super) fn list(self, id: TransactionId) -> u64 {
        if matches!(self, Self::Large(_)) {
            0
        } else {
            mix(id) % LISTS
        }
    }
}

/// The finalizer of `SplitMix64`.
const fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// A transaction as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// Its id.
    pub id: TransactionId,
    /// When `BEGIN` was sent.
    pub sent: MonotonicTime,
    /// When the last response arrived or the client gave up.
    pub ended: MonotonicTime,
    /// Its outcome.
    pub outcome: Outcome,
}

impl Transaction {
    /// The commit, if a server acknowledged it.
    #[must_use]
    pub const fn commit(&self) -> Option<&Commit> {
        match &self.outcome {
            Outcome::Acknowledged(commit) => Some(commit),
            Outcome::Aborted | Outcome::Unknown => None,
        }
    }
}

/// The outcome that a client saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// `COMMIT` returned OK.
    Acknowledged(Commit),
    /// `COMMIT` was refused or never sent.
    Aborted,
    /// `COMMIT` was sent, and may or may not have taken effect.
    Unknown,
}

/// An acknowledged commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The `server_uuid` of the server that acknowledged it.
    pub server: ServerUuid,
    /// That server's `server_id`.
    pub server_id: u32,
    pub(super) entry: Entry,
}

/// A row of the journal: everything that one transaction read and wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) list: u64,
    /// The length of the list before the append.
    pub(super) position: u64,
    /// The last item of the list before the append.
    pub(super) previous: Option<TransactionId>,
    pub(super) operation: Operation,
    /// The `AUTO_INCREMENT` value of a booking.
    pub(super) ticket: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    pub(super) length: u64,
    pub(super) newest: Vec<TransactionId>,
}

impl List {
    /// Appends `id`, and returns the journal's entry for that.
    pub(super) fn append(&mut self, id: TransactionId, operation: Operation) -> Entry {
        let entry = Entry {
            list: operation.list(id),
            position: self.length,
            previous: self.newest.last().copied(),
            operation,
            ticket: None,
        };
        self.length += 1;
        self.newest.push(id);
        self.newest.drain(..self.newest.len().saturating_sub(KEPT_ITEMS));
        entry
    }
}

/// All tables except the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) lists: BTreeMap<u64, List>,
    pub(super) balances: BTreeMap<u64, i64>,
    /// The `AUTO_INCREMENT` value and the holder, by list and seat.
    pub(super) tickets: BTreeMap<(u64, u64), (Option<u64>, TransactionId)>,
    /// The number of rows that each transaction has in the bulk table.
    pub(super) bulk: BTreeMap<TransactionId, u64>,
}

impl State {
    pub(super) fn initial() -> Self {
        Self {
            lists: (0..LISTS).map(|list| (list, List::default())).collect(),
            balances: (0..ACCOUNTS).map(|account| (account, 0)).collect(),
            tickets: BTreeMap::new(),
            bulk: BTreeMap::new(),
        }
    }

    pub(super) fn apply(&mut self, id: TransactionId, entry: &Entry) {
        self.lists.entry(entry.list).or_default().append(id, entry.operation);
        match entry.operation {
            Operation::Append => {}
            Operation::Transfer { from, to, amount } => {
                *self.balances.entry(from).or_default() -= amount;
                *self.balances.entry(to).or_default() += amount;
            }
            Operation::Book(seat) => {
                self.tickets.insert((entry.list, seat), (entry.ticket, id));
            }
            Operation::Cancel(seat) => {
                self.tickets.remove(&(entry.list, seat));
            }
            Operation::Large(rows) => self.bulk = (rows > 0).then_some((id, rows)).into_iter().collect(),
        }
    }
}

/// The workload's tables on one server at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub(super) journal: BTreeMap<TransactionId, Entry>,
    pub(super) state: State,
}

impl Snapshot {
    /// Whether the server has committed this transaction.
    #[must_use]
    pub fn contains(&self, id: TransactionId) -> bool {
        self.journal.contains_key(&id)
    }
}
