//! Combinations of faults that reach code paths that no single fault does.

use std::time::Duration;

use bloodraven_types::Phase;

use crate::disturbance::{Disturbance, DisturbanceKind, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::process_names::{FENCER, PROMOTER, STATUS_WRITER, TOPOLOGY_MANAGER};
use crate::random::Random;
use crate::statement::{Applied, Fault, Kind};

/// Picks a random scenario.
pub(super) fn random_scenario(random: &mut Random) -> Vec<Disturbance> {
    match random.below(7) {
        0 => faults_during_rollback(random),
        1 => target_lost_during_promotion(random),
        2 => frozen_before_acting(random),
        3 => second_writer_during_slow_promotion(random),
        4 => errant_while_it_lags(random),
        5 => crash_after_timeout(random),
        _ => fence_is_lost(random),
    }
}

fn during_phase(phase: Phase, random: &mut Random, longest: u64) -> StartTime {
    StartTime::In(
        phase,
        random.duration(&(Duration::ZERO..=Duration::from_millis(longest))),
    )
}

fn seconds(random: &mut Random, from: u64, to: u64) -> Duration {
    random.duration(&(Duration::from_secs(from)..=Duration::from_secs(to)))
}

fn statement_fault(kind: Kind, skip: u32, times: u32, fault: Fault) -> ServerFault {
    ServerFault::Statements {
        kind: Some(kind),
        skip,
        times,
        fault,
    }
}

fn random_statement_fault(random: &mut Random) -> Fault {
    let later = seconds(random, 0, 8);
    match random.below(5) {
        0 => Fault::Killed { applied: true },
        1 => Fault::Killed { applied: false },
        2 => Fault::Unsettled(Applied::Before),
        3 => Fault::Unsettled(Applied::Later(later)),
        _ => Fault::Refuse(1290),
    }
}

/// One fault triggers a rollback, and another obstructs the rollback.
fn faults_during_rollback(random: &mut Random) -> Vec<Disturbance> {
    let turn = match random.below(4) {
        0 => Disturbance {
            when: during_phase(Phase::WaitingForLag, random, 5),
            what: DisturbanceKind::Server(TARGET, ServerFault::Errant),
        },
        1 => Disturbance {
            when: during_phase(Phase::Draining, random, 10),
            what: DisturbanceKind::Server(PEER, ServerFault::Hung(seconds(random, 3, 30))),
        },
        2 => Disturbance {
            when: during_phase(Phase::Promoting, random, 10),
            what: DisturbanceKind::Server(PEER, ServerFault::MadeWritableManually),
        },
        _ => Disturbance {
            when: during_phase(Phase::Fencing, random, 5),
            what: DisturbanceKind::Server(TARGET, ServerFault::Garbled(seconds(random, 1, 20))),
        },
    };
    let (site, kind) = match random.below(5) {
        0 => (TARGET, Kind::SetSuperReadOnly),
        1 => (TARGET, Kind::ChangeSource),
        2 => (TARGET, Kind::StartReplica),
        _ => (SOURCE, Kind::OpenForWrites),
    };
    let times = u32::try_from(1 + random.below(3)).unwrap_or(1);
    let fault = random_statement_fault(random);
    let mut all = vec![
        turn,
        Disturbance {
            when: during_phase(Phase::RollingBack, random, 2),
            what: DisturbanceKind::Server(site, statement_fault(kind, 0, times, fault)),
        },
    ];
    if random.chance(400) {
        let process = if random.chance(500) { FENCER } else { PROMOTER };
        all.push(Disturbance {
            when: during_phase(Phase::RollingBack, random, 30),
            what: DisturbanceKind::Process(process, ProcessFault::Crashed(random.below(30))),
        });
    }
    all
}

/// The statement that makes the target writable gets no response, and then the target hangs.
fn target_lost_during_promotion(random: &mut Random) -> Vec<Disturbance> {
    let fault = random_statement_fault(random);
    vec![
        Disturbance {
            when: StartTime::In(Phase::Promoting, Duration::ZERO),
            what: DisturbanceKind::Server(TARGET, statement_fault(Kind::OpenForWrites, 0, 1, fault)),
        },
        Disturbance {
            when: during_phase(Phase::Promoting, random, 5_000),
            what: DisturbanceKind::Server(TARGET, ServerFault::Hung(seconds(random, 8, 60))),
        },
    ]
}

/// A process freezes between its check and its action, for longer than the run waits.
fn frozen_before_acting(random: &mut Random) -> Vec<Disturbance> {
    let (phase, process) = match random.below(4) {
        0 => (Phase::Fencing, FENCER),
        1 => (Phase::RollingBack, FENCER),
        2 => (Phase::Promoting, STATUS_WRITER),
        _ => (Phase::Promoting, PROMOTER),
    };
    let mut all = vec![Disturbance {
        when: during_phase(phase, random, 25),
        what: DisturbanceKind::Process(process, ProcessFault::Stopped(seconds(random, 5, 140))),
    }];
    if phase == Phase::RollingBack {
        all.push(Disturbance {
            when: during_phase(Phase::WaitingForLag, random, 5),
            what: DisturbanceKind::Server(TARGET, ServerFault::Errant),
        });
    }
    all
}

/// An administrator makes another site writable during a slow promotion. Writes on a writable source reach the target
/// only until the target's channel is stopped.
fn second_writer_during_slow_promotion(random: &mut Random) -> Vec<Disturbance> {
    let kind = if random.chance(700) {
        Kind::ResetReplicaAll
    } else {
        Kind::StopReplica
    };
    let site = if random.chance(500) { SOURCE } else { PEER };
    let times = u32::try_from(10 + random.below(60)).unwrap_or(10);
    let mut all = vec![
        Disturbance {
            when: StartTime::In(Phase::Promoting, Duration::ZERO),
            what: DisturbanceKind::Server(TARGET, statement_fault(kind, 0, times, Fault::Refuse(1205))),
        },
        Disturbance {
            when: during_phase(Phase::Promoting, random, 4_000),
            what: DisturbanceKind::Server(site, ServerFault::MadeWritableManually),
        },
    ];
    if site == PEER && random.chance(500) {
        // Freeze the topology manager, which would fence the peer within a second, so that only the gate is tested.
        let stands_still = ProcessFault::Stopped(seconds(random, 10, 20));
        all.push(Disturbance {
            when: StartTime::In(Phase::Promoting, Duration::ZERO),
            what: DisturbanceKind::Process(TOPOLOGY_MANAGER, stands_still),
        });
    }
    all
}

/// The target lags and commits an errant transaction while the run waits for it.
fn errant_while_it_lags(random: &mut Random) -> Vec<Disturbance> {
    let lag = seconds(random, 3, 12);
    vec![
        Disturbance {
            when: StartTime::In(Phase::Admitting, Duration::ZERO),
            what: DisturbanceKind::Server(TARGET, ServerFault::Lag(lag, seconds(random, 4, 20))),
        },
        Disturbance {
            when: during_phase(Phase::Fencing, random, 3_000),
            what: DisturbanceKind::Server(TARGET, ServerFault::Errant),
        },
    ]
}

/// A statement outlasts its timeout, and the sender crashes before it can retry.
fn crash_after_timeout(random: &mut Random) -> Vec<Disturbance> {
    let (phase, site, kind, process) = if random.chance(500) {
        (Phase::Fencing, SOURCE, Kind::SetSuperReadOnly, FENCER)
    } else {
        (Phase::Promoting, TARGET, Kind::OpenForWrites, PROMOTER)
    };
    let slow = Fault::Slow(random.duration(&(Duration::from_millis(5_050)..=Duration::from_millis(6_500))));
    let given_up = random.duration(&(Duration::from_millis(5_010)..=Duration::from_millis(5_230)));
    vec![
        Disturbance {
            when: StartTime::In(phase, Duration::ZERO),
            what: DisturbanceKind::Server(site, statement_fault(kind, 0, 1, slow)),
        },
        Disturbance {
            when: StartTime::In(phase, given_up),
            what: DisturbanceKind::Process(process, ProcessFault::Crashed(0)),
        },
    ]
}

/// The source restarts, or an administrator makes it writable, while the run relies on its fence.
fn fence_is_lost(random: &mut Random) -> Vec<Disturbance> {
    let phase = match random.below(3) {
        0 => Phase::Draining,
        1 => Phase::WaitingForLag,
        _ => Phase::Promoting,
    };
    let what = match random.below(3) {
        0 => ServerFault::Restarted,
        1 => ServerFault::MadeWritableManually,
        _ => ServerFault::Down(seconds(random, 1, 20)),
    };
    vec![
        Disturbance {
            when: StartTime::In(Phase::Admitting, Duration::ZERO),
            what: DisturbanceKind::Server(TARGET, ServerFault::Lag(seconds(random, 0, 8), seconds(random, 1, 10))),
        },
        Disturbance {
            when: during_phase(phase, random, 4_000),
            what: DisturbanceKind::Server(SOURCE, what),
        },
    ]
}
