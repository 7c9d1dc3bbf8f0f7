//! The check that precedes every statement which can delete a relay log.
//!
//! `RESET REPLICA` deletes the relay log. So does any `CHANGE REPLICATION SOURCE TO` while both threads are stopped, even
//! one that changes nothing. A thread can stop with an error at any time, so the server runs the check in the same batch
//! as the statement. A failed check aborts the batch.

use bloodraven_gtid::GtidSet;
use bloodraven_types::sql::quoted;

/// The invalid value that makes the check fail. The server quotes it in the error.
pub(crate) const REFUSAL: &str =
    "this would delete unapplied transactions from the relay log. Run START REPLICA SQL_THREAD to apply them";

/// A statement that fails if a stopped channel has unapplied transactions other than `expendable`. These tables are
/// filled even with `performance_schema=OFF`.
pub(crate) fn check_statement(expendable: &GtidSet) -> String {
    format!(
        "SET SESSION sql_notes = IF(EXISTS (SELECT 1 FROM performance_schema.replication_connection_status r \
         JOIN performance_schema.replication_applier_status a USING (channel_name) \
         WHERE r.service_state = 'OFF' AND a.service_state = 'OFF' \
         AND NOT GTID_SUBSET(GTID_SUBTRACT(r.received_transaction_set, {}), @@GLOBAL.gtid_executed)), \
         '{REFUSAL}', IF(@@SESSION.sql_notes, 'ON', 'OFF'))",
        quoted(&expendable.to_string())
    )
}
