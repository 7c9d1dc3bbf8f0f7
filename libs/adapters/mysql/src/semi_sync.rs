//! Semi-sync replication: the variables to set and read, and a fence that does not wait for acknowledgements.
//!
//! Observed on MySQL 9.7: a client that is killed or disconnected by `offline_mode` gets an error immediately, while
//! its commit keeps waiting. `rpl_semi_sync_source_enabled=OFF` releases waiting commits immediately, although the
//! statement itself takes up to a second. A client that is still connected would then see its unacknowledged commit
//! succeed, so clients are always disconnected first.
//!
//! The `semisync_source` and `semisync_replica` plugins were added in 8.0.26. A server may still load the old
//! `semisync_master` and `semisync_slave` plugins, which also ship with 8.4 and accept only the old variable names.

use bloodraven_ports::LocalSemiSync;
use bloodraven_types::Timestamp;
use bloodraven_types::group::MemberServer;
use bloodraven_types::observation::{SemiSync, SemiSyncReplica, SemiSyncSource};
use mysql_async::Row;

use crate::rows::{ResultSets, RowParseError, column, only_row};

/// Reads the variables and status of both the source and the replica side.
pub(crate) const STATE_QUERY: &str =
    "SHOW GLOBAL VARIABLES LIKE 'rpl\\_semi\\_sync\\_%'; SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%'";

/// Reads the server's identity and start time. The server computes `Uptime` from the statement's own timestamp, so the result is
/// the same in every read, whatever happens to the clock. The table is populated even if the Performance Schema is off.
pub(crate) const SERVER_QUERY: &str = "SELECT @@GLOBAL.server_uuid AS server_uuid, \
     CAST(UNIX_TIMESTAMP() AS SIGNED) - CAST(VARIABLE_VALUE AS SIGNED) AS start_time \
     FROM performance_schema.global_status WHERE VARIABLE_NAME = 'Uptime'";

/// The largest timeout that the server accepts, in milliseconds, so that a commit never completes unacknowledged.
const MAX_TIMEOUT_MS: &str = "18446744073709551615";

/// The timeout that a controller leaves behind when it turns semi-sync off. It tells the sidecar, whose copy of the group may be
/// out of date, that this was intended.
const TURNED_OFF_TIMEOUT_MS: &str = "18446744073709551614";

/// A single statement, so that the server executes all of it even if the client disappears.
pub(crate) const FENCE: &str = "SET GLOBAL offline_mode = ON, GLOBAL rpl_semi_sync_source_enabled = OFF, \
     GLOBAL super_read_only = ON, GLOBAL offline_mode = OFF";

/// Builds the statement that makes each commit wait for `wait_count` acknowledgements.
pub(crate) fn enable_source_statement(wait_count: u32) -> String {
    format!(
        "SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC, GLOBAL rpl_semi_sync_source_timeout = {MAX_TIMEOUT_MS}, \
         GLOBAL rpl_semi_sync_source_wait_no_replica = ON, GLOBAL rpl_semi_sync_source_wait_for_replica_count = {wait_count}, \
         GLOBAL rpl_semi_sync_source_enabled = ON"
    )
}

/// Builds the statement with which a controller turns the source side on or off. A timeout that a user has set stays.
pub(crate) fn switch_source_statement(enabled: bool) -> String {
    let (value, from, to) = match enabled {
        true => ("ON", TURNED_OFF_TIMEOUT_MS, MAX_TIMEOUT_MS),
        false => ("OFF", MAX_TIMEOUT_MS, TURNED_OFF_TIMEOUT_MS),
    };
    format!(
        "SET GLOBAL rpl_semi_sync_source_timeout = IF({TIMEOUT} = {from}, {to}, {TIMEOUT}), \
         GLOBAL rpl_semi_sync_source_enabled = {value}"
    )
}

const TIMEOUT: &str = "@@GLOBAL.rpl_semi_sync_source_timeout";
const ENABLED: &str = "@@GLOBAL.rpl_semi_sync_source_enabled";
const WAIT_COUNT: &str = "@@GLOBAL.rpl_semi_sync_source_wait_for_replica_count";

/// The condition under which the sidecar leaves the settings alone.
fn is_exempt() -> String {
    format!("(@@GLOBAL.offline_mode = 1 OR @@GLOBAL.read_only = 1 OR {TIMEOUT} = {TURNED_OFF_TIMEOUT_MS})")
}

/// Builds the sidecar's query. It runs four times a second, so it avoids `SHOW VARIABLES`, which reads every variable.
pub(crate) fn local_query(with_status: bool) -> String {
    let status = match with_status {
        true => "; SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%'",
        false => "",
    };
    format!(
        "SELECT {} AS is_exempt, {ENABLED} AS is_enabled, {WAIT_COUNT} AS wait_count, {TIMEOUT} = {MAX_TIMEOUT_MS} \
         AND @@GLOBAL.rpl_semi_sync_source_wait_no_replica AND @@GLOBAL.rpl_semi_sync_source_wait_point = 'AFTER_SYNC' AS is_lossless{status}",
        is_exempt()
    )
}

/// Parses the result of [`local_query`].
pub(crate) fn parse_local(answer: &ResultSets) -> Result<Option<LocalSemiSync>, RowParseError> {
    let (row, status) = (only_row(answer, 0)?, answer.get(1));
    let is_enabled: bool = column(row, "is_enabled")?;
    let status_of = |name| status.map(|rows| value(rows, name)).transpose();
    let found = LocalSemiSync {
        is_lossless: is_enabled && column(row, "is_lossless")?,
        wait_count: column(row, "wait_count")?,
        has_fallen_back: status_of("Rpl_semi_sync_source_status")?
            .map(|status| is_enabled && status.as_deref() == Some("OFF")),
        waiting_commits: status_of("Rpl_semi_sync_source_wait_sessions")?
            .map(number)
            .transpose()?,
    };
    Ok((!column::<bool>(row, "is_exempt")?).then_some(found))
}

/// Builds the sidecar's repair. The server evaluates the condition again, since a fence or a controller may have come first.
/// A fallback otherwise lasts until a replica has caught up, which never happens in a partition.
pub(crate) fn restore_statement(wait_count: u32, has_fallen_back: bool) -> String {
    let is_exempt = is_exempt();
    let turn_off = match has_fallen_back {
        true => format!("SET GLOBAL rpl_semi_sync_source_enabled = {ENABLED} AND {is_exempt}; "),
        false => String::new(),
    };
    format!(
        "{turn_off}SET GLOBAL rpl_semi_sync_source_timeout = IF({TIMEOUT} = {TURNED_OFF_TIMEOUT_MS}, {TIMEOUT}, {MAX_TIMEOUT_MS}), \
         GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC, GLOBAL rpl_semi_sync_source_wait_no_replica = ON, \
         GLOBAL rpl_semi_sync_source_wait_for_replica_count = CAST(GREATEST({WAIT_COUNT}, {wait_count}) AS UNSIGNED), \
         GLOBAL rpl_semi_sync_source_enabled = {ENABLED} OR NOT {is_exempt}"
    )
}

/// Replaces variable names in `text` with those of the old plugins, such as
/// `rpl_semi_sync_master_wait_for_slave_count`.
pub(crate) fn with_legacy_names(text: &str) -> String {
    let words = text.split_inclusive(|character: char| !(character.is_ascii_alphanumeric() || character == '_'));
    words
        .map(|word| {
            if word.to_ascii_lowercase().starts_with("rpl_semi_sync_") {
                word.replace("source", "master").replace("replica", "slave")
            } else {
                word.to_owned()
            }
        })
        .collect()
}

/// Parses the two result sets of [`STATE_QUERY`]. A side whose plugin is not loaded has no variables and yields `None`.
pub(crate) fn parse_state(variables: Option<&Vec<Row>>, status: Option<&Vec<Row>>) -> Result<SemiSync, RowParseError> {
    let variables = variables.map_or(&[][..], Vec::as_slice);
    let status = status.map_or(&[][..], Vec::as_slice);
    let is_on = |rows, name| Ok::<_, RowParseError>(value(rows, name)?.as_deref() == Some("ON"));
    let source = match value(variables, "rpl_semi_sync_source_enabled")? {
        None => None,
        Some(enabled) => Some(SemiSyncSource {
            enabled: enabled == "ON",
            active: is_on(status, "Rpl_semi_sync_source_status")?,
            lossless: is_on(variables, "rpl_semi_sync_source_wait_no_replica")?
                && value(variables, "rpl_semi_sync_source_timeout")?.as_deref() == Some(MAX_TIMEOUT_MS)
                && value(variables, "rpl_semi_sync_source_wait_point")?.as_deref() == Some("AFTER_SYNC"),
            wait_for: number(value(variables, "rpl_semi_sync_source_wait_for_replica_count")?)?,
            clients: number(value(status, "Rpl_semi_sync_source_clients")?)?,
            waiting: number(value(status, "Rpl_semi_sync_source_wait_sessions")?)?,
        }),
    };
    let replica = match value(variables, "rpl_semi_sync_replica_enabled")? {
        None => None,
        Some(enabled) => Some(SemiSyncReplica {
            enabled: enabled == "ON",
            active: is_on(status, "Rpl_semi_sync_replica_status")?,
        }),
    };
    Ok(SemiSync {
        source,
        replica,
        server: None,
    })
}

/// Parses the row of [`SERVER_QUERY`].
pub(crate) fn parse_server(row: &Row) -> Result<MemberServer, RowParseError> {
    let uuid: String = column(row, "server_uuid")?;
    Ok(MemberServer {
        server_uuid: uuid
            .parse()
            .map_err(|error| format!("{uuid:?} is not a server UUID: {error}"))?,
        start_time: Some(Timestamp::from_unix_seconds(column(row, "start_time")?)),
    })
}

fn value(rows: &[Row], wanted: &str) -> Result<Option<String>, RowParseError> {
    let old = with_legacy_names(wanted);
    for row in rows {
        let name: String = column(row, "Variable_name")?;
        if name.eq_ignore_ascii_case(wanted) || name.eq_ignore_ascii_case(&old) {
            return column(row, "Value").map(Some);
        }
    }
    Ok(None)
}

fn number(text: Option<String>) -> Result<u64, RowParseError> {
    let text = text.unwrap_or_default();
    text.parse()
        .map_err(|error| format!("{text:?} is not a number: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the variables of the semi-sync plugins are renamed.
    #[test]
    fn old_names_of_variables() {
        assert_eq!(
            with_legacy_names(FENCE),
            "SET GLOBAL offline_mode = ON, GLOBAL rpl_semi_sync_master_enabled = OFF, GLOBAL super_read_only = ON, GLOBAL offline_mode = OFF"
        );
        assert_eq!(
            with_legacy_names("Rpl_semi_sync_source_wait_for_replica_count"),
            "Rpl_semi_sync_master_wait_for_slave_count"
        );
        assert_eq!(
            with_legacy_names("STOP REPLICA; SET source = 1"),
            "STOP REPLICA; SET source = 1"
        );
    }
}
