//! The duration of the write outage, as derived from the records.

use std::time::Duration;

use bloodraven_failover::step;
use bloodraven_group::run::step::Verdict;
use bloodraven_health::status::outage::{OutageTimes, of_emergency, of_planned};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::{EmergencyFailover, Outcome, Phase, StepState};

use crate::kit::{IAD, PDX, World, at, facts, server};

/// The outage runs from the proven fence to the confirmed promotion or the end of a successful rollback; a run that
/// never fenced, or ended without a known writer, reports none. spec: X-OBS-01
#[test]
fn the_outage_starts_at_the_proven_fence() {
    let mut run = World::at_phase(Phase::Succeeded).run().clone();
    let fence = run.fence.as_mut().unwrap();
    (fence.intent_time, fence.apply_time) = (at(10), Some(at(13)));
    let promotion = run.promotion.as_mut().unwrap();
    (promotion.state, promotion.confirmation_time) = (StepState::Confirmed, Some(at(14)));
    run.result.as_mut().unwrap().completion_time = at(20);
    let fence = Some(Duration::from_secs(3));
    let spans = |fence, outage| OutageTimes { fence, outage };
    assert_eq!(of_planned(&run), spans(fence, Some(Duration::from_secs(1))));
    for outcome in Outcome::ALL.iter().copied() {
        let mut ended = run.clone();
        ended.result.as_mut().unwrap().outcome = outcome;
        let outage = match outcome {
            Outcome::Succeeded => Some(Duration::from_secs(1)),
            Outcome::RolledBack => Some(Duration::from_secs(7)),
            Outcome::NotStarted
            | Outcome::SourceLeftFenced
            | Outcome::PromotedUnconfirmed
            | Outcome::ManualRecoveryRequired => None,
        };
        assert_eq!(of_planned(&ended), spans(fence, outage), "{outcome}");
    }
    let mut never_fenced = run.clone();
    never_fenced.fence.as_mut().unwrap().apply_time = None;
    assert_eq!(of_planned(&never_fenced), OutageTimes::default());
    run.result = None;
    assert_eq!(of_planned(&run), OutageTimes::default(), "it has not ended");
}

/// An emergency failover's outage runs from the loss report to the promotion; without a promotion, none is reported.
/// spec: X-OBS-01
#[test]
fn an_emergency_failovers_outage_starts_at_the_loss() {
    let run = |outcome: &str| -> EmergencyFailover {
        serde_json::from_value(serde_json::json!({
            "runID": uuid::Uuid::from_u128(9), "revision": 9, "epoch": 2, "phase": "Ended", "cause": "PrimaryUnreachable",
            "sourceSite": IAD, "startTime": at(3), "targetSite": PDX,
            "promotion": {
                "state": "Confirmed", "intentTime": at(5), "targetServerUUID": server(PDX), "confirmationTime": at(8),
            },
            "result": { "outcome": outcome, "completionTime": at(9) },
        }))
        .unwrap()
    };
    assert_eq!(of_emergency(&run("Promoted")), Some(Duration::from_secs(5)));
    for outcome in ["NotNeeded", "Superseded", "SiteWritable"] {
        assert_eq!(of_emergency(&run(outcome)), None, "{outcome}");
    }
}

/// A planned failover records its outage to the millisecond, from the claim until the publication.
#[test]
fn a_planned_failover_records_its_outage() {
    let mut world = World::at_phase(Phase::Admitting);
    assert_eq!(world.run().write_outage, None);
    let deliver_at = |world: &mut World, fact, milliseconds| {
        let now = at(0).after(Duration::from_millis(milliseconds));
        let Ok(Verdict::Write(step)) = step(&world.group, world.input_of(fact), now) else {
            panic!("nothing was written");
        };
        world.commit(&step);
    };
    deliver_at(&mut world, facts::granted(), 900);
    world.deliver_all([facts::fenced(), facts::drained(), facts::caught_up(), facts::promoted()]);
    // The first write releases the claim, and the second enters `Publishing`.
    deliver_at(&mut world, facts::published(), 1_020);
    assert_eq!(world.run().write_outage.unwrap().milliseconds, None);
    deliver_at(&mut world, facts::published(), 1_025);
    world.tick_after(3);
    assert_eq!(world.phase(), Phase::Succeeded);
    assert_eq!(world.run().write_outage.unwrap().milliseconds, Some(125));
}

/// A rollback ends the outage only if the source accepts writes again.
#[test]
fn a_source_left_fenced_has_no_end_of_its_outage() {
    let mut world = World::at_phase(Phase::RollingBack);
    world.advance_clock(2);
    world.deliver(facts::unfenced());
    assert_eq!(world.run().write_outage.unwrap().milliseconds, Some(2_000));
    let fenced = World::left_fenced(UnfenceObstacle::StatementsFailed);
    assert_eq!(fenced.run().write_outage.unwrap().milliseconds, None);
}
