//! What a server reports to the controllers' queries, which may lag behind its actual state.

use std::borrow::Cow;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{ApplicationSession, BlockerKind, BlockingSession, ServerExamination, ServerObservation};

use crate::server::Server;
use crate::transaction::PendingCommit;

impl Server {
    /// The pre-check results. `clients` is the number of replicas that currently acknowledge.
    pub(crate) fn examine(&self, clients: u64, now: Duration) -> ServerExamination {
        let prepared = self.mysqld.prepared_xids().map(|xid| format!("'{xid}'"));
        let configured = self.examination.prepared.clone();
        // Locks and schema changes are reported immediately, other work after one second.
        let is_shown = |one: &&BlockingSession| match one.kind {
            BlockerKind::TableLock | BlockerKind::SchemaChange | BlockerKind::BackupLock => true,
            BlockerKind::Statement | BlockerKind::SemiSyncAck => one.seconds >= 1,
        };
        ServerExamination {
            blockers: self.blockers.iter().filter(is_shown).cloned().collect(),
            prepared: configured.map(|configured| configured.into_iter().chain(prepared).collect()),
            semi_sync: self.semi_sync(clients).source,
            uptime_seconds: self.restarted_at.map_or(self.examination.uptime_seconds, |started| {
                now.saturating_sub(started).as_secs()
            }),
            ..self.examination.clone()
        }
    }

    pub(crate) fn application_sessions(&self) -> Vec<ApplicationSession> {
        self.applications.iter().map(|one| one.session.clone()).collect()
    }

    /// The sessions that have blocked a fence for at least `longer_than`.
    pub(crate) fn blockers_of(&self, longer_than: Duration) -> Vec<BlockingSession> {
        let blockers = self.blockers.iter().cloned();
        blockers.filter(|one| one.seconds >= longer_than.as_secs()).collect()
    }

    /// The result of a full probe. `connected` says for each channel whether its source is reachable.
    pub(crate) fn observation(&self, now: Duration, connected: &[bool]) -> ServerObservation {
        let channels = self
            .channels
            .iter()
            .zip(connected)
            .map(|(channel, connected)| channel.status(now, *connected))
            .collect();
        let shown = self.mysqld.visible_variables();
        ServerObservation {
            server_uuid: self.uuid,
            read_only: shown.read_only,
            super_read_only: shown.super_read_only,
            offline_mode: shown.offline_mode,
            clone_session: self.clone_session,
            gtid_mode: self.gtid_mode,
            gtid_executed: self.reported_gtid_set(),
            channels,
        }
    }

    pub(crate) fn reported_gtid_set(&self) -> String {
        self.gtid_set_override
            .clone()
            .unwrap_or_else(|| self.visible_gtid_set().to_string())
    }

    /// `gtid_executed`, which lacks the commits in progress.
    pub(crate) fn visible_gtid_set(&self) -> Cow<'_, GtidSet> {
        let owned = self.owned_gtid_set();
        if owned.is_empty() {
            Cow::Borrowed(&self.executed)
        } else {
            Cow::Owned(self.executed.subtract(&owned))
        }
    }

    /// `gtid_owned`. A fence has waited for the disk, and for the commit of a long write that blocked it.
    pub(crate) fn owned_gtid_set(&self) -> GtidSet {
        let flushing = self.flushing.iter().filter(|_| self.accepts_writes());
        let waiting = self.waiting.iter().filter(|_| !self.super_read_only);
        let mut owned = GtidSet::new();
        for PendingCommit { transaction, .. } in flushing.chain(waiting) {
            // Transaction numbers start at 1, so the interval is valid.
            let _ = owned.insert_interval(
                transaction.origin.as_uuid(),
                None,
                transaction.number,
                transaction.number,
            );
        }
        owned
    }
}
