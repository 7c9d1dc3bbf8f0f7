//! Builds the initial group and servers, and provides shortcuts to each phase of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::{commands, step};
use bloodraven_group::run::step::{AdmissionFact, CatchUpFact, DrainFact, FenceFact, Input, Verdict, Write};
use bloodraven_types::enums::{Durability, OnSyncTimeout};
use bloodraven_types::fact::{CaughtUp, Drained, Fenced, Granted};
use bloodraven_types::group::{
    DnsSpec, DragonflyPlannedFailoverSpec, DragonflySpec, PlannedFailoverSpec, SemiSyncInForce, SemiSyncSpec,
    SemiSyncStatus, SidecarSpec, SiteCacheSpec, SiteSpec, SiteStatus, WriteLeaseSpec,
};
use bloodraven_types::observation::SemiSyncSource;
use bloodraven_types::{
    Command, ConfigDuration, Group, GroupKey, GroupSpec, GroupStatus, ObjectUid, Phase, ResourceVersion, RunId, RunRef,
    ServerUuid, SiteName, SiteRole, SiteState, Timestamp,
};
use uuid::Uuid;

use crate::cache::SimCaches;
use crate::journal::Writer;
use crate::server::{Replica, Server};
pub use crate::sites::{PEER, READER, SOURCE, TARGET};
use crate::world::World;

/// The number of transactions that exist before a simulation starts.
const INITIAL_TRANSACTIONS: u64 = 100;
const DEFAULT_LAG: Duration = Duration::from_millis(5);

/// A builder for a group and its servers: a primary, a candidate replica, a disaster recovery site and an optional
/// reader.
#[derive(Clone, Debug)]
pub struct WorldBuilder {
    seed: u64,
    sites: Vec<(&'static str, SiteRole)>,
    lag: Duration,
    dns: bool,
    cache: Option<OnSyncTimeout>,
    lease: Option<SidecarSpec>,
    semi_sync: Option<u32>,
    has_floor: bool,
}

impl WorldBuilder {
    /// The default group, with this seed.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            sites: vec![
                (SOURCE, SiteRole::PrimaryCandidate),
                (TARGET, SiteRole::PrimaryCandidate),
                (PEER, SiteRole::DisasterRecovery),
            ],
            lag: DEFAULT_LAG,
            dns: true,
            cache: None,
            lease: None,
            semi_sync: None,
            has_floor: true,
        }
    }

    /// Adds a reader site.
    #[must_use]
    pub fn with_reader(mut self) -> Self {
        self.sites.push((READER, SiteRole::ReadOnly));
        self
    }

    /// Sets the lag of every channel.
    #[must_use]
    pub const fn lag(mut self, lag: Duration) -> Self {
        self.lag = lag;
        self
    }

    /// Removes the DNS record.
    #[must_use]
    pub const fn without_dns(mut self) -> Self {
        self.dns = false;
        self
    }

    /// Adds a cache at each of the first three sites. `policy` applies when the target cache fails to sync.
    #[must_use]
    pub const fn with_cache(mut self, policy: OnSyncTimeout) -> Self {
        self.cache = Some(policy);
        self
    }

    /// Enables the write lease with these sidecar settings.
    #[must_use]
    pub const fn with_lease(mut self, sidecar: SidecarSpec) -> Self {
        self.lease = Some(sidecar);
        self
    }

    /// Enables semi-sync with `wait_count` acknowledgements, as the topology manager would configure it.
    #[must_use]
    pub const fn with_semi_sync(mut self, wait_count: u32) -> Self {
        self.semi_sync = Some(wait_count);
        self
    }

    /// Leaves `spec.durability` of a semi-synchronous group unset, which gives it a floor of 0.
    #[must_use]
    pub const fn without_floor(mut self) -> Self {
        self.has_floor = false;
        self
    }

    /// Removes the peer, which leaves two candidates.
    #[must_use]
    pub fn with_two_sites(mut self) -> Self {
        self.sites.retain(|(name, _)| *name != PEER);
        self
    }

    /// Makes the peer a primary candidate too.
    #[must_use]
    pub fn with_three_candidates(mut self) -> Self {
        let peer = self.sites.iter_mut().find(|(name, _)| *name == PEER);
        peer.into_iter()
            .for_each(|(_, role)| *role = SiteRole::PrimaryCandidate);
        self
    }

    /// Builds the world.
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
        server.preload(uuid_of(SOURCE), INITIAL_TRANSACTIONS);
        if name != SOURCE {
            server.fence();
            let mut channel = Replica::running(address(SOURCE), self.lag);
            channel.source_uuid = Some(uuid_of(SOURCE));
            server.channels = vec![channel];
        }
        if let Some(wait_count) = self.semi_sync {
            configure_semi_sync(&mut server, wait_count);
        }
        if self.lease.is_some() {
            server.mysqld.schedule_event();
        }
        server
    }

    fn semi_sync_status(&self, servers: &[Server], wait_count: u32) -> SemiSyncStatus {
        let ackers = self.sites.iter().filter(|(_, role)| role.may_acknowledge());
        let ackers: Vec<SiteName> = ackers.map(|(name, _)| SiteName::new(*name)).collect();
        SemiSyncStatus {
            in_force: Some(SemiSyncInForce {
                server_uuid: uuid_of(SOURCE),
                wait_count,
            }),
            servers: servers
                .iter()
                .filter(|server| ackers.contains(&server.site))
                .map(|server| (server.site.to_string(), server.identity()))
                .collect(),
            ackers,
            generation: Some("0".to_owned()),
            ..SemiSyncStatus::default()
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
                retired_sites: Vec::new(),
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
                durability: match self.semi_sync {
                    None => Some(Durability::Async),
                    Some(_) => self.has_floor.then_some(Durability::SemiSync),
                },
                semi_sync: SemiSyncSpec {
                    wait_count: self.semi_sync.unwrap_or(1),
                    min_wait_count: None,
                },
                clone_timeout: ConfigDuration::seconds(3600),
                connection_drain_timeout: ConfigDuration::seconds(30),
                credentials: None,
                binary_logs: None,
                source: None,
            },
            status: GroupStatus {
                active_site: Some(SiteName::new(SOURCE)),
                sites: observed.collect(),
                semi_sync: self
                    .semi_sync
                    .map(|wait_count| self.semi_sync_status(servers, wait_count)),
                ..GroupStatus::default()
            },
            holds: Vec::new(),
            problems: Vec::new(),
        }
    }
}

/// Installs both semi-sync plugins and configures them for a primary or a replica.
fn configure_semi_sync(server: &mut Server, wait_count: u32) {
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

/// Sidecar settings for a lease of `seconds`, with a matching renewal interval.
pub(crate) fn sidecar_spec(seconds: u64, failsafe: bool) -> SidecarSpec {
    SidecarSpec {
        lease_timeout: ConfigDuration::seconds(seconds),
        peer_check_interval: ConfigDuration::seconds((seconds / 3).clamp(1, 2)),
        failsafe,
        kill_on_fence_timeout: None,
    }
}

/// The host and port of a site's server.
pub fn address(site: &str) -> (String, u16) {
    (format!("{site}.example.org"), 3306)
}

/// The initial server UUID of a site.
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
    /// The current time on the acting process's wall clock.
    pub fn wall_clock(&self) -> Timestamp {
        self.state().wall_clock_of(self.process_name())
    }

    /// Feeds an input to the state machine and commits the result and all follow-up steps immediately, without
    /// publishing commands. This is the shortest way to produce a record.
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
            next = step.next_input;
        }
        self.group()
    }

    /// The first command that the current record calls for.
    pub fn command(&self) -> Option<(RunRef, Command)> {
        let group = self.group();
        let command = commands(&group).into_iter().next()?;
        Some((RunRef::of(&group)?, command))
    }

    /// Requests a run from the source to the target and advances it to `phase`, using facts that are true in this
    /// world. For a phase off the normal path, the run stops at the preceding phase.
    pub fn advance_to_phase(&self, phase: Phase) -> Group {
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
                    target_caught_up: None,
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
