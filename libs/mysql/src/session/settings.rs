//! Reads the settings that determine whether a server stores and replicates all data.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bloodraven_ports::{DatabaseError, SecretAge};
use bloodraven_types::inspection::{ChannelSettings, ServerSettings};
use mysql_async::Row;

use super::MysqlSession;
use crate::rows::{ResultSets, RowParseError, column, only_row, rows};
use crate::statement::{PARSE_ERROR, Statement, quoted};

const CHANNELS_QUERY: &str = "SHOW REPLICA STATUS; SELECT a.channel_name AS name, a.privilege_checks_user AS checks_user, \
     a.require_row_format AS row_format, a.require_table_primary_key_check AS primary_key, c.compression_algorithm AS compression \
     FROM performance_schema.replication_applier_configuration a \
     JOIN performance_schema.replication_connection_configuration c USING (channel_name)";

/// Sent after [`CHANNELS_QUERY`] in the same round trip. If the Performance Schema is disabled, the table of global filters
/// is empty. A filter then appears only in `SHOW REPLICA STATUS`, which returns no row on a primary.
const SERVER_QUERY: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('server_id', 'log_bin', 'log_replica_updates', 'binlog_format', \
     'binlog_error_action', 'init_connect', 'init_replica', 'replica_skip_errors', 'replica_exec_mode', 'replica_type_conversions', \
     'sql_replica_skip_counter', 'lower_case_table_names', 'event_scheduler', 'transaction_read_only', 'innodb_read_only', \
     'innodb_force_recovery', 'version', 'rpl_semi_sync_source_enabled', \
     'rpl_semi_sync_master_enabled', 'rpl_semi_sync_replica_enabled', 'rpl_semi_sync_slave_enabled'); \
     SELECT filter_name AS name, filter_rule AS rule FROM performance_schema.replication_applier_global_filters WHERE filter_rule <> ''; \
     SHOW GLOBAL STATUS LIKE 'Com_reset'; SELECT @@GLOBAL.gtid_purged AS purged";

/// Enough events to include the first transaction, whose `xid` distinguishes one history from another.
const FIRST_EVENTS: usize = 12;

/// The columns of `SHOW REPLICA STATUS` that hold filters.
const FILTER_COLUMNS: [&str; 8] = [
    "Replicate_Do_DB",
    "Replicate_Ignore_DB",
    "Replicate_Do_Table",
    "Replicate_Ignore_Table",
    "Replicate_Wild_Do_Table",
    "Replicate_Wild_Ignore_Table",
    "Replicate_Rewrite_DB",
    "Replicate_Ignore_Server_Ids",
];

impl MysqlSession {
    pub(super) async fn read_channel_settings(&self) -> Result<Vec<ChannelSettings>, DatabaseError> {
        let statement = Statement::read_only(CHANNELS_QUERY)
            .with_display_text("SELECT the configuration of the replication channels");
        self.read(statement, self.statement_timeout(), parse_channels).await
    }

    pub(super) async fn read_settings(&mut self) -> Result<ServerSettings, DatabaseError> {
        let statement = Statement::read_only(format!("{CHANNELS_QUERY}; {SERVER_QUERY}"))
            .with_display_text("SELECT the replication settings");
        let mut settings = self.read(statement, self.statement_timeout(), parse_settings).await?;
        settings.binlog_filters = self.read_binlog_filters().await?;
        // The Secret may have changed since this session was opened. Only a problem justifies waiting for the API server.
        let cached = self.connector.with_group_credentials(SecretAge::Any).await;
        if cached.is_ok_and(|cached| cached.options.unusable_replication_credentials().is_some()) {
            settings.unusable_credentials = self.current_options().await.unusable_replication_credentials();
        }
        if settings.purged.is_empty() && settings.channels.is_empty() {
            settings.first_events = self.read_first_events(settings.reset_count).await?;
        }
        Ok(settings)
    }

    /// Reads the first binary log events. An event can be large, so a complete list is cached until the next `RESET`.
    async fn read_first_events(&mut self, reset_count: u64) -> Result<Vec<String>, DatabaseError> {
        let (read_at, known) = &self.first_events;
        if *read_at == reset_count && known.len() >= FIRST_EVENTS {
            return Ok(known.clone());
        }
        let statement = Statement::read_only(format!("SHOW BINLOG EVENTS LIMIT {FIRST_EVENTS}"));
        let events = match self.read(statement, self.statement_timeout(), parse_first_events).await {
            // Without a binary log, or the privilege to read it, a reset is visible only in the GTID set.
            Err(DatabaseError::Refused { .. }) => Vec::new(),
            events => events?,
        };
        self.first_events = (reset_count, events.clone());
        Ok(events)
    }

    /// Binary log filters are startup options, so one read per session is enough. The statement waits for the binary
    /// log's mutex, which a commit holds for as long as the disk is full.
    async fn read_binlog_filters(&mut self) -> Result<Vec<String>, DatabaseError> {
        if let Some(filters) = &self.binlog_filters {
            return Ok(filters.clone());
        }
        let query = |text| {
            self.read(
                Statement::read_only(text),
                self.statement_timeout(),
                parse_binlog_filters,
            )
        };
        let filters = match query("SHOW BINARY LOG STATUS").await {
            // The statement was renamed in MySQL 8.2.
            Err(DatabaseError::Refused { code: PARSE_ERROR, .. }) => query("SHOW MASTER STATUS").await,
            answer => answer,
        }?;
        Ok(self.binlog_filters.insert(filters).clone())
    }
}

fn parse_settings(answer: &ResultSets) -> Result<ServerSettings, RowParseError> {
    let mut settings = ServerSettings::default();
    settings.channels = parse_channels(answer)?;
    settings.variables = rows(answer, 2)
        .iter()
        .map(|row| Ok((column(row, "Variable_name")?, text(row, "Value")?)))
        .collect::<Result<BTreeMap<_, _>, RowParseError>>()?;
    let mut filters = BTreeSet::new();
    for row in rows(answer, 3) {
        filters.insert(format!("{}=({})", text(row, "name")?, text(row, "rule")?));
    }
    for row in rows(answer, 0) {
        for name in FILTER_COLUMNS {
            let rule = text(row, name)?;
            filters.extend((!rule.is_empty()).then(|| format!("{}=({rule})", name.to_ascii_uppercase())));
        }
    }
    settings.replication_filters = filters.into_iter().collect();
    settings.reset_count = column(only_row(answer, 4)?, "Value")?;
    settings.purged = text(only_row(answer, 5)?, "purged")?;
    Ok(settings)
}

fn parse_channels(answer: &ResultSets) -> Result<Vec<ChannelSettings>, RowParseError> {
    let channel = |row: &Row| {
        let mut channel = ChannelSettings::default();
        channel.name = text(row, "Channel_Name")?;
        channel.source = format!("{}:{}", text(row, "Source_Host")?, text(row, "Source_Port")?);
        channel.auto_position = column(row, "Auto_Position")?;
        channel.connecting = text(row, "Replica_IO_Running")? == "Connecting";
        channel.until = Some(text(row, "Until_Condition")?).filter(|condition| condition != "None");
        for configuration in rows(answer, 1) {
            if text(configuration, "name")? == channel.name {
                channel.options = parse_channel_options(configuration)?;
            }
        }
        Ok(channel)
    };
    rows(answer, 0).iter().map(channel).collect()
}

fn parse_channel_options(row: &Row) -> Result<Vec<String>, RowParseError> {
    let user = text(row, "checks_user")?;
    let primary_key = text(row, "primary_key")?;
    let compression = text(row, "compression")?;
    let options = [
        (!user.is_empty()).then(|| format!("PRIVILEGE_CHECKS_USER = {user}")),
        (text(row, "row_format")? == "YES").then(|| "REQUIRE_ROW_FORMAT = 1".to_owned()),
        (primary_key != "STREAM").then(|| format!("REQUIRE_TABLE_PRIMARY_KEY_CHECK = {primary_key}")),
        (!matches!(compression.as_str(), "" | "uncompressed"))
            .then(|| format!("SOURCE_COMPRESSION_ALGORITHMS = {}", quoted(&compression))),
    ];
    Ok(options.into_iter().flatten().collect())
}

/// Identifies each event by its position and a digest, because its text may contain a password hash or application
/// data.
fn parse_first_events(answer: &ResultSets) -> Result<Vec<String>, RowParseError> {
    let event = |row: &Row| {
        let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(column::<Vec<u8>>(row, "Info")?);
        Ok(format!(
            "{}:{}:{digest:x}",
            text(row, "Log_name")?,
            text(row, "End_log_pos")?
        ))
    };
    rows(answer, 0).iter().map(event).collect()
}

fn parse_binlog_filters(answer: &ResultSets) -> Result<Vec<String>, RowParseError> {
    let mut filters = Vec::new();
    for row in rows(answer, 0) {
        for (name, option) in [
            ("Binlog_Do_DB", "binlog-do-db"),
            ("Binlog_Ignore_DB", "binlog-ignore-db"),
        ] {
            let schemas = text(row, name)?;
            filters.extend((!schemas.is_empty()).then(|| format!("{option}={schemas}")));
        }
    }
    Ok(filters)
}

/// Reads a text column, mapping NULL to an empty string.
fn text(row: &Row, name: &str) -> Result<String, RowParseError> {
    column::<Option<String>>(row, name).map(Option::unwrap_or_default)
}
