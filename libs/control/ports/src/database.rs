//! The MySQL server port: replication and fencing operations on a pinned session.

mod address;
mod error;
mod role_lock;
mod role_statements;
mod values;

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

pub use address::{ReplicationSource, ServerAddress};
use bloodraven_gtid::GtidSet;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::inspection::{ChannelSettings, CommitActivity, ServerSettings, TableInventory};
use bloodraven_types::observation::{
    BlockingSession, GuardObservation, ScheduledEvent, SemiSync, ServerExamination, ServerObservation,
};
use bloodraven_types::progress::Completion;
use bloodraven_types::relay_log::RelayLogFiles;
use bloodraven_types::session::NamedSession;
use bloodraven_types::source::{SourceObservation, SourceSpec};
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{ServerUuid, Timestamp};
pub use error::{DatabaseError, SourceError};
pub use role_lock::{Authority, Locked, RoleKey, RoleLock};
pub use role_statements::RoleStatements;
pub use values::{
    ApplicationSession, FenceReadBack, HostResponse, KillResult, KillScope, LockWait, OutsideDonor, RoleLockAcquired,
    SessionSnapshot,
};

use crate::GroupAccess;
use crate::proxy::RegisteredProxy;

/// How much of a standby's source to read. A read-only source is always read in a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceRead {
    /// The variables and the GTID sets. If only `read_only` is on, also the accounts that could ignore it.
    State,
    /// Also the tables, accounts and scheduled events.
    Details,
    /// The same in a new session, because the address may lead to another server than a few seconds ago.
    DetailsAnew,
}

/// Opens sessions to servers.
pub trait Database: Clone + Send + Sync + 'static {
    /// A pinned session.
    type Session: DatabaseSession;

    /// Connects and authenticates, within the adapter's connect timeout.
    fn open(&self, address: &ServerAddress) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send;

    /// Logs in with the replication account as a replica would, then disconnects. This checks that the server currently
    /// accepts the account, its password and its TLS settings, and allows it to replicate (report B71).
    fn try_replication_login(&self, address: &ServerAddress) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Begins a TCP connection to the server's port and to another port of its host, and waits at most `limit` for the host
    /// to accept or refuse either. The kernel does that even while the server is frozen.
    fn check_host(
        &self,
        address: &ServerAddress,
        other_port: u16,
        limit: Duration,
    ) -> impl Future<Output = HostResponse> + Send;

    /// Reads the outside source of a standby group, with the account of its Secret.
    fn read_source(
        &self,
        group: &GroupAccess,
        source: &SourceSpec,
        read: SourceRead,
    ) -> impl Future<Output = Result<SourceObservation, SourceError>> + Send;

    /// Those of the source's `transactions` that may change the application's data or accounts.
    fn find_source_writes(
        &self,
        _group: &GroupAccess,
        _source: &SourceSpec,
        transactions: &GtidSet,
    ) -> impl Future<Output = Result<GtidSet, SourceError>> + Send {
        std::future::ready(Ok(transactions.clone()))
    }

    /// The configured TLS settings for a server that begins to replicate from this client address (X-TLS-01).
    fn configured_tls(&self, _source: &ServerAddress) -> impl Future<Output = ChannelTls> + Send {
        std::future::ready(ChannelTls::default())
    }
}

/// A pinned session: every statement uses the same connection, which never reconnects implicitly.
///
/// Each call is bounded by the adapter's statement timeout unless it takes its own. When a statement times out, the
/// adapter kills its session from another connection and verifies that it has left the process list before the call
/// returns ([`DatabaseError::Killed`]). If that cannot be verified, the call returns [`DatabaseError::OutcomeUnknown`] for a
/// statement that changes something, and [`DatabaseError::Unreachable`] for one that only reads or waits. The same
/// applies when the connection breaks during a statement, except that no verification is attempted for a read. After
/// `Unreachable`, `Killed` or `OutcomeUnknown`, the session is unusable.
///
/// A call named `a_and_b` normally takes one round trip, for steps that run during a write outage. If it fails, its
/// first part may have taken effect, whatever the error. That is why no such call makes a server writable.
pub trait DatabaseSession: Send + 'static {
    /// The address that the session is connected to.
    fn address(&self) -> &ServerAddress;

    /// The statements that change the server's role or channel. Only [`Locked`] has the key.
    fn role_statements(&mut self, key: RoleKey) -> &mut impl RoleStatements;

    /// Reads the current server state that decisions need.
    fn observe(&mut self) -> impl Future<Output = Result<ServerObservation, DatabaseError>> + Send;

    /// Reads only `@@server_uuid` and `@@GLOBAL.gtid_executed`. This is the cheapest probe.
    fn read_gtid_executed(&mut self) -> impl Future<Output = Result<(ServerUuid, GtidSet), DatabaseError>> + Send;

    /// `@@GLOBAL.gtid_purged`: the transactions that the server has executed but can no longer send to a replica.
    fn read_gtid_purged(&mut self) -> impl Future<Output = Result<GtidSet, DatabaseError>> + Send;

    /// Whether the server has any application tables.
    fn has_tables(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// The relay log of the only channel. Empty without one.
    fn relay_log_files(&mut self) -> impl Future<Output = Result<RelayLogFiles, DatabaseError>> + Send;

    /// The application tables as `schema.table`, each with its creation time. `None` if the account cannot list them.
    fn list_tables(&mut self) -> impl Future<Output = Result<Option<BTreeMap<String, String>>, DatabaseError>> + Send;

    /// Checks that the server responds promptly on this session, which may have been idle for a long time. An adapter
    /// can detect a hung server sooner by giving this call a shorter timeout than a statement.
    fn ping(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async { self.read_gtid_executed().await.map(drop) }
    }

    /// Reads the state of the write lease's guard.
    fn read_guard_state(&mut self) -> impl Future<Output = Result<GuardObservation, DatabaseError>> + Send;

    /// Whether any session holds the role lock.
    fn is_role_lock_held(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// The session of another account that holds the role lock, unless the controllers may kill every session.
    fn protected_role_lock_holder(
        &mut self,
    ) -> impl Future<Output = Result<Option<ApplicationSession>, DatabaseError>> + Send;

    /// Lists application sessions, which excludes replication, the server's own threads and the controllers.
    fn application_sessions(&mut self) -> impl Future<Output = Result<Vec<ApplicationSession>, DatabaseError>> + Send;

    /// `observe`, then `application_sessions`.
    fn observe_and_list_sessions(&mut self) -> impl Future<Output = Result<SessionSnapshot, DatabaseError>> + Send;

    /// Kills a session. It is not an error if the session has already ended.
    fn kill(&mut self, session: u64) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Kills sessions in one batch, and returns the ids of those that the account may not kill.
    fn kill_all(
        &mut self,
        sessions: &[NamedSession],
        scope: KillScope,
    ) -> impl Future<Output = Result<Vec<u64>, DatabaseError>> + Send;

    /// `kill_all` for applications, a moment for the sessions to close, then `application_sessions`. To limit the round
    /// trips, sessions that close at the same moment can cut the batch short.
    fn kill_all_and_list(
        &mut self,
        sessions: &[NamedSession],
    ) -> impl Future<Output = Result<KillResult, DatabaseError>> + Send;

    /// The settings that determine whether the server stores and forwards all data, excluding the guard. This can block
    /// while commits hang.
    fn settings(&mut self) -> impl Future<Output = Result<ServerSettings, DatabaseError>> + Send;

    /// When a session other than Bloodraven's last set `sql_log_bin`, by the server's clock. This reads every statement
    /// digest, so it costs much more than [`Self::settings`].
    fn last_unlogged_session(&mut self) -> impl Future<Output = Result<Option<Timestamp>, DatabaseError>> + Send;

    /// The configuration of the replication channels.
    fn channel_settings(&mut self) -> impl Future<Output = Result<Vec<ChannelSettings>, DatabaseError>> + Send;

    /// The commits that are in progress. This does not block while commits hang.
    fn commit_activity(&mut self) -> impl Future<Output = Result<CommitActivity, DatabaseError>> + Send;

    /// Why the applier has stopped, as of the last [`Self::observe`]. Sends nothing.
    fn applier_error(&self) -> Option<ApplierError> {
        None
    }

    /// The applier's wait for a lock, if it has one.
    fn blocked_applier(&mut self) -> impl Future<Output = Result<Option<LockWait>, DatabaseError>> + Send;

    /// The clients' wait for a table lock or the global read lock, if they have one.
    fn blocked_writes(&mut self) -> impl Future<Output = Result<Option<LockWait>, DatabaseError>> + Send;

    /// Whether the server's binary log proves that none of these transactions changes data.
    fn has_no_data_changes(
        &mut self,
        transactions: &GtidSet,
    ) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// Commits an empty transaction for each GTID. The server skips those that it has executed already.
    fn commit_empty_transactions(
        &mut self,
        transactions: &GtidSet,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `SET GLOBAL event_scheduler = ON`. Refused on a server that was started with the scheduler `DISABLED`.
    fn start_event_scheduler(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// The sessions that would block a fence: write statements that have run for at least `longer_than`, table and
    /// backup locks, and commits that wait for an acknowledgement.
    fn fence_blockers(
        &mut self,
        longer_than: Duration,
    ) -> impl Future<Output = Result<Vec<BlockingSession>, DatabaseError>> + Send;

    /// Reads the state that the preflight checks need in addition to `observe`: locks, open and prepared transactions,
    /// semi-sync, the binary log, events, and the privileges of the controllers' account (X-PRE-01).
    fn examine(&mut self) -> impl Future<Output = Result<ServerExamination, DatabaseError>> + Send;

    /// The IDs of prepared XA transactions. `None` if the account may not list them.
    fn list_prepared_xa(&mut self) -> impl Future<Output = Result<Option<Vec<String>>, DatabaseError>> + Send {
        async { self.examine().await.map(|examined| examined.prepared) }
    }

    /// Both sides of semi-sync replication.
    fn read_semi_sync(&mut self) -> impl Future<Output = Result<SemiSync, DatabaseError>> + Send;

    /// Waits on the server for up to `timeout` until it has executed the GTID set. Returns whether it has.
    fn wait_for_executed(
        &mut self,
        gtid_set: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// `wait_for_executed`, then `read_gtid_executed`. The set is not parsed, because the run reports an invalid one.
    fn wait_and_read_gtid_executed(
        &mut self,
        gtid_set: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<(ServerUuid, String), DatabaseError>> + Send;

    /// Whether a running applier has not applied everything that was received. If the receiver is stopped, the applier
    /// may have only part of a transaction, and `STOP REPLICA` would wait a minute for the rest.
    fn has_unapplied_relay_log(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// The TLS settings of the connection to the source. `None` if there is no source (X-TLS-01).
    fn channel_tls(&mut self) -> impl Future<Output = Result<Option<ChannelTls>, DatabaseError>> + Send;

    /// The rows of `SHOW GRANTS` for the session's account. `None` if the adapter does not know them.
    fn read_grants(&mut self) -> impl Future<Output = Result<Option<Vec<String>>, DatabaseError>> + Send;

    /// Raises `max_connections` for `duration`, so that a full server accepts more connections. The server restores the
    /// limit even if the caller disappears. Refused while another session has raised it.
    fn raise_connection_limit(&mut self, duration: Duration) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// The bytes written to the binary log since the server started. Zero without the Performance Schema.
    fn binlog_bytes_written(&mut self) -> impl Future<Output = Result<u64, DatabaseError>> + Send;

    /// The Event Scheduler events that the account can see, excluding the guard's event.
    fn scheduled_events(&mut self) -> impl Future<Output = Result<Vec<ScheduledEvent>, DatabaseError>> + Send;

    /// Lists the application tables. This is slow on a server with many tables.
    fn table_inventory(&mut self) -> impl Future<Output = Result<TableInventory, DatabaseError>> + Send;

    /// The bytes that the latest clone into this server has copied, and their estimated total. `None` without the clone plugin.
    fn clone_progress(&mut self) -> impl Future<Output = Result<Option<Completion>, DatabaseError>> + Send;

    /// Whether the session that has prepared the server for a clone is executing a statement.
    fn is_clone_running(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// Whether a proxy was registered on the server when this session last acquired the role lock. Sends nothing.
    fn had_proxies_at_role_lock(&self) -> bool {
        false
    }

    /// Whether a proxy is registered on the server, and so may have sessions there that it has not paused.
    fn has_proxies(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send {
        async { Ok(false) }
    }

    /// The reports of the registered proxies. Empty if the account may not read them.
    fn proxy_reports(&mut self) -> impl Future<Output = Result<Vec<RegisteredProxy>, DatabaseError>> + Send {
        async { Ok(Vec::new()) }
    }
}
