//! An administrator's session, which runs arbitrary statements and returns the results as text.
//!
//! Use it to set up a server or to inspect one that is not set up yet. Failover code uses
//! [`MysqlDatabase`](crate::MysqlDatabase) instead, which determines the outcome of a cancelled statement.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{ServerAddress, SourceError};
use bloodraven_types::source::accounts::SourceAccounts;
use mysql_async::OptsBuilder;
use secrecy::{ExposeSecret as _, SecretString};

use crate::connection::Connection;
use crate::connector::{ConnectError, Connector};
use crate::error_text::{error_text, is_hang_up};
use crate::login::{self, LoginAttempt};
use crate::options::{ClientTls, MysqlOptions};
use crate::rows::row_to_text;
use crate::source;

/// Session settings: predictable quoting, short lock waits, and an idle timeout long enough for interactive use. Every
/// MySQL variant supports these.
const SESSION_SETTINGS: &str = "SET NAMES utf8mb4, SESSION autocommit = 1, SESSION sql_mode = '', SESSION lock_wait_timeout = 10, \
     SESSION wait_timeout = 604800";

/// One for each time that a fence enables `offline_mode`: in the sidecar, in the guard, and to end the remaining sessions.
const MAX_LOGIN_RETRIES: u8 = 3;

/// The rows of one statement, keyed by lowercase column name. NULL is `None`.
pub type TextRows = Vec<BTreeMap<String, Option<String>>>;

/// A session with one server.
#[derive(Debug)]
pub struct Administrator {
    pub(crate) connection: Connection,
    pub(crate) attempt: LoginAttempt,
}

/// An error from an administrator's session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdministratorError {
    /// The server rejected the login or the statement.
    #[error("the server returned error {code}: {detail}")]
    Refused {
        /// The server's error number.
        code: u16,
        /// The server's message, with possible causes.
        detail: String,
    },
    /// The connection could not be opened or was lost.
    #[error("the server does not respond: {0}")]
    Unreachable(String),
}

impl Administrator {
    /// Logs in as [`MysqlOptions::user`].
    ///
    /// # Errors
    /// Fails if the connection cannot be opened in time or the server rejects the login.
    pub async fn connect(options: &MysqlOptions, address: &ServerAddress) -> Result<Self, AdministratorError> {
        let connector = Connector {
            options: Arc::new(options.clone()),
            address: address.clone(),
        };
        let attempt = LoginAttempt::new(&options.user, &options.tls, None);
        let deadline = connector.deadline();
        Self::log_in(attempt, || connector.connect(deadline)).await
    }

    /// Logs in as [`MysqlOptions::replication_user`].
    ///
    /// # Errors
    /// Fails if the connection cannot be opened in time or the server rejects the login.
    pub async fn connect_as_replica(
        options: &MysqlOptions,
        address: &ServerAddress,
    ) -> Result<Self, AdministratorError> {
        let connector = Connector {
            options: Arc::new(options.clone()),
            address: address.clone(),
        };
        let attempt = LoginAttempt::new(&options.replication_user, &connector.replica_tls(), None);
        let deadline = connector.deadline();
        Self::log_in(attempt, || connector.connect_as_replica(deadline)).await
    }

    /// Logs in through a Unix socket.
    ///
    /// # Errors
    /// Fails if no server listens there or the server rejects the login.
    pub async fn connect_locally(
        socket: &Path,
        user: &str,
        password: &SecretString,
    ) -> Result<Self, AdministratorError> {
        let options = OptsBuilder::default()
            .socket(Some(socket.to_string_lossy()))
            .user(Some(user))
            .pass(Some(password.expose_secret()));
        let attempt = LoginAttempt::new(user, &ClientTls::default(), None);
        let connect = || async {
            let opened = Connection::open(options.clone()).await;
            opened.map_err(|source| ConnectError::Client {
                address: socket.display().to_string(),
                source,
                advice: String::new(),
            })
        };
        Self::log_in(attempt, connect).await
    }

    /// Starts again if the server hangs up. A fence enables `offline_mode`, which ends every connection that has not logged in
    /// yet, even an administrator's.
    async fn log_in<F>(attempt: LoginAttempt, connect: impl Fn() -> F) -> Result<Self, AdministratorError>
    where
        F: Future<Output = Result<Connection, ConnectError>>,
    {
        let mut retries = 0;
        loop {
            let (has_hung_up, error) = match connect().await {
                Ok(mut connection) => match connection.query(SESSION_SETTINGS).await {
                    Ok(_) => return Ok(Self { connection, attempt }),
                    Err(error) => (is_hang_up(&error), query_error(&error, &attempt)),
                },
                Err(error) => (
                    matches!(&error, ConnectError::Client { source, .. } if is_hang_up(source)),
                    connect_error(&error, &attempt),
                ),
            };
            if !has_hung_up || retries == MAX_LOGIN_RETRIES {
                return Err(error);
            }
            retries += 1;
        }
    }

    /// Executes one or more statements and returns the rows of each.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects a statement. Statements after a rejected one are not executed.
    pub async fn query(&mut self, text: &str) -> Result<Vec<TextRows>, AdministratorError> {
        let answer = self
            .connection
            .query(text)
            .await
            .map_err(|error| query_error(&error, &self.attempt))?;
        Ok(answer
            .into_iter()
            .map(|rows| rows.into_iter().map(row_to_text).collect())
            .collect())
    }

    /// Reads the server's accounts, as the topology manager does for a standby's source. `None` if the account may not.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn read_source_accounts(&mut self) -> Result<Option<SourceAccounts>, SourceError> {
        source::read_accounts(&mut self.connection, Duration::from_secs(60)).await
    }

    pub(crate) fn into_connection(self) -> mysql_async::Result<mysql_async::Conn> {
        self.connection.into_inner()
    }

    /// Closes the session.
    pub async fn close(self) {
        self.connection.close().await;
    }
}

fn connect_error(error: &ConnectError, attempt: &LoginAttempt) -> AdministratorError {
    match error {
        ConnectError::Client {
            source: source @ mysql_async::Error::Server(_),
            ..
        } => query_error(source, attempt),
        ConnectError::Client { .. }
        | ConnectError::Host(_)
        | ConnectError::Credentials(_)
        | ConnectError::Timeout { .. } => AdministratorError::Unreachable(error.to_string()),
    }
}

pub(crate) fn query_error(error: &mysql_async::Error, attempt: &LoginAttempt) -> AdministratorError {
    match error {
        mysql_async::Error::Server(refusal) => AdministratorError::Refused {
            code: refusal.code,
            detail: login::explain(refusal, attempt),
        },
        mysql_async::Error::Driver(_)
        | mysql_async::Error::Io(_)
        | mysql_async::Error::Other(_)
        | mysql_async::Error::Url(_) => AdministratorError::Unreachable(error_text(error)),
    }
}
