//! Configures a server's replication source. Every `CHANGE REPLICATION SOURCE TO` that the controllers send is in this
//! file, behind a check that protects the relay log.

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{DatabaseError, ReplicationSource, SecretAge};
use bloodraven_types::applier_error::{ApplierError, RefusingSetting};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;

use super::MysqlSession;
use crate::options::ReplicationTls;
use crate::rows::{self, ResultSets, column};
use crate::statement::{Effect, SourceChange, Statement, quoted};
use crate::{channel_tls, source};

const CHANGE_SOURCE: &str = "CHANGE REPLICATION SOURCE TO";

impl MysqlSession {
    async fn change_channel(&self, change: SourceChange<'_>, expendable: &GtidSet) -> Result<(), DatabaseError> {
        let statement = Statement::change_source(change).with_relay_log_check(expendable);
        self.run(statement).await.map(drop)
    }

    /// Runs a form of `RESET REPLICA`.
    pub(super) async fn reset_channel(&self, text: &str, expendable: &GtidSet) -> Result<(), DatabaseError> {
        let statement = Statement::mutating(text).with_relay_log_check(expendable);
        self.run(statement).await.map(drop)
    }

    /// Reads the TLS settings of the replication channel, or `None` if the server has no source.
    pub(super) async fn read_channel_tls(&self) -> Result<Option<ChannelTls>, DatabaseError> {
        let channels = Statement::read_only(rows::CHANNELS_QUERY);
        self.read(channels, self.statement_timeout(), channel_tls::read).await
    }

    /// Points the server at `source` with the replication account, and with the channel's current or configured TLS
    /// settings.
    pub(super) async fn replicate_from(
        &self,
        source: &ReplicationSource,
        expendable: &GtidSet,
    ) -> Result<(), DatabaseError> {
        let host = self.parse_allowed_host(&source.host, CHANGE_SOURCE)?;
        let options = &self.current_options().await;
        let known = |answer: &ResultSets| Ok((channel_tls::read(answer)?, rows::lost_relay_log(answer)?));
        let channels = Statement::read_only(rows::CHANNELS_QUERY);
        let (current_tls, lost_relay_log) = self.read(channels, self.statement_timeout(), known).await?;
        if let Some(delay) = lost_relay_log {
            // Without a reset, replication would not start from any source. The reset costs nothing: changing the
            // source discards the remaining relay logs anyway.
            tracing::warn!(site = %self.connector.address.site, "the server has lost its relay log, possibly in a crash; resetting replication to start a new one");
            self.reset_channel("RESET REPLICA", expendable).await?;
            self.change_channel(SourceChange::Delay(delay), expendable).await?;
        }
        let tls = channel_tls::options(&options.replication_tls.for_source(source), current_tls.as_ref());
        let change = SourceChange::Source {
            host: &host,
            port: source.port,
            options,
            tls: &tls,
            auto_position: true,
        };
        self.change_channel(change, expendable).await
    }

    /// Starts receiving from `source`. Changes only the receiver's settings, so the applier can keep running.
    pub(super) async fn start_receiving_from(&self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        let (host, port) = (&self.parse_allowed_host(&source.host, CHANGE_SOURCE)?, source.port);
        let options = &self.current_options().await;
        let tls = &channel_tls::options(
            &options.replication_tls.for_source(source),
            self.read_channel_tls().await?.as_ref(),
        );
        // The channel's stored credentials may still work.
        let change = if options.unusable_replication_credentials().is_some() {
            SourceChange::Address { host, port }
        } else {
            SourceChange::Source {
                host,
                port,
                options,
                tls,
                auto_position: false,
            }
        };
        self.change_channel(change, &GtidSet::new()).await?;
        self.execute_change("START REPLICA IO_THREAD").await
    }

    /// See [`RoleStatements::follow_source`](bloodraven_ports::RoleStatements::follow_source).
    pub(super) async fn start_following(&self, source: &SourceSpec, expendable: &GtidSet) -> Result<(), DatabaseError> {
        self.parse_allowed_host(&source.host, CHANGE_SOURCE)?;
        self.require_relay_log_recovery().await?;
        let connector = self.connector.for_source(source, SecretAge::Any).await;
        let connector = connector.map_err(|error| DatabaseError::Unsupported {
            site: self.connector.address.site.clone(),
            detail: error.to_string(),
        })?;
        let known = |answer: &ResultSets| {
            let channel = rows::rows(answer, 0).first();
            let applier = channel
                .map(|row| column::<String>(row, "Replica_SQL_Running"))
                .transpose()?;
            Ok((applier.as_deref() == Some("Yes"), rows::lost_relay_log(answer)?))
        };
        let channels = Statement::read_only(rows::CHANNELS_QUERY);
        let (is_applying, lost_relay_log) = self.read(channels, self.statement_timeout(), known).await?;
        if lost_relay_log.is_some() {
            self.reset_channel("RESET REPLICA", expendable).await?;
        }
        let change = Statement::mutating(source::change_source_statement(
            source,
            connector.options.tls.mode,
            !is_applying,
        ));
        self.run(change.with_relay_log_check(expendable)).await?;
        let log = self.read_relay_log_files().await?;
        if let Some(last) = log.files.last() {
            self.start_applier_before(&log.name(last.number + 1)).await?;
        }
        let start = Statement::with_password(Effect::Changes, &connector.options, |password| {
            let user = quoted(&connector.options.user);
            format!("START REPLICA IO_THREAD USER={user} PASSWORD={password}")
        });
        self.run(start).await.map(drop)
    }

    pub(super) async fn set_tls(&self, tls: &ChannelTls) -> Result<(), DatabaseError> {
        let options = channel_tls::options(&ReplicationTls::configured(tls.clone()), None);
        self.change_channel(SourceChange::Tls(&options), &GtidSet::new()).await
    }

    /// Stops the applier and sets `SOURCE_DELAY`.
    pub(super) async fn set_delay(&self, seconds: u64) -> Result<(), DatabaseError> {
        self.execute_change("STOP REPLICA SQL_THREAD").await?;
        self.change_channel(SourceChange::Delay(seconds), &GtidSet::new()).await
    }

    /// Starts applying the relay log, first removing the replication delay if `drop_delay` is set.
    pub(super) async fn start_applier(&self, drop_delay: bool) -> Result<(), DatabaseError> {
        if drop_delay {
            // The server keeps the relay logs across a change of options only while one of the two threads is running.
            self.execute_change("START REPLICA IO_THREAD").await?;
            self.set_delay(0).await?;
        }
        self.start_threads("START REPLICA SQL_THREAD").await
    }

    /// Replaces the coordinator's error in each channel with the worker's, which has the cause.
    pub(super) async fn read_applier_errors(&mut self, seen: &mut ServerObservation) -> Result<(), DatabaseError> {
        self.applier_error = None;
        for channel in seen.channels.iter_mut().filter(|channel| channel.sql_error.is_some()) {
            let statement = Statement::read_only(rows::WORKER_ERRORS_QUERY);
            let parse = |answer: &ResultSets| rows::parse_worker_error(answer, &channel.name);
            match self.read(statement, self.statement_timeout(), parse).await {
                Ok(Some((error, description))) => {
                    (self.applier_error, channel.sql_error) = (Some(error), Some(description))
                }
                // An account that may not read the workers' errors must still be able to probe.
                Ok(None) | Err(DatabaseError::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Runs a `START REPLICA` that includes the applier. If that has stopped because a setting refused a definition which its source
    /// has accepted, it starts without that setting.
    pub(super) async fn start_threads(&self, start: &str) -> Result<(), DatabaseError> {
        match self.applier_error.as_ref().and_then(ApplierError::refusing_setting) {
            None => self.execute_change(start).await,
            // Only the statement format of the binary log needs that check.
            Some(RefusingSetting::TrustFunctionCreators) => {
                (self.execute_change(&format!("SET GLOBAL log_bin_trust_function_creators = ON; {start}"))).await
            }
            // A worker copies the global value when it first uses InnoDB, which is after `START REPLICA` has returned, and keeps it.
            Some(RefusingSetting::StrictMode) => {
                const RESET: &str = "SET GLOBAL innodb_strict_mode = @strict";
                let lenient = "SET @strict = @@GLOBAL.innodb_strict_mode; SET GLOBAL innodb_strict_mode = OFF";
                let failed = self.applier_error.as_ref().and_then(|error| error.gtid.as_deref());
                let wait = format!(
                    "DO WAIT_FOR_EXECUTED_GTID_SET({}, 0.5)",
                    quoted(failed.unwrap_or_default())
                );
                let started = self
                    .execute_change(&format!("{lenient}; {start}; {wait}; {RESET}"))
                    .await;
                if matches!(started, Err(DatabaseError::Refused { .. })) {
                    self.execute_change(RESET).await?;
                }
                started
            }
        }
    }

    /// Kills appliers that are waiting for the rest of a partly received transaction.
    pub(super) async fn kill_waiting_appliers(&self) -> Result<(), DatabaseError> {
        const WAITING_APPLIERS_QUERY: &str = "SELECT id AS id FROM information_schema.processlist \
                               WHERE user = 'system user' AND state LIKE '%has read all relay log%'";
        let ids = |answer: &ResultSets| {
            let rows = answer.first().map_or(&[][..], Vec::as_slice);
            rows.iter()
                .map(|row| column(row, "id"))
                .collect::<Result<Vec<u64>, _>>()
        };
        let waiting = self
            .read(
                Statement::read_only(WAITING_APPLIERS_QUERY),
                self.statement_timeout(),
                ids,
            )
            .await?;
        for applier in waiting {
            self.kill_any_session(applier).await?;
        }
        Ok(())
    }
}
