//! Status blocks written by an older operator are refused explicitly and never resumed.

use bloodraven_failover::needs_ticks;
use bloodraven_group::claimant::{Claimant, take};
use bloodraven_group::run::follow_up;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{EventReason, Outcome, Phase, Reason};
use serde_json::json;

use crate::kit::{IAD, PDX, World, at, site};

fn world_with_legacy_run(phase: &str) -> World {
    let mut world = World::orders();
    world.group.status.legacy_run = Some(json!({
        "phase": phase, "targetSite": PDX, "sourcePrimary": IAD, "startTime": "2026-04-20T14:00:00Z",
    }));
    world
}

/// A legacy run ends with the outcome and advice that the contract specifies for its phase, without a command, a claim
/// or a recorded source. spec: PF-DUR-10, PF-OBS-01
#[test]
fn a_legacy_run_is_refused() {
    let advice = "check which site is writable; if none is, unfence the site with the most complete GTID set by hand (confirm no \
                  other site is writable first); re-annotate only once a site is writable";
    let fenced = format!(": {advice}");
    let opened = format!(": its promotion may have made the target writable; {advice}");
    let cases = [
        (
            ["Pending", "Validating", "Deferred"],
            Outcome::NotStarted,
            String::new(),
        ),
        (
            ["Draining", "WaitingForLag", "PromotingDragonfly"],
            Outcome::SourceLeftFenced,
            fenced,
        ),
        (
            ["Promoting", "Resuming", "Whatever"],
            Outcome::PromotedUnconfirmed,
            opened,
        ),
    ];
    let cases = cases
        .iter()
        .flat_map(|(phases, outcome, rest)| phases.map(|phase| (phase, *outcome, rest)));
    for (phase, outcome, rest) in cases {
        let mut world = world_with_legacy_run(phase);
        assert_eq!(world.commands(), []);
        world.tick();
        assert_eq!(world.ending(), (outcome, Some(Reason::LegacyRunRefused)), "{phase}");
        let message =
            format!("planned failover in phase \"{phase}\" was written by an older operator and is refused{rest}");
        assert_eq!(world.run().message, message);
        assert_eq!(world.run().source_site, None);
        assert_eq!(world.run().target_site, site(PDX));
        assert_eq!(world.group.status.legacy_run, None);
        assert_eq!(world.group.status.claim, None);
        assert_eq!(world.count_events(EventReason::PlannedFailoverLegacyRunRefused), 1);
        assert_eq!(follow_up::fenced_source(&world.group), None);
        assert_eq!(follow_up::unconfirmed_target(&world.group), None);
        assert_eq!(world.commands(), []);
    }
}

/// The request of a deferred legacy run is kept and runs as a new one; that of any other unstarted legacy run is
/// removed. spec: PF-DUR-10
#[test]
fn a_deferred_legacy_request_runs_again() {
    for (phase, runs) in [("Deferred", true), ("Pending", false)] {
        let mut world = world_with_legacy_run(phase);
        world.write_request(PDX);
        world.tick();
        assert_eq!(world.has_request(), runs, "{phase}");
        if runs {
            world.input(world.request()).unwrap();
            assert_eq!(world.phase(), Phase::Admitting);
        }
    }
    let mut reported_first = world_with_legacy_run("Deferred");
    reported_first.annotate(PDX);
    assert_eq!(reported_first.phase(), Phase::Admitting);
    assert_eq!(
        reported_first.count_events(EventReason::PlannedFailoverLegacyRunRefused),
        1
    );
}

/// A finished run from any other release blocks nothing: other actors can take the claim, and a new run replaces it.
/// spec: PF-DUR-10, PF-REQ-09
#[test]
fn a_finished_legacy_run_is_replaced() {
    let mut newer = world_with_legacy_run("AndThenSomething");
    newer.group.status.legacy_run.as_mut().unwrap()["result"] =
        json!({ "outcome": "Odd", "reason": "OfANewerRelease" });
    for mut world in [
        world_with_legacy_run("Succeeded"),
        world_with_legacy_run("Failed"),
        newer,
    ] {
        world.tick();
        assert!(world.group.status.legacy_run.is_some(), "nothing is refused");
        assert!(!needs_ticks(&world.group), "nothing is left to be done");
        let claimant = Claimant {
            kind: ClaimKind::Emergency,
            owner: "run".to_owned(),
            site: None,
            ttl: None,
        };
        let taken = take(&world.group, &claimant, at(0)).expect("the finished run blocks no claimant");
        assert!(taken.status.legacy_run.is_some(), "and stays as it was");
        world.annotate(PDX);
        assert_eq!(
            (world.phase(), &world.group.status.legacy_run),
            (Phase::Admitting, &None)
        );
    }
}
