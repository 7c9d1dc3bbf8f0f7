//! The statements that the server model supports, with their SQL text and results.

use std::fmt;
use std::time::Duration;

/// A table of the applications' schema.
pub type Table = &'static str;

/// The id of an XA transaction.
pub type Xid = u32;

/// A statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statement {
    /// Inserts one row, and commits unless a transaction is open.
    Insert {
        /// The table.
        into: Table,
        /// Execution time before the commit.
        takes: Duration,
    },
    /// Counts the rows of a table that the session sees.
    Count(Table),
    /// A schema change that needs an exclusive table lock.
    Alter(Table),
    /// `BEGIN`.
    Begin,
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// `XA START`.
    XaStart(Xid),
    /// `XA END`.
    XaEnd(Xid),
    /// `XA PREPARE`: from then on the transaction belongs to no session.
    XaPrepare(Xid),
    /// `XA COMMIT`.
    XaCommit(Xid),
    /// `XA ROLLBACK`.
    XaRollback(Xid),
    /// `XA RECOVER`: how many transactions are prepared.
    XaRecover,
    /// `LOCK TABLES … READ`.
    LockForReading(Table),
    /// `LOCK TABLES … WRITE`.
    LockForWriting(Table),
    /// `FLUSH TABLES WITH READ LOCK`.
    FlushAndLock,
    /// `UNLOCK TABLES`.
    UnlockTables,
    /// `LOCK INSTANCE FOR BACKUP`.
    LockInstance,
    /// `UNLOCK INSTANCE`.
    UnlockInstance,
    /// Creates an event that runs every second.
    CreateEvent,
    /// Configures an unreachable replication source.
    ChangeSource,
    /// `START REPLICA SQL_THREAD`.
    StartApplier,
    /// `STOP REPLICA`.
    StopReplica,
    /// `RESET REPLICA ALL`.
    ResetReplica,
    /// Sets a global variable.
    Set(Variable, bool),
    /// Kills a session.
    Kill(u64),
    /// `GET_LOCK` without waiting: whether the session holds the lock now.
    GetLock(&'static str),
    /// `RELEASE_LOCK`.
    ReleaseLock(&'static str),
    /// Whether a session holds the lock.
    IsLocked(&'static str),
}

/// A global variable that is on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    /// `read_only`.
    ReadOnly,
    /// `super_read_only`.
    SuperReadOnly,
    /// `offline_mode`.
    OfflineMode,
    /// `event_scheduler`.
    EventScheduler,
    /// `rpl_semi_sync_source_enabled`, with an unlimited acknowledgement timeout.
    SemiSync,
}

/// The state of a server's replication applier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// No source is configured.
    #[default]
    None,
    /// The applier is stopped.
    Stopped,
    /// The applier is running.
    Running,
}

/// The result of a successful statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementResult {
    /// Success without a value.
    Done,
    /// A number.
    Number(u64),
}

/// Why a statement or a session is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Too many sessions.
    #[error("too many connections")]
    TooManyConnections,
    /// The statement would block on the session's own locks or transaction.
    #[error("active locked tables or an active transaction")]
    OwnLocks,
    /// A lock wait timed out.
    #[error("lock wait timeout exceeded")]
    LockWaitTimeout,
    /// A replication thread is running.
    #[error("a replication thread is running")]
    ReplicationRuns,
    /// The applier cannot be stopped during a backup.
    #[error("the instance is locked for backup")]
    LockedForBackup,
    /// The account lacks the required privilege.
    #[error("access denied")]
    AccessDenied,
    /// The session itself holds the global read lock.
    #[error("a conflicting read lock")]
    OwnReadLock,
    /// There is no such session.
    #[error("unknown session")]
    UnknownSession,
    /// `read_only` or `super_read_only` is on.
    #[error("the server is read-only")]
    ReadOnly,
    /// There is no such prepared transaction.
    #[error("unknown XID")]
    UnknownXid,
    /// `offline_mode` is on.
    #[error("the server is in offline mode")]
    Offline,
    /// The connection was lost. The outcome of a commit in progress is unknown.
    #[error("lost connection")]
    Lost,
}

/// The wait state of a running statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitState {
    /// Waiting for the global read lock to be released, or for writers to finish so that it can be taken.
    Global,
    /// Waiting for `LOCK INSTANCE FOR BACKUP` to be released.
    Backup,
    /// Waiting for the commit lock.
    Commit,
    /// Waiting for a table metadata lock.
    Table,
    /// Waiting for a semi-sync acknowledgement.
    Acknowledgement,
    /// Executing, not waiting.
    Executing,
}

impl Refusal {
    const ALL: [Self; 12] = [
        Self::TooManyConnections,
        Self::UnknownSession,
        Self::OwnLocks,
        Self::LockWaitTimeout,
        Self::OwnReadLock,
        Self::AccessDenied,
        Self::ReplicationRuns,
        Self::LockedForBackup,
        Self::ReadOnly,
        Self::UnknownXid,
        Self::Lost,
        Self::Offline,
    ];

    /// The refusal for a MySQL error number, if the model has one.
    pub fn of(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|refusal| refusal.number() == number)
    }

    /// The MySQL error number.
    pub const fn number(self) -> u16 {
        match self {
            Self::TooManyConnections => 1040,
            Self::UnknownSession => 1094,
            Self::OwnLocks => 1192,
            Self::LockWaitTimeout => 1205,
            Self::OwnReadLock => 1223,
            Self::AccessDenied => 1227,
            Self::ReadOnly => 1290,
            Self::UnknownXid => 1397,
            Self::Lost => 2013,
            Self::Offline => 3032,
            Self::ReplicationRuns => 3081,
            Self::LockedForBackup => 3857,
        }
    }
}

impl WaitState {
    /// The state of the session in the process list.
    pub const fn state(self) -> &'static str {
        match self {
            Self::Global => "Waiting for global read lock",
            Self::Backup => "Waiting for backup lock",
            Self::Commit => "Waiting for commit lock",
            Self::Table => "Waiting for table metadata lock",
            Self::Acknowledgement => "Waiting for semi-sync ACK from replica",
            Self::Executing => "User sleep",
        }
    }
}

impl Variable {
    /// The variable's name in MySQL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read_only",
            Self::SuperReadOnly => "super_read_only",
            Self::OfflineMode => "offline_mode",
            Self::EventScheduler => "event_scheduler",
            Self::SemiSync => "rpl_semi_sync_source_enabled",
        }
    }
}

/// The statement as it is sent to a server.
impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Insert { into, takes } if takes.is_zero() => write!(f, "INSERT INTO {into} (n) VALUES (1)"),
            Self::Insert { into, takes } => write!(f, "INSERT INTO {into} (n) SELECT SLEEP({})", takes.as_secs_f64()),
            Self::Count(table) => write!(f, "SELECT COUNT(*) FROM {table}"),
            Self::Alter(table) => write!(f, "ALTER TABLE {table} COMMENT = 'changed', ALGORITHM = COPY"),
            Self::Begin => f.write_str("BEGIN"),
            Self::Commit => f.write_str("COMMIT"),
            Self::Rollback => f.write_str("ROLLBACK"),
            Self::XaStart(xid) => write!(f, "XA START '{xid}'"),
            Self::XaEnd(xid) => write!(f, "XA END '{xid}'"),
            Self::XaPrepare(xid) => write!(f, "XA PREPARE '{xid}'"),
            Self::XaCommit(xid) => write!(f, "XA COMMIT '{xid}'"),
            Self::XaRollback(xid) => write!(f, "XA ROLLBACK '{xid}'"),
            Self::XaRecover => f.write_str("XA RECOVER"),
            Self::LockForReading(table) => write!(f, "LOCK TABLES {table} READ"),
            Self::LockForWriting(table) => write!(f, "LOCK TABLES {table} WRITE"),
            Self::FlushAndLock => f.write_str("FLUSH TABLES WITH READ LOCK"),
            Self::UnlockTables => f.write_str("UNLOCK TABLES"),
            Self::LockInstance => f.write_str("LOCK INSTANCE FOR BACKUP"),
            Self::UnlockInstance => f.write_str("UNLOCK INSTANCE"),
            Self::CreateEvent => f.write_str("CREATE EVENT every_second ON SCHEDULE EVERY 1 SECOND DO SET @x = 1"),
            Self::ChangeSource => {
                f.write_str("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1")
            }
            Self::StartApplier => f.write_str("START REPLICA SQL_THREAD"),
            Self::StopReplica => f.write_str("STOP REPLICA"),
            Self::ResetReplica => f.write_str("RESET REPLICA ALL"),
            Self::Set(variable, on) => {
                let on = if *on { "ON" } else { "OFF" };
                write!(f, "SET GLOBAL {} = {on}", variable.name())
            }
            Self::Kill(session) => write!(f, "KILL {session}"),
            Self::GetLock(name) => write!(f, "SELECT GET_LOCK('{name}', 0)"),
            Self::ReleaseLock(name) => write!(f, "DO RELEASE_LOCK('{name}')"),
            Self::IsLocked(name) => write!(f, "SELECT IS_USED_LOCK('{name}') IS NOT NULL"),
        }
    }
}
