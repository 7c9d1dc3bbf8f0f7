//! Scripts: everything about a simulation that is derived from the seed before it starts.

use std::fmt;
use std::time::Duration;

use bloodraven_types::Phase;
use bloodraven_types::enums::OnSyncTimeout;
use bloodraven_types::group::ClaimKind;

use super::combinations::random_scenario;
use super::in_sync::InSyncConfig;
use super::lease::LeaseScenarioConfig;
use crate::api::WriteFault;
use crate::disturbance::{ApiFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::mutant::Mutant;
use crate::network::Node;
use crate::process_names::{
    ADMISSION, FENCER, LABELS, LAG_WATCHER, PROBER, PROMOTER, PUBLISHER, STATUS_WRITER, TOPOLOGY_MANAGER,
};
use crate::random::Random;
use crate::statement::{Applied, Fault, Kind};
use crate::work::Work;

/// When the planned failover is requested.
pub const REQUEST_AT: Duration = Duration::from_millis(1_200);
/// End of the fault window.
pub const FAULT_WINDOW_END: Duration = Duration::from_secs(150);

/// A family of scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScenarioKind {
    /// A planned failover, in a group without a write lease.
    Planned,
    /// The write lease, sidecars and emergency failovers.
    Lease,
    /// Like `Lease`, with semi-synchronous replication.
    SemiSync,
    /// A planned failover that includes the cache, and cache management outside of runs.
    Cache,
    /// Availability: a safe site always exists, so the faults must not cause a lasting write outage.
    Service,
    /// A restore that replaces the data of every site.
    Restore,
    /// The primary moves to a server outside the group, which then follows that server until its cutover.
    Standby,
    /// The in-sync set, through several failovers and with stale planners.
    InSync,
}

/// The configuration and faults of one simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The kind of scenario.
    pub kind: ScenarioKind,
    /// The lease configuration, if the group has a write lease.
    pub lease_config: Option<LeaseScenarioConfig>,
    /// The group and the expectations of an `InSync` script.
    pub in_sync: Option<InSyncConfig>,
    /// The seed for random choices during the simulation.
    pub seed: u64,
    /// The policy for a cache that fails to sync, if the group has caches.
    pub cache: Option<OnSyncTimeout>,
    /// Replication lag.
    pub lag: Duration,
    /// Whether the group has a reader site.
    pub reader: bool,
    /// Whether there is a DNS record.
    pub dns: bool,
    /// The value of the request annotation.
    pub request: String,
    /// Probability, per mille, that the bus drops a message for a subscriber.
    pub lost: u64,
    /// Probability, per mille, that the bus duplicates a message.
    pub duplicate_per_mille: u64,
    /// Maximum message delay.
    pub delay: Duration,
    /// Probability, per mille, that a record write hits a fault.
    pub failure_per_mille: u64,
    /// Probability, per mille, that a server does not notice a client disconnect.
    pub lingering: u64,
    /// The scheduled disturbances.
    pub disturbances: Vec<Disturbance>,
    /// Faults are never cleared. A safe site always exists and must accept writes soon.
    pub has_permanent_faults: bool,
}

const PROCESSES: [&str; 9] = [
    STATUS_WRITER,
    ADMISSION,
    FENCER,
    LAG_WATCHER,
    PROMOTER,
    PROBER,
    PUBLISHER,
    TOPOLOGY_MANAGER,
    LABELS,
];
const SITES: [&str; 3] = [SOURCE, TARGET, PEER];
const PHASES: [Phase; 7] = [
    Phase::Admitting,
    Phase::Fencing,
    Phase::Draining,
    Phase::WaitingForLag,
    Phase::Promoting,
    Phase::Publishing,
    Phase::RollingBack,
];

impl ScenarioKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Planned,
        Self::Lease,
        Self::SemiSync,
        Self::Cache,
        Self::Service,
        Self::Restore,
        Self::Standby,
        Self::InSync,
    ];

    /// The kind's name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Lease => "lease",
            Self::SemiSync => "semi-sync",
            Self::Cache => "cache",
            Self::Service => "service",
            Self::Restore => "restore",
            Self::Standby => "standby",
            Self::InSync => "in-sync",
        }
    }
}

impl Mutant {
    /// The kind of scenario that detects this mutant.
    pub fn scenario_kind(self) -> ScenarioKind {
        if matches!(
            self,
            Self::PreparedOverlooked
                | Self::CooldownWithoutWriter
                | Self::RestWaitedFor
                | Self::ClaimKeptWithoutPublisher
                | Self::ToldLossBelieved
        ) {
            ScenarioKind::Service
        } else if self >= Self::AdmittedWithoutWrite {
            ScenarioKind::InSync
        } else if self >= Self::SourceTakenForReadOnly {
            ScenarioKind::Standby
        } else if self >= Self::RestoreWithoutLock {
            ScenarioKind::Restore
        } else if self <= Self::SilentCacheTakenForGone {
            ScenarioKind::Cache
        } else if self >= Self::FallsBackToAsync {
            ScenarioKind::SemiSync
        } else if self >= Self::LeaseWaitSkipped {
            ScenarioKind::Lease
        } else {
            ScenarioKind::Planned
        }
    }
}

impl Script {
    /// Generates the script for a kind and seed.
    pub fn generate(kind: ScenarioKind, seed: u64) -> Self {
        match kind {
            ScenarioKind::Planned => Self::for_planned(seed),
            ScenarioKind::Lease => Self::for_lease(seed),
            ScenarioKind::SemiSync => Self::for_semi_sync(seed),
            ScenarioKind::Cache => Self::for_cache(seed),
            ScenarioKind::Service => Self::for_availability(seed),
            ScenarioKind::Restore => Self::for_restore(seed),
            ScenarioKind::Standby => Self::for_standby(seed),
            ScenarioKind::InSync => Self::for_in_sync(seed),
        }
    }

    /// A script without faults.
    pub(super) fn without_faults(seed: u64) -> Self {
        Self {
            kind: ScenarioKind::Planned,
            lease_config: None,
            in_sync: None,
            cache: None,
            seed,
            lag: Duration::ZERO,
            reader: false,
            dns: true,
            request: TARGET.to_owned(),
            lost: 0,
            duplicate_per_mille: 0,
            delay: Duration::from_millis(2),
            failure_per_mille: 0,
            lingering: 0,
            disturbances: Vec::new(),
            has_permanent_faults: false,
        }
    }

    /// Generates the planned failover script for a seed.
    pub fn for_planned(seed: u64) -> Self {
        if seed % 25 == 7 {
            return Self::without_gtids(seed);
        }
        let mut random = Random::new(seed ^ 0x5eed_5eed_5eed_5eed);
        let mut script = Self {
            lag: random.duration(&(Duration::ZERO..=Duration::from_millis(40))),
            reader: random.chance(250),
            dns: random.chance(850),
            ..Self::without_faults(seed)
        };
        // One script in ten has no faults, most have a few, and some have many.
        let number = match random.below(20) {
            0 | 1 => return script,
            2..=5 => 1,
            6..=9 => 2,
            10..=13 => 3,
            14..=16 => 5,
            _ => {
                script.lost = random.below(120);
                script.duplicate_per_mille = random.below(250);
                script.delay = random.duration(&(Duration::from_millis(1)..=Duration::from_secs(3)));
                script.failure_per_mille = random.below(150);
                2 + random.below(8)
            }
        };
        script.lag = random.duration(&(Duration::ZERO..=Duration::from_millis(400)));
        script.lingering = 300;
        if random.chance(250) {
            script.lost = random.below(60);
            script.duplicate_per_mille = random.below(200);
            script.delay = random.duration(&(Duration::from_millis(1)..=Duration::from_millis(800)));
        }
        if random.chance(200) {
            script.failure_per_mille = random.below(120);
        }
        if random.chance(150) {
            script.request = format!("{TARGET}:maxLagWait={}s", 1 + random.below(30));
        }
        if random.chance(300) {
            script.disturbances.extend(random_scenario(&mut random));
        }
        for _ in 0..number {
            let disturbance = random_disturbance(&mut random);
            script.disturbances.push(disturbance);
        }
        script
    }

    /// The primary initially writes without GTIDs and the target lags, so a failover that compared GTID sets would lose
    /// rows.
    fn without_gtids(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x6_71d5);
        let length = random.duration(&(Duration::from_secs(2)..=Duration::from_secs(90)));
        Self {
            lag: random.duration(&(Duration::from_millis(150)..=Duration::from_millis(400))),
            disturbances: vec![Disturbance {
                when: StartTime::At(Duration::ZERO),
                what: DisturbanceKind::Server(SOURCE, ServerFault::WithoutGtids(length)),
            }],
            ..Self::without_faults(seed)
        }
    }

    /// Whether the script injects no faults.
    pub fn is_quiet(&self) -> bool {
        self.disturbances.is_empty() && self.lost == 0 && self.duplicate_per_mille == 0 && self.failure_per_mille == 0
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}: request {:?}, lag {:?}, reader {}, DNS {}, messages lost {}\u{2030} duplicated {}\u{2030} \
             delayed up to {:?}, write faults {}\u{2030}",
            self.seed,
            self.request,
            self.lag,
            self.reader,
            self.dns,
            self.lost,
            self.duplicate_per_mille,
            self.delay,
            self.failure_per_mille
        )?;
        if let Some(lease_config) = &self.lease_config {
            writeln!(
                f,
                "  write lease {}s, failsafe {}, three candidates {}, planned failover at {:?}",
                lease_config.seconds, lease_config.failsafe, lease_config.three_candidates, lease_config.planned
            )?;
        }
        if let Some((config, lease_config)) = self.in_sync.zip(self.lease_config) {
            writeln!(
                f,
                "  two sites {}, waitCount {}, floor {}, longest write outage {:?}",
                config.has_two_sites,
                lease_config.semi_sync.unwrap_or_default(),
                config.has_floor,
                config.max_outage
            )?;
        }
        if let Some(policy) = self.cache {
            writeln!(f, "  caches, onSyncTimeout {policy:?}")?;
        }
        for (number, disturbance) in self.disturbances.iter().enumerate() {
            writeln!(f, "  {number}: {disturbance}")?;
        }
        Ok(())
    }
}

pub(super) fn one_of<T: Copy>(random: &mut Random, all: &[T], fallback: T) -> T {
    let length = u64::try_from(all.len()).unwrap_or(1);
    let chosen = usize::try_from(random.below(length)).unwrap_or_default();
    all.get(chosen).copied().unwrap_or(fallback)
}

/// Picks a duration, usually short: most races take under a second, but some windows last half a minute.
pub(super) fn random_duration(random: &mut Random) -> Duration {
    let longest = match random.below(8) {
        0..=2 => Duration::from_millis(200),
        3 | 4 => Duration::from_secs(2),
        5 | 6 => Duration::from_secs(15),
        _ => Duration::from_secs(60),
    };
    random.duration(&(Duration::from_millis(1)..=longest))
}

/// Picks a fault time, usually within a phase of the run, where faults matter most.
fn random_start(random: &mut Random) -> StartTime {
    if random.chance(150) {
        return StartTime::At(random.duration(&(Duration::ZERO..=Duration::from_secs(4))));
    }
    let phase = one_of(random, &PHASES, Phase::Promoting);
    let longest = match random.below(5) {
        0..=2 => Duration::from_millis(12),
        3 => Duration::from_millis(300),
        _ => Duration::from_secs(6),
    };
    StartTime::In(phase, random.duration(&(Duration::ZERO..=longest)))
}

fn random_disturbance(random: &mut Random) -> Disturbance {
    let when = random_start(random);
    let what = match random.below(100) {
        0..=17 => random_process_fault(random, when),
        18..=24 => random_cut(random),
        25 | 26 => DisturbanceKind::BusWiped,
        27..=38 => DisturbanceKind::Api(random_api_fault(random)),
        39..=58 => random_statement_disturbance(random, when),
        59..=84 => {
            let site = one_of(random, &SITES, TARGET);
            DisturbanceKind::Server(site, random_server_fault(random))
        }
        _ => DisturbanceKind::Object(random_object_change(random)),
    };
    Disturbance { when, what }
}

/// Picks a process fault, biased towards the processes that are active in the phase.
fn random_process_fault(random: &mut Random, when: StartTime) -> DisturbanceKind {
    let busy = match when {
        StartTime::In(Phase::Admitting, _) => PROBER,
        StartTime::In(Phase::Fencing | Phase::Draining, _) => FENCER,
        StartTime::In(Phase::WaitingForLag, _) => LAG_WATCHER,
        StartTime::In(Phase::Promoting, _) => PROMOTER,
        StartTime::In(Phase::RollingBack, _) => one_of(random, &[FENCER, PROMOTER], FENCER),
        StartTime::In(..)
        | StartTime::At(_)
        | StartTime::During(..)
        | StartTime::Restoring(..)
        | StartTime::CountRaised(_) => STATUS_WRITER,
    };
    let process = match random.below(3) {
        0 => one_of(random, &PROCESSES, STATUS_WRITER),
        1 => STATUS_WRITER,
        _ => busy,
    };
    let what = match random.below(10) {
        0..=5 => ProcessFault::Crashed(random.below(40)),
        6 | 7 => ProcessFault::Stopped(random_duration(random) + Duration::from_millis(50)),
        8 => ProcessFault::TakenOver(random_duration(random)),
        _ => {
            let size = i64::try_from(random.below(90_000)).unwrap_or_default();
            ProcessFault::ClockStepped(if random.chance(500) { size } else { -size })
        }
    };
    DisturbanceKind::Process(process, what)
}

fn random_cut(random: &mut Random) -> DisturbanceKind {
    let process = Node::Process(one_of(random, &PROCESSES, PROMOTER));
    let place = match random.below(6) {
        0 => Node::Api,
        1 => Node::Bus,
        _ => Node::Site(bloodraven_types::SiteName::new(one_of(random, &SITES, TARGET))),
    };
    let length = random_duration(random);
    if random.chance(250) {
        let (from, to) = (one_of(random, &SITES, SOURCE), one_of(random, &SITES, TARGET));
        let site = |name: &str| Node::Site(bloodraven_types::SiteName::new(name));
        return DisturbanceKind::Cut(site(from), site(to), length);
    }
    if random.chance(500) {
        DisturbanceKind::Cut(process, place, length)
    } else {
        DisturbanceKind::Cut(place, process, length)
    }
}

fn random_api_fault(random: &mut Random) -> ApiFault {
    let late = random.duration(&(Duration::from_millis(1)..=Duration::from_secs(3)));
    let after = u32::try_from(random.below(5)).unwrap_or_default();
    match random.below(14) {
        0 | 1 => ApiFault::Write(after, WriteFault::LostRequest),
        2 | 3 => ApiFault::Write(after, WriteFault::LostReply),
        4 => ApiFault::Write(after, WriteFault::LateReply(late)),
        5 | 6 => ApiFault::Write(after, WriteFault::LateCommit(late)),
        7 => ApiFault::Write(after, WriteFault::Refused(one_of(random, &[403, 422, 500], 500))),
        8 => ApiFault::Write(after, WriteFault::Overtaken),
        9 | 10 => ApiFault::Unresponsive(random_duration(random)),
        11 => ApiFault::StatusForbidden(one_of(random, &[403, 422], 403), random_duration(random)),
        12 => ApiFault::AnnotationsForbidden(one_of(random, &[403, 422], 403), random_duration(random)),
        _ if random.chance(500) => ApiFault::LabelsFail(random_duration(random)),
        _ => ApiFault::DnsFails(random_duration(random)),
    }
}

/// Picks a statement fault, biased towards the critical statement of the phase.
fn random_statement_disturbance(random: &mut Random, when: StartTime) -> DisturbanceKind {
    let (site, kind) = match when {
        StartTime::In(Phase::Fencing, _) => (SOURCE, Kind::SetSuperReadOnly),
        StartTime::In(Phase::WaitingForLag, _) => (TARGET, Kind::WaitForExecuted),
        StartTime::In(Phase::Promoting, _) => (
            TARGET,
            one_of(
                random,
                &[
                    Kind::OpenForWrites,
                    Kind::StopReplica,
                    Kind::ResetReplicaAll,
                    Kind::OpenForWrites,
                ],
                Kind::OpenForWrites,
            ),
        ),
        StartTime::In(Phase::RollingBack, _) => one_of(
            random,
            &[
                (SOURCE, Kind::OpenForWrites),
                (TARGET, Kind::SetSuperReadOnly),
                (TARGET, Kind::StartReplica),
                (TARGET, Kind::ChangeSource),
            ],
            (SOURCE, Kind::OpenForWrites),
        ),
        StartTime::In(..)
        | StartTime::At(_)
        | StartTime::During(..)
        | StartTime::Restoring(..)
        | StartTime::CountRaised(_) => (SOURCE, Kind::AcquireRoleLock),
    };
    let (site, kind) = match random.below(4) {
        0 => (
            one_of(random, &SITES, TARGET),
            Some(one_of(
                random,
                &[Kind::Observe, Kind::AcquireRoleLock, Kind::Executed, Kind::Kill],
                kind,
            )),
        ),
        1 => (one_of(random, &SITES, TARGET), None),
        _ => (site, Some(kind)),
    };
    let later = random.duration(&(Duration::from_millis(1)..=Duration::from_secs(8)));
    let fault = match random.below(8) {
        0 => Fault::Refuse(1205),
        1 => Fault::Slow(later),
        2 => Fault::Killed { applied: true },
        3 => Fault::Killed { applied: false },
        4 => Fault::Unsettled(Applied::Later(later)),
        5 => Fault::Unsettled(Applied::Before),
        6 => Fault::Unsettled(Applied::Never),
        _ => Fault::Unreachable,
    };
    // Fail a few times, or for the whole phase.
    let times = if random.chance(100) { 2_000 } else { 1 + random.below(3) };
    DisturbanceKind::Server(
        site,
        ServerFault::Statements {
            kind,
            skip: u32::try_from(random.below(3)).unwrap_or_default(),
            times: u32::try_from(times).unwrap_or(1),
            fault,
        },
    )
}

fn random_server_fault(random: &mut Random) -> ServerFault {
    let length = random_duration(random);
    match random.below(20) {
        0..=2 => ServerFault::Hung(length),
        3 => ServerFault::Down(length),
        4 => ServerFault::Restarted,
        5 => ServerFault::Replaced,
        19 => ServerFault::Full(length),
        6 | 7 => ServerFault::Errant,
        8 => ServerFault::Garbled(length),
        9 | 10 => ServerFault::Lag(random_duration(random), length),
        11 => ServerFault::ApplierError(length),
        12 => ServerFault::ReplicaStopped(length),
        13 => ServerFault::Busy(random_work(random), length),
        14 | 15 => ServerFault::Sessions(1 + random.below(6), random.chance(700)),
        16 | 17 => ServerFault::MadeWritableManually,
        18 => ServerFault::FencedManually,
        _ => ServerFault::Hung(length),
    }
}

pub(super) fn random_work(random: &mut Random) -> Work {
    let all = [Work::Writes, Work::AdminWrites, Work::LocksTables, Work::Backup];
    one_of(random, &all, Work::Writes)
}

fn random_object_change(random: &mut Random) -> ObjectChange {
    let length = random_duration(random);
    match random.below(12) {
        0 | 1 => ObjectChange::Request(one_of(random, &[TARGET, SOURCE, PEER, "nowhere"], TARGET).to_owned()),
        2 => ObjectChange::Cancel,
        3 => ObjectChange::Demoted(TARGET, length),
        4 => ObjectChange::Removed(one_of(random, &SITES, TARGET)),
        5 | 6 => ObjectChange::Recreated,
        7 | 8 => ObjectChange::Claimed(
            one_of(
                random,
                &[ClaimKind::Emergency, ClaimKind::Update, ClaimKind::Restore],
                ClaimKind::Emergency,
            ),
            length,
        ),
        9 if random.chance(500) => ObjectChange::Held(length),
        9 => ObjectChange::HoldAcknowledged,
        _ => ObjectChange::FailedOver(one_of(random, &SITES, PEER)),
    }
}
