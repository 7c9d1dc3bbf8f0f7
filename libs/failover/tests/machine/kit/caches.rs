//! A fixture for polling the caches of a group.

use std::collections::BTreeMap;

use bloodraven_failover::cache_topology::CacheProbe::{Seen, Silent};
use bloodraven_failover::cache_topology::{
    CacheAction, CachePlan, CacheProbe, CacheProbes, CachePromotionCause, CacheTopology,
};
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
    pub(crate) looks: CacheProbes,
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
    Seen(Box::new(report))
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
pub(crate) fn with_keys(look: CacheProbe, keys: Option<u64>) -> CacheProbe {
    with(look, |seen| seen.observation.keys = keys)
}

/// The same cache in a process that has just started.
pub(crate) fn restarted(look: CacheProbe) -> CacheProbe {
    with(look, |seen| seen.start_time = Some(at(0)))
}

pub(crate) fn with(mut look: CacheProbe, change: impl FnOnce(&mut CacheReport)) -> CacheProbe {
    if let Seen(seen) = &mut look {
        change(seen);
    }
    look
}

/// The reasons of a plan's Events.
pub(crate) fn reasons(plan: &CachePlan) -> Vec<EventReason> {
    plan.events.iter().map(|(reason, _)| *reason).collect()
}

pub(crate) fn silent() -> CacheProbe {
    Silent("no answer".to_owned())
}

pub(crate) fn lead(source: &str, target: &str, cause: CachePromotionCause) -> Option<CacheAction> {
    let (source, target) = (Some(site(source)), site(target));
    Some(CacheAction::Lead { source, target, cause })
}

/// The master that the plan's action attaches a replica to.
pub(crate) fn followed(plan: &CachePlan) -> Option<&str> {
    let Some(CacheAction::Follow { master, .. }) = &plan.action else {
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
            looks: BTreeMap::new(),
            topology: CacheTopology::default(),
            now: 0,
        };
        caches.known(IAD, Some("one"));
        let follows = || replica(IAD, true, "one", 100);
        caches
            .is(IAD, master(10, "one", 100))
            .is(PDX, follows())
            .is(FRA, follows())
    }

    /// Like `new`, after one poll, so that the status knows each site's process.
    pub(crate) fn settled() -> Self {
        let mut caches = Self::new();
        caches.look();
        caches
    }

    pub(crate) fn now(&self) -> Timestamp {
        at(self.now)
    }

    /// Sets the master and replication history recorded by the last poll.
    pub(crate) fn known(&mut self, leads: &str, history: Option<&str>) {
        self.group.status.dragonfly = Some(Box::new(DragonflyStatus {
            enabled: true,
            active_site: Some(site(leads)),
            master_replication_id: history.map(str::to_owned),
            ..DragonflyStatus::default()
        }));
    }

    pub(crate) fn is(mut self, name: &str, look: CacheProbe) -> Self {
        self.looks.insert(site(name), look);
        self
    }

    /// Records a MySQL failover to `pdx`.
    pub(crate) fn mysql_moved(mut self) -> Self {
        self.group.status.active_site = Some(site(PDX));
        groups::failed_over(&mut self.group, PDX, -5);
        self
    }

    /// Like `mysql_moved`, but by a planned run whose cache takeover ended with `takeover`.
    pub(crate) fn moved_by(mut self, takeover: Fact) -> Self {
        let mut run = World::at_phase(Phase::WaitingForDragonflySync);
        run.group.status.dragonfly = self.group.status.dragonfly.take();
        run.tell_all([facts::cache_offset(Some(100)), facts::cache_synced(100)]);
        run.tell_all([takeover, facts::promoted(), facts::published()]);
        self.group.status.planned_failover = run.group.status.planned_failover;
        self.group.status.dragonfly = run.group.status.dragonfly;
        self.mysql_moved()
    }

    /// Polls once and writes the status as the cache promoter does.
    pub(crate) fn look(&mut self) -> CachePlan {
        self.now += 1;
        let plan = self.topology.evaluate(&self.group, &self.looks, at(self.now));
        self.group.status.dragonfly = Some(Box::new(plan.status.clone()));
        plan
    }

    /// Polls `count` times, asserts that no poll before the last yields an action, and returns the last plan.
    pub(crate) fn looks(&mut self, count: u32) -> CachePlan {
        for _ in 1..count {
            assert_eq!(self.look().action, None, "{}", self.now);
        }
        self.look()
    }

    /// Asserts that repeated polls yield no action and stay in `phase`, and returns the last plan.
    pub(crate) fn rests(&mut self, phase: CachePhase) -> CachePlan {
        for _ in 0..10 {
            let plan = self.look();
            assert_eq!((plan.action, plan.status.phase), (None, phase));
        }
        self.look()
    }

    /// Asserts that the status asks an administrator to choose which data to keep.
    pub(crate) fn waits_for_a_human(&mut self) -> CachePlan {
        let plan = self.rests(CachePhase::Degraded);
        assert!(plan.status.message.contains("choose one"), "{plan:?}");
        plan
    }

    pub(crate) fn role(plan: &CachePlan, name: &str) -> CacheSiteRole {
        plan.status.sites.iter().find(|site| site.name == name).unwrap().role
    }

    pub(crate) fn traffic(plan: &CachePlan) -> Vec<&str> {
        let labels = plan.labels.as_ref().unwrap();
        let led = labels
            .iter()
            .filter(|(_, (role, traffic))| *traffic && *role == CacheSiteRole::Master);
        led.map(|(site, _)| site.as_str()).collect()
    }
}
