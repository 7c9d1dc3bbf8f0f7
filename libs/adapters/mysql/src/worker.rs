//! The task that owns a session's connection, so that a statement's outcome does not depend on its caller staying
//! alive.

use std::time::Duration;

use bloodraven_ports::DatabaseError;
use mysql_async::ServerError;
use tokio::sync::{mpsc, oneshot};

use crate::connection::Connection;
use crate::connector::Connector;
use crate::error_text::error_text;
use crate::rows::ResultSets;
use crate::settle::{SessionIdentity, kill_and_confirm};
use crate::statement::Statement;

/// Server errors that terminate the session: `ER_SERVER_SHUTDOWN`, `ER_QUERY_INTERRUPTED`, `ER_SESSION_WAS_KILLED` and
/// `ER_CLIENT_INTERACTION_TIMEOUT`. A multi-step statement may have been partly executed.
const SESSION_FATAL_ERRORS: [u16; 4] = [1053, 1317, 3169, 4031];

/// A statement to execute. Dropping the receiver of `answer` kills the statement and the session.
pub(crate) struct Request {
    pub(crate) statement: Statement,
    pub(crate) timeout: Duration,
    pub(crate) reply: oneshot::Sender<Result<ResultSets, DatabaseError>>,
}

/// A session's connection, with everything needed to kill the session from another connection.
pub(crate) struct Worker {
    pub(crate) connection: Connection,
    pub(crate) connector: Connector,
    pub(crate) identity: SessionIdentity,
}

/// The outcome of a statement, as seen by the client.
enum Completion {
    Succeeded(ResultSets),
    Refused(ServerError),
    /// The connection broke, or the server terminated the session.
    Lost(String),
    TimedOut,
    /// The caller dropped its future.
    Cancelled,
}

impl Worker {
    /// Spawns the task that serves `requests`. They are boxed because a channel allocates 32 slots at a time.
    pub(crate) fn spawn(self, requests: mpsc::Receiver<Box<Request>>) {
        tokio::spawn(self.serve(requests));
    }

    /// Serves requests until the session is dropped or becomes unusable.
    async fn serve(mut self, mut requests: mpsc::Receiver<Box<Request>>) {
        while let Some(request) = requests.recv().await {
            let Request {
                statement,
                timeout,
                reply: mut answer,
            } = *request;
            if !self.connector.options.leadership.is_leader() {
                // This process is no longer the leader, so the waiting caller is about to be dropped. The caller would
                // mistake an error for an unreachable server.
                answer.closed().await;
            }
            if answer.is_closed() {
                continue;
            }
            // Boxed, so that an idle session does not hold the memory of a running statement.
            let (result, usable) = Box::pin(self.execute(&statement, timeout, &mut answer)).await;
            if !usable {
                // Close the queue before replying, so that it accepts no request that would never be sent.
                requests.close();
            }
            // If the caller has just been dropped, the result is not needed.
            drop(answer.send(result));
        }
    }

    /// Returns the final result of a statement and whether the session is still usable.
    async fn execute(
        &mut self,
        statement: &Statement,
        timeout: Duration,
        reply: &mut oneshot::Sender<Result<ResultSets, DatabaseError>>,
    ) -> (Result<ResultSets, DatabaseError>, bool) {
        let completion = tokio::select! {
            biased;
            completion = send(&mut self.connection, statement, timeout) => completion,
            () = reply.closed(), if !statement.is_detached() => Completion::Cancelled,
        };
        match completion {
            Completion::Succeeded(rows) => (Ok(rows), true),
            Completion::Refused(error) => (Err(self.refused_error(statement, &error)), true),
            // A detached statement must not be killed. A clone loses its connection when the server exits or restarts.
            Completion::Lost(detail) if statement.is_detached() => (Err(self.unreachable_error(detail)), false),
            Completion::Lost(detail) if statement.has_side_effects() => {
                (Err(self.kill_and_classify(statement, timeout, &detail).await), false)
            }
            Completion::Lost(detail) => (Err(self.unreachable_error(detail)), false),
            Completion::TimedOut => {
                let detail = format!("no response within {timeout:?}");
                (Err(self.kill_and_classify(statement, timeout, &detail).await), false)
            }
            Completion::Cancelled => {
                let error = self
                    .kill_and_classify(statement, timeout, "cancelled by the caller")
                    .await;
                tracing::warn!(
                    site = %self.connector.address.site,
                    session = self.identity.connection_id,
                    statement = statement.display_text(),
                    outcome = %error,
                    "a running statement was cancelled",
                );
                (Err(error), false)
            }
        }
    }

    fn refused_error(&self, statement: &Statement, error: &ServerError) -> DatabaseError {
        DatabaseError::Refused {
            site: self.connector.address.site.clone(),
            statement: statement.display_text().to_owned(),
            code: error.code,
            detail: statement.redact_error(error.code, &error.message),
        }
    }

    fn unreachable_error(&self, detail: String) -> DatabaseError {
        DatabaseError::Unreachable {
            site: self.connector.address.site.clone(),
            detail,
        }
    }

    /// Kills the session from another connection and returns an error that states what is known about the statement.
    async fn kill_and_classify(&self, statement: &Statement, timeout: Duration, detail: &str) -> DatabaseError {
        let site = self.connector.address.site.clone();
        match Box::pin(kill_and_confirm(&self.connector, &self.identity)).await {
            Ok(()) => DatabaseError::Killed {
                site,
                statement: statement.display_text().to_owned(),
                timeout,
            },
            Err(why) => {
                let detail = format!("{detail}; {why}");
                if statement.has_side_effects() {
                    DatabaseError::OutcomeUnknown {
                        site,
                        statement: statement.display_text().to_owned(),
                        detail,
                    }
                } else {
                    DatabaseError::Unreachable { site, detail }
                }
            }
        }
    }
}

/// Sends the statement and reads all of its result sets.
async fn send(connection: &mut Connection, statement: &Statement, timeout: Duration) -> Completion {
    match tokio::time::timeout(timeout, connection.query(statement.text())).await {
        Ok(Ok(rows)) => Completion::Succeeded(rows),
        Ok(Err(mysql_async::Error::Server(error))) if !SESSION_FATAL_ERRORS.contains(&error.code) => {
            Completion::Refused(error)
        }
        Ok(Err(error)) => Completion::Lost(error_text(&error)),
        Err(_elapsed) => Completion::TimedOut,
    }
}
