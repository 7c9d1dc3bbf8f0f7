//! Initial setup of any MySQL server that `root` can reach over a Unix socket. Accounts and the application schema are
//! created on each server without binary logging. The other sites then replicate from the first, which is the only one
//! made writable.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, IoError, Opts, OptsBuilder, Row};

use crate::error::LabError;
use crate::process::POLL_INTERVAL;
use crate::state::{Account, Credentials};
use crate::wait::Wait;

/// Time allowed for a replica's receiver and applier threads to start.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a login is repeated while the server keeps closing it. A drain kills such sessions in every pass.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(20);
/// Global privileges of the controllers' account. None of them reads or writes application data.
const CONTROLLER_PRIVILEGES: &str = "REPLICATION SLAVE, REPLICATION CLIENT, PROCESS, RELOAD, SYSTEM_VARIABLES_ADMIN, \
     SESSION_VARIABLES_ADMIN, CONNECTION_ADMIN, REPLICATION_SLAVE_ADMIN, SERVICE_CONNECTION_ADMIN, XA_RECOVER_ADMIN, EVENT, CLONE_ADMIN, SHOW VIEW";
/// Global privileges of the replication account, which inherently reads all data. Cloning needs `BACKUP_ADMIN`.
const REPLICATION_PRIVILEGES: &str = "REPLICATION SLAVE, BACKUP_ADMIN";
/// Global privileges of the sidecar's account. It can fence the server and list its replicas, and can read only the data
/// it writes for the guard.
const FENCE_PRIVILEGES: &str = "SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN, PROCESS";
/// The MySQL event that fences the server when no sidecar does.
const GUARD_SQL: &str = include_str!("../../../../../bins/sidecar/guard.sql");
/// Schema for the controllers' own objects, such as the guard event.
const CONTROLLER_SCHEMA: &str = "bloodraven";

/// Opens a `root` session over the server's Unix socket.
pub(crate) async fn connect_root(site: &str, socket: &Path) -> Result<Conn, LabError> {
    let opts: Opts = OptsBuilder::default()
        .user(Some("root"))
        .socket(Some(socket.display().to_string()))
        .into();
    let connected = connect(&opts).await;
    connected.map_err(|source| LabError::mysql(site, "connecting over the Unix socket", source))
}

/// Opens a session, and tries again if a drain or a fence kills it during the login.
///
/// # Errors
/// The error of the last attempt.
pub async fn connect(opts: &Opts) -> Result<Conn, mysql_async::Error> {
    let wait = Wait::new("a connection", RECONNECT_TIMEOUT).every(RECONNECT_INTERVAL);
    let mut connected = Conn::new(opts.clone()).await;
    while connected.as_ref().is_err_and(is_connection_closed) && wait.retry().await.is_ok() {
        connected = Conn::new(opts.clone()).await;
    }
    connected
}

/// Whether the server accepted the connection and then closed it. Fencing with `offline_mode` kills sessions that have
/// not yet authenticated as `root`.
fn is_connection_closed(error: &mysql_async::Error) -> bool {
    match error {
        mysql_async::Error::Io(IoError::Io(error)) => matches!(
            error.kind(),
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof
        ),
        mysql_async::Error::Driver(error) => matches!(error, DriverError::ConnectionClosed),
        mysql_async::Error::Io(IoError::Tls(_))
        | mysql_async::Error::Other(_)
        | mysql_async::Error::Server(_)
        | mysql_async::Error::Url(_) => false,
    }
}

/// Client options for an account over TCP.
pub(crate) fn tcp_opts(address: std::net::SocketAddr, account: &Account, schema: Option<&str>) -> Opts {
    OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port())
        .user(Some(&account.user))
        .pass(Some(&account.password))
        .db_name(schema)
        .prefer_socket(Some(false))
        .into()
}

/// A MySQL server that `root` can reach over a Unix socket.
#[derive(Clone, Copy, Debug)]
pub struct LocalServer<'a> {
    /// The site's name, for messages.
    pub site: &'a str,
    /// The server's Unix socket, where `root` needs no password.
    pub socket: &'a Path,
}

/// Connection parameters of a replication source.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// Host name or address.
    pub host: &'a str,
    /// Client port.
    pub port: u16,
    /// The replication account.
    pub account: &'a Account,
}

impl LocalServer<'_> {
    /// Opens a `root` session.
    ///
    /// # Errors
    /// `MySql` if the connection fails.
    pub async fn connect(&self) -> Result<Conn, LabError> {
        connect_root(self.site, self.socket).await
    }

    /// Creates the accounts, the schemas and, if `guarded`, the guard, and leaves the server read-only. Use this only
    /// on servers without data: it empties the binary log and `gtid_executed`, so that no server has errant
    /// transactions. It is safe to call again after an interruption.
    ///
    /// # Errors
    /// `MySql` if a statement fails.
    pub async fn create_accounts(&self, credentials: &Credentials, guarded: bool) -> Result<(), LabError> {
        let mut conn = self.connect().await?;
        let reset = if conn.server_version() < (8, 2, 0) {
            "RESET MASTER"
        } else {
            "RESET BINARY LOGS AND GTIDS"
        };
        let mut statements = Vec::new();
        if guarded {
            // Without the lock, the guard would fence the server during setup.
            statements.push("DO GET_LOCK('bloodraven.lease', 0)".to_owned());
        }
        statements.extend(["SET SESSION sql_log_bin = 0", "SET GLOBAL read_only = OFF"].map(str::to_owned));
        statements.extend(account_statements(credentials));
        if guarded {
            statements.extend(guard_statements());
        }
        statements.extend(["SET GLOBAL super_read_only = ON", reset].map(str::to_owned));
        for statement in statements {
            self.execute(&mut conn, &statement).await?;
        }
        disconnect(conn).await;
        Ok(())
    }

    /// Creates a remote `root` account without binary logging, as the official image does for `MYSQL_ROOT_PASSWORD`.
    pub(crate) async fn create_remote_root(&self, credentials: &Credentials) -> Result<(), LabError> {
        let mut conn = self.connect().await?;
        let create = format!(
            "CREATE USER 'root'@'%' IDENTIFIED BY '{}'",
            credentials.bloodraven.password
        );
        for statement in [
            "SET SESSION sql_log_bin = 0",
            &create,
            "GRANT ALL ON *.* TO 'root'@'%' WITH GRANT OPTION",
        ] {
            self.execute(&mut conn, statement).await?;
        }
        disconnect(conn).await;
        Ok(())
    }

    /// Starts replication from `source` and waits for the receiver and applier threads. Returns `false` on timeout.
    ///
    /// # Errors
    /// `MySql` if a statement fails.
    pub async fn replicate(&self, source: &Source<'_>) -> Result<bool, LabError> {
        let mut conn = self.connect().await?;
        let change = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = '{}', SOURCE_PASSWORD = '{}', \
             SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400, \
             SOURCE_HEARTBEAT_PERIOD = 0.1",
            source.host, source.port, source.account.user, source.account.password
        );
        self.execute(&mut conn, &change).await?;
        self.execute(&mut conn, "START REPLICA").await?;
        let started = Instant::now();
        while started.elapsed() < REPLICATION_TIMEOUT {
            let status: Option<Row> = conn
                .query_first("SHOW REPLICA STATUS")
                .await
                .map_err(|source| LabError::mysql(self.site, "SHOW REPLICA STATUS", source))?;
            let runs = |column: &str| {
                status
                    .as_ref()
                    .and_then(|row| row.get_opt::<String, _>(column))
                    .is_some_and(|value| value.is_ok_and(|text| text == "Yes"))
            };
            if runs("Replica_IO_Running") && runs("Replica_SQL_Running") {
                disconnect(conn).await;
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Makes the server writable.
    ///
    /// # Errors
    /// `MySql` if the statement fails.
    pub async fn make_writable(&self) -> Result<(), LabError> {
        let mut conn = self.connect().await?;
        // Before 8.0.28, only clearing `super_read_only` explicitly restarts the event scheduler.
        self.execute(&mut conn, "SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF")
            .await?;
        disconnect(conn).await;
        Ok(())
    }

    /// Executes one statement.
    ///
    /// # Errors
    /// `MySql`, with the statement's first words, if the statement fails.
    pub async fn execute(&self, conn: &mut Conn, statement: &str) -> Result<(), LabError> {
        conn.query_drop(statement).await.map_err(|source| {
            let words: Vec<&str> = statement.split_whitespace().take(3).collect();
            // Report only the first words, because the rest may contain a password.
            LabError::mysql(self.site, words.join(" "), source)
        })
    }
}

/// An init file that creates the accounts, the schemas and, if `guarded`, the guard.
pub(crate) fn init_file(credentials: &Credentials, guarded: bool) -> String {
    let accounts = account_statements(credentials).join(";\n");
    let guard = if guarded { GUARD_SQL } else { "" };
    format!("SET SESSION sql_log_bin = 0;\n{accounts};\n{guard}")
}

/// The statements that create all accounts and schemas.
fn account_statements(credentials: &Credentials) -> Vec<String> {
    let accounts = [
        &credentials.bloodraven,
        &credentials.replication,
        &credentials.app,
        &credentials.fence,
        &credentials.proxy,
    ];
    let mut statements: Vec<String> = accounts
        .iter()
        .map(|account| {
            let (user, password) = (&account.user, &account.password);
            format!("CREATE USER IF NOT EXISTS '{user}'@'%' IDENTIFIED BY '{password}'")
        })
        .collect();
    let controller = &credentials.bloodraven.user;
    statements.extend([
        "CREATE DATABASE IF NOT EXISTS app".to_owned(),
        format!("CREATE DATABASE IF NOT EXISTS {CONTROLLER_SCHEMA}"),
        format!("GRANT {CONTROLLER_PRIVILEGES} ON *.* TO '{controller}'@'%'"),
        // The server chooses the name, because an init file is written before its version is known.
        "SET @privilege = IF(@@version LIKE '8.0.%', 'SET_USER_ID', 'SET_ANY_DEFINER, TRANSACTION_GTID_TAG')"
            .to_owned(),
        format!("SET @statement = CONCAT('GRANT ', @privilege, ' ON *.* TO `{controller}`@`%`')"),
        "PREPARE grant_definer FROM @statement".to_owned(),
        "EXECUTE grant_definer".to_owned(),
        format!("GRANT SELECT ON performance_schema.* TO '{controller}'@'%'"),
        "CREATE ROLE IF NOT EXISTS bloodraven_kill".to_owned(),
        "GRANT CONNECTION_ADMIN, SYSTEM_USER ON *.* TO bloodraven_kill".to_owned(),
        format!("GRANT bloodraven_kill TO '{controller}'@'%'"),
        "CREATE ROLE IF NOT EXISTS bloodraven_session".to_owned(),
        format!("GRANT bloodraven_session TO '{controller}'@'%'"),
        format!("SET DEFAULT ROLE bloodraven_session TO '{controller}'@'%'"),
        format!("GRANT EVENT ON {CONTROLLER_SCHEMA}.* TO '{controller}'@'%'"),
        format!(
            "GRANT {REPLICATION_PRIVILEGES} ON *.* TO '{}'@'%'",
            credentials.replication.user
        ),
        // For backups and restores.
        format!(
            "GRANT SELECT, LOCK TABLES ON *.* TO '{}'@'%'",
            credentials.replication.user
        ),
        format!(
            r"GRANT CREATE, INSERT, UPDATE, ALTER, DROP ON `restored\_%`.* TO '{}'@'%'",
            credentials.replication.user
        ),
        format!(
            "GRANT PROCESS, SHOW_ROUTINE, TRIGGER ON *.* TO '{}'@'%'",
            credentials.proxy.user
        ),
        format!(
            "GRANT SELECT ON performance_schema.* TO '{}'@'%'",
            credentials.proxy.user
        ),
        format!("GRANT SELECT, SHOW VIEW ON app.* TO '{}'@'%'", credentials.proxy.user),
        format!("GRANT ALL ON app.* TO '{}'@'%'", credentials.app.user),
        format!("GRANT {FENCE_PRIVILEGES} ON *.* TO '{}'@'%'", credentials.fence.user),
        format!(
            "GRANT SELECT, INSERT, UPDATE ON {CONTROLLER_SCHEMA}.* TO '{}'@'%'",
            credentials.fence.user
        ),
    ]);
    statements
}

/// Splits `guard.sql` into statements, as the `mysql` client would.
fn guard_statements() -> Vec<String> {
    let (plain, event) = GUARD_SQL.split_once("DELIMITER $$").unwrap_or((GUARD_SQL, ""));
    let is_statement = |text: &&str| text.lines().any(|line| !line.is_empty() && !line.starts_with("--"));
    let event = event.split_once("$$").map_or(event, |(event, _)| event);
    let statements = plain.split(";\n").chain([event]).filter(is_statement);
    statements.map(str::to_owned).collect()
}

async fn disconnect(conn: Conn) {
    // The session ends with the connection, so a disconnect error is harmless.
    let _ = conn.disconnect().await;
}

#[cfg(test)]
mod tests {
    use super::guard_statements;

    /// `guard.sql` is split into statements without splitting the event body.
    #[test]
    fn the_guards_statements() {
        let statements = guard_statements();
        let (event, others) = statements.split_last().unwrap();
        assert!(
            event.contains("CREATE DEFINER") && event.trim_end().ends_with("END"),
            "{event}"
        );
        assert_eq!(others.len(), 7, "{others:#?}");
    }
}
