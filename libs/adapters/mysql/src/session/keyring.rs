//! Finds the tables that a server cannot decrypt. Unless its logs are encrypted too, such a server starts and accepts writes.

use std::time::Duration;

use bloodraven_ports::DatabaseError;
use bloodraven_types::inspection::query::{UNDECRYPTABLE_QUERY, parse_undecryptable};
use tokio::time::Instant;

use super::MysqlSession;
use crate::statement::Statement;

/// A table becomes readable when it is opened after `ALTER INSTANCE RELOAD KEYRING`.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// `ER_QUERY_TIMEOUT`.
const QUERY_TIMEOUT: u16 = 3024;

/// Spares a healthy server [`UNDECRYPTABLE_QUERY`], which examines every file. No table is read if the error log still has the
/// server's start (`MY-010116`), and no failed decryption (`MY-012226`) after it.
const SUSPECTS_QUERY: &str = "WITH start AS (SELECT MAX(logged) AS time FROM performance_schema.error_log WHERE error_code = 'MY-010116') \
     SELECT /*+ MAX_EXECUTION_TIME(1000) */ name FROM (SELECT name FROM information_schema.innodb_tablespaces_brief \
     WHERE (SELECT time IS NULL OR EXISTS (SELECT 1 FROM performance_schema.error_log WHERE error_code = 'MY-012226' AND logged >= time) FROM start) \
     AND flag & 8192 LIMIT 100) AS encrypted JOIN information_schema.files ON tablespace_name = name WHERE status IS NULL";

impl MysqlSession {
    /// Keys are looked up at startup, so a session that has found nothing does not look again.
    pub(super) async fn read_undecryptable(&mut self) -> Result<Vec<String>, DatabaseError> {
        if let Some((names, read_at)) = &self.undecryptable
            && (names.is_empty() || read_at.elapsed() < RECHECK_INTERVAL)
        {
            return Ok(names.clone());
        }
        let read = async |query: &'static str| {
            let statement = Statement::read_only(query).with_display_text("SELECT the tables that cannot be decrypted");
            self.read_text(statement, parse_undecryptable).await
        };
        let names = match read(SUSPECTS_QUERY).await {
            Ok(suspects) if suspects.is_empty() => suspects,
            Ok(_) => read(UNDECRYPTABLE_QUERY).await?,
            // A server with a very large data dictionary must still report its settings.
            Err(DatabaseError::Refused {
                code: QUERY_TIMEOUT, ..
            }) => Vec::new(),
            Err(error) => return Err(error),
        };
        self.undecryptable = Some((names.clone(), Instant::now()));
        Ok(names)
    }
}
