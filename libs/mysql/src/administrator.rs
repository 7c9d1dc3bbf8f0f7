//! An administrator's session: statements of the caller's choice, and their answers as text.
//!
//! It is for setting a server up and for looking at one that is not set up yet. Whatever runs a failover goes through
//! [`MysqlDatabase`](crate::MysqlDatabase), which knows what becomes of a statement that was given up.

use std::collections::BTreeMap;
use std::sync::Arc;

use bloodraven_ports::ServerAddress;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Row, Value};

use crate::connector::{ConnectError, Connector};
use crate::error_text::error_text;
use crate::login::{self, Attempt};
use crate::options::MysqlOptions;
use crate::worker::query;

/// What the session runs under: quoting means what we think it means, a lock is not waited for for long, and a person who thinks for a while
/// finds the session still there. Every product knows these.
const SETTINGS: &str = "SET NAMES utf8mb4, SESSION autocommit = 1, SESSION sql_mode = '', SESSION lock_wait_timeout = 10, \
     SESSION wait_timeout = 604800";

/// The rows of one statement: columns by their names in lower case, nothing for NULL.
pub type TextRows = Vec<BTreeMap<String, Option<String>>>;

/// A session with one server.
#[derive(Debug)]
pub struct Administrator {
    connection: Conn,
    attempt: Attempt,
}

/// Why the server did not do it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdministratorError {
    /// The server refuses the login or the statement.
    #[error("it refuses with {code}: {detail}")]
    Refused {
        /// The server's error number.
        code: u16,
        /// What it says, and what that leaves open.
        detail: String,
    },
    /// There is no connection, or no longer.
    #[error("it does not answer: {0}")]
    Silent(String),
}

impl Administrator {
    /// Logs in with [`MysqlOptions::user`]. A certificate is compared with the address's host, or with `certificate_host` where the server
    /// is reached under another name, as through a forwarded port.
    ///
    /// # Errors
    /// When there is no connection in time, or the server refuses the login.
    pub async fn connect(
        options: &MysqlOptions,
        address: &ServerAddress,
        certificate_host: Option<&str>,
    ) -> Result<Self, AdministratorError> {
        let connector = Connector {
            options: Arc::new(options.clone()),
            address: address.clone(),
        };
        let attempt = Attempt::new(&options.user, &options.tls, None);
        let connected = connector.connect_named(certificate_host, connector.deadline()).await;
        let mut connection = connected.map_err(|error| unconnected(&error, &attempt))?;
        let set = connection.query_drop(SETTINGS).await;
        set.map_err(|error| failed(&error, &attempt))?;
        Ok(Self { connection, attempt })
    }

    /// Sends a text of one statement or more, and reads what each gives.
    ///
    /// # Errors
    /// When the server refuses one of them, which those behind it do not come to, or does not answer.
    pub async fn ask(&mut self, text: &str) -> Result<Vec<TextRows>, AdministratorError> {
        let answer = query(&mut self.connection, text)
            .await
            .map_err(|error| failed(&error, &self.attempt))?;
        Ok(answer
            .into_iter()
            .map(|rows| rows.into_iter().map(texts).collect())
            .collect())
    }

    /// Ends the session.
    pub async fn close(self) {
        // It ends with its connection; an error while that is closed changes nothing.
        drop(self.connection.disconnect().await);
    }
}

fn unconnected(error: &ConnectError, attempt: &Attempt) -> AdministratorError {
    match error {
        ConnectError::Client {
            source: source @ mysql_async::Error::Server(_),
            ..
        } => failed(source, attempt),
        ConnectError::Client { .. } | ConnectError::Host(_) | ConnectError::Timeout { .. } => {
            AdministratorError::Silent(error.to_string())
        }
    }
}

fn failed(error: &mysql_async::Error, attempt: &Attempt) -> AdministratorError {
    match error {
        mysql_async::Error::Server(refusal) => AdministratorError::Refused {
            code: refusal.code,
            detail: login::told(refusal, attempt),
        },
        mysql_async::Error::Driver(_)
        | mysql_async::Error::Io(_)
        | mysql_async::Error::Other(_)
        | mysql_async::Error::Url(_) => AdministratorError::Silent(error_text(error)),
    }
}

fn texts(row: Row) -> BTreeMap<String, Option<String>> {
    let columns = row.columns();
    let values = row.unwrap_raw();
    let names = columns.iter().map(|column| column.name_str().to_ascii_lowercase());
    names
        .zip(values.into_iter().map(|value| value.and_then(text)))
        .collect()
}

/// The text protocol gives bytes for everything but NULL.
fn text(value: Value) -> Option<String> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        other @ (Value::Int(_)
        | Value::UInt(_)
        | Value::Float(_)
        | Value::Double(_)
        | Value::Date(..)
        | Value::Time(..)) => Some(other.as_sql(true).trim_matches('\'').to_owned()),
    }
}
