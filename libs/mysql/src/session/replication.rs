//! Where a server replicates from. Every `CHANGE REPLICATION SOURCE TO` of the controllers goes through [`MysqlSession::change_channel`].

use bloodraven_ports::{DatabaseError, ReplicationSource};
use bloodraven_types::tls::ChannelTls;

use super::MysqlSession;
use crate::channel_tls;
use crate::rows::{self, Answer, column};
use crate::statement::{SourceChange, Statement};

const CHANGE: &str = "CHANGE REPLICATION SOURCE TO";

impl MysqlSession {
    async fn change_channel(&self, change: SourceChange<'_>) -> Result<(), DatabaseError> {
        self.run(Statement::change_source(change)).await.map(drop)
    }

    /// How the connection to the source is protected; nothing without a source.
    pub(super) async fn protection(&self) -> Result<Option<ChannelTls>, DatabaseError> {
        let channels = Statement::reading(rows::CHANNELS);
        self.read(channels, self.statement_timeout(), channel_tls::read).await
    }

    /// Follows another server with our account, and with what protects its connection now or is configured for that.
    pub(super) async fn follow(&self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        let host = self.host(&source.host, CHANGE)?;
        let options = &self.connector.options;
        let known = |answer: &Answer| Ok((channel_tls::read(answer)?, rows::lost_relay_log(answer)?));
        let channels = Statement::reading(rows::CHANNELS);
        let (protection, lost_relay_log) = self.read(channels, self.statement_timeout(), known).await?;
        if let Some(delay) = lost_relay_log {
            // It would start with no source, whatever that is. What is left of the log goes with any change of the source.
            tracing::warn!(site = %self.connector.address.site, "the server has lost its relay log, as a crash may leave it; replication begins with another one");
            self.change("RESET REPLICA").await?;
            self.change_channel(SourceChange::Delay(delay)).await?;
        }
        let tls = channel_tls::options(&options.replication_tls, protection.as_ref());
        self.change_channel(SourceChange::Source {
            host: &host,
            port: source.port,
            options,
            tls: &tls,
        })
        .await
    }

    /// Receives from another server; everything else stays.
    pub(super) async fn receive(&self, source: &ReplicationSource) -> Result<(), DatabaseError> {
        let host = self.host(&source.host, CHANGE)?;
        let port = source.port;
        self.change_channel(SourceChange::Address { host: &host, port }).await?;
        self.change("START REPLICA IO_THREAD").await
    }

    /// Sets `SOURCE_DELAY`; the applier must be stopped.
    pub(super) async fn delay(&self, seconds: u64) -> Result<(), DatabaseError> {
        self.change_channel(SourceChange::Delay(seconds)).await
    }

    /// Applies what was received, without a delay when that is asked for.
    pub(super) async fn apply(&self, drop_delay: bool) -> Result<(), DatabaseError> {
        if drop_delay {
            // While one thread runs, a change of the other's options leaves the relay logs alone.
            self.change("START REPLICA IO_THREAD").await?;
            self.change("STOP REPLICA SQL_THREAD").await?;
            self.change_channel(SourceChange::Delay(0)).await?;
        }
        self.change("START REPLICA SQL_THREAD").await
    }

    /// Ends appliers that have the beginning of a transaction only.
    pub(super) async fn end_appliers(&self) -> Result<(), DatabaseError> {
        const WAITING: &str = "SELECT id AS id FROM information_schema.processlist \
                               WHERE user = 'system user' AND state LIKE '%has read all relay log%'";
        let ids = |answer: &Answer| {
            let rows = answer.first().map_or(&[][..], Vec::as_slice);
            rows.iter()
                .map(|row| column(row, "id"))
                .collect::<Result<Vec<u64>, _>>()
        };
        let waiting = self
            .read(Statement::reading(WAITING), self.statement_timeout(), ids)
            .await?;
        for applier in waiting {
            self.end(applier).await?;
        }
        Ok(())
    }
}
