//! The duration of the write outage, as derived from the records.

use std::time::Duration;

use bloodraven_failover::status::outage::{OutageTimes, of_emergency, of_planned};
use bloodraven_types::{EmergencyFailover, Outcome, Phase, StepState};

use crate::kit::{IAD, PDX, World, at, server};

/// The outage runs from the proven fence to the confirmed promotion or the end of a successful rollback; a run that
/// never fenced, or ended without a known writer, reports none. spec: X-OBS-01
#[test]
fn the_outage_is_between_two_proofs() {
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
fn an_emergencys_outage_begins_with_the_loss() {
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
