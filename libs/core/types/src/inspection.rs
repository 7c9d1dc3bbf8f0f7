//! Server state beyond the role and GTID sets: the settings that determine whether a server stores and forwards all
//! data, and the commits in progress.

pub mod query;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::observation::{GuardObservation, SemiSyncSource};
use crate::time::Timestamp;

/// The snapshot of a server's settings that the controllers, `prepare` and `doctor` check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerSettings {
    /// Global system variables by name. A variable that the server does not have is absent.
    pub variables: BTreeMap<String, String>,
    /// Global and per-channel replication filters, such as `REPLICATE_IGNORE_DB=(audit)`.
    pub replication_filters: Vec<String>,
    /// Binary log filters, such as `binlog-ignore-db=audit`.
    pub binlog_filters: Vec<String>,
    /// Every replication channel.
    pub channels: Vec<ChannelSettings>,
    /// Why the server would reject the configured replication credentials in `CHANGE REPLICATION SOURCE TO`.
    pub unusable_credentials: Option<String>,
    /// How many `RESET` statements the server has run since it started (`Com_reset`).
    pub reset_count: u64,
    /// Whether the server has `max_connections` sessions, and so refuses further ones of applications.
    pub is_at_connection_limit: bool,
    /// `gtid_purged`.
    pub purged: String,
    /// The first events of the oldest binary log, which only a purge or a reset replaces. Read only while nothing was
    /// purged and there is no channel; empty otherwise.
    pub first_events: Vec<String>,
    /// The state of the guard. Absent in a group without a write lease.
    pub guard: Option<GuardObservation>,
    /// Whether the server was found to have no application tables. Only a primary is checked.
    pub has_no_tables: bool,
    /// Whether the replication account's login was found to write, through `init_connect`. Only a replica is checked.
    pub replication_login_writes: bool,
    /// When a session other than Bloodraven's last set `sql_log_bin`, by the server's clock. Only a primary is checked.
    pub last_unlogged_session: Option<Timestamp>,
    /// Encrypted tablespaces for which the keyring had no valid key when the server started.
    pub undecryptable: Vec<String>,
}

/// The application tables of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableInventory {
    /// The InnoDB tables, as `schema.table` in the server's file name encoding.
    pub innodb: BTreeSet<String>,
    /// The tables whose rows a clone would not copy, as `schema.table (engine)`.
    pub uncloneable: BTreeSet<String>,
    /// The tables that a clone left empty, if the server has not restarted since the restart that completed the clone.
    pub emptied: BTreeSet<String>,
    /// The schemas with `READ ONLY = 1`, which a clone cannot drop.
    pub read_only_schemas: BTreeSet<String>,
    /// InnoDB's estimate of the rows in each of the first tables, by name.
    pub row_estimates: BTreeMap<String, u64>,
    /// Whether InnoDB encrypts a tablespace or its redo log.
    pub is_encrypted: bool,
    /// Whether a keyring component or plugin is active.
    pub has_keyring: bool,
    /// As in [`ServerSettings`].
    pub undecryptable: Vec<String>,
}

/// The configuration of one replication channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelSettings {
    /// The channel's name. Empty for the default channel.
    pub name: String,
    /// The channel's source, as `host:port`.
    pub source: String,
    /// Whether the channel uses GTID auto-positioning.
    pub auto_position: bool,
    /// Whether the receiver is started and has not reached its source yet.
    pub connecting: bool,
    /// Whether the sidecar keeps the receiver stopped, because relay logs have nearly filled the volume.
    pub is_receiver_paused: bool,
    /// The kind of `UNTIL` condition that the applier was last started with, such as `SQL_BEFORE_GTIDS`.
    pub until: Option<String>,
    /// Options of `CHANGE REPLICATION SOURCE TO` that differ from the default and that the controllers do not set, such
    /// as `REQUIRE_ROW_FORMAT = 1`.
    pub options: Vec<String>,
    /// The source's `server_uuid`, once the replica has connected.
    pub source_uuid: String,
    /// Whole seconds between two heartbeats.
    pub heartbeat_seconds: u64,
    /// The time between two heartbeats. Absent if they are disabled, or if the Performance Schema is.
    pub heartbeat_period: Option<Duration>,
    /// Whether both threads run.
    pub runs: bool,
    /// Whether the applier thread runs, which it does even while the source is unreachable.
    pub applies: bool,
    /// The receiver and applier errors, each with its error number.
    pub errors: Vec<String>,
    /// Whether the channel presents a client certificate to the source.
    pub has_certificate: bool,
}

/// The commits that are in progress on a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitActivity {
    /// `gtid_executed`, read after the sessions were listed.
    pub gtid_executed: String,
    /// The GTIDs of the transactions that are being committed (`gtid_owned`), as a GTID set.
    pub in_progress: String,
    /// The commit that has waited longest. A commit that waits for an acknowledgement is preferred, since others queue
    /// behind it.
    pub waiting: Option<WaitingCommit>,
    /// The rows that the largest committing transaction has changed.
    pub largest_transaction_rows: u64,
    /// The source side of semi-synchronous replication; absent when the plugin is not loaded.
    pub semi_sync: Option<SemiSyncSource>,
}

/// A session whose commit has not returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingCommit {
    /// The connection id.
    pub session: u64,
    /// The reason for the wait.
    pub cause: CommitWait,
}

/// The reason why a commit waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitWait {
    /// Too few replicas have acknowledged the commit.
    Acknowledgement,
    /// The binary log or the storage engine has not completed the write.
    Storage,
    /// Another session holds the global read lock.
    GlobalLock,
}

impl WaitingCommit {
    /// The commit of this session.
    pub const fn new(session: u64, cause: CommitWait) -> Self {
        Self { session, cause }
    }
}
