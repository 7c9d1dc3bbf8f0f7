//! Administrator actions on a simulated server, and the resulting state that the fitness assessment reads.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::ApplicationSession;
use bloodraven_types::ServerUuid;
use bloodraven_types::inspection::{ChannelSettings, CommitWait, ServerSettings, WaitingCommit};

use crate::server::{Application, Server, Transaction};
use crate::transaction::Change;

/// MySQL's process list counts whole seconds, and the adapter ignores younger commits.
const MIN_LISTED_COMMIT_AGE: Duration = Duration::from_secs(1);

impl Server {
    /// `FLUSH LOGS`, which gets a GTID even under `super_read_only`.
    pub fn flush_logs(&mut self, at: Duration) -> Transaction {
        let transaction = self.commit_change(at, |_, _| Change::Nothing);
        let Transaction { origin, number, .. } = transaction;
        // Transaction numbers start at 1, so the interval is valid.
        let _ = self
            .without_data
            .insert_interval(origin.as_uuid(), None, number, number);
        transaction
    }

    /// Commits an empty transaction for each GTID.
    pub(crate) fn commit_empty(&mut self, transactions: &GtidSet, at: Duration) {
        for (uuid, _, number) in transactions.subtract(&self.executed).gtids() {
            let transaction = Transaction {
                origin: ServerUuid::new(uuid),
                number,
                has_gtid: true,
                change: Change::Nothing,
            };
            self.apply(transaction, at);
        }
        self.without_data = self.without_data.union(transactions);
    }

    /// Starts a dump that holds its table locks until its session ends.
    pub fn begin_dump(&mut self, session: u64) {
        self.applications.push(Application {
            blocks_applier: true,
            ..Application::new(session, true)
        });
    }

    /// The session that the applier waits for.
    pub(crate) fn applier_blocker(&self) -> Option<ApplicationSession> {
        let holder = self.applications.iter().find(|one| one.blocks_applier)?;
        self.unapplied_transactions().next().map(|_| holder.session.clone())
    }

    /// The settings configured by a test, plus the state of the binary log.
    pub(crate) fn reported_settings(&self, now: Duration) -> ServerSettings {
        let mut settings = self.settings.clone();
        settings.channels = self.reported_channels(now);
        settings.purged.clone_from(&self.examination.gtid_purged);
        for (name, is_on) in [
            ("log_bin", self.examination.log_bin),
            ("log_replica_updates", self.examination.log_replica_updates),
        ] {
            settings
                .variables
                .insert(name.to_owned(), if is_on { "ON" } else { "OFF" }.to_owned());
        }
        settings
    }

    /// The channel settings configured by a test, or else those of the server's channels.
    pub(crate) fn reported_channels(&self, now: Duration) -> Vec<ChannelSettings> {
        if !self.settings.channels.is_empty() {
            return self.settings.channels.clone();
        }
        let reported = self.channels.iter().map(|channel| ChannelSettings {
            auto_position: true,
            heartbeat_period: Some(Duration::from_millis(100)),
            connecting: channel.io_started && now < channel.connected_at,
            ..ChannelSettings::default()
        });
        reported.collect()
    }

    /// The commit that has waited longest for an acknowledgement.
    pub(crate) fn waiting_commit(&self, now: Duration) -> Option<WaitingCommit> {
        let oldest = self
            .waiting
            .iter()
            .find(|commit| now.saturating_sub(commit.at) >= MIN_LISTED_COMMIT_AGE)?;
        Some(WaitingCommit::new(
            oldest.transaction.number,
            CommitWait::Acknowledgement,
        ))
    }
}
