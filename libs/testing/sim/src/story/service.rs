//! Scripts that always have a safe site. Writes must resume quickly, without data loss and without help from an
//! administrator.

use std::time::Duration;

use bloodraven_types::{Phase, SiteName};

use super::disturbance::{Disturbance, OnObject, OnProcess, OnServer, What, When};
use super::lease::{FAULT_WINDOW_START, cuts, from_controllers, from_replicas, primary_on_promises, sidecar};
use super::script::{Plot, Script};
use crate::network::Node;
use crate::processes::{PUBLISHER, sidecar_of};
use crate::random::Random;
use crate::setting::{PEER, SOURCE, TARGET};

/// Longer than any simulation.
const FOREVER: Duration = Duration::from_secs(100_000);

impl Script {
    /// Generates the availability script for a seed.
    pub fn of_service(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x5e2f_1ce5_5e2f_1ce5);
        match seed % 16 {
            5 => return Self::false_loss_reports(seed, &mut random),
            11 => return Self::without_publisher(seed, &mut random),
            _ => {}
        }
        let mut script = Self {
            plot: Plot::Service,
            disturbances: Vec::new(),
            ..Self::of_lease(seed)
        }
        .calm();
        let at = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(12)));
        match random.below(4) {
            0 | 1 => {
                script.unhealed = true;
                script.disturbances = lasting_loss(&mut random, at);
            }
            2 => script.disturbances = roles_change_during_partition(&mut random, at),
            _ => {
                script.disturbances = xa_across_the_fence(&mut random, at);
                script.terms.iter_mut().for_each(|terms| terms.planned = Some(at));
            }
        }
        script
    }
}

impl Script {
    /// The only faults are false reports that the primary is lost. In half of the scripts, the claim has been taken
    /// since the epoch of the oldest report.
    fn false_loss_reports(seed: u64, random: &mut Random) -> Self {
        let mut script = Self::of_lease(seed).calm();
        script.plot = Plot::Service;
        script.unhealed = true;
        let asked = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(8)));
        let planned = random.chance(500).then_some(asked);
        script.terms.iter_mut().for_each(|terms| terms.planned = planned);
        script.disturbances = (0..=random.below(3))
            .map(|_| Disturbance {
                when: When::At(random.duration(&(Duration::from_secs(14)..=Duration::from_secs(40)))),
                what: if random.chance(500) {
                    What::UntrueLoss
                } else {
                    What::OldLoss
                },
            })
            .collect();
        script
    }

    /// The publisher is permanently down once a planned failover promotes its target, and the target fails later.
    fn without_publisher(seed: u64, random: &mut Random) -> Self {
        let mut script = Self::of_lease(seed).calm();
        script.plot = Plot::Service;
        script.unhealed = true;
        let asked = random.duration(&(FAULT_WINDOW_START..=Duration::from_secs(8)));
        script.terms.iter_mut().for_each(|terms| terms.planned = Some(asked));
        let promoting = |after, what| Disturbance {
            when: When::In(Phase::Promoting, Duration::from_secs(after)),
            what,
        };
        script.disturbances = vec![
            promoting(0, What::Process(PUBLISHER, OnProcess::Missing(FOREVER))),
            promoting(50, What::Server(TARGET, OnServer::Down(FOREVER))),
        ];
        script
    }
}

/// Picks a permanent or recurring failure.
fn lasting_loss(random: &mut Random, at: Duration) -> Vec<Disturbance> {
    let own = sidecar_of(&SiteName::new(SOURCE));
    let once = |at, what| Disturbance {
        when: When::At(at),
        what,
    };
    let on_sidecar = |at, what| once(at, What::Process(own, what));
    match random.below(5) {
        0 => vec![on_sidecar(at, OnProcess::Missing(FOREVER))],
        1 => vec![once(at, What::Server(SOURCE, OnServer::Down(FOREVER)))],
        2 => {
            let mut all = cuts(When::At(at), FOREVER, &from_controllers());
            let both = [(sidecar(SOURCE), Node::Api), (Node::Api, sidecar(SOURCE))];
            all.extend(cuts(When::At(at), FOREVER, &both));
            all.extend(cuts(When::At(at), FOREVER, &from_replicas()));
            all
        }
        // An update, a crash or a new memory limit: the sidecar is back within two seconds, then restarts again within
        // half a minute.
        _ => {
            let again = at + random.duration(&(Duration::from_secs(3)..=Duration::from_secs(30)));
            vec![
                on_sidecar(at, OnProcess::Ended(0)),
                on_sidecar(again, OnProcess::Ended(0)),
            ]
        }
    }
}

/// The primary relies on promises from the candidates that it knows, while other sites become candidates.
fn roles_change_during_partition(random: &mut Random, loss: Duration) -> Vec<Disturbance> {
    let mut all = primary_on_promises(random, loss);
    let changed = random.duration(&(Duration::ZERO..=Duration::from_secs(3)));
    let when = When::At(loss.saturating_sub(changed));
    let object = |what| Disturbance {
        when,
        what: What::Object(what),
    };
    all.push(object(OnObject::Promotable(PEER)));
    if random.chance(700) {
        all.push(object(OnObject::Demoted(TARGET, Duration::from_secs(60))));
    }
    all
}

/// An application prepares an XA transaction around the time of a planned failover's fence and commits it later.
fn xa_across_the_fence(random: &mut Random, request: Duration) -> Vec<Disturbance> {
    let on_source = |when, what| Disturbance {
        when,
        what: What::Server(SOURCE, what),
    };
    let mut into = |phase, longest| {
        let after = random.duration(&(Duration::ZERO..=Duration::from_millis(longest)));
        When::In(phase, after)
    };
    let begun = When::At(request.saturating_sub(Duration::from_millis(50)));
    let (early, late) = (into(Phase::Admitting, 10), into(Phase::Fencing, 20));
    let (draining, promoting) = (into(Phase::Draining, 4_000), into(Phase::Promoting, 4_000));
    let prepared = if random.chance(500) { early } else { late };
    let committed = if random.chance(500) { draining } else { promoting };
    vec![
        on_source(begun, OnServer::XaBegun),
        on_source(prepared, OnServer::XaPrepared),
        on_source(committed, OnServer::XaCommitted),
    ]
}
