//! The state of the simulated cache servers: replication topology, data and acknowledged writes.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_controllers::dragonfly_promoter::CacheGate;
use bloodraven_ports::CacheLabels;
use bloodraven_types::{Group, SiteName};

/// Whether a cache server responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheReachability {
    /// The server responds.
    Responsive,
    /// The server is frozen or partitioned, and may still serve other clients.
    Unresponsive,
    /// The server's process has exited.
    Gone,
}

/// A fault in a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverFault {
    /// The takeover takes this long, then responds.
    Slow(Duration),
    /// The takeover succeeds, but its response is lost.
    ResponseLost,
    /// The takeover succeeds, but its response is delayed by this duration.
    Late(Duration),
    /// The takeover has no effect and no response.
    Never,
    /// The takeover is refused.
    Refused,
    /// There is no response, and the master exits this long after the replica has given up, which leaves no master.
    ExecutedLate(Duration),
}

/// A cache server.
#[derive(Clone, Debug)]
pub struct SimCacheServer {
    /// The site whose cache this one replicates from; `None` for a master.
    pub replica_of: Option<SiteName>,
    /// The replication id.
    pub replication_id: u64,
    /// The number of writes that the server has.
    pub offset: u64,
    /// Whether the server responds.
    pub reachability: CacheReachability,
    /// The virtual time at which the process started; `None` if it predates the simulation.
    pub started: Option<Duration>,
}

/// All cache servers, the requests made to them, and the safety violations.
#[derive(Debug, Default)]
pub struct Caches {
    /// The servers by site.
    pub servers: BTreeMap<SiteName, SimCacheServer>,
    /// The fault for subsequent takeovers.
    pub takeover: Option<TakeoverFault>,
    /// The labels of each site's pods.
    pub labels: BTreeMap<SiteName, CacheLabels>,
    /// The number of takeover requests, keyed by run id or, outside a run, by intent time.
    pub takeover_requests: BTreeMap<String, u32>,
    /// The number of writes acknowledged to clients.
    pub acknowledged: u64,
    /// Whether the latest takeover moved every acknowledged write.
    pub moved_all: Option<bool>,
    /// The gate of the latest Dragonfly promoter. Cache inquiries go through it, and get no response if there is none.
    pub promoter: Option<CacheGate>,
    pub(crate) violations: Vec<String>,
    pub(crate) histories: u64,
}

impl Caches {
    /// Whether the Service routes only to this site's cache, and that cache is a master. Pods of a site that was
    /// removed from the spec are ignored: they are the administrator's responsibility.
    pub(crate) fn is_served_by(&self, group: &Group, site: &SiteName) -> bool {
        let labels = self.labels.iter().filter(|(site, _)| group.site(site).is_some());
        let served: Vec<_> = labels.filter(|(_, labels)| labels.traffic).collect();
        let leads = self.servers.get(site).is_some_and(|server| server.replica_of.is_none());
        matches!(served.as_slice(), [(served, _)] if *served == site) && leads
    }

    /// Whether both servers respond and the target still shares the source's replication id.
    pub(crate) fn is_linked(&self, source: &SiteName, target: &SiteName) -> bool {
        let (source, target) = (self.servers.get(source), self.servers.get(target));
        let (Some(source), Some(target)) = (source, target) else {
            return false;
        };
        source.reachability == CacheReachability::Responsive
            && target.reachability == CacheReachability::Responsive
            && source.replication_id == target.replication_id
    }

    pub(crate) fn record_violation(&mut self, what: impl Into<String>) {
        self.violations.push(what.into());
    }

    pub(crate) fn write(&mut self) {
        let leading = self
            .servers
            .iter()
            .find(|(site, server)| {
                // Clients follow the Service. Before any label is set, they use the master.
                let led = self.labels.is_empty() || self.labels.get(*site).is_some_and(|labels| labels.traffic);
                led && server.replica_of.is_none() && server.reachability == CacheReachability::Responsive
            })
            .map(|(site, _)| site.clone());
        let Some(leading) = leading else { return };
        self.acknowledged += 1;
        for (site, server) in &mut self.servers {
            let receives =
                server.replica_of.as_ref() == Some(&leading) && server.reachability == CacheReachability::Responsive;
            if *site == leading || receives {
                server.offset += 1;
            }
        }
    }

    /// Promotes a replica with its current data and a new replication id.
    pub(crate) fn promote(&mut self, site: &SiteName) {
        self.histories += 1;
        let history = self.histories;
        if let Some(server) = self.servers.get_mut(site) {
            server.replica_of = None;
            server.replication_id = history;
        }
    }

    /// Performs a takeover: the old master exits, and the replica becomes master with all of its data.
    pub(crate) fn take_over(&mut self, source: &SiteName, target: &SiteName) {
        let offset = self.servers.get(source).map(|server| server.offset);
        self.moved_all = Some(offset == Some(self.acknowledged));
        if let Some(server) = self.servers.get_mut(source) {
            server.reachability = CacheReachability::Gone;
        }
        if let (Some(server), Some(offset)) = (self.servers.get_mut(target), offset) {
            server.offset = offset;
        }
        self.promote(target);
    }
}

impl Caches {
    /// Whether every cache responds and none is a master.
    pub(crate) fn has_no_master(&self) -> bool {
        let mut servers = self.servers.values();
        servers.all(|server| server.reachability == CacheReachability::Responsive && server.replica_of.is_some())
    }

    /// Restarts a cache empty with its original configuration: as a replica of the cache at site `first`.
    pub(crate) fn restart_as_configured(&mut self, site: &str, first: &str, now: Duration) {
        self.histories += 1;
        let history = self.histories;
        if let Some(server) = self.servers.get_mut(&SiteName::new(site)) {
            server.replica_of = (site != first).then(|| SiteName::new(first));
            server.replication_id = history;
            server.offset = 0;
            server.started = Some(now);
            server.reachability = CacheReachability::Responsive;
        }
    }

    /// The safety violations recorded so far.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.violations.clone()
    }

    pub(crate) fn set_reachability(&mut self, site: &str, answers: CacheReachability) {
        if let Some(server) = self.servers.get_mut(&SiteName::new(site)) {
            server.reachability = answers;
        }
    }

    /// Makes a cache responsive again. A stopped cache restarts as a master with a new replication id and `keeps`
    /// thirds of its data.
    pub(crate) fn recover(&mut self, site: &str, keeps: u64, now: Duration) {
        self.histories += 1;
        let history = self.histories;
        let Some(server) = self.servers.get_mut(&SiteName::new(site)) else {
            return;
        };
        if server.reachability == CacheReachability::Gone {
            server.replica_of = None;
            server.replication_id = history;
            server.offset = server.offset * keeps / 3;
            server.started = Some(now);
        }
        server.reachability = CacheReachability::Responsive;
    }
}
