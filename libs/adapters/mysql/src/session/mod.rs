//! A session pinned to one connection: its initialization and statement execution.
//!
//! ```text
//! port ──► the other modules of this directory ──► this module ──► worker
//! ```

mod applications;
mod batches;
mod cloning;
mod connection_limit;
mod empty_transactions;
mod keyring;
mod lock_waits;
mod port;
mod relay_log;
mod replication;
mod role_lock;
mod semi_sync;
mod settings;
mod tables;
mod unlogged;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{DatabaseError, SecretAge};
use bloodraven_types::applier_error::ApplierError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

pub use self::tables::dictionary_scan_timeout;
use crate::connection::Connection;
use crate::connector::{Connector, SESSION_SETTINGS};
use crate::error_text::error_text;
use crate::host::{Host, InvalidHost};
use crate::options::MysqlOptions;
use crate::rows::{ResultSets, RowParseError, column, only_row, parse_column};
use crate::settle::SessionIdentity;
use crate::statement::{SESSION_LOCK_PREFIX, Statement};
use crate::version;
use crate::worker::{Request, Worker};

/// Timeout for the liveness check of an idle session. A false alarm costs only a new connection.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// A session pinned to one connection. A dedicated task owns the connection; see the crate documentation.
#[derive(Debug)]
pub struct MysqlSession {
    connector: Connector,
    identity: SessionIdentity,
    requests: mpsc::Sender<Box<Request>>,
    /// When the response to the last observation arrived.
    seen_at: Option<Instant>,
    /// Whether the role lock was requested and has not been released since.
    may_hold_role_lock: bool,
    /// Whether a proxy was registered when the role lock was last acquired.
    had_proxies: bool,
    /// The server's binary log filters, cached after the first read.
    binlog_filters: Option<Vec<String>>,
    /// The tablespaces that the server cannot decrypt, and when they were read.
    undecryptable: Option<(Vec<String>, Instant)>,
    /// Why the applier had stopped at the last observation.
    applier_error: Option<ApplierError>,
    /// The value of `Com_reset` and the first binary log events, as last read.
    first_events: (u64, Vec<String>),
}

impl MysqlSession {
    /// The server's ID for this connection.
    pub const fn connection_id(&self) -> u64 {
        self.identity.connection_id
    }

    /// Initializes a new connection in one round trip, before `deadline`, and hands it to a worker task.
    pub(crate) async fn start(
        connector: Connector,
        mut connection: Connection,
        deadline: Instant,
    ) -> Result<Self, DatabaseError> {
        let mark = connector.mark_column();
        let text = format!(
            "{SESSION_SETTINGS}; SET @bloodraven_session = UUID(); \
             SELECT @@server_uuid AS server_uuid, CONNECTION_ID() AS connection_id, VERSION() AS version, @bloodraven_session AS token, \
             GET_LOCK(CONCAT('{SESSION_LOCK_PREFIX}', @bloodraven_session), 0) AS locked, {mark}"
        );
        let site = || connector.address.site.clone();
        let statement = || "(prepare the session)".to_owned();
        let answer = match tokio::time::timeout_at(deadline, connection.query(&text)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(mysql_async::Error::Server(error))) => {
                let version = tokio::time::timeout_at(deadline, connection.query(version::QUERY)).await;
                let (site, statement) = (site(), statement());
                if let Ok(Some(detail)) = version.map(version::explain_rejection) {
                    return Err(DatabaseError::Unsupported { site, detail });
                }
                return Err(DatabaseError::Refused {
                    site,
                    statement,
                    code: error.code,
                    detail: error.message,
                });
            }
            Ok(Err(error)) => {
                return Err(DatabaseError::Unreachable {
                    site: site(),
                    detail: error_text(&error),
                });
            }
            Err(_elapsed) => {
                let detail = format!(
                    "the session was not ready within {:?}",
                    connector.options.connect_timeout
                );
                return Err(DatabaseError::Unreachable { site: site(), detail });
            }
        };
        let malformed = |detail| DatabaseError::Malformed {
            site: site(),
            statement: statement(),
            detail,
        };
        let (identity, version) = parse_identity(&answer).map_err(malformed)?;
        if let Some(detail) = version::unsupported_reason(&version) {
            return Err(DatabaseError::Unsupported { site: site(), detail });
        }
        let row = only_row(&answer, answer.len().saturating_sub(1)).map_err(malformed)?;
        connector.check_mark(column(row, "group_mark").map_err(malformed)?)?;
        let worker = Worker {
            connection,
            connector: connector.clone(),
            identity: identity.clone(),
        };
        let (requests, receiver) = mpsc::channel(1);
        worker.spawn(receiver);
        Ok(Self {
            connector,
            identity,
            requests,
            seen_at: None,
            may_hold_role_lock: false,
            had_proxies: false,
            binlog_filters: None,
            undecryptable: None,
            applier_error: None,
            first_events: (0, Vec::new()),
        })
    }

    async fn run(&self, statement: Statement) -> Result<ResultSets, DatabaseError> {
        self.run_within(statement, self.connector.options.statement_timeout)
            .await
    }

    async fn run_within(&self, statement: Statement, timeout: Duration) -> Result<ResultSets, DatabaseError> {
        let (answer, answered) = oneshot::channel();
        let changed = statement
            .has_side_effects()
            .then(|| statement.display_text().to_owned());
        let request = Box::new(Request {
            statement,
            timeout,
            reply: answer,
        });
        if self.requests.send(request).await.is_err() {
            return Err(self.closed_error());
        }
        // If the worker exits without replying, a runtime shutdown or a panic interrupted the statement.
        answered.await.unwrap_or_else(|_no_answer| match changed {
            Some(statement) => Err(DatabaseError::OutcomeUnknown {
                site: self.connector.address.site.clone(),
                statement,
                detail: "the task that sent the statement was terminated".to_owned(),
            }),
            None => Err(self.closed_error()),
        })
    }

    async fn execute_change(&self, text: &str) -> Result<(), DatabaseError> {
        self.run(Statement::mutating(text)).await.map(drop)
    }

    /// Executes a statement and converts its result with `parse`.
    async fn read<T>(
        &self,
        statement: Statement,
        timeout: Duration,
        parse: impl FnOnce(&ResultSets) -> Result<T, RowParseError> + Send,
    ) -> Result<T, DatabaseError> {
        let shown = statement.display_text().to_owned();
        let answer = self.run_within(statement, timeout).await?;
        parse(&answer).map_err(|detail| DatabaseError::Malformed {
            site: self.connector.address.site.clone(),
            statement: shown,
            detail,
        })
    }

    /// The options with the group's current replication password, which may be newer than this session.
    async fn current_options(&self) -> Arc<MysqlOptions> {
        let current = self.connector.with_group_credentials(SecretAge::Recent).await;
        Arc::clone(&current.as_ref().unwrap_or(&self.connector).options)
    }

    fn closed_error(&self) -> DatabaseError {
        DatabaseError::Unreachable {
            site: self.connector.address.site.clone(),
            detail: "the session is closed".to_owned(),
        }
    }

    fn statement_timeout(&self) -> Duration {
        self.connector.options.statement_timeout
    }

    fn ping_timeout(&self) -> Duration {
        PING_TIMEOUT.min(self.statement_timeout())
    }

    /// Parses a host and checks that it is allowed. An invalid host is reported as if the server had rejected the
    /// statement, and never becomes part of the SQL text.
    fn parse_allowed_host(&self, text: &str, statement: &str) -> Result<Host, DatabaseError> {
        self.connector
            .parse_allowed_host(text)
            .map_err(|invalid: InvalidHost| DatabaseError::Refused {
                site: self.connector.address.site.clone(),
                statement: statement.to_owned(),
                code: 0,
                detail: invalid.to_string(),
            })
    }
}

/// Parses the session's identity and the server's version.
fn parse_identity(answer: &ResultSets) -> Result<(SessionIdentity, String), RowParseError> {
    let row = only_row(answer, answer.len().saturating_sub(1))?;
    if !column::<Option<bool>>(row, "locked")?.unwrap_or(false) {
        return Err("could not acquire the lock that identifies the session".to_owned());
    }
    let identity = SessionIdentity {
        server_uuid: parse_column(row, "server_uuid")?,
        connection_id: column(row, "connection_id")?,
        token: column(row, "token")?,
    };
    Ok((identity, column(row, "version")?))
}
