//! Write lease scripts: primaries that crash, hang or are partitioned, combined with sidecar, controller and API server
//! faults.

use std::time::Duration;

use bloodraven_types::SiteName;
use bloodraven_types::enums::EmergencyPhase;

use super::script::{ScenarioKind, Script, one_of, random_work};
use crate::disturbance::{ApiFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::network::Node;
use crate::process_names::{LAG_WATCHER, PROBER, PROMOTER, STATUS_WRITER, TOPOLOGY_MANAGER, sidecar_of};
use crate::random::Random;

/// Start of the fault window.
pub(super) const FAULT_WINDOW_START: Duration = Duration::from_secs(4);
/// End of the fault window. Every scheduled fault has started by then.
pub const LEASE_FAULT_WINDOW_END: Duration = Duration::from_secs(50);

/// The initial configuration of a lease scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseScenarioConfig {
    /// `spec.sidecar.leaseTimeout` in seconds.
    pub seconds: u64,
    /// `spec.sidecar.failsafe`.
    pub failsafe: bool,
    /// Whether the peer is a candidate too.
    pub three_candidates: bool,
    /// When a planned failover is requested, if at all.
    pub planned: Option<Duration>,
    /// Number of semi-sync acknowledgements that a commit waits for; `None` for asynchronous replication.
    pub semi_sync: Option<u32>,
}

const SITES: [&str; 3] = [SOURCE, TARGET, PEER];
const PROCESSES: [&str; 5] = [STATUS_WRITER, PROBER, PROMOTER, TOPOLOGY_MANAGER, LAG_WATCHER];
const PHASES: [EmergencyPhase; 6] = [
    EmergencyPhase::Revoking,
    EmergencyPhase::WaitingForLease,
    EmergencyPhase::Surveying,
    EmergencyPhase::DrainingRelay,
    EmergencyPhase::Promoting,
    EmergencyPhase::Publishing,
];

impl Script {
    /// Generates the lease script for a seed.
    pub fn for_lease(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x1ea5_e1ea_5e1e_a5e0);
        let mut script = Self {
            kind: ScenarioKind::Lease,
            lag: random.duration(&(Duration::ZERO..=Duration::from_millis(40))),
            ..Self::without_faults(seed)
        };
        script.lease_config = Some(LeaseScenarioConfig {
            seconds: one_of(&mut random, &[10, 10, 6, 3], 10),
            failsafe: random.chance(750),
            three_candidates: random.chance(500),
            planned: random
                .chance(150)
                .then(|| random.duration(&(Duration::from_secs(4)..=Duration::from_secs(20)))),
            semi_sync: None,
        });
        if random.chance(50) {
            return script;
        }
        script.lingering = 300;
        if random.chance(250) {
            script.lag = random.duration(&(Duration::ZERO..=Duration::from_secs(3)));
        }
        if random.chance(200) {
            script.lost = random.below(60);
            script.duplicate_per_mille = random.below(200);
            script.delay = random.duration(&(Duration::from_millis(1)..=Duration::from_millis(800)));
        }
        if random.chance(250) {
            script.failure_per_mille = random.below(200);
        }
        let at = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(12)));
        script.disturbances = random_primary_loss(&mut random, at);
        for _ in 0..random.below(5) {
            let extra_faults = additional_fault(&mut random, at);
            script.disturbances.extend(extra_faults);
        }
        script
    }
}

impl Script {
    /// Generates the lease script for a seed, with commits that wait for one or two semi-sync acknowledgements.
    pub fn for_semi_sync(seed: u64) -> Self {
        let mut script = Self {
            kind: ScenarioKind::SemiSync,
            ..Self::for_lease(seed)
        };
        if let Some(lease_config) = &mut script.lease_config {
            lease_config.semi_sync = Some(if seed % 4 == 3 { 2 } else { 1 });
        }
        if seed % 20 == 6 {
            script.disturbances = only_acker_restarted(&mut Random::new(seed ^ 0xac_0e_d0));
        }
        script
    }
}

fn site(name: &str) -> Node {
    Node::Site(SiteName::new(name))
}

pub(super) fn sidecar(name: &str) -> Node {
    Node::Process(sidecar_of(&SiteName::new(name)))
}

fn random_duration(random: &mut Random) -> Duration {
    let longest = one_of(random, &[1, 4, 15, 30, 60], 15);
    random.duration(&(Duration::from_millis(100)..=Duration::from_secs(longest)))
}

/// Picks the fault that hits the primary at `at`.
pub(super) fn random_primary_loss(random: &mut Random, at: Duration) -> Vec<Disturbance> {
    let length = random_duration(random);
    let when = StartTime::At(at);
    let on_server = |what| {
        vec![Disturbance {
            when,
            what: DisturbanceKind::Server(SOURCE, what),
        }]
    };
    match random.below(22) {
        0 | 1 => on_server(ServerFault::Down(length)),
        2 => on_server(ServerFault::Frozen(length)),
        3 => on_server(ServerFault::Restarted),
        4..=6 => cuts(when, length, &random_isolation(random)),
        7 => cuts(when, length, &links_from_controllers()),
        8 => vec![Disturbance {
            when,
            what: DisturbanceKind::Api(ApiFault::Unresponsive(length)),
        }],
        9 => {
            let what = random_sidecar_fault(random);
            vec![Disturbance {
                when,
                what: DisturbanceKind::Process(sidecar_of(&SiteName::new(SOURCE)), what),
            }]
        }
        10 => {
            // An API server outage, which the primary survives on its peers' promises, followed by a partition.
            let mut all = vec![Disturbance {
                when,
                what: DisturbanceKind::Api(ApiFault::Unresponsive(length)),
            }];
            let later = StartTime::At(at + length.mul_f64(0.9));
            let cut = random_duration(random);
            all.extend(cuts(later, cut, &random_isolation(random)));
            all
        }
        11..=13 => primary_on_promises(random, at),
        14 => clock_stepped_while_waiting(random, at),
        15 => late_last_renewal_response(random, at),
        16 => read_only_lease(random, at),
        17..=20 => blocked_fence(random, at),
        _ => Vec::new(),
    }
}

pub(super) fn cuts(when: StartTime, length: Duration, links: &[(Node, Node)]) -> Vec<Disturbance> {
    let cut = |(from, to): &(Node, Node)| Disturbance {
        when,
        what: DisturbanceKind::Cut(from.clone(), to.clone(), length),
    };
    links.iter().map(cut).collect()
}

/// Picks links that isolate the primary's host, fully or partly and in one or both directions. Clients can still reach
/// it.
fn random_isolation(random: &mut Random) -> Vec<(Node, Node)> {
    let mut links = links_from_controllers();
    let own = sidecar(SOURCE);
    let both = |from: Node, to: Node| [(from.clone(), to.clone()), (to, from)];
    if !random.chance(200) {
        let api = both(own.clone(), Node::Api);
        // A one-way partition is enough to lose either requests or responses.
        links.extend(api.into_iter().take(if random.chance(300) { 1 } else { 2 }));
    }
    for other in [TARGET, PEER] {
        if !random.chance(200) {
            links.extend(both(own.clone(), sidecar(other)));
        }
        if !random.chance(200) {
            links.extend(both(site(SOURCE), site(other)));
        }
    }
    links
}

pub(super) fn links_from_controllers() -> Vec<(Node, Node)> {
    let processes = [PROBER, PROMOTER, TOPOLOGY_MANAGER, LAG_WATCHER];
    let links = processes.into_iter().flat_map(|process| {
        let process = Node::Process(process);
        [(process.clone(), site(SOURCE)), (site(SOURCE), process)]
    });
    links.collect()
}

fn random_process_fault(random: &mut Random) -> ProcessFault {
    let length = random_duration(random);
    match random.below(4) {
        0 => ProcessFault::Crashed(random.below(30)),
        1 => ProcessFault::Missing(length),
        2 => ProcessFault::TakenOver(length),
        _ => ProcessFault::Stopped(length),
    }
}

/// Picks a sidecar fault. A server has only one sidecar, so no standby takes over.
fn random_sidecar_fault(random: &mut Random) -> ProcessFault {
    let length = random_duration(random);
    match random.below(3) {
        0 => ProcessFault::Crashed(random.below(30)),
        1 => ProcessFault::Missing(length),
        _ => ProcessFault::Stopped(length),
    }
}

/// Picks a time near the loss of the primary, or in a phase of the resulting emergency failover.
fn random_start(random: &mut Random, loss: Duration) -> StartTime {
    if random.chance(450) {
        let longest = one_of(random, &[20, 300, 3_000], 300);
        let after = random.duration(&(Duration::ZERO..=Duration::from_millis(longest)));
        return StartTime::During(one_of(random, &PHASES, EmergencyPhase::Promoting), after);
    }
    let until = (loss + Duration::from_secs(20)).min(LEASE_FAULT_WINDOW_END);
    StartTime::At(random.duration(&(loss.saturating_sub(Duration::from_secs(3))..=until)))
}

/// Picks an additional fault to accompany the loss of the primary.
pub(super) fn additional_fault(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let when = random_start(random, loss);
    let length = random_duration(random);
    let name = one_of(random, &SITES, TARGET);
    let what = match random.below(21) {
        0..=2 => DisturbanceKind::Process(sidecar_of(&SiteName::new(name)), random_sidecar_fault(random)),
        18 => DisturbanceKind::Process(
            sidecar_of(&SiteName::new(name)),
            ProcessFault::CertificateExpired(length),
        ),
        19 => DisturbanceKind::Server(name, ServerFault::Full(length)),
        3..=5 => DisturbanceKind::Process(one_of(random, &PROCESSES, PROBER), random_process_fault(random)),
        6 | 7 => {
            let size = one_of(random, &[5_000, 60_000, 3_600_000], 60_000);
            let step = if random.chance(500) { size } else { -size };
            let process = if random.chance(500) {
                sidecar_of(&SiteName::new(SOURCE))
            } else {
                one_of(random, &PROCESSES, PROBER)
            };
            DisturbanceKind::Process(process, ProcessFault::ClockStepped(step))
        }
        8 => DisturbanceKind::Api(ApiFault::Unresponsive(length)),
        9 => DisturbanceKind::BusWiped,
        10 => DisturbanceKind::Cut(Node::Process(one_of(random, &PROCESSES, PROBER)), Node::Bus, length),
        11 => {
            let other = one_of(random, &SITES, SOURCE);
            DisturbanceKind::Cut(site(name), site(other), length)
        }
        12 => {
            let other = one_of(random, &SITES, SOURCE);
            DisturbanceKind::Cut(sidecar(name), sidecar(other), length)
        }
        13 => DisturbanceKind::Cut(Node::Process(one_of(random, &PROCESSES, PROBER)), site(name), length),
        14 => DisturbanceKind::Server(name, random_server_fault(random, length)),
        15 => DisturbanceKind::Server(TARGET, ServerFault::Lag(random_duration(random), length)),
        16 => DisturbanceKind::Server(SOURCE, ServerFault::Busy(random_work(random), length)),
        17 => DisturbanceKind::Object(ObjectChange::LeaseTimeout(one_of(random, &[3, 6, 10, 15], 3))),
        _ => DisturbanceKind::Server(TARGET, random_server_fault(random, length)),
    };
    vec![Disturbance { when, what }]
}

fn random_server_fault(random: &mut Random, length: Duration) -> ServerFault {
    match random.below(5) {
        0 => ServerFault::Down(length),
        1 => ServerFault::Frozen(length),
        2 => ServerFault::Restarted,
        3 => ServerFault::ReplicaStopped(length),
        _ => ServerFault::ApplierError(length),
    }
}

/// The primary stays writable on its peers' promises while the controllers cannot reach it. A peer is asked for consent
/// late, or its sidecar restarts just before or after the request.
pub(super) fn primary_on_promises(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let name = if random.chance(800) { TARGET } else { PEER };
    let long = Duration::from_secs(40);
    let from_api = [(sidecar(SOURCE), Node::Api), (Node::Api, sidecar(SOURCE))];
    let mut all = cuts(
        StartTime::At(loss.saturating_sub(Duration::from_secs(3))),
        long,
        &from_api,
    );
    all.extend(cuts(StartTime::At(loss), long, &links_from_controllers()));
    all.extend(cuts(StartTime::At(loss), long, &links_from_replicas()));
    let asked_after = random.duration(&(Duration::from_secs(4)..=Duration::from_secs(16)));
    if random.chance(700) {
        all.push(Disturbance {
            when: StartTime::At(loss),
            what: DisturbanceKind::Cut(Node::Process(PROBER), sidecar(name), asked_after),
        });
    }
    let before = random.duration(&(Duration::ZERO..=Duration::from_millis(900)));
    let after = random.duration(&(Duration::ZERO..=Duration::from_secs(4)));
    let when = match random.below(3) {
        0 => return all,
        1 => StartTime::At(loss + asked_after.saturating_sub(before)),
        _ => StartTime::During(EmergencyPhase::WaitingForLease, after),
    };
    all.push(Disturbance {
        when,
        what: DisturbanceKind::Process(sidecar_of(&SiteName::new(name)), ProcessFault::Crashed(0)),
    });
    all
}

/// The response to the last accepted renewal is delayed, and later renewals get no response.
fn late_last_renewal_response(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let late = random.duration(&(Duration::from_millis(600)..=Duration::from_millis(960)));
    let length = random.duration(&(Duration::from_secs(5)..=Duration::from_secs(30)));
    let mut all = vec![Disturbance {
        when: StartTime::At(loss.saturating_sub(Duration::from_secs(3))),
        what: DisturbanceKind::Api(ApiFault::LeaseLate(late, Duration::from_secs(4))),
    }];
    // The next renewal request is lost while the previous response is still in flight.
    all.extend(cuts(StartTime::At(loss), length, &[(sidecar(SOURCE), Node::Api)]));
    let peers = [TARGET, PEER].map(|peer| (sidecar(SOURCE), sidecar(peer)));
    all.extend(cuts(StartTime::At(loss), length, &peers));
    all
}

/// The only acknowledging replica restarts with unapplied transactions at the moment the primary fails. The other
/// replica returns before the primary does, because a site is not promoted while no replica could acknowledge its
/// commits.
fn only_acker_restarted(random: &mut Random) -> Vec<Disturbance> {
    let at = random.duration(&(Duration::from_secs(16)..=Duration::from_secs(24)));
    let event = |at, site, what| Disturbance {
        when: StartTime::At(at),
        what: DisturbanceKind::Server(site, what),
    };
    let lag = random.duration(&(Duration::from_secs(2)..=Duration::from_secs(6)));
    let peer_returns = at + random.duration(&(Duration::from_secs(1)..=Duration::from_secs(10)));
    vec![
        event(
            FAULT_WINDOW_START,
            PEER,
            ServerFault::Down(peer_returns.saturating_sub(FAULT_WINDOW_START)),
        ),
        event(
            at.saturating_sub(lag),
            TARGET,
            ServerFault::Lag(lag * 2, Duration::from_secs(20)),
        ),
        event(
            at,
            SOURCE,
            ServerFault::Down(random.duration(&(Duration::from_secs(5)..=Duration::from_secs(45)))),
        ),
        event(at, TARGET, ServerFault::Restarted),
    ]
}

/// The lease is readable but not writable, and a sidecar restarts without state (report B43).
fn read_only_lease(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let length = random.duration(&(Duration::from_secs(5)..=Duration::from_secs(40)));
    let code = one_of(random, &[403, 422, 500], 403);
    let mut all = vec![Disturbance {
        when: StartTime::At(loss),
        what: DisturbanceKind::Api(ApiFault::LeaseForbidden(code, length)),
    }];
    if random.chance(700) {
        let after = random.duration(&(Duration::ZERO..=Duration::from_secs(3)));
        all.push(Disturbance {
            when: StartTime::At(loss + after),
            what: DisturbanceKind::Process(
                sidecar_of(&SiteName::new(SOURCE)),
                ProcessFault::Crashed(random.below(4)),
            ),
        });
    }
    if random.chance(500) {
        let peers = [TARGET, PEER].map(|peer| (sidecar(SOURCE), sidecar(peer)));
        all.extend(cuts(StartTime::At(loss), length, &peers));
    }
    all
}

/// The primary is partitioned, and the topology manager's clock is stepped while it waits for the lease to expire.
fn clock_stepped_while_waiting(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let length = random.duration(&(Duration::from_secs(10)..=Duration::from_secs(40)));
    let mut all = cuts(StartTime::At(loss), length, &random_isolation(random));
    let size = one_of(random, &[5_000, 60_000, 3_600_000], 60_000);
    all.push(Disturbance {
        when: StartTime::During(
            EmergencyPhase::WaitingForLease,
            random.duration(&(Duration::ZERO..=Duration::from_secs(5))),
        ),
        what: DisturbanceKind::Process(
            PROBER,
            ProcessFault::ClockStepped(if random.chance(700) { size } else { -size }),
        ),
    });
    all
}

/// An application, administrator or backup blocks the fence when the primary is partitioned or its sidecar exits.
fn blocked_fence(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let before = random.duration(&(Duration::ZERO..=Duration::from_secs(3)));
    let length = random.duration(&(Duration::from_secs(5)..=Duration::from_secs(60)));
    let mut all = vec![Disturbance {
        when: StartTime::At(loss.saturating_sub(before)),
        what: DisturbanceKind::Server(SOURCE, ServerFault::Busy(random_work(random), length)),
    }];
    let away = random.duration(&(Duration::from_secs(10)..=Duration::from_secs(40)));
    if random.chance(500) {
        all.push(Disturbance {
            when: StartTime::At(loss),
            what: DisturbanceKind::Process(sidecar_of(&SiteName::new(SOURCE)), ProcessFault::Missing(away)),
        });
    }
    if random.chance(700) {
        let links = if random.chance(500) {
            random_isolation(random)
        } else {
            [links_from_controllers(), links_from_replicas()].concat()
        };
        all.extend(cuts(StartTime::At(loss), away, &links));
    }
    all
}

/// The links to cut so that no replica can reach the primary.
pub(super) fn links_from_replicas() -> Vec<(Node, Node)> {
    let links = [TARGET, PEER].into_iter();
    links
        .flat_map(|other| [(site(SOURCE), site(other)), (site(other), site(SOURCE))])
        .collect()
}
