//! Cache scripts: failed takeovers and caches that crash, freeze or restart with data loss, combined with the faults of
//! a planned failover.

use std::time::Duration;

use bloodraven_types::Phase;
use bloodraven_types::enums::OnSyncTimeout;

use super::script::{ScenarioKind, Script, random_duration};
use crate::cache::TakeoverFault;
use crate::disturbance::{CacheFault, Disturbance, DisturbanceKind, ProcessFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::process_names::{DRAGONFLY_PROMOTER, STATUS_WRITER};
use crate::random::Random;

impl Script {
    /// Generates the cache script for a seed.
    pub fn for_cache(seed: u64) -> Self {
        if seed % 20 == 13 {
            return Self::cache_replication_cycle(seed);
        }
        let mut random = Random::new(seed ^ 0xcac4_ecac_4eca_c4ec);
        let policy = if random.chance(500) {
            OnSyncTimeout::Proceed
        } else {
            OnSyncTimeout::Fail
        };
        // Two thirds of the scripts have only cache faults. The rest add planned failover faults.
        let base = if random.chance(650) {
            Self::without_faults(seed)
        } else {
            Self::for_planned(seed)
        };
        let mut script = Self {
            kind: ScenarioKind::Cache,
            cache: Some(policy),
            ..base
        };
        if random.chance(100) {
            return script;
        }
        for _ in 0..=random.below(3) {
            script.disturbances.push(random_disturbance(&mut random));
        }
        script
    }
}

impl Script {
    /// Creates a replication cycle: after the cache fails over, the new master restarts with its original
    /// configuration, as a replica of the old master, which now replicates from it. Half of the seeds repoint the new
    /// master without a restart, because the handling of a restart also breaks the cycle.
    fn cache_replication_cycle(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x21_46);
        let mut started_again = |site, from| {
            let after = random.duration(&(Duration::from_secs(from)..=Duration::from_secs(from * 2)));
            let length = random.duration(&(Duration::from_millis(1)..=Duration::from_millis(900)));
            Disturbance {
                when: StartTime::In(Phase::Publishing, after),
                what: DisturbanceKind::Cache(site, CacheFault::BackAsConfigured(length)),
            }
        };
        // The old master exits during the takeover, and its supervisor restarts it.
        let (old_master, mut new_master) = (started_again(SOURCE, 1), started_again(TARGET, 10));
        if seed % 40 >= 20 {
            new_master.what = DisturbanceKind::Cache(TARGET, CacheFault::Repointed(SOURCE));
        }
        Self {
            kind: ScenarioKind::Cache,
            cache: Some(OnSyncTimeout::Proceed),
            disturbances: vec![old_master, new_master],
            ..Self::without_faults(seed)
        }
    }
}

/// Picks a fault time, usually during the cache failover.
fn random_start(random: &mut Random) -> StartTime {
    let longest = Duration::from_millis(if random.chance(700) { 15 } else { 3_000 });
    let after = random.duration(&(Duration::ZERO..=longest));
    match random.below(10) {
        0 | 1 => StartTime::At(random.duration(&(Duration::ZERO..=Duration::from_secs(20)))),
        2 => StartTime::In(Phase::WaitingForLag, after),
        3 => StartTime::In(Phase::Promoting, after),
        4..=6 => StartTime::In(Phase::WaitingForDragonflySync, after),
        _ => StartTime::In(Phase::PromotingDragonfly, after),
    }
}

fn random_disturbance(random: &mut Random) -> Disturbance {
    let site = match random.below(5) {
        0..=2 => SOURCE,
        3 => TARGET,
        _ => PEER,
    };
    let length = random_duration(random);
    match random.below(10) {
        // The fault must be armed before the takeover is requested.
        0..=4 => Disturbance {
            when: StartTime::At(Duration::ZERO),
            what: DisturbanceKind::Cache(TARGET, CacheFault::Takeover(random_fault(random))),
        },
        5 => Disturbance {
            when: random_start(random),
            what: DisturbanceKind::Cache(site, CacheFault::Frozen(length)),
        },
        6 => Disturbance {
            when: random_start(random),
            what: DisturbanceKind::Cache(site, CacheFault::Down(length)),
        },
        _ => Disturbance {
            when: random_start(random),
            what: random_process_fault(random, length),
        },
    }
}

fn random_process_fault(random: &mut Random, length: Duration) -> DisturbanceKind {
    let process = if random.chance(750) {
        DRAGONFLY_PROMOTER
    } else {
        STATUS_WRITER
    };
    let what = if random.chance(700) {
        ProcessFault::Crashed(random.below(60))
    } else {
        ProcessFault::Stopped(length)
    };
    DisturbanceKind::Process(process, what)
}

fn random_fault(random: &mut Random) -> TakeoverFault {
    let time = random.duration(&(Duration::from_millis(1)..=Duration::from_secs(60)));
    match random.below(6) {
        0 => TakeoverFault::Slow(time / 2),
        1 => TakeoverFault::ResponseLost,
        2 => TakeoverFault::Late(time),
        3 => TakeoverFault::Never,
        4 => TakeoverFault::ExecutedLate(time),
        _ => TakeoverFault::Refused,
    }
}
