//! The source and replica sides of a server's semi-synchronous replication.

use bloodraven_ports::{BlockerKind, SemiSync, SemiSyncReplica, SemiSyncSource};
use bloodraven_types::Timestamp;
use bloodraven_types::group::MemberServer;

use crate::server::Server;
use crate::statement::Refusal;

impl Server {
    /// Both sides of semi-sync. `clients` are the replicas that acknowledge now.
    pub(crate) fn semi_sync(&self, clients: u64) -> SemiSync {
        SemiSync {
            source: self.examination.semi_sync.map(|source| SemiSyncSource {
                clients,
                waiting: self.waiting.len() as u64,
                ..source
            }),
            replica: self.semi_sync_replica.map(|enabled| SemiSyncReplica {
                enabled,
                active: self
                    .channels
                    .iter()
                    .any(|channel| channel.acknowledges && channel.io_started),
            }),
            server: Some(self.identity()),
        }
    }

    /// The server's UUID and start time.
    pub(crate) fn identity(&self) -> MemberServer {
        MemberServer {
            server_uuid: self.uuid,
            start_time: Some(Timestamp::from_unix_seconds(self.start_second.cast_signed())),
        }
    }

    /// Like `semi_sync`, but the replica side is inactive unless the source requests acknowledgements.
    pub(crate) fn semi_sync_if(&self, is_asked: bool, clients: u64) -> SemiSync {
        let mut seen = self.semi_sync(clients);
        if let Some(replica) = &mut seen.replica {
            replica.active &= is_asked;
        }
        seen
    }

    /// The source side, unless the sidecar must leave it alone.
    pub(crate) fn semi_sync_for_sidecar(&self) -> Option<SemiSyncSource> {
        let is_exempt = self.offline_mode || self.mysqld.visible_variables().read_only || self.is_semi_sync_turned_off;
        self.semi_sync(0).source.filter(|_| !is_exempt)
    }

    /// Makes commits wait for `wait_count` acknowledgements. Requires the plugin.
    pub(crate) const fn protect_commits(&mut self, wait_count: u32) -> Result<(), Refusal> {
        let Some(source) = &mut self.examination.semi_sync else {
            return Err((1193, "unknown system variable"));
        };
        source.enabled = true;
        source.active = true;
        source.lossless = true;
        source.wait_for = wait_count as u64;
        self.is_semi_sync_turned_off = false;
        Ok(())
    }

    /// The number of acknowledgements that a commit waits for; `None` if commits do not wait.
    pub(crate) fn required_acknowledgements(&self) -> Option<u64> {
        let source = self
            .examination
            .semi_sync
            .filter(|source| source.enabled && source.lossless)?;
        Some(source.wait_for)
    }

    /// Releases the waiting commits after their clients were disconnected, so that none is acknowledged to a client.
    pub(crate) fn release_waiting_commits(&mut self) {
        self.waiting.clear();
        self.hold_commits();
        self.switch_semi_sync(false);
    }

    /// Returns both sides to their defaults, as a restart does.
    pub(crate) fn reset_semi_sync(&mut self) {
        self.release_waiting_commits();
        self.flushing.clear();
        self.acknowledged_positions.clear();
        self.semi_sync_clients.clear();
        self.is_semi_sync_turned_off = false;
        self.semi_sync_replica = self.semi_sync_replica.map(|_| false);
        if let Some(source) = &mut self.examination.semi_sync {
            source.wait_for = 1;
        }
    }

    /// Enables or disables semi-sync. Disabling it is the only way to abort the waits for an acknowledgement.
    pub(crate) fn switch_semi_sync(&mut self, enabled: bool) {
        if let Some(semi_sync) = &mut self.examination.semi_sync {
            semi_sync.enabled = enabled;
            semi_sync.active = enabled;
        }
        if !enabled {
            self.blockers.retain(|one| one.kind != BlockerKind::SemiSyncAck);
        }
    }
}
