//! Lets replicas connect to a primary that has reached `max_connections`.
//!
//! Killing sessions does not help: a commit that waits for an acknowledgement keeps its connection slot until the wait
//! ends, and so do the commits that are queued behind it.

use std::time::Duration;

use bloodraven_ports::DatabaseError;

use super::MysqlSession;
use crate::statement::Statement;

/// Keeps a second session from saving the raised limit as the configured one.
const LIMIT_LOCK: &str = "bloodraven.connection_limit";
/// The connections that one attempt admits. Applications compete with the replicas for them.
const EXTRA_CONNECTIONS: u32 = 100;
/// The most that repeated attempts admit beyond the configured limit, which protects the server's memory.
const MAX_EXTRA_CONNECTIONS: u32 = 1_000;

impl MysqlSession {
    /// Raises and restores the limit in one batch, which the server completes even if the connection is reset. Lowering
    /// the limit closes no connection. A value that an administrator sets meanwhile is kept.
    pub(super) async fn admit_more_connections(&self, duration: Duration) -> Result<(), DatabaseError> {
        let text = format!(
            "SET SESSION sql_notes = IF(GET_LOCK('{LIMIT_LOCK}', 0), IF(@@SESSION.sql_notes, 'ON', 'OFF'), 'already raised'); \
             SET @configured = @@GLOBAL.max_connections; \
             SET @raised = CAST(LEAST(@configured + {MAX_EXTRA_CONNECTIONS}, {EXTRA_CONNECTIONS} + \
             GREATEST(@configured, (SELECT COUNT(*) FROM information_schema.processlist))) AS UNSIGNED); \
             SET GLOBAL max_connections = @raised; \
             DO SLEEP({:.3}); \
             SET GLOBAL max_connections = CAST(IF(@@GLOBAL.max_connections = @raised, @configured, @@GLOBAL.max_connections) AS UNSIGNED); \
             DO RELEASE_LOCK('{LIMIT_LOCK}')",
            duration.as_secs_f64()
        );
        let statement = Statement::detached(text).with_display_text("SET GLOBAL max_connections");
        self.run_within(statement, duration + self.statement_timeout())
            .await
            .map(drop)
    }
}
