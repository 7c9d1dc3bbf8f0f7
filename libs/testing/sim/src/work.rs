//! Work that can block a fence, as the server runs it and as a blocker query reports it.

use std::time::Duration;

use bloodraven_ports::{BlockerKind, BlockingSession};

use crate::mysqld;

/// The activity of a session that can block a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// An application runs a long write, then commits.
    Writes,
    /// An administrator runs a long write, then commits.
    AdminWrites,
    /// An idle application holds `LOCK TABLES … WRITE`.
    LocksTables,
    /// A physical backup runs.
    Backup,
}

impl Work {
    pub(crate) const fn statement(self, takes: Duration) -> mysqld::Statement {
        match self {
            Self::Writes | Self::AdminWrites => mysqld::Statement::Insert { into: "report", takes },
            Self::LocksTables => mysqld::Statement::LockForWriting("report"),
            Self::Backup => mysqld::Statement::LockInstance,
        }
    }

    pub(crate) const fn is_admin(self) -> bool {
        matches!(self, Self::AdminWrites | Self::Backup)
    }

    /// The session as a blocker query reports it.
    pub(crate) fn to_blocking_session(self, id: u64, seconds: u64) -> BlockingSession {
        let (kind, what) = match self {
            Self::Writes | Self::AdminWrites => (BlockerKind::Statement, "INSERT INTO report SELECT …"),
            Self::LocksTables => (BlockerKind::TableLock, "LOCK TABLES app.report WRITE"),
            Self::Backup => (BlockerKind::BackupLock, "LOCK INSTANCE FOR BACKUP"),
        };
        BlockingSession {
            id,
            user: "report".to_owned(),
            kind,
            holds_up_fence: self != Self::Backup,
            what: what.to_owned(),
            seconds,
        }
    }
}
