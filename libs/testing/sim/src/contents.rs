//! A server's data, reduced to two digests: of a contended list, which depends on the order of transactions, and of inserted rows,
//! which does not.

use crate::transaction::{Change, Transaction};

/// The application's tables on one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    list: u64,
    rows: u64,
}

impl Contents {
    /// The row images of a transaction that appends to the list on this server.
    pub(crate) fn append(self, transaction: Transaction) -> Change {
        Change::Append {
            before: self.list,
            after: digest(self.list, transaction),
        }
    }

    /// Applies a transaction, and returns whether its before image matched. Like MySQL's applier, which finds a row by its primary key,
    /// it writes the after image in either case.
    pub(crate) fn apply(&mut self, transaction: Transaction) -> bool {
        if transaction.change != Change::Nothing {
            self.rows = self.rows.wrapping_add(digest(0, transaction));
        }
        match transaction.change {
            Change::Nothing | Change::Insert => true,
            Change::Append { before, after } => std::mem::replace(&mut self.list, after) == before,
        }
    }
}

fn digest(previous: u64, transaction: Transaction) -> u64 {
    let (high, low) = transaction.origin.as_uuid().as_u64_pair();
    let mix = |digest: u64, word: u64| (digest ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    [high, low, transaction.number].into_iter().fold(previous, mix)
}
