//! The most comprehensive simulation scenarios, run with the production control loops. `cargo xtask sim` runs more
//! seeds and detects every mutant.

use std::time::Duration;

use bloodraven_sim::campaign::Campaign;
use bloodraven_sim::invariant::Invariant;
use bloodraven_sim::mutant::Mutant;
use bloodraven_sim::scenario::{
    Disturbance, DisturbanceKind, RunOptions, ScenarioKind, Script, ServerFault, SimulationResult, StartTime,
    run_script,
};
use bloodraven_sim::{Event, Kind};

/// Under injected faults, planned failovers, caches and write leases keep every invariant: one writer at a time, every
/// role change announced by a committed record, no acknowledged write lost, no repeated cache takeover, and accurate
/// outcomes. Enough runs succeed, and the rest vary enough, for the result to be meaningful.
/// spec: PF-DUR-01, PF-CLM-04, PF-DFY-03, PF-DFY-04, PF-DFY-06, PF-DFY-08, X-LEASE-01, X-LEASE-02, X-LEASE-03;
/// report: B22, B42, B43, B46, B64, B65, B66
#[test]
fn no_scenario_violates_an_invariant() {
    type MinimumCounts<'a> = &'a [(&'a str, u64)];
    let cases: [(ScenarioKind, MinimumCounts<'_>, usize); 3] = [
        (ScenarioKind::Planned, &[("Succeeded", 80)], 15),
        (ScenarioKind::Cache, &[("Succeeded", 80)], 8),
        (
            ScenarioKind::Lease,
            &[("1 writer: Promoted", 20), ("1 writer: no emergency", 40)],
            2,
        ),
    ];
    for (kind, good_ends, ends) in cases {
        let campaign = Campaign {
            kind,
            seeds: 0..250,
            jobs: 2,
            at_most: None,
        };
        let report = campaign.run(|_, _| {});
        assert_eq!(report.failed, std::collections::BTreeMap::new(), "{}", kind.name());
        for (pattern, least) in good_ends {
            let ended = report.outcomes.iter().filter(|(outcome, _)| outcome.contains(pattern));
            let times: u64 = ended.map(|(_, times)| times).sum();
            assert!(times > *least, "{pattern}: {:?}", report.outcomes);
        }
        assert!(report.outcomes.len() > ends, "{:?}", report.outcomes);
    }
}

/// Each of these mutants allows two writers, and is detected within 200 seeds. X-LEASE-01, X-LEASE-03
#[test]
fn mutants_are_detected() {
    for (mutant, invariant) in [
        (Mutant::LeaseWaitSkipped, Invariant::ValidProof),
        (Mutant::GuardMissing, Invariant::Permitted),
        (Mutant::GrantNotSent, Invariant::LeaseExpiry),
        (Mutant::SidecarUnfences, Invariant::OnlyFences),
        (Mutant::HungTakenForGone, Invariant::StoppedFirst),
    ] {
        let run_options = RunOptions {
            journal: false,
            mutant: Some(mutant),
        };
        let found = (0..200).find_map(|seed| {
            run_script(&Script::for_lease(seed), run_options)
                .violations
                .into_iter()
                .next()
        });
        assert_eq!(found.map(|found| found.invariant), Some(invariant), "{mutant}");
    }
}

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
