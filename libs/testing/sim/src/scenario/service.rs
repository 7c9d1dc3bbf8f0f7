//! Scripts that always have a safe site. Writes must resume quickly, without data loss and without help from an
//! administrator.

use std::time::Duration;

use bloodraven_types::{Phase, SiteName};

use super::lease::{
    FAULT_WINDOW_START, cuts, links_from_controllers, links_from_replicas, primary_on_promises, sidecar,
};
use super::script::{ScenarioKind, Script};
use crate::disturbance::{Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::network::Node;
use crate::process_names::{PUBLISHER, sidecar_of};
use crate::random::Random;

/// Longer than any simulation.
pub(super) const FOREVER: Duration = Duration::from_secs(100_000);

impl Script {
    /// Generates the availability script for a seed.
    pub fn for_availability(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x5e2f_1ce5_5e2f_1ce5);
        match seed % 16 {
            5 => return Self::false_loss_reports(seed, &mut random),
            11 => return Self::without_publisher(seed, &mut random),
            _ => {}
        }
        let mut script = Self {
            kind: ScenarioKind::Service,
            disturbances: Vec::new(),
            ..Self::for_lease(seed)
        }
        .without_random_faults();
        let at = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(12)));
        match random.below(4) {
            0 | 1 => {
                script.has_permanent_faults = true;
                script.disturbances = permanent_loss(&mut random, at);
            }
            2 => script.disturbances = roles_change_during_partition(&mut random, at),
            _ => {
                script.disturbances = xa_across_the_fence(&mut random, at);
                script
                    .lease_config
                    .iter_mut()
                    .for_each(|lease_config| lease_config.planned = Some(at));
            }
        }
        script
    }
}

impl Script {
    /// The only faults are false reports that the primary is lost. In half of the scripts, the claim has been taken
    /// since the epoch of the oldest report.
    fn false_loss_reports(seed: u64, random: &mut Random) -> Self {
        let mut script = Self::for_lease(seed).without_random_faults();
        script.kind = ScenarioKind::Service;
        script.has_permanent_faults = true;
        let asked = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(8)));
        let planned = random.chance(500).then_some(asked);
        script
            .lease_config
            .iter_mut()
            .for_each(|lease_config| lease_config.planned = planned);
        script.disturbances = (0..=random.below(3))
            .map(|_| Disturbance {
                when: StartTime::At(random.duration(&(Duration::from_secs(14)..=Duration::from_secs(40)))),
                what: if random.chance(500) {
                    DisturbanceKind::FalseLossReport
                } else {
                    DisturbanceKind::StaleLossReport
                },
            })
            .collect();
        script
    }

    /// The publisher is permanently down once a planned failover promotes its target, and the target fails later.
    fn without_publisher(seed: u64, random: &mut Random) -> Self {
        let mut script = Self::for_lease(seed).without_random_faults();
        script.kind = ScenarioKind::Service;
        script.has_permanent_faults = true;
        let asked = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(8)));
        script
            .lease_config
            .iter_mut()
            .for_each(|lease_config| lease_config.planned = Some(asked));
        let promoting = |after, what| Disturbance {
            when: StartTime::In(Phase::Promoting, Duration::from_secs(after)),
            what,
        };
        script.disturbances = vec![
            promoting(0, DisturbanceKind::Process(PUBLISHER, ProcessFault::Missing(FOREVER))),
            promoting(50, DisturbanceKind::Server(TARGET, ServerFault::Down(FOREVER))),
        ];
        script
    }
}

/// Picks a permanent or recurring failure.
fn permanent_loss(random: &mut Random, at: Duration) -> Vec<Disturbance> {
    let own = sidecar_of(&SiteName::new(SOURCE));
    let once = |at, what| Disturbance {
        when: StartTime::At(at),
        what,
    };
    let on_sidecar = |at, what| once(at, DisturbanceKind::Process(own, what));
    match random.below(5) {
        0 => vec![on_sidecar(at, ProcessFault::Missing(FOREVER))],
        1 => vec![once(at, DisturbanceKind::Server(SOURCE, ServerFault::Down(FOREVER)))],
        2 => {
            let mut all = cuts(StartTime::At(at), FOREVER, &links_from_controllers());
            let both = [(sidecar(SOURCE), Node::Api), (Node::Api, sidecar(SOURCE))];
            all.extend(cuts(StartTime::At(at), FOREVER, &both));
            all.extend(cuts(StartTime::At(at), FOREVER, &links_from_replicas()));
            all
        }
        // An update, a crash or a new memory limit: the sidecar is back within two seconds, then restarts again within
        // half a minute.
        _ => {
            let again = at + random.duration(&(Duration::from_secs(3)..=Duration::from_secs(30)));
            vec![
                on_sidecar(at, ProcessFault::Crashed(0)),
                on_sidecar(again, ProcessFault::Crashed(0)),
            ]
        }
    }
}

/// The primary relies on promises from the candidates that it knows, while other sites become candidates.
fn roles_change_during_partition(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let mut all = primary_on_promises(random, loss);
    let changed = random.duration(&(Duration::ZERO..=Duration::from_secs(3)));
    let when = StartTime::At(loss.saturating_sub(changed));
    let object = |what| Disturbance {
        when,
        what: DisturbanceKind::Object(what),
    };
    all.push(object(ObjectChange::Promotable(PEER)));
    if random.chance(700) {
        all.push(object(ObjectChange::Demoted(TARGET, Duration::from_secs(60))));
    }
    all
}

/// An application prepares an XA transaction around the time of a planned failover's fence and commits it later.
fn xa_across_the_fence(random: &mut Random, request: Duration) -> Vec<Disturbance> {
    let on_source = |when, what| Disturbance {
        when,
        what: DisturbanceKind::Server(SOURCE, what),
    };
    let mut into = |phase, longest| {
        let after = random.duration(&(Duration::ZERO..=Duration::from_millis(longest)));
        StartTime::In(phase, after)
    };
    let begun = StartTime::At(request.saturating_sub(Duration::from_millis(50)));
    let (early, late) = (into(Phase::Admitting, 10), into(Phase::Fencing, 20));
    let (draining, promoting) = (into(Phase::Draining, 4_000), into(Phase::Promoting, 4_000));
    let prepared = if random.chance(500) { early } else { late };
    let committed = if random.chance(500) { draining } else { promoting };
    vec![
        on_source(begun, ServerFault::XaBegun),
        on_source(prepared, ServerFault::XaPrepared),
        on_source(committed, ServerFault::XaCommitted),
    ]
}
