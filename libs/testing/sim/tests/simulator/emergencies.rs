//! The speed of a simulated emergency failover. Campaigns are in `bins/dev/xtask/src/test/simulation.rs`.

use std::time::Duration;

use bloodraven_sim::scenario::{
    Disturbance, DisturbanceKind, RunOptions, Script, ServerFault, SimulationResult, StartTime, run_script,
};
use bloodraven_sim::{Event, Kind};

/// Simulates three candidates on a fault-free bus, with each site in `losses` going down at its second. Returns when
/// each site was made writable.
fn simulate_promotions(seed: u64, losses: &[(u64, &'static str)]) -> Vec<(Duration, String)> {
    let mut script = Script::for_lease(seed);
    let down = losses.iter().map(|(second, site)| Disturbance {
        when: StartTime::At(Duration::from_secs(*second)),
        what: DisturbanceKind::Server(site, ServerFault::Down(Duration::from_secs(60))),
    });
    script.disturbances = down.collect();
    let mut script = script.without_random_faults();
    script.lag = Duration::from_millis(5);
    if let Some(lease_config) = &mut script.lease_config {
        lease_config.planned = None;
        lease_config.seconds = 10;
        lease_config.three_candidates = true;
    }
    let run_options = RunOptions {
        journal: true,
        mutant: None,
    };
    let SimulationResult {
        violations, journal, ..
    } = run_script(&script, run_options);
    assert_eq!(violations, []);
    let opened = journal.entries().iter().filter_map(|entry| {
        let Event::Statement { site, kind, done, .. } = &entry.event else {
            return None;
        };
        (*kind == Kind::OpenForWrites && *done).then(|| (entry.at, site.to_string()))
    });
    opened.collect()
}

/// A dead primary's sidecar releases the lease, so a successor is writable within seconds, and is replaced just as fast
/// when it dies in turn. B38, B46
#[test]
fn a_dead_primary_is_replaced_in_seconds() {
    let first = simulate_promotions(2, &[(5, "iad")]);
    let successor = if first[0].1 == "pdx" { "pdx" } else { "ord" };
    assert_eq!(first[0].1, successor);
    let opened = simulate_promotions(2, &[(5, "iad"), (20, successor)]);
    let took = |number: usize, lost: u64| opened[number].0 - Duration::from_secs(lost);
    assert!(took(0, 5) < Duration::from_secs(6), "{opened:?}");
    assert_ne!(opened[1].1, successor);
    assert!(took(1, 20) < took(0, 5) + Duration::from_millis(1_500), "{opened:?}");
}

/// A planned failover whose result is recorded only after `spec.source` has stopped the writes breaks no invariant.
#[test]
fn a_run_may_end_after_the_group_has_become_a_standby() {
    use bloodraven_sim::scenario::{ObjectChange, ProcessFault};
    for milliseconds in (4_000..4_200).step_by(20) {
        let mut script = Script::for_standby(8);
        let at = |milliseconds, what| Disturbance {
            when: StartTime::At(Duration::from_millis(milliseconds)),
            what,
        };
        script.disturbances = vec![
            at(4_000, DisturbanceKind::Object(ObjectChange::Request("pdx".to_owned()))),
            at(
                milliseconds,
                DisturbanceKind::Process("publisher", ProcessFault::Stopped(Duration::from_secs(2))),
            ),
        ];
        let options = RunOptions {
            journal: false,
            mutant: None,
        };
        assert_eq!(run_script(&script, options).violations, [], "{milliseconds}");
    }
}
