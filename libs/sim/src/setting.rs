//! Settings: a group with its servers as a story begins, and the shortest way to a phase of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::planned::{AdmissionFact, CatchUpFact, DrainFact, FenceFact};
use bloodraven_failover::{Input, Verdict, Write, commands, step};
use bloodraven_types::fact::{CaughtUp, Drained, Fenced, Granted};
use bloodraven_types::group::{
    DnsSpec, DragonflyPlannedFailoverSpec, DragonflySpec, PlannedFailoverSpec, SemiSyncInForce, SemiSyncSpec,
    SemiSyncStatus, SidecarSpec, SiteCacheSpec, SiteSpec, SiteStatus, WriteLeaseSpec,
};
use bloodraven_types::observation::SemiSyncSource;
use bloodraven_types::words::{Durability, OnSyncTimeout};
use bloodraven_types::{
    Command, ConfigDuration, Group, GroupKey, GroupSpec, GroupStatus, ObjectUid, Phase, ResourceVersion, RunId, RunRef,
    ServerUuid, SiteName, SiteRole, SiteState, Timestamp,
};
use uuid::Uuid;

use crate::cache::SimCaches;
use crate::journal::Writer;
use crate::server::{Replica, Server};
use crate::world::World;

pub use crate::sites::{PEER, READER, SOURCE, TARGET};

/// How many transactions there are before a story begins.
const BEFORE: u64 = 100;
const LAG: Duration = Duration::from_millis(5);

/// A group with its servers: a primary, a candidate that follows it, a disaster recovery site, and perhaps a reader.
#[derive(Clone, Debug)]
pub struct Setting {
    seed: u64,
    sites: Vec<(&'static str, SiteRole)>,
    lag: Duration,
    dns: bool,
    cache: Option<OnSyncTimeout>,
    lease: Option<SidecarSpec>,
    semi_sync: Option<u32>,
}

impl Setting {
    /// The usual group, under this seed.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            sites: vec![
                (SOURCE, SiteRole::PrimaryCandidate),
                (TARGET, SiteRole::PrimaryCandidate),
                (PEER, SiteRole::DisasterRecovery),
            ],
            lag: LAG,
            dns: true,
            cache: None,
            lease: None,
            semi_sync: None,
        }
    }

    /// With a reader too.
    #[must_use]
    pub fn with_reader(mut self) -> Self {
        self.sites.push((READER, SiteRole::ReadOnly));
        self
    }

    /// With that much lag on every channel.
    #[must_use]
    pub const fn lag(mut self, lag: Duration) -> Self {
        self.lag = lag;
        self
    }

    /// Without a DNS record.
    #[must_use]
    pub const fn without_dns(mut self) -> Self {
        self.dns = false;
        self
    }

    /// With a cache at each of its first three sites, and what a run does when it cannot follow.
    #[must_use]
    pub const fn with_cache(mut self, policy: OnSyncTimeout) -> Self {
        self.cache = Some(policy);
        self
    }

    /// With a write lease, and that of it.
    #[must_use]
    pub const fn with_lease(mut self, sidecar: SidecarSpec) -> Self {
        self.lease = Some(sidecar);
        self
    }

    /// With commits that wait for `wait_count` other sites, as the topology manager has set it up.
    #[must_use]
    pub const fn with_semi_sync(mut self, wait_count: u32) -> Self {
        self.semi_sync = Some(wait_count);
        self
    }

    /// The peer may be primary too.
    #[must_use]
    pub fn with_three_candidates(mut self) -> Self {
        let peer = self.sites.iter_mut().find(|(name, _)| *name == PEER);
        peer.into_iter()
            .for_each(|(_, role)| *role = SiteRole::PrimaryCandidate);
        self
    }

    /// Makes the world.
    pub fn build(self) -> World {
        let servers: Vec<Server> = self.sites.iter().map(|(name, _)| self.server(name)).collect();
        let world = World::new(self.seed, self.group(&servers), servers);
        if self.cache.is_some() {
            SimCaches::new(&world, &[SOURCE, TARGET, PEER]);
        }
        world
    }

    fn server(&self, name: &str) -> Server {
        let mut server = Server::new(SiteName::new(name), address(name), uuid_of(name));
        server.preload(uuid_of(SOURCE), BEFORE);
        if name != SOURCE {
            server.fence();
            let mut channel = Replica::running(address(SOURCE), self.lag);
            channel.source_uuid = Some(uuid_of(SOURCE));
            server.channels = vec![channel];
        }
        if let Some(wait_count) = self.semi_sync {
            set_up(&mut server, wait_count);
        }
        if self.lease.is_some() {
            server.mysqld.schedule_event();
        }
        server
    }

    fn in_force(&self, wait_count: u32) -> SemiSyncStatus {
        let ackers = self.sites.iter().filter(|(_, role)| role.may_acknowledge());
        SemiSyncStatus {
            ackers: ackers.map(|(name, _)| SiteName::new(*name)).collect(),
            in_force: Some(SemiSyncInForce {
                server_uuid: uuid_of(SOURCE),
                wait_count,
            }),
            excluded: Vec::new(),
        }
    }

    fn group(&self, servers: &[Server]) -> Group {
        let sites = self.sites.iter().map(|(name, role)| SiteSpec {
            name: SiteName::new(*name),
            role: *role,
            host: address(name).0,
            port: address(name).1,
            admin_port: None,
            lb_ip: Some("192.0.2.1".to_owned()),
            pod_selector: BTreeMap::new(),
            taint_node_selector: BTreeMap::new(),
            sidecar_port: SiteSpec::SIDECAR_PORT,
            dragonfly: (self.cache.is_some() && *name != READER).then(SiteCacheSpec::default),
        });
        let observed = servers.iter().map(|server| SiteStatus {
            name: server.site.to_string(),
            state: if server.super_read_only {
                SiteState::ReadOnly
            } else {
                SiteState::Writable
            },
            server_uuid: Some(server.uuid),
            replicating: server.super_read_only,
            ..SiteStatus::default()
        });
        Group {
            key: GroupKey::new("default", "orders"),
            uid: ObjectUid::new("uid-1"),
            resource_version: ResourceVersion::new("1"),
            generation: 1,
            annotations: BTreeMap::new(),
            spec: GroupSpec {
                sites: sites.collect(),
                failover_cooldown: ConfigDuration::seconds(300),
                poll_interval: ConfigDuration::seconds(1),
                failure_threshold: 3,
                recovery_threshold: 2,
                planned_failover: PlannedFailoverSpec::default(),
                dragonfly: self.cache.map(cache_spec),
                dns: self.dns.then(|| DnsSpec {
                    hostname: "orders.example.org".to_owned(),
                    ttl: 60,
                    rfc2136: None,
                }),
                sidecar: self.lease.clone().unwrap_or_default(),
                write_lease: WriteLeaseSpec {
                    enabled: self.lease.is_some(),
                },
                split_brain_policy: bloodraven_types::group::SplitBrainPolicySpec::default(),
                replication: bloodraven_types::group::ReplicationSpec::default(),
                durability: if self.semi_sync.is_some() {
                    Durability::SemiSync
                } else {
                    Durability::Async
                },
                semi_sync: SemiSyncSpec {
                    wait_count: self.semi_sync.unwrap_or(1),
                },
                clone_timeout: ConfigDuration::seconds(3600),
                connection_drain_timeout: ConfigDuration::seconds(30),
            },
            status: GroupStatus {
                active_site: Some(SiteName::new(SOURCE)),
                sites: observed.collect(),
                semi_sync: self.semi_sync.map(|wait_count| self.in_force(wait_count)),
                ..GroupStatus::default()
            },
            holds: Vec::new(),
            problems: Vec::new(),
        }
    }
}

/// Both plugins, and what is set on a primary or on a replica.
fn set_up(server: &mut Server, wait_count: u32) {
    let is_replica = !server.channels.is_empty();
    server.semi_sync_replica = Some(is_replica);
    for channel in &mut server.channels {
        channel.acknowledges = true;
    }
    server.examination.semi_sync = Some(SemiSyncSource {
        enabled: !is_replica,
        active: !is_replica,
        lossless: true,
        wait_for: wait_count.into(),
        clients: 0,
        waiting: 0,
    });
}

fn cache_spec(on_sync_timeout: OnSyncTimeout) -> DragonflySpec {
    DragonflySpec {
        enabled: true,
        planned_failover: DragonflyPlannedFailoverSpec {
            on_sync_timeout,
            ..DragonflyPlannedFailoverSpec::default()
        },
        ..DragonflySpec::default()
    }
}

/// A lease of this many seconds, renewed as often as that asks for.
pub(crate) fn sidecar_spec(seconds: u64, failsafe: bool) -> SidecarSpec {
    SidecarSpec {
        lease_timeout: ConfigDuration::seconds(seconds),
        peer_check_interval: ConfigDuration::seconds((seconds / 3).clamp(1, 2)),
        failsafe,
        kill_on_fence_timeout: None,
    }
}

/// Where a site's server is reached.
pub fn address(site: &str) -> (String, u16) {
    (format!("{site}.example.org"), 3306)
}

/// Which server a site has when a story begins.
pub fn uuid_of(site: &str) -> ServerUuid {
    let number = site
        .bytes()
        .fold(0_u128, |number, byte| number * 256 + u128::from(byte));
    ServerUuid::new(Uuid::from_u128(number))
}

/// A run's id.
pub const fn run_id(number: u128) -> RunId {
    RunId::new(Uuid::from_u128(number))
}

impl World {
    /// What the wall clock of the acting process says.
    pub fn wall_clock(&self) -> Timestamp {
        self.state().wall_clock_of(self.who())
    }

    /// Feeds an input to the machine and commits what it says, with all that follows, at once and without a word: the
    /// shortest way to a record.
    pub fn feed(&self, input: Input) -> Group {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let now = self.wall_clock();
            let Ok(Verdict::Write(step)) = step(&self.group(), input, now) else {
                break;
            };
            self.state().write(Writer::RecordWriter, |group| match step.write {
                Write::Status(status) => group.status = *status,
                Write::Annotations(changes) => {
                    for (key, value) in changes {
                        match value {
                            Some(value) => group.annotations.insert(key, value),
                            None => group.annotations.remove(&key),
                        };
                    }
                }
            });
            next = step.then;
        }
        self.group()
    }

    /// What the record asks for first.
    pub fn command(&self) -> Option<(RunRef, Command)> {
        let group = self.group();
        let command = commands(&group).into_iter().next()?;
        Some((RunRef::of(&group)?, command))
    }

    /// A run from the source to the target, asked for and brought to that phase by facts that are true of this world.
    /// Phases off the straight way end it at the phase before.
    pub fn bring_to(&self, phase: Phase) -> Group {
        let value = TARGET.to_owned();
        self.state().annotate(Some(TARGET));
        self.feed(Input::Requested {
            run_id: run_id(1),
            value,
        });
        for _ in 0..6 {
            let now = self.group().run().map(|run| run.phase);
            if now == Some(phase) {
                break;
            }
            let Some(input) = now.and_then(|now| self.next_input(now)) else {
                break;
            };
            self.feed(input);
        }
        self.group()
    }

    fn next_input(&self, phase: Phase) -> Option<Input> {
        let set = |site: &str| self.state().server(site).map(|server| server.executed().to_string());
        let uuid = |site: &str| self.state().server(site).map(|server| server.uuid);
        match phase {
            Phase::Admitting => Some(Input::Admission(AdmissionFact::Granted(Granted {
                source: SiteName::new(SOURCE),
                source_server_uuid: uuid(SOURCE)?,
                target_server_uuid: uuid(TARGET)?,
                unreachable_readers: Vec::new(),
                warnings: Vec::new(),
                remarks: Vec::new(),
                time: None,
                cache_skip_reason: None,
            }))),
            Phase::Fencing => {
                self.state().change(SOURCE, Server::fence);
                Some(Input::Fence(FenceFact::Fenced(Fenced {
                    source_server_uuid: uuid(SOURCE)?,
                    gtid_set: set(SOURCE)?,
                    apply_time: self.wall_clock(),
                    unreachable_peers: Vec::new(),
                    ended_sessions: Vec::new(),
                })))
            }
            Phase::Draining => Some(Input::Drain(DrainFact::Drained(Drained {
                remaining_connections: Some(0),
                killed: 0,
                error: None,
                protected_sessions: Vec::new(),
            }))),
            Phase::WaitingForLag => Some(Input::CatchUp(CatchUpFact::CaughtUp(CaughtUp {
                target_server_uuid: uuid(TARGET)?,
                gtid_executed: set(TARGET)?,
            }))),
            Phase::Deferred
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::Promoting
            | Phase::Publishing
            | Phase::RollingBack
            | Phase::Succeeded
            | Phase::Failed => None,
        }
    }
}
