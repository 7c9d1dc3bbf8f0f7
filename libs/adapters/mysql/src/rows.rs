//! Parses result sets: reads columns by name and converts rows to the port's types.

use std::collections::BTreeMap;
use std::str::FromStr;

use bloodraven_ports::{ApplicationSession, Channel, ServerObservation};
use bloodraven_types::ServerUuid;
use bloodraven_types::applier_error::{self, ApplierError};
use bloodraven_types::text::escape_controls;
use mysql_async::prelude::FromValue;
use mysql_async::{Row, Value};

/// The result sets of one round trip, in statement order.
pub(crate) type ResultSets = Vec<Vec<Row>>;

/// A description of why a result set cannot be parsed.
pub(crate) type RowParseError = String;

/// The query that [`parse_observation`] parses. It also stores the server's time in `@bloodraven_seen`, so that a later
/// statement in the session can check how much time has passed. MySQL 8 rounds a timestamp in `NULLIF` to a second.
pub(crate) const OBSERVATION_QUERY: &str = "SELECT @@server_uuid AS server_uuid, @@GLOBAL.read_only AS read_only, \
     @@GLOBAL.super_read_only AS super_read_only, @@GLOBAL.offline_mode AS offline_mode, \
     IS_USED_LOCK('bloodraven.clone') AS clone_session, @@GLOBAL.gtid_mode AS gtid_mode, \
     @@GLOBAL.gtid_executed AS gtid_executed; SHOW REPLICA STATUS; SELECT CHANNEL_NAME AS channel_name, \
     NULLIF(LEAST(IF(LAST_HEARTBEAT_TIMESTAMP = 0, 9e18, TIMESTAMPDIFF(MICROSECOND, LAST_HEARTBEAT_TIMESTAMP, NOW(6))), \
     IF(LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP = 0, 9e18, \
     TIMESTAMPDIFF(MICROSECOND, LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP, NOW(6)))), 9e18) DIV 1000 \
     AS heard_milliseconds FROM performance_schema.replication_connection_status; SET @bloodraven_seen = UTC_TIMESTAMP(6)";

/// The number of statements in [`OBSERVATION_QUERY`]. Each has a result set, which may be empty.
pub(crate) const OBSERVATION_RESULT_SETS: usize = 4;

/// The rows of the statement at `index`.
pub(crate) fn rows(answer: &ResultSets, index: usize) -> &[Row] {
    answer.get(index).map_or(&[][..], Vec::as_slice)
}

/// The only row of the statement at `index`.
pub(crate) fn only_row(answer: &ResultSets, index: usize) -> Result<&Row, RowParseError> {
    match answer.get(index).map(Vec::as_slice) {
        Some([row]) => Ok(row),
        Some(rows) => Err(format!(
            "statement {} returned {} rows, expected one",
            index + 1,
            rows.len()
        )),
        None => Err(format!("no result set for statement {}", index + 1)),
    }
}

/// Reads a column by name. Names are case-insensitive, as in the server.
pub(crate) fn column<T: FromValue>(row: &Row, name: &str) -> Result<T, RowParseError> {
    let index = row
        .columns_ref()
        .iter()
        .position(|column| column.name_ref().eq_ignore_ascii_case(name.as_bytes()))
        .ok_or_else(|| format!("column {name} is missing"))?;
    match row.get_opt::<T, usize>(index) {
        Some(Ok(value)) => Ok(value),
        Some(Err(error)) => Err(format!("column {name}: {error}")),
        None => Err(format!("column {name} is empty")),
    }
}

/// Reads a name or a message that a MySQL user may have chosen, for display. NULL is empty.
pub(crate) fn display_column(row: &Row, name: &str) -> Result<String, RowParseError> {
    let bytes = column::<Option<Vec<u8>>>(row, name)?.unwrap_or_default();
    Ok(escape_controls(&String::from_utf8_lossy(&bytes)))
}

/// Reads a text column and parses it as `T`.
pub(crate) fn parse_column<T: FromStr>(row: &Row, name: &str) -> Result<T, RowParseError>
where
    T::Err: std::fmt::Display,
{
    let text: String = column(row, name)?;
    text.parse()
        .map_err(|error| format!("column {name} is {text:?}: {error}"))
}

/// Parses the result of [`OBSERVATION_QUERY`].
pub(crate) fn parse_observation(answer: &ResultSets) -> Result<ServerObservation, RowParseError> {
    let row = only_row(answer, 0)?;
    let channels = answer.get(1).ok_or("no result set for SHOW REPLICA STATUS")?;
    let heard = answer.get(2).ok_or("no result set for the heartbeat query")?;
    Ok(ServerObservation {
        server_uuid: parse_column(row, "server_uuid")?,
        read_only: column(row, "read_only")?,
        super_read_only: column(row, "super_read_only")?,
        offline_mode: column(row, "offline_mode")?,
        clone_session: column(row, "clone_session")?,
        gtid_mode: parse_column(row, "gtid_mode")?,
        gtid_executed: column(row, "gtid_executed")?,
        channels: channels
            .iter()
            .map(|row| parse_channel(row, heard))
            .collect::<Result<_, _>>()?,
    })
}

/// Finds the error that has stopped an applier. `SHOW REPLICA STATUS` names no statement, and may have the error 3030 of a worker that
/// was only waiting for its turn to commit.
pub(crate) const WORKER_ERRORS_QUERY: &str = "SELECT CHANNEL_NAME AS channel_name, LAST_ERROR_NUMBER AS error_number, \
     LAST_ERROR_MESSAGE AS error_message FROM performance_schema.replication_applier_status_by_worker \
     WHERE LAST_ERROR_NUMBER NOT IN (0, 3030) ORDER BY LAST_ERROR_TIMESTAMP";

/// The first error of this channel in the result of [`WORKER_ERRORS_QUERY`], with its description.
pub(crate) fn parse_worker_error(
    answer: &ResultSets,
    channel: &str,
) -> Result<Option<(ApplierError, String)>, RowParseError> {
    for row in answer.first().into_iter().flatten() {
        if column::<String>(row, "channel_name")? == channel {
            let (number, bytes): (u64, Vec<u8>) = (column(row, "error_number")?, column(row, "error_message")?);
            let message = String::from_utf8_lossy(&bytes);
            let description = applier_error::describe(number, &message);
            return Ok(Some((ApplierError::parse(number, &message), description)));
        }
    }
    Ok(None)
}

/// Reads the state of the replication channels without using the Performance Schema.
pub(crate) const CHANNELS_QUERY: &str = "SHOW REPLICA STATUS";

/// `ER_REPLICA_RLI_INIT_REPOSITORY`: its number in the server's error log, and its number for clients.
const NO_RELAY_LOG: [u32; 2] = [13_124, 1_872];

/// If the server has exactly one channel and its applier failed to start because the current relay log is missing,
/// returns the channel's delay in seconds.
pub(crate) fn lost_relay_log(answer: &ResultSets) -> Result<Option<u64>, RowParseError> {
    let [row] = answer
        .first()
        .ok_or("no result set for SHOW REPLICA STATUS")?
        .as_slice()
    else {
        return Ok(None);
    };
    let is_lost = NO_RELAY_LOG.contains(&column(row, "Last_SQL_Errno")?);
    let delay = column::<Option<u64>>(row, "SQL_Delay")?.unwrap_or(0);
    Ok(is_lost.then_some(delay))
}

/// Whether a running applier has not yet reached the end of the received events.
pub(crate) fn is_behind(answer: &ResultSets) -> Result<bool, RowParseError> {
    for row in answer.first().ok_or("no result set for SHOW REPLICA STATUS")? {
        let text = |name: &str| column::<Option<String>>(row, name);
        let position = |name: &str| column::<Option<u64>>(row, name);
        let received = (text("Source_Log_File")?, position("Read_Source_Log_Pos")?);
        let applied = (text("Relay_Source_Log_File")?, position("Exec_Source_Log_Pos")?);
        if text("Replica_SQL_Running")?.as_deref() == Some("Yes") && received != applied {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Parses a row of `SHOW REPLICA STATUS`, adding the channel's heartbeat age from the Performance Schema.
fn parse_channel(row: &Row, heard: &[Row]) -> Result<Channel, RowParseError> {
    let name: String = column(row, "Channel_Name")?;
    let source_uuid: Option<String> = column(row, "Source_UUID")?;
    let io_running: String = column(row, "Replica_IO_Running")?;
    let sql_running: String = column(row, "Replica_SQL_Running")?;
    Ok(Channel {
        source_heard_milliseconds: heartbeat_age_ms(&name, heard)?,
        name,
        source_host: column(row, "Source_Host")?,
        source_port: column(row, "Source_Port")?,
        source_uuid: source_uuid
            .filter(|text| !text.is_empty())
            .map(|text| {
                text.parse::<ServerUuid>()
                    .map_err(|error| format!("Source_UUID is {text:?}: {error}"))
            })
            .transpose()?,
        // `Connecting` means that the receiver has never reached its source or has lost the connection.
        io_running: io_running == "Yes",
        sql_running: sql_running == "Yes",
        io_error: last_error(row, "Last_IO_Errno", "Last_IO_Error")?,
        sql_error: last_applier_error(row, "Last_SQL_Errno", "Last_SQL_Error")?,
        delay_seconds: column::<Option<u64>>(row, "SQL_Delay")?.unwrap_or(0),
        retrieved_gtid_set: column(row, "Retrieved_Gtid_Set")?,
        seconds_behind_source: column(row, "Seconds_Behind_Source")?,
    })
}

/// Returns the time since the channel last received a heartbeat or a transaction. A busy source sends no heartbeats.
fn heartbeat_age_ms(channel: &str, heard: &[Row]) -> Result<Option<u64>, RowParseError> {
    for row in heard {
        if column::<String>(row, "channel_name")? == channel {
            let milliseconds: Option<i64> = column(row, "heard_milliseconds")?;
            return Ok(milliseconds.map(|age| u64::try_from(age).unwrap_or(0)));
        }
    }
    Ok(None)
}

/// An applier's error with its number, and without the application's data.
fn last_applier_error(row: &Row, number: &str, message: &str) -> Result<Option<String>, RowParseError> {
    let (number, message) = (column(row, number)?, display_column(row, message)?);
    Ok((number != 0).then(|| applier_error::describe(number, &message)))
}

/// An error with its number, such as `2003: Error connecting to source ...`.
fn last_error(row: &Row, number: &str, message: &str) -> Result<Option<String>, RowParseError> {
    let number: u64 = column(row, number)?;
    let message = display_column(row, message)?;
    Ok((number != 0).then(|| format!("{number}: {message}")))
}

/// Parses a process list row with the column names used by the query in [`crate::session`].
pub(crate) fn parse_application_session(row: &Row) -> Result<ApplicationSession, RowParseError> {
    Ok(ApplicationSession {
        id: column(row, "id")?,
        user: display_column(row, "user")?,
        host: display_column(row, "host")?,
        seconds: seconds(row, "time")?,
    })
}

/// Reads how long a session has been in its state. The value is negative if the server's clock was set back.
pub(crate) fn seconds(row: &Row, name: &str) -> Result<u64, RowParseError> {
    let seconds: Option<i64> = column(row, name)?;
    Ok(seconds.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(0))
}

pub(crate) fn row_to_text(row: Row) -> BTreeMap<String, Option<String>> {
    let columns = row.columns();
    let values = row.unwrap_raw();
    let names = columns.iter().map(|column| column.name_str().to_ascii_lowercase());
    names
        .zip(values.into_iter().map(|value| value.and_then(text)))
        .collect()
}

/// The text protocol returns every value except NULL as bytes.
pub(crate) fn text(value: Value) -> Option<String> {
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
