//! The statements that read [`ServerSettings`], and their parsers. The controllers and the kubectl plugin send them
//! through different clients, so results are passed as text.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ChannelSettings, ServerSettings};
use crate::relay_log::RelayLogFiles;
use crate::requirements::Version;
use crate::source::provider::TABLE_PATTERNS;
use crate::sql::quoted;
use crate::sql::result::{Row, Table};

/// The global variables in a snapshot.
pub const VARIABLES: &[&str] = &[
    "admin_address",
    "binlog_encryption",
    "binlog_error_action",
    "binlog_format",
    "datadir",
    "default_table_encryption",
    "enforce_gtid_consistency",
    "event_scheduler",
    "gtid_mode",
    "init_connect",
    "init_replica",
    "innodb_flush_log_at_trx_commit",
    "innodb_force_recovery",
    "innodb_read_only",
    "innodb_redo_log_encrypt",
    "innodb_undo_log_encrypt",
    "log_bin",
    "log_replica_updates",
    "lower_case_table_names",
    "max_connections",
    "offline_mode",
    "performance_schema",
    "read_only",
    "relay_log_recovery",
    "replica_exec_mode",
    "replica_net_timeout",
    "replica_parallel_type",
    "replica_preserve_commit_order",
    "replica_skip_errors",
    "replica_type_conversions",
    "rpl_semi_sync_master_enabled",
    "rpl_semi_sync_replica_enabled",
    "rpl_semi_sync_slave_enabled",
    "rpl_semi_sync_source_enabled",
    "server_id",
    "server_uuid",
    "skip_name_resolve",
    "sql_replica_skip_counter",
    "super_read_only",
    "sync_binlog",
    "transaction_read_only",
    "version",
];

/// The statements for [`parse_channels`].
pub const CHANNELS_QUERY: &str = "SHOW REPLICA STATUS; SELECT a.channel_name AS name, a.privilege_checks_user AS checks_user, \
     a.require_row_format AS row_format, a.require_table_primary_key_check AS primary_key, c.compression_algorithm AS compression, \
     FLOOR(c.heartbeat_interval) AS heartbeat, CAST(c.heartbeat_interval * 1000 AS UNSIGNED) AS heartbeat_ms, \
     IS_USED_LOCK('bloodraven.receiver_paused') AS paused_by \
     FROM performance_schema.replication_applier_configuration a \
     JOIN performance_schema.replication_connection_configuration c USING (channel_name)";

/// The statement for [`parse_undecryptable`]. At startup InnoDB skips each file that it cannot decrypt, which then has no status.
/// Nor has a discarded one, or any unused one without `innodb_validate_tablespace_paths`. The files of full-text indexes are left out.
pub const UNDECRYPTABLE_QUERY: &str = "SELECT tablespace_name AS name FROM information_schema.innodb_tablespaces t \
     JOIN information_schema.innodb_tablespaces_brief b USING (space) JOIN information_schema.files ON tablespace_name = b.name \
     WHERE @@GLOBAL.innodb_validate_tablespace_paths AND t.encryption = 'Y' AND t.state = 'normal' AND status IS NULL \
     AND b.name NOT REGEXP '/fts_[0-9a-f]{16}_' ORDER BY 1";

/// The columns of `SHOW REPLICA STATUS` that hold filters.
const FILTER_COLUMNS: [&str; 8] = [
    "replicate_do_db",
    "replicate_ignore_db",
    "replicate_do_table",
    "replicate_ignore_table",
    "replicate_wild_do_table",
    "replicate_wild_ignore_table",
    "replicate_rewrite_db",
    "replicate_ignore_server_ids",
];

/// A result lacks a value, or has one that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is missing or malformed in the server's settings")]
pub struct ParseSettingsError(&'static str);

/// The statements for [`parse_settings`]. If the Performance Schema is disabled, the table of global filters is empty.
/// A filter then appears only in `SHOW REPLICA STATUS`, which returns no row on a primary.
pub fn settings_query() -> String {
    format!(
        "{CHANNELS_QUERY}; SHOW GLOBAL VARIABLES WHERE variable_name IN ('{}'); \
         SELECT filter_name AS name, filter_rule AS rule FROM performance_schema.replication_applier_global_filters WHERE filter_rule <> ''; \
         SHOW GLOBAL STATUS WHERE variable_name IN ('Com_reset', 'Threads_connected'); SELECT @@GLOBAL.gtid_purged AS purged",
        VARIABLES.join("', '")
    )
}

/// The statement for [`parse_binlog_filters`].
pub fn binlog_filters_query(settings: &ServerSettings) -> &'static str {
    log_status_query(settings.variables.get("version").map_or("", String::as_str))
}

/// The statement that shows the end of the binary log and its filters, which was renamed in MySQL 8.2.
pub fn log_status_query(version: &str) -> &'static str {
    if Version::read(version).is_some_and(|version| version < Version(8, 2, 0)) {
        "SHOW MASTER STATUS"
    } else {
        "SHOW BINARY LOG STATUS"
    }
}

/// Parses the results of [`settings_query`].
///
/// # Errors
/// If a result or a column is missing or malformed.
pub fn parse_settings(results: &[Table]) -> Result<ServerSettings, ParseSettingsError> {
    let [status, _, variables, global_filters, counters, purged] = results else {
        return Err(ParseSettingsError("a result set"));
    };
    let mut filters = BTreeSet::new();
    for row in global_filters {
        filters.insert(format!("{}=({})", text(row, "name")?, text(row, "rule")?));
    }
    for row in status {
        for name in FILTER_COLUMNS {
            let rule = text(row, name)?;
            // A standby's head leaves out the tables of a managed service, which no site has.
            let is_own = name == "replicate_wild_ignore_table" && rule == TABLE_PATTERNS.join(",");
            filters.extend((!rule.is_empty() && !is_own).then(|| format!("{}=({rule})", name.to_ascii_uppercase())));
        }
    }
    let variable = |row| Ok((text(row, "variable_name")?.to_owned(), text(row, "value")?.to_owned()));
    let find = |table: &Table, name: &'static str| {
        let row = table.iter().find(|row| text(row, "variable_name") == Ok(name));
        number(row.ok_or(ParseSettingsError(name))?, "value")
    };
    let connections = (find(counters, "Threads_connected"), find(variables, "max_connections"));
    Ok(ServerSettings {
        is_at_connection_limit: matches!(connections, (Ok(open), Ok(limit)) if open >= limit),
        variables: variables.iter().map(variable).collect::<Result<_, _>>()?,
        replication_filters: filters.into_iter().collect(),
        channels: parse_channels(results)?,
        reset_count: find(counters, "Com_reset")?,
        purged: text(purged.first().ok_or(ParseSettingsError("gtid_purged"))?, "purged")?.to_owned(),
        ..ServerSettings::default()
    })
}

/// Parses the results of [`CHANNELS_QUERY`].
///
/// # Errors
/// If a result or a column is missing or malformed.
pub fn parse_channels(results: &[Table]) -> Result<Vec<ChannelSettings>, ParseSettingsError> {
    let [status, configurations, ..] = results else {
        return Err(ParseSettingsError("a result set"));
    };
    status.iter().map(|row| parse_channel(row, configurations)).collect()
}

/// Parses the result of [`binlog_filters_query`].
///
/// # Errors
/// If a column is missing.
pub fn parse_binlog_filters(results: &[Table]) -> Result<Vec<String>, ParseSettingsError> {
    let mut filters = Vec::new();
    for row in results.iter().flatten() {
        for name in ["binlog_do_db", "binlog_ignore_db"] {
            let schemas = text(row, name)?;
            filters.extend((!schemas.is_empty()).then(|| format!("{}={schemas}", name.replace('_', "-"))));
        }
    }
    Ok(filters)
}

/// Parses the result of [`UNDECRYPTABLE_QUERY`].
///
/// # Errors
/// If a column is missing.
pub fn parse_undecryptable(results: &[Table]) -> Result<Vec<String>, ParseSettingsError> {
    let rows = results.iter().flatten();
    rows.map(|row| Ok(text(row, "name")?.to_owned())).collect()
}

fn parse_channel(row: &Row, configurations: &[Row]) -> Result<ChannelSettings, ParseSettingsError> {
    let (receiver, applies) = (
        text(row, "replica_io_running")?,
        text(row, "replica_sql_running")? == "Yes",
    );
    let mut channel = ChannelSettings {
        name: text(row, "channel_name")?.to_owned(),
        source: format!("{}:{}", text(row, "source_host")?, text(row, "source_port")?),
        source_uuid: text(row, "source_uuid")?.to_owned(),
        auto_position: text(row, "auto_position")? == "1",
        connecting: receiver == "Connecting",
        runs: receiver == "Yes" && applies,
        applies,
        until: Some(text(row, "until_condition")?.to_owned()).filter(|condition| {
            condition != "None" && !RelayLogFiles::is_limit(condition, text(row, "until_log_pos").unwrap_or_default())
        }),
        has_certificate: presents_certificate(row)?,
        ..ChannelSettings::default()
    };
    if let code @ 1.. = number(row, "last_io_errno")? {
        channel.errors.push(format!("{code}: {}", text(row, "last_io_error")?));
    }
    if let code @ 1.. = number(row, "last_sql_errno")? {
        channel
            .errors
            .push(crate::applier_error::describe(code, text(row, "last_sql_error")?));
    }
    for configuration in configurations {
        if text(configuration, "name")? == channel.name {
            channel.options = parse_channel_options(configuration)?;
            channel.heartbeat_seconds = number(configuration, "heartbeat")?;
            let period = number(configuration, "heartbeat_ms").ok().filter(|period| *period > 0);
            channel.heartbeat_period = period.map(Duration::from_millis);
            channel.is_receiver_paused = configuration.get("paused_by").is_some_and(Option::is_some);
        }
    }
    Ok(channel)
}

/// A configured certificate is presented only if the channel uses TLS.
fn presents_certificate(row: &Row) -> Result<bool, ParseSettingsError> {
    Ok(text(row, "source_ssl_allowed")? != "No" && !text(row, "source_ssl_cert")?.is_empty())
}

fn parse_channel_options(row: &Row) -> Result<Vec<String>, ParseSettingsError> {
    let user = text(row, "checks_user")?;
    let primary_key = text(row, "primary_key")?;
    let compression = text(row, "compression")?;
    let options = [
        (!user.is_empty()).then(|| format!("PRIVILEGE_CHECKS_USER = {user}")),
        (text(row, "row_format")? == "YES").then(|| "REQUIRE_ROW_FORMAT = 1".to_owned()),
        (primary_key != "STREAM").then(|| format!("REQUIRE_TABLE_PRIMARY_KEY_CHECK = {primary_key}")),
        (!matches!(compression, "" | "uncompressed"))
            .then(|| format!("SOURCE_COMPRESSION_ALGORITHMS = {}", quoted(compression))),
    ];
    Ok(options.into_iter().flatten().collect())
}

/// Reads a column, mapping NULL to an empty string.
fn text<'a>(row: &'a Row, name: &'static str) -> Result<&'a str, ParseSettingsError> {
    let value = row.get(name).ok_or(ParseSettingsError(name))?;
    Ok(value.as_deref().unwrap_or_default())
}

fn number(row: &Row, name: &'static str) -> Result<u64, ParseSettingsError> {
    text(row, name)?.parse().ok().ok_or(ParseSettingsError(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A channel presents a certificate only if it names a file and uses TLS.
    #[test]
    fn a_channel_certificate_needs_a_file_and_tls() {
        let of = |file: &str, is_encrypted: &str| {
            let row = [("source_ssl_cert", file), ("source_ssl_allowed", is_encrypted)];
            let row = row.map(|(column, value)| (column.to_owned(), Some(value.to_owned())));
            presents_certificate(&row.into()).unwrap()
        };
        let file = "/etc/mysql/replica.pem";
        assert!(of(file, "Yes") && !of(file, "No") && !of("", "Yes"));
    }
}
