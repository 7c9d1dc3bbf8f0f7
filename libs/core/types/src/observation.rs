//! The state that a MySQL server reports: the evidence for every decision, and the data for the preflight checks.

use crate::group::MemberServer;
use crate::ids::ServerUuid;

pub use crate::gtid_mode::{GtidMode, UnknownGtidMode};

/// The state of a server, read in one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerObservation {
    /// `@@server_uuid`.
    pub server_uuid: ServerUuid,
    /// `@@GLOBAL.read_only`.
    pub read_only: bool,
    /// `@@GLOBAL.super_read_only`. It reads ON as soon as it is requested, while in-flight writes continue and
    /// `read_only` still reads OFF. The server is fenced only when both are ON ([`ServerObservation::is_fenced`]).
    pub super_read_only: bool,
    /// `@@GLOBAL.offline_mode`.
    pub offline_mode: bool,
    /// The session that is cloning data into this server, if any. It is identified by the named lock that it holds.
    pub clone_session: Option<u64>,
    /// `@@GLOBAL.gtid_mode`.
    pub gtid_mode: GtidMode,
    /// `@@GLOBAL.gtid_executed`, as the server returns it.
    pub gtid_executed: String,
    /// Every replication channel, named or not.
    pub channels: Vec<Channel>,
}

/// One replication channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Channel {
    /// The channel's name; empty for the default one.
    pub name: String,
    /// The configured source.
    pub source_host: String,
    /// The source's port.
    pub source_port: u16,
    /// The source's UUID as the IO thread saw it.
    pub source_uuid: Option<ServerUuid>,
    /// Whether the IO thread is running and connected (`Yes`, not `Connecting`).
    pub io_running: bool,
    /// Whether the applier is running.
    pub sql_running: bool,
    /// The IO thread's last error.
    pub io_error: Option<String>,
    /// The applier's last error, with its number.
    pub sql_error: Option<String>,
    /// `SOURCE_DELAY`, in seconds.
    pub delay_seconds: u64,
    /// `Retrieved_Gtid_Set`.
    pub retrieved_gtid_set: String,
    /// Milliseconds since the IO thread last received a heartbeat or transaction, on the replica's clock. Absent if it
    /// never has. The thread's state is not enough, because it stays "running" while the network drops packets
    /// (report B36).
    pub source_heard_milliseconds: Option<u64>,
    /// The server's own estimate of the lag, in seconds. It is meaningless while the IO thread is down.
    pub seconds_behind_source: Option<u64>,
}

/// The guard: a scheduled event that fences its server when no live sidecar holds the guard's lock (X-LEASE-03).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardObservation {
    /// Whether the event exists and is `ENABLED`.
    pub event_enabled: bool,
    /// `@@GLOBAL.event_scheduler`.
    pub scheduler_on: bool,
    /// Whether a sidecar holds the lock now.
    pub lock_held: bool,
    /// Whether the guard has run recently. This is not required on a read-only server, where the guard starts as soon
    /// as the server becomes writable.
    pub watches: bool,
}

impl GuardObservation {
    /// Why the guard cannot protect the server. `None` if it is ready.
    pub const fn problem(&self) -> Option<&'static str> {
        if !self.event_enabled {
            Some("the guard's event is not ENABLED on the server")
        } else if !self.scheduler_on {
            Some("the server's event scheduler is off")
        } else if !self.lock_held {
            Some("no sidecar holds the guard's lock on the server")
        } else if !self.watches {
            Some("the guard's event has not run recently on the server")
        } else {
            None
        }
    }
}

impl ServerObservation {
    /// Whether the server rejects every write. `read_only` alone does not stop privileged accounts (report B21).
    /// `super_read_only` alone is a pending fence that is waiting for a write and may still time out (X-FEN-02).
    pub const fn is_fenced(&self) -> bool {
        self.read_only && self.super_read_only
    }

    /// Whether any account can write, including a privileged account or a session that a pending fence is waiting for.
    pub const fn is_writable(&self) -> bool {
        !self.is_fenced() && !self.is_shut_for_clone()
    }

    /// Whether the server is receiving a clone, which requires `super_read_only=OFF`. It does not count as writable: no
    /// application is connected or could write, and its data is being discarded.
    pub const fn is_shut_for_clone(&self) -> bool {
        self.clone_session.is_some() && self.read_only && self.offline_mode
    }

    /// Whether applications can write. This includes a server with a pending fence, because the fence may time out.
    pub const fn serves_writes(&self) -> bool {
        !self.read_only && !self.offline_mode
    }
}

impl Channel {
    /// Whether both replication threads are running.
    pub const fn is_running(&self) -> bool {
        self.io_running && self.sql_running
    }
}

/// A session that would block a fence or interfere with a role change (X-PRE-01, reports B16, B24).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingSession {
    /// The connection ID.
    pub id: u64,
    /// The session's user name.
    pub user: String,
    /// The kind of blocker.
    pub kind: BlockerKind,
    /// Whether `super_read_only=ON` waits for this session.
    pub holds_up_fence: bool,
    /// A human-readable description of the session's lock or activity.
    pub what: String,
    /// The duration of that lock or activity, in seconds.
    pub seconds: u64,
}

/// The way in which a session blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockerKind {
    /// A statement that writes.
    Statement,
    /// A DDL statement. A replica takes about as long to apply it as the source did.
    SchemaChange,
    /// A commit that waits for a semi-sync acknowledgement. Killing its session does not end the wait (report B19).
    SemiSyncAck,
    /// `LOCK TABLES` or a similar lock.
    TableLock,
    /// A server-wide lock, as backup tools take.
    BackupLock,
}

/// The server state that the preflight checks need (X-PRE-01).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerExamination {
    /// Sessions that hold locks or run long write statements.
    pub blockers: Vec<BlockingSession>,
    /// Whether the locks of idle sessions are visible, which requires the Performance Schema and its lock instrument.
    pub sees_locks: bool,
    /// The open transactions.
    pub transactions: Vec<OpenTransaction>,
    /// The IDs of prepared XA transactions, as the server returns them. Absent if the account may not list them.
    pub prepared: Option<Vec<String>>,
    /// The source side of semi-synchronous replication. Absent if the plugin is not loaded.
    pub semi_sync: Option<SemiSyncSource>,
    /// `@@GLOBAL.gtid_purged`, as the server returns it.
    pub gtid_purged: String,
    /// `@@GLOBAL.log_bin`.
    pub log_bin: bool,
    /// `@@GLOBAL.log_replica_updates`.
    pub log_replica_updates: bool,
    /// `@@GLOBAL.event_scheduler`, `ON`.
    pub event_scheduler: bool,
    /// The events that the account can see.
    pub events: Vec<ScheduledEvent>,
    /// The rows of `SHOW GRANTS` for the controllers' account.
    pub grants: Vec<String>,
    /// The server's uptime, in seconds.
    pub uptime_seconds: u64,
}

/// An open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The session's connection id.
    pub session: u64,
    /// The session's user name.
    pub user: String,
    /// How long the transaction has been open, in seconds.
    pub seconds: u64,
    /// The number of rows that the transaction has modified or locked for modification.
    pub rows_modified: u64,
    /// Whether the session is idle.
    pub idle: bool,
}

/// The source side of semi-synchronous replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SemiSyncSource {
    /// Whether it is enabled.
    pub enabled: bool,
    /// Whether commits currently wait: it is enabled and has not fallen back to asynchronous replication.
    pub active: bool,
    /// Whether it is configured as `SemiSync` requires: it never falls back, and no commit is visible before it is
    /// acknowledged.
    pub lossless: bool,
    /// How many acknowledgements each commit waits for.
    pub wait_for: u64,
    /// The number of connected replicas that can acknowledge.
    pub clients: u64,
    /// The number of sessions that are waiting for acknowledgements.
    pub waiting: u64,
}

/// The replica side of semi-synchronous replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SemiSyncReplica {
    /// Whether it is enabled. The setting takes effect when the receiver next starts.
    pub enabled: bool,
    /// Whether the receiver sends acknowledgements.
    pub active: bool,
}

/// Both sides of semi-synchronous replication on a server. Each is absent if its plugin is not loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SemiSync {
    /// The source side.
    pub source: Option<SemiSyncSource>,
    /// The replica side.
    pub replica: Option<SemiSyncReplica>,
    /// The server and its start time, if they were read too.
    pub server: Option<MemberServer>,
}

/// An Event Scheduler event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledEvent {
    /// The event's schema.
    pub schema: String,
    /// The event's name.
    pub name: String,
    /// The event's definer, as `user@host`.
    pub definer: String,
    /// Whether the event runs on this server.
    pub status: EventStatus,
}

/// The status of an Event Scheduler event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventStatus {
    /// The event runs on this server.
    Enabled,
    /// An administrator disabled the event.
    Disabled,
    /// The event was replicated, and runs only on the source.
    DisabledOnReplica,
}

impl ScheduledEvent {
    /// `schema.name`, with control characters escaped.
    pub fn full_name(&self) -> String {
        crate::text::escape_controls(&format!("{}.{}", self.schema, self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// X-FEN-02: a server is fenced only when both flags are ON. While `super_read_only=ON` waits for a write,
    /// `super_read_only` reads ON and `read_only` OFF. The server still accepts writes, and continues to if the wait
    /// times out.
    #[test]
    fn a_fence_that_waits_is_none() {
        let reads = |read_only, super_read_only| ServerObservation {
            server_uuid: "3e11fa47-71ca-11e1-9e33-c80aa9429562".parse().unwrap(),
            read_only,
            super_read_only,
            offline_mode: false,
            clone_session: None,
            gtid_mode: GtidMode::On,
            gtid_executed: String::new(),
            channels: Vec::new(),
        };
        for (read_only, super_read_only, fenced, serves) in [
            (false, false, false, true),
            (false, true, false, true),
            (true, false, false, false),
            (true, true, true, false),
        ] {
            let server = reads(read_only, super_read_only);
            let judged = (server.is_fenced(), server.is_writable(), server.serves_writes());
            assert_eq!(judged, (fenced, !fenced, serves), "{read_only} {super_read_only}");
        }
    }
}
