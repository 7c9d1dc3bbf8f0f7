//! Simulated cache servers behind the cache port, with takeover faults and safety checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_ports::{
    Cache, CacheAddress, CacheError, CacheLabels, CacheObservation, CachePod, CachePublication, CacheTakeover,
    ConfirmedTakeover, PublicationError, TakeoverError,
};
use bloodraven_types::cache::{CacheEngine, CacheLink, CacheReport, CacheRole};
use bloodraven_types::{Group, SiteName};

use crate::disturbance::{CacheFault, DisturbanceKind};
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::network::Node;
use crate::publication::failed;
use crate::sites::known_site;
use crate::world::{World, WorldState};

pub use crate::cache_servers::{CacheReachability, Caches, SimCacheServer, TakeoverFault};

/// One-way network latency of a command.
const NETWORK_LATENCY: Duration = Duration::from_millis(1);
/// Timeout for an unresponsive server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Uptime of the servers when the simulation starts.
const INITIAL_UPTIME: Duration = Duration::from_secs(3600);

/// The cache port of a world. Clones share the servers.
#[derive(Clone)]
pub struct SimCaches {
    pub(crate) world: World,
    caches: Arc<Mutex<Caches>>,
}

impl SimCaches {
    /// Returns the world's caches.
    pub fn of(world: &World) -> Self {
        let caches = Arc::clone(&world.state().caches);
        Self {
            world: world.clone(),
            caches,
        }
    }

    /// Creates caches at these sites. The first is the master of the others.
    pub fn new(world: &World, sites: &[&str]) -> Self {
        let mut caches = Caches {
            histories: 1,
            ..Caches::default()
        };
        let mut first: Option<SiteName> = None;
        for site in sites {
            let server = SimCacheServer {
                replica_of: first.clone(),
                replication_id: 1,
                offset: 10,
                reachability: CacheReachability::Responsive,
                started: None,
            };
            caches.servers.insert(SiteName::new(*site), server);
            first.get_or_insert_with(|| SiteName::new(*site));
        }
        caches.acknowledged = 10;
        let own = Self::of(world);
        *own.state() = caches;
        own
    }

    /// Locks the current cache state for reading or modification.
    pub fn state(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cache safety violations recorded so far.
    pub fn violations(&self) -> Vec<String> {
        self.state().violations.clone()
    }

    /// Writes as a client through the Service, if it routes to a responsive master.
    pub fn client_write(&self) {
        self.state().write();
    }

    async fn simulate_latency(&self) {
        self.world.time.sleep(NETWORK_LATENCY).await;
    }

    /// Simulates the network path to a server, and fails if the server does not respond.
    async fn reach(&self, at: &CacheAddress) -> Result<(), CacheError> {
        self.simulate_latency().await;
        let is_cut = {
            let (here, there) = (Node::Process(self.world.process_name()), Node::Site(at.site.clone()));
            let network = &self.world.state().network;
            !network.can_reach(&here, &there) || !network.can_reach(&there, &here)
        };
        let known = self.state().servers.get(&at.site).map(|server| server.reachability);
        let site = at.site.clone();
        match if is_cut {
            Some(CacheReachability::Unresponsive)
        } else {
            known
        } {
            Some(CacheReachability::Responsive) => Ok(()),
            Some(CacheReachability::Unresponsive) => {
                self.world.time.sleep(RESPONSE_TIMEOUT).await;
                let detail = format!("no answer within {RESPONSE_TIMEOUT:?}");
                Err(CacheError::Unresponsive { site, detail })
            }
            Some(CacheReachability::Gone) | None => Err(CacheError::Exited {
                site,
                detail: "connection refused".to_owned(),
            }),
        }
    }
}

impl WorldState {
    /// The caches as they are now.
    pub(crate) fn caches(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Injects a fault into a site's cache.
    pub(crate) fn disturb_cache(&mut self, site: &str, what: &CacheFault) {
        let mut caches = self.caches();
        match what {
            CacheFault::Takeover(fault) => caches.takeover = Some(*fault),
            CacheFault::Repointed(master) => {
                if let Some(server) = caches.servers.get_mut(&SiteName::new(site)) {
                    server.replica_of = Some(SiteName::new(*master));
                }
            }
            CacheFault::Frozen(_) => caches.set_reachability(site, CacheReachability::Unresponsive),
            CacheFault::Down(_) | CacheFault::BackAsConfigured(_) | CacheFault::Ended => {
                caches.set_reachability(site, CacheReachability::Gone)
            }
        }
    }

    /// Ends a cache fault: a frozen cache resumes, and a stopped cache restarts.
    pub(crate) fn end_cache_fault(&mut self, site: &str) {
        let keeps = self.random.below(3);
        self.caches().recover(site, keeps, self.now());
    }

    /// Clears all cache and takeover faults.
    pub(crate) fn clear_cache_faults(&mut self) {
        let sites: Vec<SiteName> = self.caches().servers.keys().cloned().collect();
        self.caches().takeover = None;
        for site in sites {
            self.end_cache_fault(site.as_str());
        }
    }
}

impl SimCaches {
    async fn probe(&self, at: &CacheAddress) -> Result<CacheReport, CacheError> {
        self.reach(at).await?;
        let now = self.world.state().now();
        let mishandles_cycles = self.world.state().has_mutant(Mutant::RingLeftAlone);
        let group = self.world.group();
        let caches = self.state();
        let Some(server) = caches.servers.get(&at.site).cloned() else {
            return Err(CacheError::Exited {
                site: at.site.clone(),
                detail: "no such server".to_owned(),
            });
        };
        let is_mutated = mishandles_cycles && caches.has_no_master();
        let role = match &server.replica_of {
            Some(_) if is_mutated => CacheRole::Replica(CacheLink {
                host: "elsewhere.example.org".to_owned(),
                port: 6379,
                up: true,
                syncing: false,
                last_io_seconds: Some(0),
            }),
            None => CacheRole::Master { replicas: Vec::new() },
            Some(master) => {
                let (host, port) = group.cache_endpoint(master).unwrap_or(("gone.example", 6379));
                let is_link_up = caches.servers.get(master).is_some_and(|one| {
                    one.reachability != CacheReachability::Gone && one.replication_id == server.replication_id
                });
                CacheRole::Replica(CacheLink {
                    host: host.to_owned(),
                    port,
                    up: is_link_up,
                    syncing: false,
                    last_io_seconds: Some(0),
                })
            }
        };
        let mut report = CacheReport::from(CacheObservation {
            engine: CacheEngine::Dragonfly,
            version: "df-v1.40.1".to_owned(),
            role,
            replication_id: Some(server.replication_id.to_string()),
            offset: Some(server.offset),
            keys: Some(server.offset),
            survives_master_restart: false,
        });
        report.uptime = Some(
            server
                .started
                .map_or(now + INITIAL_UPTIME, |started| now.saturating_sub(started)),
        );
        Ok(report)
    }

    async fn request_takeover(&self, takeover: &CacheTakeover) -> Result<ConfirmedTakeover, TakeoverError> {
        for side in [&takeover.source, &takeover.target] {
            let reached = self.reach(side).await;
            reached.map_err(|error| TakeoverError::NotSent {
                reason: error.to_string(),
            })?;
        }
        self.check_takeover(takeover);
        let fault = self.state().takeover;
        let limit = Duration::from_secs(takeover.timeout_seconds) + takeover.reply_grace;
        let unconfirmed = |reason: &str| TakeoverError::Unconfirmed {
            reason: reason.to_owned(),
        };
        if fault == Some(TakeoverFault::Refused) {
            return Err(unconfirmed("Couldn't execute takeover: Bad message"));
        }
        if let Some(TakeoverFault::ExecutedLate(late)) = fault {
            let site = known_site(&takeover.source.site).unwrap_or_default();
            let mut state = self.world.state();
            let at = state.now() + limit + late;
            state.schedule_disturbance(at, DisturbanceKind::Cache(site, CacheFault::Ended));
        }
        if let Some(TakeoverFault::Never | TakeoverFault::ExecutedLate(_)) = fault {
            self.world.time.sleep(limit).await;
            return Err(unconfirmed("no answer"));
        }
        if let Some(TakeoverFault::Slow(time)) = fault {
            self.world.time.sleep(time.min(limit)).await;
        }
        if !self.state().is_linked(&takeover.source.site, &takeover.target.site) {
            return Err(unconfirmed(
                "Couldn't execute takeover: Software caused connection abort",
            ));
        }
        self.state().take_over(&takeover.source.site, &takeover.target.site);
        self.record_event(|| format!("the cache of \"{}\" completed a takeover", takeover.target.site));
        match fault {
            Some(TakeoverFault::ResponseLost) => return Err(unconfirmed("the connection broke")),
            Some(TakeoverFault::Late(time)) => {
                self.world.time.sleep(time.min(limit)).await;
                if time > limit {
                    return Err(unconfirmed("timed out"));
                }
            }
            Some(
                TakeoverFault::Slow(_) | TakeoverFault::Never | TakeoverFault::Refused | TakeoverFault::ExecutedLate(_),
            )
            | None => {}
        }
        self.simulate_latency().await;
        let target = self.state().servers.get(&takeover.target.site).cloned();
        Ok(ConfirmedTakeover {
            method: CacheEngine::Dragonfly.takeover_method(),
            target_offset: target.as_ref().map(|server| server.offset),
            replication_id: target.map(|server| server.replication_id.to_string()),
        })
    }

    fn record_event(&self, what: impl FnOnce() -> String) {
        self.world.state().record_event(|| Event::ScriptedFault(what()));
    }
}

impl Cache for SimCaches {
    async fn has_keys_of(&self, master: &CacheAddress, replica: &CacheAddress) -> Result<bool, CacheError> {
        self.reach(master).await?;
        self.reach(replica).await?;
        let offset = |at: &CacheAddress| self.state().servers.get(&at.site).map(|server| server.offset);
        Ok(offset(master) >= offset(replica))
    }

    async fn is_online(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<bool, CacheError> {
        self.reach(master).await?;
        Ok(self.state().is_linked(&master.site, &replica.site))
    }

    /// The simulated caches are Dragonfly servers, which have a flag for this instead.
    async fn protect_replicas(&self, _: &CacheAddress, _: &str, _: &[CacheAddress]) -> Result<bool, CacheError> {
        Ok(false)
    }

    async fn reconnect(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<(), CacheError> {
        self.replicate_from(replica, master).await
    }

    async fn disconnect_stalled_clients(&self, at: &CacheAddress) -> Result<u64, CacheError> {
        self.disconnect_clients(at).await
    }

    async fn observe(&self, at: &CacheAddress) -> Result<CacheReport, CacheError> {
        match self.probe(at).await {
            Err(CacheError::Unresponsive { site, detail })
                if self.world.state().has_mutant(Mutant::SilentCacheTakenForGone) =>
            {
                Err(CacheError::Exited { site, detail })
            }
            seen => seen,
        }
    }

    async fn take_over(&self, takeover: &CacheTakeover) -> Result<ConfirmedTakeover, TakeoverError> {
        let mutant = self.world.state().mutant;
        let mut asked = takeover.clone();
        if mutant == Some(Mutant::TakeoverInMilliseconds) {
            asked.timeout_seconds *= 1000;
        }
        match (self.request_takeover(&asked).await, mutant) {
            (Err(TakeoverError::Unconfirmed { .. }), Some(Mutant::TakeoverRepeated)) => {
                self.request_takeover(&asked).await
            }
            (Err(TakeoverError::Unconfirmed { .. }), Some(Mutant::UnconfirmedTakeoverBelieved)) => {
                Ok(ConfirmedTakeover {
                    method: CacheEngine::Dragonfly.takeover_method(),
                    target_offset: None,
                    replication_id: None,
                })
            }
            (result, _) => result,
        }
    }

    async fn replicate_from(&self, replica: &CacheAddress, master: &CacheAddress) -> Result<(), CacheError> {
        self.reach(replica).await?;
        let mut caches = self.state();
        let Some((history, offset)) = caches
            .servers
            .get(&master.site)
            .map(|one| (one.replication_id, one.offset))
        else {
            return Ok(());
        };
        if let Some(server) = caches.servers.get_mut(&replica.site) {
            let wiped = server.offset > offset && offset == 0;
            server.replica_of = Some(master.site.clone());
            server.replication_id = history;
            server.offset = offset;
            if wiped {
                caches.record_violation(format!("\"{}\" is wiped by an empty master", replica.site));
            }
        }
        Ok(())
    }

    async fn promote(&self, replica: &CacheAddress) -> Result<(), CacheError> {
        self.reach(replica).await?;
        self.check_cache_promotion(&replica.site);
        self.state().promote(&replica.site);
        self.record_event(|| format!("the cache of \"{}\" was promoted with its current data", replica.site));
        Ok(())
    }

    async fn disconnect_clients(&self, at: &CacheAddress) -> Result<u64, CacheError> {
        self.reach(at).await.map(|()| 0)
    }

    async fn pause_writes(&self, at: &CacheAddress, _: Duration) -> Result<(), CacheError> {
        Err(no_snapshots(at))
    }

    async fn resume_writes(&self, at: &CacheAddress) -> Result<(), CacheError> {
        Err(no_snapshots(at))
    }

    async fn start_save(&self, at: &CacheAddress) -> Result<bool, CacheError> {
        Err(no_snapshots(at))
    }

    async fn save_result(&self, at: &CacheAddress) -> Result<Option<bool>, CacheError> {
        Err(no_snapshots(at))
    }
}

/// The simulation has no pods to restart, so snapshot upgrades are tested on real servers.
fn no_snapshots(at: &CacheAddress) -> CacheError {
    CacheError::Refused {
        site: at.site.clone(),
        command: "a snapshot".to_owned(),
        detail: "the simulated caches have no volume".to_owned(),
    }
}

impl CachePublication for SimCaches {
    async fn cache_pods(&self, _: &Group, site: &SiteName) -> Result<Vec<CachePod>, PublicationError> {
        self.simulate_latency().await;
        let uid = format!("cache-{site}");
        Ok(vec![CachePod { uid, manager: None }])
    }
    async fn set_cache_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, CacheLabels>,
    ) -> Result<u32, PublicationError> {
        self.simulate_latency().await;
        if self.world.state().published.labels_fail {
            return Err(failed("labels of the caches", group));
        }
        self.state().labels.extend(labels.clone());
        Ok(u32::try_from(labels.len()).unwrap_or(u32::MAX))
    }
}
