//! The state of one simulated group: three servers, and the write lease as the first site's sidecar knows it.

use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bloodraven_types::{GroupKey, LeaseDuration, WriteLease};

/// The sites. The first is the initial primary, and the last is never promoted.
pub(super) const SITES: [&str; 3] = ["iad", "pdx", "ams"];
pub(super) const MYSQL_PORT: u16 = 23306;
pub(super) const SIDECAR_PORT: u16 = 23307;
/// The default of `spec.sidecar.leaseTimeout`.
pub(super) const LEASE_DURATION: LeaseDuration = LeaseDuration::seconds(10);

pub(super) struct SimulatedGroup {
    pub(super) key: GroupKey,
    number: u16,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) servers: [Server; SITES.len()],
    /// The last accepted renewal, and when it was sent.
    pub(super) renewal: Option<(WriteLease, Instant)>,
    /// Whether a server became writable while another could still accept writes.
    pub(super) had_overlap: bool,
    /// A statement that the simulation does not implement.
    pub(super) unknown_statement: Option<String>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Server {
    pub(super) is_writable: bool,
    /// Since when the server has been partitioned from everything.
    pub(super) isolated_at: Option<Instant>,
    /// The site that the server replicates from.
    pub(super) source: Option<usize>,
    pub(super) io_running: bool,
    pub(super) sql_running: bool,
    /// The number of executed transactions, by the site at which they originated.
    pub(super) executed: [u64; SITES.len()],
}

impl SimulatedGroup {
    pub(super) fn new(namespace: &str, number: u16) -> Self {
        let replica = Server {
            source: Some(0),
            io_running: true,
            sql_running: true,
            ..Server::default()
        };
        let primary = Server {
            is_writable: true,
            ..Server::default()
        };
        Self {
            key: GroupKey::new(namespace, format!("fleet-{number}")),
            number,
            state: Mutex::new(State {
                servers: [primary, replica, replica],
                ..State::default()
            }),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The site's own loopback address.
    pub(super) fn host(&self, site: usize) -> Ipv4Addr {
        let offset = u32::from(self.number) * 4 + u32::try_from(site).unwrap_or_default();
        Ipv4Addr::from_bits(Ipv4Addr::new(127, 250, 0, 1).to_bits() + offset)
    }

    pub(super) fn server_uuid(&self, site: usize) -> String {
        format!("00000000-0000-4000-8000-{:08}{site:04}", self.number)
    }

    /// Partitions a site: its server and its sidecar accept connections but no longer respond.
    pub(super) fn isolate(&self, site: usize) {
        if let Some(server) = self.lock().servers.get_mut(site) {
            server.isolated_at.get_or_insert_with(Instant::now);
        }
    }

    pub(super) fn is_isolated(&self, site: usize) -> bool {
        self.lock().server(site).isolated_at.is_some()
    }
}

impl State {
    pub(super) fn server(&self, site: usize) -> Server {
        self.servers.get(site).copied().unwrap_or_default()
    }

    pub(super) fn update(&mut self, site: usize, change: impl FnOnce(&mut Server)) {
        self.servers.get_mut(site).map(change);
    }

    /// Commits a transaction on the primary, and applies it on the replicas that are connected.
    pub(super) fn commit(&mut self) {
        let is_primary = |server: &Server| server.is_writable && server.isolated_at.is_none();
        let Some((site, primary)) = self
            .servers
            .iter_mut()
            .enumerate()
            .find(|(_, server)| is_primary(server))
        else {
            return;
        };
        primary.executed.get_mut(site).into_iter().for_each(|count| *count += 1);
        let executed = primary.executed;
        for replica in &mut self.servers {
            if replica.source == Some(site) && replica.io_running && replica.sql_running {
                replica.executed = executed;
            }
        }
    }

    pub(super) fn make_writable(&mut self, site: usize) {
        let has_lease = self
            .renewal
            .as_ref()
            .is_some_and(|(_, sent)| sent.elapsed() < LEASE_DURATION.get());
        let accepts_writes = |server: &Server| server.is_writable && (server.isolated_at.is_none() || has_lease);
        let mut servers = self.servers.iter().enumerate();
        self.had_overlap |= servers.any(|(other, server)| other != site && accepts_writes(server));
        self.update(site, |server| server.is_writable = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A promotion counts as an overlap unless the former primary is isolated and has no valid lease.
    #[test]
    fn a_second_writer_is_an_overlap() {
        let overlaps = |is_isolated| {
            let group = SimulatedGroup::new("default", 0);
            if is_isolated {
                group.isolate(0);
            }
            group.lock().make_writable(1);
            group.lock().had_overlap
        };
        assert!(overlaps(false) && !overlaps(true));
    }
}
