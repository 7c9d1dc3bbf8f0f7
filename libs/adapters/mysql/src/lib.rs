//! Implements the [`Database`](bloodraven_ports::Database) port with `mysql_async`, using one connection per session.
//!
//! ```text
//! MysqlDatabase ─opens─► MysqlSession ─requests─► worker (owns the connection) ──► server
//!                                                   └─ timeout, loss, cancellation ─► settle: KILL and confirm
//! ```
//!
//! # Cancellation
//!
//! Statements are sent by a task that owns the connection, never by the caller's future. If a statement times out, its
//! connection breaks, or the caller drops its future, the task opens a second connection with the same account, kills
//! the session by ID and waits until the session is gone. A cancelled statement therefore cannot take effect later,
//! unless the result was [`DatabaseError::OutcomeUnknown`](bloodraven_ports::DatabaseError::OutcomeUnknown). The task stops with
//! its runtime, so a process that exits leaves its statement running on the server, where lock waits are limited to one
//! second.
//!
//! Connection IDs are reused after a server restart, and an address may later point to a different server. Each session
//! therefore holds a user-level lock named after a server-generated UUID. The session exists as long as that lock is
//! held on a server with the same `server_uuid`.
//!
//! # Session settings
//!
//! `lock_wait_timeout` is 1 second for the whole session, so that a fence takes a single round trip.
//! `max_execution_time` is 0, so that a server-wide limit does not interrupt a wait. `sql_mode` is empty, so that
//! quoting is predictable.
//!
//! # Privileges of the controllers' account
//!
//! The account needs `PROCESS`, `CONNECTION_ADMIN`, `SYSTEM_VARIABLES_ADMIN`, `REPLICATION CLIENT`,
//! `REPLICATION_SLAVE_ADMIN`, `RELOAD` (for `RESET REPLICA ALL`) and `SELECT` on `performance_schema`. It also needs
//! `SERVICE_CONNECTION_ADMIN` to use the administrative port, and the role `bloodraven_kill` to kill sessions with
//! `SYSTEM_USER`. Without `PROCESS`, other accounts' sessions are invisible. The pre-checks of a planned failover
//! report missing privileges. They use `XA_RECOVER_ADMIN` to list prepared transactions and `EVENT` to list events.
//! Enabling events on a new primary requires `EVENT` and `SET_ANY_DEFINER` (`SET_USER_ID` before 8.2). A clone requires
//! `SHOW VIEW` to list tables, `CLONE_ADMIN` and `SESSION_VARIABLES_ADMIN` on the recipient, and `BACKUP_ADMIN` for the replication account on the
//! donor.

mod administrator;
mod allowed;
pub mod binlog;
mod blockers;
mod change_search;
mod channel_tls;
mod connection;
mod connector;
mod database;
mod error_text;
mod examine;
mod free_space;
mod group_access;
mod guard;
mod host;
mod host_check;
mod inserts;
pub mod keyring;
mod local;
mod login;
mod options;
mod pinning;
mod process;
mod proxies;
mod relay_log;
mod rows;
mod semi_sync;
mod session;
mod settle;
mod source;
mod statement;
mod version;
mod worker;

pub use administrator::{Administrator, AdministratorError, TextRows};
pub use database::MysqlDatabase;
pub use free_space::FreeSpace;
pub use guard::{GUARD_EVENT, GUARD_LOCK, GUARD_SCHEMA};
pub use host::{Host, InvalidHost};
pub use inserts::{Insert, Inserts, SELECT_DEFAULTS, select_json};
pub use local::{Activity, BinaryLogs, LocalOptions, LocalServer, PurgeBlocker, PurgeSuspect, VolumeSpace};
pub use options::{ClientTls, MysqlOptions, ReplicationTls};
pub use pinning::{Pin, PinError};
pub use session::{MysqlSession, dictionary_scan_timeout};
pub use version::unsupported_reason;
