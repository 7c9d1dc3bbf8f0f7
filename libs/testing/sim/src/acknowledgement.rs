//! Simulated semi-synchronous replication: commits wait for replicas before they are acknowledged to clients.

use std::time::Duration;

use bloodraven_types::SiteName;

use crate::journal::Event;
use crate::mutant::Mutant;
use crate::server::{Replica, Server, Transaction};
use crate::transaction::CommittedTransaction;
use crate::world::WorldState;

/// How long the `FallsBackToAsync` mutant waits before it commits without an acknowledgement.
const ASYNC_FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);

impl WorldState {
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

    fn acknowledging_replicas<'a>(&'a self, source: &'a Server) -> impl Iterator<Item = &'a Server> {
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

    /// Acknowledges to clients the commits that have reached enough replicas.
    pub(crate) fn acknowledge_waiting(&mut self) {
        let waiting = self.servers.values().filter(|server| !server.waiting.is_empty());
        let falls_back = self.has_mutant(Mutant::FallsBackToAsync);
        let mut acknowledged_by_site = Vec::new();
        for source in waiting.filter(|source| !source.frozen) {
            let wait_count = source.required_acknowledgements().unwrap_or_default();
            let ackers: Vec<&Server> = self.acknowledging_replicas(source).collect();
            let is_due = |one: &&CommittedTransaction| {
                let have = ackers
                    .iter()
                    .filter(|acker| acker.has_received(one.transaction))
                    .count() as u64;
                have >= wait_count || (falls_back && self.now() >= one.at + ASYNC_FALLBACK_TIMEOUT)
            };
            let due: Vec<Transaction> = source
                .waiting
                .iter()
                .filter(is_due)
                .map(|one| one.transaction)
                .collect();
            acknowledged_by_site.push((source.site.clone(), due));
        }
        for (site, transactions) in acknowledged_by_site {
            if let Some(server) = self.servers.get_mut(&site) {
                server.waiting.retain(|one| !transactions.contains(&one.transaction));
                server.hold_commits();
            }
            for transaction in transactions {
                self.acknowledge_to_client(&site, transaction);
            }
        }
    }

    /// Acknowledges every waiting commit, as happens when semi-sync is disabled while clients are connected.
    pub(crate) fn acknowledge_all_waiting(&mut self, site: &SiteName) {
        let Some(server) = self.servers.get_mut(site) else {
            return;
        };
        let waiting = std::mem::take(&mut server.waiting);
        server.hold_commits();
        for one in waiting {
            self.acknowledge_to_client(site, one.transaction);
        }
    }

    /// Acknowledges a commit to its client and checks that the site was permitted to write.
    pub(crate) fn acknowledge_to_client(&mut self, site: &SiteName, transaction: Transaction) {
        self.record_acknowledged(site, transaction);
        self.check_write_permission(site);
        self.check_restored_write(site, transaction);
        self.record_event(|| Event::Acknowledged(site.clone(), transaction));
    }
}
