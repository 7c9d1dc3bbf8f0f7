//! Errors of the ledger itself. Errors that writers encounter are recorded as data instead.

use std::io;

/// An error of the ledger.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    /// An option is invalid.
    #[error("option {option} is {value:?}: {expected}")]
    Option {
        /// The option's name.
        option: &'static str,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A SQLite statement failed.
    #[error("the store {path} failed: {source}")]
    Store {
        /// The store's file.
        path: String,
        /// The SQLite error.
        source: rusqlite::Error,
    },
    /// The store was created by another version.
    #[error("the store {path} has format {found}, this ledger reads format {expected}")]
    StoreFormat {
        /// The store's file.
        path: String,
        /// The file's format.
        found: i64,
        /// The format of this version.
        expected: i64,
    },
    /// The store contains an invalid value.
    #[error("the store {path} contains an invalid value: {field} = {value:?}")]
    StoreContent {
        /// The store's file.
        path: String,
        /// The column.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
    /// The store's thread could not be started.
    #[error("the recording thread did not start: {source}")]
    Thread {
        /// The operating system error.
        source: io::Error,
    },
    /// The store's thread or a writer panicked.
    #[error("{task} panicked")]
    Panicked {
        /// The task that panicked.
        task: &'static str,
    },
    /// `start` was called outside a runtime.
    #[error("the ledger has to be started within a tokio runtime: {source}")]
    NoRuntime {
        /// The tokio error.
        source: tokio::runtime::TryCurrentError,
    },
    /// One of the ledger's own statements (preparing the table, reading a survivor) failed.
    #[error("{server} failed on {action}: {source}")]
    Server {
        /// The server's name or endpoint.
        server: String,
        /// The operation that failed.
        action: &'static str,
        /// The MySQL client error.
        source: mysql_async::Error,
    },
    /// One of the ledger's own statements timed out.
    #[error(
        "{server} did not finish {action} within {seconds} s; if the server is up, check SHOW PROCESSLIST there for a lock, or for a commit \
         that waits for a semi-sync ACK"
    )]
    Deadline {
        /// The server's name or endpoint.
        server: String,
        /// The operation that timed out.
        action: &'static str,
        /// The timeout.
        seconds: u64,
    },
    /// A report needs at least one survivor and one run.
    #[error("no report: {missing}")]
    NothingToEvaluate {
        /// The missing input.
        missing: &'static str,
    },
}
