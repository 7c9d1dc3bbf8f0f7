//! The arguments and results of the calls that check a host, take locks, fence a server and kill its sessions.

use std::time::Duration;

use bloodraven_types::observation::ServerObservation;
use bloodraven_types::session::NamedSession;

use super::address::ReplicationSource;
use super::error::DatabaseError;
use crate::password::Password;

/// How a server's host responded to an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostResponse {
    /// It accepted or refused a connection.
    Responded,
    /// Nothing came back in time, or there is no route to it.
    Silent,
    /// No attempt was made, for example because its name could not be resolved.
    Unknown,
}

/// An application's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicationSession {
    /// The connection ID.
    pub id: u64,
    /// The session's user name.
    pub user: String,
    /// The client's host.
    pub host: String,
    /// How long the session has been in its current state, in seconds.
    pub seconds: u64,
}

/// Statements that wait for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockWait {
    /// The state of the statement that has waited longest, such as `Waiting for table metadata lock`.
    pub state: String,
    /// How long that statement has run. Zero for an applier, which does not report it.
    pub duration: Duration,
    /// Whether the lock is that of `FLUSH TABLES WITH READ LOCK`.
    pub is_global: bool,
    /// The sessions that hold the lock, or may hold it.
    pub holders: Vec<ApplicationSession>,
    /// False without the Performance Schema. Every application session that does not wait is then listed.
    pub are_holders_known: bool,
}

/// Whose sessions a `KILL` may affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillScope {
    /// Accounts without `SYSTEM_USER`.
    Applications,
    /// Every account, if the controllers have [`KILL_ROLE`](bloodraven_types::sql::KILL_ROLE).
    Administrators,
}

/// The role lock (`bloodraven.authority`) was acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleLockAcquired {
    /// The previous holder's session, if it had to be killed.
    pub killed_holder: Option<u64>,
}

/// A server outside the group that a site clones.
#[derive(Clone, Debug)]
pub struct OutsideDonor {
    /// Its address.
    pub address: ReplicationSource,
    /// An account with `BACKUP_ADMIN`.
    pub user: String,
    /// The account's password.
    pub password: Password,
}

/// A server's state right after a fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceReadBack {
    /// The server's state.
    pub observed: ServerObservation,
    /// The XA transactions that were prepared after `observed` was read. `None` if the account may not list them.
    pub prepared_xa: Option<Vec<String>>,
}

/// A server's state and its application sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSnapshot {
    /// The server's state.
    pub observed: ServerObservation,
    /// The sessions. A server that cannot list them still reports its state.
    pub applications: Result<Vec<ApplicationSession>, DatabaseError>,
}

/// The result of killing application sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KillResult {
    /// The ids of the sessions that the account may not kill.
    pub denied: Vec<u64>,
    /// The sessions that were open afterwards, including new ones.
    pub remaining: Vec<ApplicationSession>,
}

impl From<&ApplicationSession> for NamedSession {
    fn from(session: &ApplicationSession) -> Self {
        Self {
            id: session.id,
            user: session.user.clone(),
            what: format!("from {}", session.host),
        }
    }
}
