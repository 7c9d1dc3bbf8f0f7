//! Queries for the pre-checks of a planned failover, and parsers for their results (X-PRE-01).

use std::time::Duration;

use bloodraven_types::observation::{EventStatus, OpenTransaction, ScheduledEvent, ServerExamination};
use mysql_async::Row;

use crate::blockers::{self, LOCKS_QUERY, STATEMENTS_QUERY};
use crate::rows::{ResultSets, RowParseError, column, display_column, only_row, rows, seconds};
use crate::semi_sync;

/// A write statement or a lock counts as a blocker once it has lasted this long.
const MIN_BLOCKER_AGE: Duration = Duration::from_secs(1);

/// The number of result sets that [`blockers::blockers`] reads.
const BLOCKER_RESULT_SETS: usize = 2;

const SERVER_QUERY: &str = "SELECT @@GLOBAL.gtid_purged AS gtid_purged, @@GLOBAL.log_bin AS log_bin, \
     @@GLOBAL.log_replica_updates AS log_replica_updates, @@GLOBAL.event_scheduler = 'ON' AS event_scheduler, \
     EXISTS (SELECT 1 FROM performance_schema.setup_instruments \
     WHERE name = 'wait/lock/metadata/sql/mdl' AND enabled = 'YES') AS sees_locks";

/// Lists open transactions. A transaction without a session is prepared, and is listed by `XA RECOVER` instead.
const TRANSACTIONS_QUERY: &str = "SELECT t.trx_mysql_thread_id AS id, p.user AS user, p.command AS command, \
     GREATEST(TIMESTAMPDIFF(SECOND, t.trx_started, NOW()), 0) AS time, t.trx_rows_modified AS rows_modified \
     FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id \
     WHERE t.trx_mysql_thread_id <> CONNECTION_ID() AND p.user NOT IN ('system user', 'event_scheduler') \
     ORDER BY t.trx_started, t.trx_mysql_thread_id";

/// Lists scheduled events, except the guard's: every server has its own guard, so a failover does not need to enable it
/// on the new primary.
pub(crate) const EVENTS_QUERY: &str = "SELECT event_schema AS event_schema, event_name AS event_name, definer AS definer, \
     status AS status FROM information_schema.events WHERE event_schema <> 'bloodraven' ORDER BY event_schema, event_name";

/// Indexes of the result sets that follow those of the blockers.
const SERVER_INDEX: usize = BLOCKER_RESULT_SETS;
const TRANSACTIONS_INDEX: usize = SERVER_INDEX + 1;
const EVENTS_INDEX: usize = TRANSACTIONS_INDEX + 1;
const VARIABLES_INDEX: usize = EVENTS_INDEX + 1;
const STATUS_INDEX: usize = VARIABLES_INDEX + 1;
const GRANTS_INDEX: usize = STATUS_INDEX + 1;
const UPTIME_INDEX: usize = GRANTS_INDEX + 1;

/// Builds the query for everything except prepared transactions, which the account may lack the privilege to list.
pub(crate) fn statement() -> String {
    let semi_sync = semi_sync::STATE_QUERY;
    format!(
        "{STATEMENTS_QUERY}; {LOCKS_QUERY}; {SERVER_QUERY}; {TRANSACTIONS_QUERY}; {EVENTS_QUERY}; {semi_sync}; SHOW GRANTS; SHOW GLOBAL STATUS LIKE 'Uptime'"
    )
}

/// Lists prepared transactions. `CONVERT XID` is needed because an XID can contain arbitrary bytes.
pub(crate) const PREPARED_XA_QUERY: &str = "XA RECOVER CONVERT XID";

/// Parses the result of [`statement`]. `prepared` is the parsed result of [`PREPARED_XA_QUERY`].
pub(crate) fn parse_examination(
    answer: &ResultSets,
    prepared: Option<Vec<String>>,
) -> Result<ServerExamination, RowParseError> {
    let server = only_row(answer, SERVER_INDEX)?;
    Ok(ServerExamination {
        blockers: blockers::blockers(answer, MIN_BLOCKER_AGE)?,
        sees_locks: column(server, "sees_locks")?,
        transactions: rows(answer, TRANSACTIONS_INDEX)
            .iter()
            .map(parse_transaction)
            .collect::<Result<_, _>>()?,
        prepared,
        semi_sync: semi_sync::parse_state(answer.get(VARIABLES_INDEX), answer.get(STATUS_INDEX))?.source,
        gtid_purged: column(server, "gtid_purged")?,
        log_bin: column(server, "log_bin")?,
        log_replica_updates: column(server, "log_replica_updates")?,
        event_scheduler: column(server, "event_scheduler")?,
        events: rows(answer, EVENTS_INDEX)
            .iter()
            .map(parse_event)
            .collect::<Result<_, _>>()?,
        grants: rows(answer, GRANTS_INDEX)
            .iter()
            .map(parse_grant)
            .collect::<Result<_, _>>()?,
        uptime_seconds: column(only_row(answer, UPTIME_INDEX)?, "Value")?,
    })
}

pub(crate) fn parse_prepared_xids(answer: &ResultSets) -> Result<Vec<String>, RowParseError> {
    let id = |row: &Row| column::<String>(row, "data").map(|data| decode_xid(&data));
    rows(answer, 0).iter().map(id).collect()
}

/// Builds an `XA ROLLBACK` statement for each transaction in the result of [`PREPARED_XA_QUERY`].
pub(crate) fn rollback_statements(answer: &ResultSets) -> Result<Vec<String>, RowParseError> {
    let roll_back = |row: &Row| {
        let (format, length): (u64, usize) = (column(row, "formatID")?, column(row, "gtrid_length")?);
        let data: String = column(row, "data")?;
        let digits = data.strip_prefix("0x").unwrap_or(&data);
        let (global, branch) = digits.split_at_checked(length * 2).unwrap_or((digits, ""));
        Ok(format!("XA ROLLBACK X'{global}', X'{branch}', {format}"))
    };
    rows(answer, 0).iter().map(roll_back).collect()
}

/// Decodes an XID such as `0x6F726465722D39` to `order-9`. An XID that is not printable ASCII stays in hexadecimal.
fn decode_xid(data: &str) -> String {
    let digits = data.strip_prefix("0x").unwrap_or_default();
    let bytes: Option<Vec<u8>> = digits
        .as_bytes()
        .chunks(2)
        .map(|pair| {
            std::str::from_utf8(pair)
                .ok()
                .and_then(|pair| u8::from_str_radix(pair, 16).ok())
        })
        .collect();
    bytes
        .filter(|bytes| !bytes.is_empty() && bytes.iter().all(u8::is_ascii_graphic))
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .unwrap_or_else(|| data.to_owned())
}

fn parse_transaction(row: &Row) -> Result<OpenTransaction, RowParseError> {
    let command: Option<String> = column(row, "command")?;
    Ok(OpenTransaction {
        session: column(row, "id")?,
        user: display_column(row, "user")?,
        seconds: seconds(row, "time")?,
        rows_modified: column(row, "rows_modified")?,
        idle: command.as_deref() == Some("Sleep"),
    })
}

/// Parses the result of [`EVENTS_QUERY`] when sent on its own.
pub(crate) fn parse_events(answer: &ResultSets) -> Result<Vec<ScheduledEvent>, RowParseError> {
    rows(answer, 0).iter().map(parse_event).collect()
}

fn parse_event(row: &Row) -> Result<ScheduledEvent, RowParseError> {
    let status: String = column(row, "status")?;
    Ok(ScheduledEvent {
        schema: column(row, "event_schema")?,
        name: column(row, "event_name")?,
        definer: column(row, "definer")?,
        status: match status.as_str() {
            "ENABLED" => EventStatus::Enabled,
            "DISABLED" => EventStatus::Disabled,
            // `SLAVESIDE_DISABLED` until 8.3.
            "REPLICA_SIDE_DISABLED" | "SLAVESIDE_DISABLED" => EventStatus::DisabledOnReplica,
            other => return Err(format!("unknown event status {other:?}")),
        },
    })
}

pub(crate) fn parse_grant(row: &Row) -> Result<String, RowParseError> {
    match row.get_opt::<String, usize>(0) {
        Some(Ok(line)) => Ok(line),
        Some(Err(error)) => Err(format!("invalid SHOW GRANTS row: {error}")),
        None => Err("empty SHOW GRANTS row".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A printable XID is shown as the application wrote it, any other in hexadecimal. report: B25
    #[test]
    fn ids_of_prepared_transactions_are_readable() {
        for (data, shown) in [
            ("0x6F726465722D39", "order-9"),
            ("0x00FF", "0x00FF"),
            ("0x6F7", "0x6F7"),
            ("", ""),
        ] {
            assert_eq!(decode_xid(data), shown);
        }
    }
}
