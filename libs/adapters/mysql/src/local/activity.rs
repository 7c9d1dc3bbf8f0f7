//! Reads how busy the local server is, for the sidecar's metrics.

use bloodraven_ports::LocalError;

use super::LocalServer;
use crate::rows::{RowParseError, column, only_row, parse_column, rows};

/// InnoDB reports its times in the system's time zone. A wait for a row lock is only in its table, and other lock waits only in the process list.
const QUERY: &str = "SET SESSION time_zone = 'SYSTEM'; \
    SELECT @@GLOBAL.max_connections AS max_connections, COUNT(*) AS lock_waits, IFNULL(MAX(seconds), 0) AS longest_lock_wait, \
      (SELECT IFNULL(MAX(TIMESTAMPDIFF(SECOND, trx_started, NOW())), 0) FROM information_schema.innodb_trx) AS oldest_transaction \
    FROM (SELECT TIMESTAMPDIFF(SECOND, trx_wait_started, NOW()) AS seconds FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT' \
      UNION ALL SELECT time FROM information_schema.processlist WHERE state LIKE 'Waiting for % lock') AS waits; \
    SHOW GLOBAL STATUS WHERE variable_name IN ('Threads_connected', 'Threads_running', 'Questions', 'Slow_queries', 'Innodb_rows_read', \
      'Innodb_buffer_pool_reads')";

/// One reading of a server's load. The counters begin at its start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Activity {
    /// `Threads_connected`.
    pub connections: f64,
    /// `max_connections`.
    pub max_connections: f64,
    /// `Threads_running`.
    pub running: f64,
    /// The sessions that wait for a row, table, metadata or backup lock.
    pub lock_waits: f64,
    /// The longest of those waits, in seconds.
    pub longest_lock_wait: f64,
    /// The age of the oldest open transaction, in seconds.
    pub oldest_transaction: f64,
    /// `Questions`.
    pub statements: f64,
    /// `Slow_queries`.
    pub slow_statements: f64,
    /// `Innodb_rows_read`.
    pub rows_read: f64,
    /// `Innodb_buffer_pool_reads`.
    pub pages_read_from_disk: f64,
}

impl LocalServer {
    /// Reads the server's load.
    ///
    /// # Errors
    /// When the server is unreachable, or the account lacks `PROCESS`.
    pub async fn read_activity(&self) -> Result<Activity, LocalError> {
        let answer = self
            .run(&self.activity, QUERY, "SHOW GLOBAL STATUS", self.options.fence_timeout)
            .await?;
        let status = |name: &str| {
            let mut all = rows(&answer, 2).iter();
            let row = all.find(|row| column::<String>(row, "Variable_name").is_ok_and(|found| found == name));
            row.map_or(Ok(f64::NAN), |row| parse_column(row, "Value"))
        };
        let read = || -> Result<Activity, RowParseError> {
            let row = only_row(&answer, 1)?;
            Ok(Activity {
                connections: status("Threads_connected")?,
                max_connections: parse_column(row, "max_connections")?,
                running: status("Threads_running")?,
                lock_waits: parse_column(row, "lock_waits")?,
                longest_lock_wait: parse_column(row, "longest_lock_wait")?,
                oldest_transaction: parse_column(row, "oldest_transaction")?,
                statements: status("Questions")?,
                slow_statements: status("Slow_queries")?,
                rows_read: status("Innodb_rows_read")?,
                pages_read_from_disk: status("Innodb_buffer_pool_reads")?,
            })
        };
        read().map_err(LocalError::Unresponsive)
    }
}
