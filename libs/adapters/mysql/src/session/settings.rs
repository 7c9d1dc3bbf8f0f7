//! Reads the settings that determine whether a server stores and replicates all data.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bloodraven_ports::{DatabaseError, SecretAge};
use bloodraven_types::inspection::query::{self, CHANNELS_QUERY, ParseSettingsError};
use bloodraven_types::inspection::{ChannelSettings, ServerSettings};
use bloodraven_types::sql::result::Table;
use mysql_async::Row;

use super::MysqlSession;
use crate::rows::{ResultSets, RowParseError, column, row_to_text, rows};
use crate::statement::Statement;

/// Enough events to include the first transaction, whose `xid` distinguishes one history from another.
const FIRST_EVENTS: usize = 12;

impl MysqlSession {
    pub(super) async fn read_channel_settings(&self) -> Result<Vec<ChannelSettings>, DatabaseError> {
        let statement = Statement::read_only(CHANNELS_QUERY)
            .with_display_text("SELECT the configuration of the replication channels");
        self.read_text(statement, query::parse_channels).await
    }

    pub(super) async fn read_settings(&mut self) -> Result<ServerSettings, DatabaseError> {
        let statement =
            Statement::read_only(query::settings_query()).with_display_text("SELECT the replication settings");
        let mut settings = self.read_text(statement, query::parse_settings).await?;
        settings.binlog_filters = self.read_binlog_filters(&settings).await?;
        settings.undecryptable = self.read_undecryptable().await?;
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
    async fn read_binlog_filters(&mut self, settings: &ServerSettings) -> Result<Vec<String>, DatabaseError> {
        if let Some(filters) = &self.binlog_filters {
            return Ok(filters.clone());
        }
        let statement = Statement::read_only(query::binlog_filters_query(settings));
        let filters = self.read_text(statement, query::parse_binlog_filters).await?;
        Ok(self.binlog_filters.insert(filters).clone())
    }

    pub(super) async fn read_text<T>(
        &self,
        statement: Statement,
        parse: fn(&[Table]) -> Result<T, ParseSettingsError>,
    ) -> Result<T, DatabaseError> {
        self.read(statement, self.statement_timeout(), |answer| {
            let as_text = |rows: &Vec<Row>| rows.iter().cloned().map(row_to_text).collect();
            parse(&answer.iter().map(as_text).collect::<Vec<_>>()).map_err(|error| error.to_string())
        })
        .await
    }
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

/// Reads a text column, mapping NULL to an empty string.
fn text(row: &Row, name: &str) -> Result<String, RowParseError> {
    column::<Option<String>>(row, name).map(Option::unwrap_or_default)
}
