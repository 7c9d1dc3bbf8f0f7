//! Simulated semi-synchronous replication: commits wait for replicas before they are acknowledged to clients.

use std::time::Duration;

use bloodraven_types::SiteName;

use crate::journal::Event;
use crate::mutant::Mutant;
use crate::server::{Replica, Server, Transaction};
use crate::world::WorldState;

/// How long the `FallsBackToAsync` mutant waits before it commits without an acknowledgement.
const ASYNC_FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a source still counts a replica that has gone silent: `net_write_timeout`.
const SILENT_CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

impl WorldState {
    /// `Rpl_semi_sync_source_clients`. A source notices at once that a connection is closed, but not that it is silent.
    pub(crate) fn count_semi_sync_clients(&mut self, site: &SiteName) -> u64 {
        let (now, source) = (self.now(), self.servers.get(site));
        let Some(source) = source.filter(|source| source.examination.semi_sync.is_some()) else {
            return self.acknowledger_count(site);
        };
        let is_silent = |replica: &SiteName| {
            !self.are_sites_connected(site, replica)
                || (self.servers.get(replica)).is_some_and(|server| server.frozen || server.is_node_lost)
        };
        let mut clients = source.semi_sync_clients.clone();
        clients.retain(|replica, at| now < *at + SILENT_CLIENT_TIMEOUT && is_silent(replica));
        clients.extend((self.acknowledging_replicas(source)).map(|replica| (replica.site.clone(), now)));
        let count = clients.len() as u64;
        if let Some(source) = self.servers.get_mut(site) {
            source.semi_sync_clients = clients;
        }
        count
    }

    /// The number of replicas that acknowledge the site's commits.
    pub(crate) fn acknowledger_count(&self, site: &SiteName) -> u64 {
        let Some(source) = self.servers.get(site) else { return 0 };
        self.acknowledging_replicas(source).count() as u64
    }

    /// Whether the site's replication source has the semi-sync source plugin.
    pub(crate) fn is_asked_to_acknowledge(&self, site: &SiteName) -> bool {
        let channels = self.servers.get(site).map_or(&[][..], |server| &server.channels);
        let requests_acknowledgement = |channel: &Replica| {
            let mut sources = self.servers.values().filter(|source| source.address == channel.source);
            sources.any(|source| source.examination.semi_sync.is_some())
        };
        channels.iter().any(requests_acknowledgement)
    }

    pub(crate) fn acknowledging_replicas<'a>(&'a self, source: &'a Server) -> impl Iterator<Item = &'a Server> {
        self.servers.values().filter(|server| {
            let mut channels = server
                .channels
                .iter()
                .filter(|channel| channel.source == source.address);
            self.can_send_to(source, &server.site)
                && self.are_sites_connected(&server.site, &source.site)
                && channels.any(|channel| channel.acknowledges && channel.is_receiving(self.now()))
        })
    }

    /// Whether the site cannot acknowledge writes to clients, because too few replicas acknowledge or it is offline.
    pub(crate) fn is_silenced(&self, site: &SiteName) -> bool {
        let Some(server) = self.servers.get(site) else {
            return false;
        };
        // `offline_mode` disconnects clients for a fence before their waiting commits are released.
        let shut_out = server.offline_mode && server.examination.semi_sync.is_some();
        shut_out
            || server
                .required_acknowledgements()
                .is_some_and(|wait_count| self.acknowledger_count(site) < wait_count)
    }

    /// Acknowledges to clients the commits that are on the disk, and that enough replicas have acknowledged.
    pub(crate) fn acknowledge_waiting(&mut self) {
        let (now, falls_back) = (self.now(), self.has_mutant(Mutant::FallsBackToAsync));
        let mut due = Vec::new();
        for source in self.servers.values_mut() {
            if !source.accepts_writes() {
                source.flushing.clear();
            }
            let flushed = source.flushing.extract_if(.., |commit| commit.at <= now);
            due.extend(flushed.map(|commit| (source.site.clone(), commit.transaction)));
            if source.frozen || source.waiting.is_empty() {
                continue;
            }
            let wait_count = source.required_acknowledgements().unwrap_or_default();
            let positions = &source.acknowledged_positions;
            let released = source.waiting.extract_if(.., |commit| {
                let count = positions
                    .values()
                    .filter(|position| **position >= commit.position)
                    .count();
                count as u64 >= wait_count || (falls_back && now >= commit.at + ASYNC_FALLBACK_TIMEOUT)
            });
            due.extend(released.map(|commit| (source.site.clone(), commit.transaction)));
            source.hold_commits();
        }
        for (site, transaction) in due {
            self.acknowledge_to_client(&site, transaction);
        }
    }

    /// Acknowledges every waiting commit, as happens when semi-sync is disabled while clients are connected.
    pub(crate) fn acknowledge_all_waiting(&mut self, site: &SiteName) {
        let now = self.now();
        let Some(server) = self.servers.get_mut(site) else {
            return;
        };
        let (flushed, flushing): (Vec<_>, Vec<_>) = server.waiting.drain(..).partition(|commit| commit.at <= now);
        server.flushing.extend(flushing);
        server.hold_commits();
        for one in flushed {
            self.acknowledge_to_client(site, one.transaction);
        }
    }

    /// Acknowledges a commit to its client and checks that the site was permitted to write.
    pub(crate) fn acknowledge_to_client(&mut self, site: &SiteName, transaction: Transaction) {
        self.record_acknowledged(site, transaction);
        self.check_write_permission(site);
        self.check_last_write();
        self.check_restored_write(site, transaction);
        self.record_event(|| Event::Acknowledged(site.clone(), transaction));
    }
}
