//! Blocks that something older wrote: refused by name, never resumed.

use bloodraven_failover::claimant::{Claimant, take};
use bloodraven_failover::needs_attention;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{EventReason, Outcome, Phase, Reason};
use serde_json::json;

use crate::kit::{IAD, PDX, World, at, site};

fn with_block(phase: &str) -> World {
    let mut world = World::orders();
    world.group.status.legacy_run = Some(json!({
        "phase": phase, "targetSite": PDX, "sourcePrimary": IAD, "startTime": "2026-04-20T14:00:00Z",
    }));
    world
}

/// Each phase of an older block ends as the contract says, with its advice; nothing is sent, no claim is taken, and the block names
/// its source no longer. spec: PF-DUR-10, PF-OBS-01
#[test]
fn an_older_block_is_refused() {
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
        let mut world = with_block(phase);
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
        assert_eq!(world.count(EventReason::PlannedFailoverLegacyRunRefused), 1);
        assert_eq!(bloodraven_failover::healing::fenced_source(&world.group), None);
        assert_eq!(bloodraven_failover::healing::unconfirmed_target(&world.group), None);
        assert_eq!(world.commands(), []);
    }
}

/// A deferred request of an older block is kept and runs again as a new one; any other that never began goes with its block.
/// spec: PF-DUR-10
#[test]
fn a_deferred_request_of_an_older_block_runs_again() {
    for (phase, runs) in [("Deferred", true), ("Pending", false)] {
        let mut world = with_block(phase);
        world.write_request(PDX);
        world.tick();
        assert_eq!(world.request_stands(), runs, "{phase}");
        if runs {
            world.input(world.request()).unwrap();
            assert_eq!(world.phase(), Phase::Admitting);
        }
    }
    let mut told_first = with_block("Deferred");
    told_first.annotate(PDX);
    assert_eq!(told_first.phase(), Phase::Admitting);
    assert_eq!(told_first.count(EventReason::PlannedFailoverLegacyRunRefused), 1);
}

/// A block that had ended blocks nothing, whichever release wrote it: emergencies and repairs take the claim beside it, and a new run
/// takes its place. spec: PF-DUR-10, PF-REQ-09
#[test]
fn an_ended_older_block_is_replaced() {
    let mut newer = with_block("AndThenSomething");
    newer.group.status.legacy_run.as_mut().unwrap()["result"] =
        json!({ "outcome": "Odd", "reason": "OfANewerRelease" });
    for mut world in [with_block("Succeeded"), with_block("Failed"), newer] {
        world.tick();
        assert!(world.group.status.legacy_run.is_some(), "nothing is refused");
        assert!(!needs_attention(&world.group), "nothing is left to be done");
        let claimant = Claimant {
            kind: ClaimKind::Emergency,
            owner: "run".to_owned(),
            site: None,
            ttl: None,
        };
        let taken = take(&world.group, &claimant, at(0)).expect("it is in no program's way");
        assert!(taken.status.legacy_run.is_some(), "and stays as it was");
        world.annotate(PDX);
        assert_eq!(
            (world.phase(), &world.group.status.legacy_run),
            (Phase::Admitting, &None)
        );
    }
}
