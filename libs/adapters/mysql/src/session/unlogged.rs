//! Finds sessions that may have written without binary logging, in the Performance Schema's statement digests.

use bloodraven_ports::DatabaseError;
use bloodraven_types::Timestamp;

use super::MysqlSession;
use crate::rows::{column, only_row};
use crate::statement::Statement;

/// A digest has no user, so Bloodraven's own statements are recognized by their text. The sidecar's is distinctive. The one that
/// prepares a server is not, and is excused only if the statements that it accompanies have run too.
const QUERY: &str = "SELECT DATE_FORMAT('1970-01-01' + INTERVAL FLOOR(UNIX_TIMESTAMP(MAX(last_seen))) SECOND, '%Y-%m-%dT%TZ') AS time \
     FROM performance_schema.events_statements_summary_by_digest WHERE count_star > sum_errors AND digest_text LIKE 'SET %' \
     AND digest_text REGEXP '^SET .*`sql_log_bin` :?=' \
     AND digest_text NOT REGEXP '^SET SESSION `sql_log_bin` = [?] , (SESSION `lock_wait_timeout`|`sql_mode` = [?] , `sql_require)' \
     AND (schema_name IS NULL AND digest_text REGEXP '^SET SESSION `sql_log_bin` = [?][ ;]*$' AND last_seen - INTERVAL 1 MINUTE < (\
     SELECT MAX(last_seen) FROM performance_schema.events_statements_summary_by_digest \
     WHERE digest_text REGEXP '^(GRANT|INSTALL|(CREATE|ALTER) (SYSTEM_)?USER|CREATE .*`bloodraven`)')) IS NOT TRUE";

impl MysqlSession {
    pub(super) async fn read_last_unlogged_session(&self) -> Result<Option<Timestamp>, DatabaseError> {
        let statement = Statement::read_only(QUERY).with_display_text("SELECT the statements that set sql_log_bin");
        self.read(statement, self.statement_timeout(), |answer| {
            let text: Option<String> = column(only_row(answer, 0)?, "time")?;
            text.map(|text| text.parse().map_err(|_| format!("{text:?} is not a time")))
                .transpose()
        })
        .await
    }
}
