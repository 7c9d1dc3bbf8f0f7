//! The files of a standby head's relay log, and the limit at which its applier stops.

use bloodraven_gtid::GtidSet;
use bloodraven_types::ServerUuid;
use bloodraven_types::relay_log::{RelayLogFile, RelayLogFiles};

/// How many transactions a source writes to one binary log file.
const TRANSACTIONS_PER_FILE: usize = 40;

/// The files, numbered from 0.
#[derive(Clone, Debug)]
pub(crate) struct RelayFiles {
    /// Each with the number of transactions before it.
    files: Vec<(RelayLogFile, usize)>,
    /// The number of transactions in all of them.
    written: usize,
    /// The server on the receiver's current connection.
    pub(crate) connected_to: Option<ServerUuid>,
    pub(crate) limit: Option<u64>,
}

impl Default for RelayFiles {
    fn default() -> Self {
        Self {
            files: vec![(RelayLogFile::new(0, String::new()), 0)],
            written: 0,
            connected_to: None,
            limit: None,
        }
    }
}

impl RelayFiles {
    /// The number of the next file.
    pub(crate) fn end(&self) -> u64 {
        self.files.len() as u64
    }

    /// Begins a file for events from the connected server.
    pub(crate) fn rotate(&mut self, received: &GtidSet) {
        let file = RelayLogFile::new(self.end(), received.to_string());
        self.files.push((file, self.written));
    }

    /// Counts a transaction, and returns whether the source then begins a new file.
    pub(crate) const fn write(&mut self) -> bool {
        self.written += 1;
        self.written.is_multiple_of(TRANSACTIONS_PER_FILE)
    }

    /// Whether an applier with this many transactions left has reached its limit.
    pub(crate) fn is_at_limit(&self, unapplied: usize) -> bool {
        let mut files = self.files.iter();
        self.limit
            .and_then(|limit| files.find(|(file, _)| file.number == limit))
            .is_some_and(|(_, before)| before + unapplied <= self.written)
    }

    /// What the adapter reads, given the number of transactions that a stopped applier has left.
    pub(crate) fn describe(&self, unapplied: Option<usize>) -> RelayLogFiles {
        let mut log = RelayLogFiles::default();
        (log.base_name, log.limit) = ("relay".to_owned(), self.limit);
        if let Some(unapplied) = unapplied {
            let is_entered = |(_, before): &(RelayLogFile, usize)| before + unapplied < self.written;
            let current = self.files.iter().rposition(is_entered).unwrap_or_default();
            log.files = self.files.iter().skip(current).map(|(file, _)| file.clone()).collect();
        }
        log
    }
}
