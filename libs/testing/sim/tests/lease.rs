//! The most comprehensive simulation scenarios, run with the production control loops. `cargo xtask sim` runs more
//! seeds and detects every mutant.

use std::time::Duration;

use bloodraven_sim::campaign::Campaign;
use bloodraven_sim::invariant::Invariant;
use bloodraven_sim::mutant::Mutant;
use bloodraven_sim::story::{Disturbance, OnServer, Playback, Plot, Script, Told, What, When, tell};
use bloodraven_sim::{Event, Kind};

/// Under injected faults, planned failovers, caches and write leases keep every invariant: one writer at a time, every
/// role change announced by a committed record, no acknowledged write lost, no repeated cache takeover, and accurate
/// outcomes. Enough runs succeed, and the rest vary enough, for the result to be meaningful.
/// spec: PF-DUR-01, PF-CLM-04, PF-DFY-03, PF-DFY-04, PF-DFY-06, PF-DFY-08, X-LEASE-01, X-LEASE-02, X-LEASE-03;
/// report: B22, B42, B43, B46, B64, B65, B66
#[test]
fn no_story_violates_anything() {
    type LeastOf<'a> = &'a [(&'a str, u64)];
    let cases: [(Plot, LeastOf<'_>, usize); 3] = [
        (Plot::Planned, &[("Succeeded", 80)], 15),
        (Plot::Cache, &[("Succeeded", 80)], 8),
        (
            Plot::Lease,
            &[("1 writer: Promoted", 20), ("1 writer: no emergency", 40)],
            2,
        ),
    ];
    for (plot, good_ends, ends) in cases {
        let campaign = Campaign {
            plot,
            seeds: 0..250,
            jobs: 2,
            at_most: None,
        };
        let report = campaign.play(|_, _| {});
        assert_eq!(report.failed, std::collections::BTreeMap::new(), "{}", plot.name());
        for (words, least) in good_ends {
            let ended = report.outcomes.iter().filter(|(outcome, _)| outcome.contains(words));
            let times: u64 = ended.map(|(_, times)| times).sum();
            assert!(times > *least, "{words}: {:?}", report.outcomes);
        }
        assert!(report.outcomes.len() > ends, "{:?}", report.outcomes);
    }
}

/// Each of these mutants allows two writers, and is detected within 200 seeds. X-LEASE-01, X-LEASE-03
#[test]
fn mistakes_are_found() {
    for (mutant, invariant) in [
        (Mutant::LeaseWaitSkipped, Invariant::TrueProof),
        (Mutant::GuardMissing, Invariant::Permitted),
        (Mutant::GrantNotSent, Invariant::LeaseEnd),
        (Mutant::SidecarUnfences, Invariant::OnlyFences),
        (Mutant::HungTakenForGone, Invariant::StoppedFirst),
    ] {
        let telling = Playback {
            journal: false,
            mutant: Some(mutant),
        };
        let found = (0..200).find_map(|seed| tell(&Script::of_lease(seed), telling).violations.into_iter().next());
        assert_eq!(found.map(|found| found.invariant), Some(invariant), "{mutant}");
    }
}

/// Simulates three candidates on a fault-free bus, with each site in `losses` going down at its second. Returns when
/// each site was made writable.
fn opened_after(seed: u64, losses: &[(u64, &'static str)]) -> Vec<(Duration, String)> {
    let mut script = Script::of_lease(seed);
    let down = losses.iter().map(|(second, site)| Disturbance {
        when: When::At(Duration::from_secs(*second)),
        what: What::Server(site, OnServer::Down(Duration::from_secs(60))),
    });
    script.disturbances = down.collect();
    let mut script = script.calm();
    script.lag = Duration::from_millis(5);
    if let Some(terms) = &mut script.terms {
        terms.planned = None;
        terms.seconds = 10;
        terms.three = true;
    }
    let telling = Playback {
        journal: true,
        mutant: None,
    };
    let Told {
        violations, journal, ..
    } = tell(&script, telling);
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
    let first = opened_after(2, &[(5, "iad")]);
    let successor = if first[0].1 == "pdx" { "pdx" } else { "ord" };
    assert_eq!(first[0].1, successor);
    let opened = opened_after(2, &[(5, "iad"), (20, successor)]);
    let took = |number: usize, lost: u64| opened[number].0 - Duration::from_secs(lost);
    assert!(took(0, 5) < Duration::from_secs(6), "{opened:?}");
    assert_ne!(opened[1].1, successor);
    assert!(took(1, 20) < took(0, 5) + Duration::from_millis(1_500), "{opened:?}");
}
