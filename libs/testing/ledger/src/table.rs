//! The ledger's MySQL table, which is created on the primary and read from each survivor at the end.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use secrecy::{ExposeSecret, SecretString};

use crate::{Endpoint, LedgerError, Options, TableName};

/// How long a server may take for each step of preparing or reading the table, unless the caller sets another limit.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A server whose history survived, and how to read it.
#[derive(Debug, Clone)]
pub struct Survivor {
    /// The survivor's name in the report.
    pub name: String,
    /// `host:port`.
    pub endpoint: String,
    /// A user that may read the ledger's table.
    pub user: String,
    /// Its password.
    pub password: SecretString,
}

/// A row of the ledger's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivingRow {
    /// The id the server assigned.
    pub id: u64,
    /// The key the writer chose.
    pub key: String,
}

/// The ledger's table as one survivor holds it, ordered by id.
#[derive(Debug, Clone)]
pub struct SurvivingTable {
    /// The survivor's name.
    pub name: String,
    /// Its rows.
    pub rows: Vec<SurvivingRow>,
}

/// Creates the database and the ledger's table if they do not exist. Call this on the writable primary before the run.
///
/// # Errors
/// [`mysql_async::Error`] when the server refuses; 1290 when it is not the writable primary.
pub async fn prepare(conn: &mut Conn, table: &TableName) -> Result<(), mysql_async::Error> {
    conn.query_drop(format!("CREATE DATABASE IF NOT EXISTS {}", table.quoted_database()))
        .await?;
    conn.query_drop(format!(
        "CREATE TABLE IF NOT EXISTS {} (
           id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
           writer INT UNSIGNED NOT NULL,
           write_key VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL UNIQUE,
           server_uuid CHAR(36) CHARACTER SET ascii NOT NULL COMMENT 'the server the writer believes it is connected to',
           sent_at BIGINT NOT NULL COMMENT 'microseconds since 1970 by the clock of the writer'
         ) ENGINE = InnoDB",
        table.quoted()
    ))
    .await
}

/// Connects to `endpoint` and creates the tables that `options` need, with `timeout` for each step.
///
/// # Errors
/// [`LedgerError::Server`] when the server refuses, [`LedgerError::Deadline`] when a step takes too long. The table may still be
/// created after that: a commit that waits for a semi-sync ACK continues without its client.
pub async fn prepare_within(endpoint: &str, options: &Options, timeout: Duration) -> Result<(), LedgerError> {
    let table = options.table_name()?;
    let mut conn = connect_within(endpoint, &options.user, &options.password, timeout).await?;
    with_timeout(
        endpoint,
        "creating the ledger's table",
        timeout,
        prepare(&mut conn, &table),
    )
    .await?;
    if let Some(tables) = options.transaction_tables()? {
        with_timeout(
            endpoint,
            "creating the transactions' tables",
            timeout,
            tables.prepare(&mut conn),
        )
        .await?;
    }
    with_timeout(endpoint, "closing the connection", timeout, conn.disconnect()).await
}

/// Opens a connection over TCP, as the writers do. A Unix socket is never used, because a partition would not affect
/// it.
///
/// # Errors
/// [`LedgerError::Option`] for an invalid endpoint; [`LedgerError::Server`] or [`LedgerError::Deadline`] if the server
/// does not respond within 30 s.
pub async fn connect(endpoint: &str, user: &str, password: &SecretString) -> Result<Conn, LedgerError> {
    connect_within(endpoint, user, password, DEFAULT_TIMEOUT).await
}

pub(crate) async fn connect_within(
    endpoint: &str,
    user: &str,
    password: &SecretString,
    timeout: Duration,
) -> Result<Conn, LedgerError> {
    let options = connection_options(&endpoint.parse()?, user, password);
    with_timeout(endpoint, "connecting", timeout, Conn::new(options)).await
}

/// Reads the ledger's table from every survivor. The first is the reference; each of the others gets 30 s to execute
/// all of the first one's transactions.
///
/// # Errors
/// [`LedgerError`] naming the survivor that could not be read. A survivor that does not catch up in time is read as it
/// is, and the report shows where it differs.
pub async fn read(survivors: &[Survivor], table: &TableName) -> Result<Vec<SurvivingTable>, LedgerError> {
    read_within(survivors, table, DEFAULT_TIMEOUT).await
}

/// Like [`read`], with `timeout` for each step at each survivor.
pub(crate) async fn read_within(
    survivors: &[Survivor],
    table: &TableName,
    timeout: Duration,
) -> Result<Vec<SurvivingTable>, LedgerError> {
    let mut tables = Vec::with_capacity(survivors.len());
    let mut executed: Option<String> = None;
    for survivor in survivors {
        let mut conn = connect_within(&survivor.endpoint, &survivor.user, &survivor.password, timeout).await?;
        match &executed {
            Some(set) if set.is_empty() => {}
            Some(set) => wait_for(&mut conn, &survivor.name, set, timeout).await?,
            None => {
                let query = conn.query_first("SELECT @@GLOBAL.gtid_executed");
                executed = with_timeout(&survivor.name, "reading gtid_executed", timeout, query).await?;
            }
        }
        let statement = format!("SELECT id, write_key FROM {} ORDER BY id", table.quoted());
        let query = conn.query_map(statement, |(id, key)| SurvivingRow { id, key });
        let rows = with_timeout(&survivor.name, "reading the ledger's table", timeout, query).await?;
        tracing::info!(survivor = survivor.name, rows = rows.len(), "read a surviving history");
        tables.push(SurvivingTable {
            name: survivor.name.clone(),
            rows,
        });
        if let Err(error) = with_timeout(&survivor.name, "closing the connection", timeout, conn.disconnect()).await {
            tracing::debug!(survivor = survivor.name, %error, "the connection did not close cleanly");
        }
    }
    Ok(tables)
}

/// The options of every connection of the ledger.
pub(crate) fn connection_options(endpoint: &Endpoint, user: &str, password: &SecretString) -> Opts {
    OptsBuilder::default()
        .ip_or_hostname(endpoint.host.clone())
        .tcp_port(endpoint.port)
        .user(Some(user))
        .pass(Some(password.expose_secret()))
        .prefer_socket(false)
        // Setting these avoids querying them, which saves a round trip on each reconnect.
        .max_allowed_packet(Some(16 * 1024 * 1024))
        .wait_timeout(Some(28_800))
        .into()
}

async fn wait_for(conn: &mut Conn, name: &str, set: &str, timeout: Duration) -> Result<(), LedgerError> {
    let statement = "SELECT WAIT_FOR_EXECUTED_GTID_SET(?, ?)";
    let limit = timeout.as_secs().max(1);
    let query = conn.exec_first::<Option<i64>, _, _>(statement, (set, limit));
    // The server ends this wait after `timeout`. The client's limit is for a server that is frozen.
    let action = "waiting for the first survivor's transactions";
    let answer = with_timeout(name, action, timeout.saturating_mul(2), query).await?;
    if answer.flatten() != Some(0) {
        tracing::warn!(
            survivor = name,
            seconds = limit,
            "the survivor has not caught up with the first survivor"
        );
    }
    Ok(())
}

pub(crate) async fn with_timeout<T>(
    server: &str,
    action: &'static str,
    timeout: Duration,
    work: impl Future<Output = Result<T, mysql_async::Error>>,
) -> Result<T, LedgerError> {
    match tokio::time::timeout(timeout, work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(source)) => Err(LedgerError::Server {
            server: server.to_owned(),
            action,
            source,
        }),
        Err(_) => Err(LedgerError::Deadline {
            server: server.to_owned(),
            action,
            seconds: timeout.as_secs(),
        }),
    }
}
