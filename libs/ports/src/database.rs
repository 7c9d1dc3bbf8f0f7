//! A database server: one pinned session at a time, in the words of replication.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::{ChannelSettings, CommitActivity, ServerSettings};
use bloodraven_types::observation::{
    BlockingSession, GuardObservation, ScheduledEvent, SemiSync, ServerExamination, ServerObservation,
};
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{ServerUuid, SiteName};

/// Where a site's server is reached. The identity of a server is its UUID, never its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    /// The site, for messages.
    pub site: SiteName,
    /// A name or an IP address.
    pub host: String,
    /// The administrative port where there is one, else the client port.
    pub port: u16,
}

/// A session that does an application's work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicationSession {
    /// The connection id.
    pub id: u64,
    /// The account's user.
    pub user: String,
    /// Where it comes from.
    pub host: String,
    /// How long it has been in its state, in seconds.
    pub seconds: u64,
}

/// A replication applier that waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedApplier {
    /// The applier's state, such as `Waiting for table metadata lock`.
    pub state: String,
    /// The sessions that hold the lock. Without the performance schema the holder is unknown, and every application session is listed.
    pub sessions: Vec<ApplicationSession>,
}

/// Statements that wait for the metadata lock of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableLocks {
    /// How long the statement has waited that has waited longest for a table's metadata lock.
    pub longest_wait: Option<Duration>,
    /// The sessions that hold such a lock. Without the performance schema, every application session that does not wait is listed.
    pub holders: Vec<ApplicationSession>,
}

/// The authority lock was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthorityTaken {
    /// The session that held it before and was ended for it.
    pub ended: Option<u64>,
}

/// The server to replicate from. Credentials are the adapter's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationSource {
    /// A name or an IP address.
    pub host: String,
    /// The client port.
    pub port: u16,
}

/// What went wrong with a server, and in particular what is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// No session could be had, or it broke while nothing that changes a role was under way.
    #[error("{site} does not answer: {detail}")]
    Unreachable {
        /// The site.
        site: SiteName,
        /// What the client said.
        detail: String,
    },
    /// The server answered with an error: the statement had no effect.
    #[error("{site} refused {statement:?} with {code}: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// The server's error number.
        code: u16,
        /// What it said.
        detail: String,
    },
    /// The statement timed out, its session was killed and seen gone: it has no effect *later*, but may have had one before.
    #[error("{site} did not answer {statement:?} within {timeout:?}; the session was killed")]
    Killed {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// How long it was given.
        timeout: Duration,
    },
    /// The statement may have had an effect or may still have one: the session is not provably gone.
    #[error("it is not known whether {site} carried out {statement:?}: {detail}")]
    Unsettled {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// What the client said.
        detail: String,
    },
    /// The authority lock is held by a session that could not be ended.
    #[error("the authority lock on {site} is held by session {holder}")]
    AuthorityHeld {
        /// The site.
        site: SiteName,
        /// The holder's connection id.
        holder: u64,
    },
    /// The server runs, and is none that Bloodraven works with.
    #[error("{site} cannot be used: {detail}")]
    Unsupported {
        /// The site.
        site: SiteName,
        /// Its version, the oldest one that can be used, and what to do.
        detail: String,
    },
    /// The answer has another form than expected.
    #[error("{site} gave an answer to {statement:?} that cannot be read: {detail}")]
    Malformed {
        /// The site.
        site: SiteName,
        /// The statement.
        statement: String,
        /// What is wrong.
        detail: String,
    },
}

/// Opens sessions to servers.
pub trait Database: Clone + Send + Sync + 'static {
    /// A pinned session.
    type Session: DatabaseSession;

    /// Connects and authenticates, within the adapter's connect timeout.
    fn open(&self, address: &ServerAddress) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send;

    /// Logs in with the replication account as a replica would, and leaves again: whether the server takes that account, its
    /// password and its encryption now, and lets it replicate (report B71).
    fn try_replication_login(&self, address: &ServerAddress) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// How a server that follows none yet will be connected to its source, as configured (X-TLS-01).
    fn configured_tls(&self) -> ChannelTls {
        ChannelTls::default()
    }
}

/// One pinned session: every statement goes over the same connection, and there is no silent reconnect.
///
/// Each call is bounded by the adapter's statement timeout unless it takes its own. A statement that timed out is
/// killed by its connection id from another connection and seen gone from the processlist before the call returns
/// ([`DatabaseError::Killed`]); if that cannot be seen the call says so: [`DatabaseError::Unsettled`] for a statement that
/// changes something, [`DatabaseError::Unreachable`] for one that only looks or waits.
/// The same holds when its connection breaks in the middle, but that a look is then not settled at all.
/// After `Unreachable`, `Killed` or `Unsettled` the session is of no further use.
pub trait DatabaseSession: Send + 'static {
    /// Where it is connected to.
    fn address(&self) -> &ServerAddress;

    /// Everything a decision needs of a server, read now.
    fn observe(&mut self) -> impl Future<Output = Result<ServerObservation, DatabaseError>> + Send;

    /// `@@server_uuid` and `@@GLOBAL.gtid_executed` only: the cheapest look.
    fn executed(&mut self) -> impl Future<Output = Result<(ServerUuid, String), DatabaseError>> + Send;

    /// `@@GLOBAL.gtid_purged`: what the server has executed and can send to no replica any more.
    fn purged(&mut self) -> impl Future<Output = Result<String, DatabaseError>> + Send;

    /// Whether applications have any table there.
    fn has_tables(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// Whether the server answers at once on this session, which may have been idle for long. A server that hangs is found
    /// out sooner where the adapter gives this less time than a statement.
    fn ping(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async { self.executed().await.map(drop) }
    }

    /// The guard of the write lease.
    fn guard(&mut self) -> impl Future<Output = Result<GuardObservation, DatabaseError>> + Send;

    /// Takes `GET_LOCK('bloodraven.authority')` on this session. Another session that holds it is killed and seen gone
    /// first (X-AUTH-01). The lock lasts as long as the session.
    fn take_authority(&mut self) -> impl Future<Output = Result<AuthorityTaken, DatabaseError>> + Send;

    /// Gives the authority lock back.
    fn release_authority(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `super_read_only=ON` under `lock_wait_timeout=1`. Not read back: that is the caller's `observe`.
    fn set_super_read_only(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `super_read_only=OFF`, then `read_only=OFF`, then `offline_mode=OFF`, since a fence may have shut applications out for good. Not
    /// read back.
    fn open_for_writes(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Sessions that do an application's work: not replication, not the server's own threads, not the controllers'.
    fn application_sessions(&mut self) -> impl Future<Output = Result<Vec<ApplicationSession>, DatabaseError>> + Send;

    /// Ends a session; one that is gone already is no error.
    fn kill(&mut self, session: u64) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Kills sessions, in a number of round trips that does not depend on how many there are. Returns the ids of those that the account may
    /// not kill. Sessions that close at the same moment can cut the batch short, so the caller lists the sessions again afterwards.
    fn kill_all(
        &mut self,
        sessions: &[ApplicationSession],
    ) -> impl Future<Output = Result<Vec<u64>, DatabaseError>> + Send;

    /// The settings that decide whether the server holds and forwards all data, without the guard. This can block while commits hang.
    fn settings(&mut self) -> impl Future<Output = Result<ServerSettings, DatabaseError>> + Send;

    /// The configuration of the replication channels.
    fn channel_settings(&mut self) -> impl Future<Output = Result<Vec<ChannelSettings>, DatabaseError>> + Send;

    /// The commits that are in progress. This does not block while commits hang.
    fn commit_activity(&mut self) -> impl Future<Output = Result<CommitActivity, DatabaseError>> + Send;

    /// The applier's wait for a lock, if it has one.
    fn blocked_applier(&mut self) -> impl Future<Output = Result<Option<BlockedApplier>, DatabaseError>> + Send;

    /// Who waits for table locks and who holds them; nothing when no statement waits.
    fn table_locks(&mut self) -> impl Future<Output = Result<Option<TableLocks>, DatabaseError>> + Send;

    /// Whether the server's binary log proves that none of these transactions changes data.
    fn changes_no_data(&mut self, transactions: &GtidSet) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// Commits an empty transaction for each GTID. The server skips those that it has executed already.
    fn commit_empty(&mut self, transactions: &GtidSet) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `SET GLOBAL event_scheduler = ON`. Refused on a server that was started with the scheduler `DISABLED`.
    fn start_event_scheduler(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Sets `SOURCE_DELAY` on a replica whose applier is stopped.
    fn set_source_delay(&mut self, seconds: u64) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// What a fence would wait for: statements that write and have run for at least `longer_than`, table and backup
    /// locks, commits that wait for an acknowledgement.
    fn fence_blockers(
        &mut self,
        longer_than: Duration,
    ) -> impl Future<Output = Result<Vec<BlockingSession>, DatabaseError>> + Send;

    /// Everything that the pre-checks of a planned failover want to know of a server beside an observation: locks, open and
    /// prepared transactions, semi-sync, the binary log, events, and what the controllers' account may do (X-PRE-01).
    fn examine(&mut self) -> impl Future<Output = Result<ServerExamination, DatabaseError>> + Send;

    /// The ids of XA transactions that are prepared; nothing when the account may not list them.
    fn prepared(&mut self) -> impl Future<Output = Result<Option<Vec<String>>, DatabaseError>> + Send {
        async { self.examine().await.map(|examined| examined.prepared) }
    }

    /// Both sides of semi-sync replication.
    fn semi_sync(&mut self) -> impl Future<Output = Result<SemiSync, DatabaseError>> + Send;

    /// Makes each commit wait until `wait_count` replicas have received it, before any client sees it and without ever falling back. Refused where
    /// the plugin is not loaded.
    fn protect_commits(&mut self, wait_count: u32) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Switches the source's side of semi-sync replication on or off. Off ends every wait for an acknowledgement, which
    /// nothing else does: a killed session waits on (report B19). The clients of those commits are told that they are durable, unless
    /// they were cut off before. Where the plugin is not loaded there is nothing to switch.
    fn set_semi_sync_source(&mut self, enabled: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Switches the replica's side on or off. It counts once the receiver is started anew.
    fn set_semi_sync_replica(&mut self, enabled: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// The fence where commits wait for acknowledgements that do not come: in one statement every client without privileges is cut off, so
    /// that none is told that those commits are durable, then the waits are ended, `super_read_only` is set, and connections are taken
    /// again.
    fn fence_unacknowledged(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Waits in the server until it has executed the set, at most `timeout`. Says whether it has.
    fn wait_for_executed(
        &mut self,
        gtid_set: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// `STOP REPLICA` for all channels.
    fn stop_replica(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Whether an applier runs that has not applied all that was received. With its receiver stopped it may have the beginning of a
    /// transaction only, and `STOP REPLICA` would wait a minute for the rest.
    fn waits_for_rest(&mut self) -> impl Future<Output = Result<bool, DatabaseError>> + Send;

    /// Ends appliers that wait for more. Refused where the account lacks `SYSTEM_USER`.
    fn end_waiting_appliers(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Receives from another server while the applier goes on; everything but the address stays as it was.
    fn receive_from(&mut self, source: &ReplicationSource) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// How the connection to the source is protected; nothing where there is no source (X-TLS-01).
    fn channel_tls(&mut self) -> impl Future<Output = Result<Option<ChannelTls>, DatabaseError>> + Send {
        async { Ok(None) }
    }

    /// `RESET REPLICA ALL` for all channels.
    fn reset_replica_all(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `CHANGE REPLICATION SOURCE TO` the server, with GTID auto-positioning; metadata is not reset. The connection is protected as
    /// configured, and never less than before (X-TLS-01).
    fn change_source(&mut self, source: &ReplicationSource) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Starts the appliers, so that what was received is applied; with `drop_delay` they no longer wait for their delay. Nothing
    /// that was received is thrown away for it.
    fn apply_relay_log(&mut self, drop_delay: bool) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `STOP REPLICA IO_THREAD` for all channels: nothing more is received, nor acknowledged.
    fn stop_receiver(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `START REPLICA IO_THREAD`.
    fn start_receiver(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `START REPLICA`.
    fn start_replica(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// The events of the event scheduler that the account can see, the guard's own left out.
    fn scheduled_events(&mut self) -> impl Future<Output = Result<Vec<ScheduledEvent>, DatabaseError>> + Send;

    /// Lets an event fire at this server. Its replicas keep theirs switched off, as they do with whatever comes by replication.
    fn enable_event(&mut self, event: &ScheduledEvent) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Makes the server ready to be given another one's data, for as long as this session lasts. Applications are shut out, and `read_only`
    /// stays ON, before `super_read_only` goes OFF, without which no copy begins. It executes
    /// [`GIVEN_UP`](bloodraven_types::reclone::GIVEN_UP), so that from then on no program takes what it holds for whole.
    fn shut_for_clone(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Replaces the server's data by that of the donor; then the server ends and is started again by its supervisor. The copy goes on when
    /// the caller does not wait for its end, or goes away: an answer within moments is an error.
    fn clone_from(&mut self, donor: &ReplicationSource) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// `offline_mode=OFF`: lets applications and replicas in again.
    fn let_in(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;
}

impl ServerAddress {
    /// How replicas reach the site: through its client port.
    pub fn client(site: &SiteSpec) -> Self {
        Self {
            site: site.name.clone(),
            host: site.host.clone(),
            port: site.port,
        }
    }

    /// How the controllers reach the site: through its administrative port when it has one.
    pub fn administrative(site: &SiteSpec) -> Self {
        Self {
            site: site.name.clone(),
            host: site.host.clone(),
            port: site.admin_port.unwrap_or(site.port),
        }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without brackets the port would look like a part of an IPv6 address.
        if self.host.contains(':') && !self.host.starts_with('[') {
            write!(f, "{} ([{}]:{})", self.site, self.host, self.port)
        } else {
            write!(f, "{} ({}:{})", self.site, self.host, self.port)
        }
    }
}

impl DatabaseError {
    /// What stands for the statement where the server has refused the login.
    pub const LOGIN: &'static str = "(connect)";

    /// Whether the server gave no answer at all, so that the error counts towards a loss window.
    pub const fn is_no_answer(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Killed { .. } | Self::Unsettled { .. } => true,
            Self::Refused { .. } | Self::AuthorityHeld { .. } | Self::Unsupported { .. } | Self::Malformed { .. } => {
                false
            }
        }
    }

    /// Whether the server refuses our account, so that it is of no more use to this program than a silent one.
    pub fn is_refused_login(&self) -> bool {
        matches!(self, Self::Refused { statement, .. } if statement == Self::LOGIN)
    }

    /// Whether the server says that a session belongs to an account that ours may not end (`ER_KILL_DENIED_ERROR`).
    pub const fn is_denied_kill(&self) -> bool {
        matches!(self, Self::Refused { code: 1095, .. })
    }

    /// Whether a session holds `LOCK INSTANCE FOR BACKUP`, which keeps a replica's applier from being stopped.
    pub const fn is_locked_for_backup(&self) -> bool {
        matches!(self, Self::Refused { code: 3857, .. })
    }

    /// Whether the statement may have had an effect.
    pub const fn may_have_happened(&self) -> bool {
        match self {
            Self::Killed { .. } | Self::Unsettled { .. } => true,
            Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::AuthorityHeld { .. }
            | Self::Unsupported { .. }
            | Self::Malformed { .. } => false,
        }
    }
}
