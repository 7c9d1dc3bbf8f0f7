//! A fixture for polling the caches of a group.

use std::collections::BTreeMap;

use bloodraven_cache_topology::CacheProbe::{self, Responded, Unresponsive};
use bloodraven_cache_topology::{CacheAction, CachePlan, CacheProbes, CachePromotionCause, CacheTopology};
use bloodraven_types::cache::{
    CacheEngine, CacheLink, CacheObservation, CachePhase, CacheReport, CacheRole, CacheSiteRole, DragonflyStatus,
};
use bloodraven_types::enums::OnSyncTimeout::Proceed;
use bloodraven_types::group::SiteCacheSpec;
use bloodraven_types::{EventReason, Fact, Group, Phase, Timestamp};

use super::{FRA, IAD, PDX, World, at, facts, groups, site};

/// The group `orders` with caches at three sites. `iad` is the master, with replication history `one`.
pub(crate) struct Caches {
    pub(crate) group: Group,
    pub(crate) probes: CacheProbes,
    topology: CacheTopology,
    now: i64,
}

pub(crate) fn cache(role: CacheRole, keys: u64, history: &str, offset: u64) -> CacheProbe {
    let mut report = CacheReport::from(CacheObservation {
        engine: CacheEngine::Dragonfly,
        version: "df-v1.40.1".to_owned(),
        survives_master_restart: false,
        role,
        replication_id: Some(history.to_owned()),
        offset: Some(offset),
        keys: Some(keys),
    });
    report.start_time = Some(at(-1000));
    Responded(Box::new(report))
}

pub(crate) fn master(keys: u64, history: &str, offset: u64) -> CacheProbe {
    cache(CacheRole::Master { replicas: Vec::new() }, keys, history, offset)
}

/// A replica with ten keys.
pub(crate) fn replica(of: &str, up: bool, history: &str, offset: u64) -> CacheProbe {
    let link = CacheLink {
        host: format!("{of}.example"),
        port: 6379,
        up,
        syncing: false,
        last_io_seconds: Some(0),
    };
    cache(CacheRole::Replica(link), 10, history, offset)
}

/// The same cache with the given key count, or `None` if it reports none.
pub(crate) fn with_keys(probe: CacheProbe, keys: Option<u64>) -> CacheProbe {
    with_report(probe, |seen| seen.observation.keys = keys)
}

/// The same cache in a process that has just started.
pub(crate) fn restarted(probe: CacheProbe) -> CacheProbe {
    with_report(probe, |seen| seen.start_time = Some(at(0)))
}

pub(crate) fn with_report(mut probe: CacheProbe, change: impl FnOnce(&mut CacheReport)) -> CacheProbe {
    if let Responded(seen) = &mut probe {
        change(seen);
    }
    probe
}

/// The reasons of a plan's Events.
pub(crate) fn event_reasons(plan: &CachePlan) -> Vec<EventReason> {
    plan.events.iter().map(|(reason, _)| *reason).collect()
}

pub(crate) fn unresponsive() -> CacheProbe {
    Unresponsive("no answer".to_owned())
}

pub(crate) fn promote_action(source: &str, target: &str, cause: CachePromotionCause) -> Option<CacheAction> {
    let (source, target) = (Some(site(source)), site(target));
    Some(CacheAction::Promote { source, target, cause })
}

/// The master that the plan's action attaches a replica to.
pub(crate) fn attached_master(plan: &CachePlan) -> Option<&str> {
    let Some(CacheAction::Attach { master, .. }) = &plan.action else {
        return None;
    };
    Some(master.as_str())
}

impl Caches {
    pub(crate) fn new() -> Self {
        let mut group = groups::orders();
        groups::with_cache(&mut group, Proceed);
        for spec in group.spec.sites.iter_mut().take(3) {
            spec.dragonfly = Some(SiteCacheSpec::default());
        }
        let mut caches = Self {
            group,
            probes: BTreeMap::new(),
            topology: CacheTopology::default(),
            now: 0,
        };
        caches.set_recorded_master(IAD, Some("one"));
        let follows = || replica(IAD, true, "one", 100);
        caches
            .set_probe(IAD, master(10, "one", 100))
            .set_probe(PDX, follows())
            .set_probe(FRA, follows())
    }

    /// Like `new`, after one poll, so that the status knows each site's process.
    pub(crate) fn settled() -> Self {
        let mut caches = Self::new();
        caches.poll();
        caches
    }

    pub(crate) fn now(&self) -> Timestamp {
        at(self.now)
    }

    /// Sets the master and replication history recorded by the last poll.
    pub(crate) fn set_recorded_master(&mut self, leads: &str, history: Option<&str>) {
        self.group.status.dragonfly = Some(Box::new(DragonflyStatus {
            enabled: true,
            active_site: Some(site(leads)),
            master_replication_id: history.map(str::to_owned),
            ..DragonflyStatus::default()
        }));
    }

    pub(crate) fn set_probe(mut self, name: &str, probe: CacheProbe) -> Self {
        self.probes.insert(site(name), probe);
        self
    }

    /// Records a MySQL failover to `pdx`.
    pub(crate) fn record_mysql_failover(mut self) -> Self {
        self.group.status.active_site = Some(site(PDX));
        groups::record_failover(&mut self.group, PDX, -5);
        self
    }

    /// Like `record_mysql_failover`, but by a planned run whose cache takeover ended with `takeover`.
    pub(crate) fn record_planned_failover(mut self, takeover: Fact) -> Self {
        let mut run = World::at_phase(Phase::WaitingForDragonflySync);
        run.group.status.dragonfly = self.group.status.dragonfly.take();
        run.deliver_all([facts::cache_offset(Some(100)), facts::cache_synced(100)]);
        run.deliver_all([takeover, facts::promoted(), facts::published()]);
        self.group.status.planned_failover = run.group.status.planned_failover;
        self.group.status.dragonfly = run.group.status.dragonfly;
        self.record_mysql_failover()
    }

    /// Polls once and writes the status as the cache promoter does.
    pub(crate) fn poll(&mut self) -> CachePlan {
        self.now += 1;
        let plan = self.topology.evaluate(&self.group, &self.probes, at(self.now));
        self.group.status.dragonfly = Some(Box::new(plan.status.clone()));
        plan
    }

    /// Polls `count` times, asserts that no poll before the last yields an action, and returns the last plan.
    pub(crate) fn poll_times(&mut self, count: u32) -> CachePlan {
        for _ in 1..count {
            assert_eq!(self.poll().action, None, "{}", self.now);
        }
        self.poll()
    }

    /// Asserts that repeated polls yield no action and stay in `phase`, and returns the last plan.
    pub(crate) fn assert_stable(&mut self, phase: CachePhase) -> CachePlan {
        for _ in 0..10 {
            let plan = self.poll();
            assert_eq!((plan.action, plan.status.phase), (None, phase));
        }
        self.poll()
    }

    /// Asserts that the status asks an administrator to choose which data to keep.
    pub(crate) fn assert_needs_administrator(&mut self) -> CachePlan {
        let plan = self.assert_stable(CachePhase::Degraded);
        assert!(plan.status.message.contains("choose one"), "{plan:?}");
        plan
    }

    pub(crate) fn role(plan: &CachePlan, name: &str) -> CacheSiteRole {
        plan.status.sites.iter().find(|site| site.name == name).unwrap().role
    }

    pub(crate) fn sites_with_traffic(plan: &CachePlan) -> Vec<&str> {
        let labels = plan.labels.as_ref().unwrap();
        let led = labels
            .iter()
            .filter(|(_, (role, traffic))| *traffic && *role == CacheSiteRole::Master);
        led.map(|(site, _)| site.as_str()).collect()
    }
}
