//! One pinned session: how it begins, and how its statements are sent.
//!
//! ```text
//! port ──► this, authority, applications, replication, semi_sync, settings, waits, empty_transactions, copy ──► worker
//! ```

mod applications;
mod authority;
mod copy;
mod empty_transactions;
mod port;
mod replication;
mod semi_sync;
mod settings;
mod waits;

use std::time::Duration;

use bloodraven_ports::DatabaseError;
use mysql_async::Conn;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::connector::{Connector, SESSION_SETTINGS};
use crate::error_text::error_text;
use crate::host::{Host, InvalidHost};
use crate::rows::{Answer, Malformation, column, only_row, parsed};
use crate::settle::SessionIdentity;
use crate::statement::{SESSION_LOCK_PREFIX, Statement};
use crate::version;
use crate::worker::{Request, Worker, query};

/// One pinned session. Its connection belongs to a task of its own: see the crate's documentation.
#[derive(Debug)]
pub struct MysqlSession {
    connector: Connector,
    identity: SessionIdentity,
    requests: mpsc::Sender<Request>,
    /// When the last answer to an observation was here.
    seen_at: Option<Instant>,
    /// The server's binary log filters, once they were read.
    binlog_filters: Option<Vec<String>>,
    /// The first events of the binary log, and `Com_reset` when they were read.
    first_events: (u64, Vec<String>),
}

impl MysqlSession {
    /// The server's id of this connection.
    pub const fn connection_id(&self) -> u64 {
        self.identity.connection_id
    }

    /// Prepares a fresh connection until the deadline and gives it to its task: one round trip.
    pub(crate) async fn start(
        connector: Connector,
        mut connection: Conn,
        deadline: Instant,
    ) -> Result<Self, DatabaseError> {
        let text = format!(
            "{SESSION_SETTINGS}; SET @bloodraven_session = UUID(); \
             SELECT @@server_uuid AS server_uuid, CONNECTION_ID() AS connection_id, VERSION() AS version, @bloodraven_session AS token, \
             GET_LOCK(CONCAT('{SESSION_LOCK_PREFIX}', @bloodraven_session), 0) AS locked"
        );
        let site = || connector.address.site.clone();
        let statement = || "(prepare the session)".to_owned();
        let answer = match tokio::time::timeout_at(deadline, query(&mut connection, &text)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(mysql_async::Error::Server(error))) => {
                let asked = tokio::time::timeout_at(deadline, version::ask_unsupported(&mut connection)).await;
                let (site, statement) = (site(), statement());
                if let Ok(Some(detail)) = asked {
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
        let (identity, version) = identity(&answer).map_err(malformed)?;
        if let Some(detail) = version::unsupported(&version) {
            return Err(DatabaseError::Unsupported { site: site(), detail });
        }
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
            binlog_filters: None,
            first_events: (0, Vec::new()),
        })
    }

    async fn run(&self, statement: Statement) -> Result<Answer, DatabaseError> {
        self.run_within(statement, self.connector.options.statement_timeout)
            .await
    }

    async fn run_within(&self, statement: Statement, timeout: Duration) -> Result<Answer, DatabaseError> {
        let (answer, answered) = oneshot::channel();
        let changed = statement.changes().then(|| statement.shown().to_owned());
        if self
            .requests
            .send(Request {
                statement,
                timeout,
                answer,
            })
            .await
            .is_err()
        {
            return Err(self.ended());
        }
        // A task that ends without an answer was stopped in the middle of the statement, by its runtime or by a panic.
        answered.await.unwrap_or_else(|_no_answer| match changed {
            Some(statement) => Err(DatabaseError::Unsettled {
                site: self.connector.address.site.clone(),
                statement,
                detail: "the task that had sent it was ended".to_owned(),
            }),
            None => Err(self.ended()),
        })
    }

    async fn change(&self, text: &str) -> Result<(), DatabaseError> {
        self.run(Statement::changing(text)).await.map(drop)
    }

    /// Sends a statement and reads its answer in the form that is wanted.
    async fn read<T>(
        &self,
        statement: Statement,
        timeout: Duration,
        form: impl FnOnce(&Answer) -> Result<T, Malformation> + Send,
    ) -> Result<T, DatabaseError> {
        let shown = statement.shown().to_owned();
        let answer = self.run_within(statement, timeout).await?;
        form(&answer).map_err(|detail| DatabaseError::Malformed {
            site: self.connector.address.site.clone(),
            statement: shown,
            detail,
        })
    }

    fn ended(&self) -> DatabaseError {
        DatabaseError::Unreachable {
            site: self.connector.address.site.clone(),
            detail: "the session has ended".to_owned(),
        }
    }

    fn statement_timeout(&self) -> Duration {
        self.connector.options.statement_timeout
    }

    /// Reads a host as the server will. One that is none is refused as the server would refuse it, so that no text that is no host gets into
    /// a statement.
    fn host(&self, text: &str, statement: &str) -> Result<Host, DatabaseError> {
        self.connector
            .host(text)
            .map_err(|invalid: InvalidHost| DatabaseError::Refused {
                site: self.connector.address.site.clone(),
                statement: statement.to_owned(),
                code: 0,
                detail: invalid.to_string(),
            })
    }
}

/// Which session it is, and what version its server has.
fn identity(answer: &Answer) -> Result<(SessionIdentity, String), Malformation> {
    let row = only_row(answer, answer.len().saturating_sub(1))?;
    if !column::<Option<bool>>(row, "locked")?.unwrap_or(false) {
        return Err("the session's own lock is not free".to_owned());
    }
    let identity = SessionIdentity {
        server_uuid: parsed(row, "server_uuid")?,
        connection_id: column(row, "connection_id")?,
        token: column(row, "token")?,
    };
    Ok((identity, column(row, "version")?))
}
