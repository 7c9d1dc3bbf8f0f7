//! Plans in which faults follow each other before anything was repaired.
//!
//! Each kind of plan draws from only a few kinds of steps. Drawn from all of them, steps that interact would rarely meet.

use super::{FILTERS, Plan, durability, trigger};
use crate::soak::random::Random;
use crate::soak::step::Role::{Candidate, DisasterRecovery, Primary};
use crate::soak::step::{Action, Role, Step};

/// Two or three primaries fail in a row.
pub(super) fn crashes(random: &mut Random) -> Plan {
    let mut rounds = Vec::new();
    for _ in 0..random.pick([2, 2, 3]) {
        if !rounds.is_empty() && random.chance(20) {
            rounds.push(maintenance_round(random));
        }
        rounds.push(match random.below(10) {
            // Later, the primary could have the only copy of a write.
            0 if rounds.is_empty() => vec![Action::ReplaceVolume.at(Primary)],
            1 => trigger(random),
            2 | 3 => crash_during_trouble(random),
            _ => crash(random),
        });
    }
    plan(applications(random), rounds, random)
}

/// The replicas and their links fail while the primary is sound. It may crash in the end.
pub(super) fn troubled_replicas(random: &mut Random) -> Plan {
    let rounds = match random.below(6) {
        0 => vec![crash_during_trouble(random)],
        1 => vec![replica_trouble(random, 40), crash(random)],
        2 => vec![lost_replicas(random), crash(random)],
        3 => vec![crash_without_replicas(random)],
        _ => vec![replica_trouble(random, 40), replica_trouble(random, 40)],
    };
    plan(applications(random), rounds, random)
}

/// An administrator works on replicas whose GTID sets do not describe all of their data, and then the primary moves.
pub(super) fn maintenance(random: &mut Random) -> Plan {
    // The filter lasts for several polls, because the manual exempts one that is set and removed between two.
    let filter = Action::Filter(random.pick(FILTERS)).at(random.pick([Candidate, DisasterRecovery, DisasterRecovery]));
    let (filter, my_isam) = (filter.with_duration(10), Action::MyIsamTable.at(Primary));
    let condition = random.pick([filter, filter, my_isam, my_isam, Action::MemoryTable.at(Primary)]);
    let planned = || vec![Action::PlannedFailover.at(Candidate)];
    let mut rounds = vec![planned(); random.pick([0, 0, 1, 2])];
    for _ in 0..random.pick([1, 2]) {
        rounds.push(maintenance_round(random));
    }
    rounds.push(if random.chance(50) { planned() } else { crash(random) });
    plan(vec![condition], rounds, random)
}

fn plan(conditions: Vec<Step>, rounds: Vec<Vec<Step>>, random: &mut Random) -> Plan {
    Plan {
        durability: durability(random),
        conditions,
        rounds,
        is_stacked: true,
        loses_power: false,
    }
}

fn applications(random: &mut Random) -> Vec<Step> {
    let percentages = [(Action::MemoryTable, 35), (Action::ConnectionPressure, 55)].into_iter();
    percentages
        .filter_map(|(action, percent)| random.chance(percent).then_some(action.at(Primary)))
        .collect()
}

/// A primary returns diverged if it dies between writing a transaction and sending it. The lab's disks are so fast that this
/// would be rare, so the primary first gets the latency of a network volume.
fn crash(random: &mut Random) -> Vec<Step> {
    let kill = Action::KillServer.at(Primary).after(1);
    vec![
        Action::SlowDisk(random.pick([5, 30, 30])).at(Primary),
        random.pick([kill, kill, kill, kill.with_duration(3)]),
    ]
}

fn crash_during_trouble(random: &mut Random) -> Vec<Step> {
    // Acknowledged writes are most at risk while only relay logs have them.
    let mut steps = replica_trouble(random, 80);
    steps.push(Action::KillServer.at(Primary).after(random.pick([2, 7, 7])));
    steps
}

/// The replicas stay away until the round ends, so writes have to resume without them.
fn lost_replicas(random: &mut Random) -> Vec<Step> {
    let faults = [
        Action::KillServer,
        Action::KillServer,
        Action::Isolate,
        Action::FreezeServer,
    ];
    replicas(random).map(|role| random.pick(faults).at(role)).into()
}

/// The primary dies before, while or after it begins to run alone, and the replicas return before it does.
fn crash_without_replicas(random: &mut Random) -> Vec<Step> {
    let delay = random.pick([1, 4, 8]);
    let replicas = lost_replicas(random)
        .into_iter()
        .map(|step| step.with_duration(delay + 3));
    replicas.chain([Action::KillServer.at(Primary).after(delay)]).collect()
}

/// Passing faults of the replicas or their links, possibly while their appliers are behind.
fn replica_trouble(random: &mut Random, slow_applier_percent: u64) -> Vec<Step> {
    let both @ [first, second] = replicas(random);
    let (mut steps, mut delay) = (Vec::new(), 0);
    if random.chance(slow_applier_percent) {
        steps.extend(both.map(|role| Action::SlowDisk(1000).at(role).with_duration(15)));
        delay = 3;
    }
    match random.below(7) {
        0 | 1 => {
            let fault = random.pick([Action::CutReplicas, Action::ResetReplicas, Action::ResetReplicas]);
            steps.push(fault.at(Primary).after(delay).with_duration(random.pick([10, 30, 30])));
        }
        2 | 3 => steps.extend([
            Action::KillServer
                .at(first)
                .after(delay)
                .with_duration(random.pick([1, 15])),
            Action::KillServer
                .at(second)
                .after(2)
                .with_duration(random.pick([1, 5])),
        ]),
        4 | 5 => {
            steps.extend(both.map(|role| Action::Bandwidth(random.pick([2, 4])).at(role).with_duration(35)));
            steps.push(Action::LargeTransaction(random.pick([60_000, 100_000])).at(Primary));
        }
        _ => {
            let fault = random.pick([Action::FreezeServer, Action::Isolate, Action::KillServer]);
            steps.push(fault.at(first).after(delay).with_duration(random.pick([3, 10])));
        }
    }
    steps
}

fn maintenance_round(random: &mut Random) -> Vec<Step> {
    let replica = random.pick([Candidate, Candidate, Candidate, DisasterRecovery]);
    match random.below(7) {
        0 | 1 => vec![Action::SwapRoles.at(Candidate)],
        2 | 3 => vec![Action::Reclone.at(replica)],
        4 | 5 => vec![Action::ReplaceVolume.at(replica)],
        _ => replicas(random)
            .map(|role| Action::KillServer.at(role).after(3).with_duration(1))
            .into(),
    }
}

fn replicas(random: &mut Random) -> [Role; 2] {
    random.pick([[Candidate, DisasterRecovery], [DisasterRecovery, Candidate]])
}
