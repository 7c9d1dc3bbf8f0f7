//! The status, Events and metrics that users and dashboards see.

use bloodraven_group::run::step::Effect;
use bloodraven_types::enums::OnSyncTimeout::Proceed;
use bloodraven_types::fact::PromotionReach::{MayBeWritable, Writable};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::{EventReason, Fact, Outcome, Phase, Reason, StepState};
use serde_json::{Value, json};

use crate::kit::{IAD, PDX, World, at, facts, groups};

/// A run with a cache ends with exactly the documented status block. spec: PF-OBS-06, PF-PUB-01
#[test]
fn a_run_ends_with_its_documented_block() {
    let mut world = World::with_cache(Proceed);
    groups::record_failover(&mut world.group, IAD, -105_676);
    world.annotate(PDX);
    let times = [
        (1, facts::granted()),
        (1, facts::fenced()),
        (3, facts::drained()),
        (4, facts::caught_up()),
        (4, facts::cache_offset(Some(81_723))),
        (7, facts::cache_synced(81_723)),
        (8, facts::cache_taken_over()),
        (9, facts::promoted_at(9)),
        (10, facts::published_dns(Some(StepState::Applied))),
    ];
    for (seconds, fact) in times {
        world.now = seconds;
        world.deliver(fact);
    }
    let mut block = serde_json::to_value(world.run()).unwrap();
    let revision = block.as_object_mut().unwrap().remove("revision");
    assert_eq!(revision, Some(json!(11)));
    assert_eq!(block, example(&world.run().run_id.to_string()));
    assert_eq!(world.group.epoch().get(), 1);
}

fn example(run_id: &str) -> Value {
    let time = |seconds: i64| json!(at(seconds).to_string());
    json!({
        "runID": run_id,
        "phase": "Succeeded",
        "targetSite": "pdx",
        "sourceSite": "iad",
        "settings": {
            "maxLagWait": "5m0s",
            "drainTimeout": "30s",
            "dragonfly": { "maxSyncWait": "30s", "onSyncTimeout": "Proceed" },
        },
        "startTime": "2026-04-20T14:32:00Z",
        "claimTime": "2026-04-20T14:32:01Z",
        "claimBaseline": { "time": "2026-04-19T09:10:44Z", "target": "iad" },
        "admission": { "deadlineTime": "2026-04-20T14:34:00Z" },
        "fence": {
            "state": "Applied",
            "intentTime": time(1),
            "sourceServerUUID": "00000000-0000-0000-0000-000000000001",
            "applyTime": time(1),
            "gtidSet": "00000000-0000-0000-0000-000000000001:1-100",
        },
        "drain": { "startTime": time(1), "completionTime": time(3), "remainingConnections": 0 },
        "lagWait": { "startTime": time(3), "catchUpTime": time(4) },
        "dragonfly": {
            "syncWaitStartTime": time(4),
            "sourceOffsetState": "Captured",
            "sourceOffset": 81723,
            "syncWaitSeconds": 3,
            "takeover": {
                "state": "Succeeded",
                "intentTime": time(7),
                "completionTime": time(8),
                "method": "ReplTakeover",
                "targetOffset": 81723,
            },
            "sessions": "Preserved",
        },
        "promotion": {
            "state": "Confirmed",
            "intentTime": time(8),
            "targetServerUUID": "00000000-0000-0000-0000-000000000002",
            "confirmationTime": time(9),
        },
        "dns": { "state": "Applied", "attemptTime": time(9) },
        "writeOutage": { "startUnixMilliseconds": 1_776_695_521_000_i64, "milliseconds": 9_000 },
        "result": { "outcome": "Succeeded", "completionTime": time(10) },
        "message": "promoted \"pdx\"",
    })
}

/// A successful run emits its Events in order, and none is a warning. spec: PF-OBS-04
#[test]
fn a_successful_run_emits_its_events_in_order() {
    let world = World::at_phase(Phase::Succeeded);
    let reasons: Vec<EventReason> = world.events().into_iter().map(|(reason, _)| reason).collect();
    assert_eq!(
        reasons,
        [
            EventReason::PlannedFailoverStarted,
            EventReason::PlannedFailoverClaimGranted,
            EventReason::PlannedFailoverDrainStarted,
            EventReason::PlannedFailoverTargetCaughtUp,
            EventReason::PlannedFailoverSucceeded,
        ]
    );
    assert!(reasons.iter().all(|reason| !reason.is_warning()));
}

/// Each Event has its documented type. spec: PF-OBS-04
#[test]
fn each_event_has_its_documented_type() {
    let normal = [
        "PlannedFailoverStarted",
        "PlannedFailoverSkipped",
        "PlannedFailoverDeferred",
        "PlannedFailoverAdmissionDelayed",
        "PlannedFailoverClaimGranted",
        "PlannedFailoverDrainStarted",
        "PlannedFailoverTargetCaughtUp",
        "PlannedFailoverSucceeded",
        "PlannedFailoverHoldAcknowledged",
        "DragonflyPromotionStarted",
        "DragonflyPromotionSucceeded",
        "DragonflyPromotionDeferred",
        "DragonflyOldSiteReconfigured",
        "EmergencyFailoverEnded",
        "RecoveryComplete",
        "PrimaryReasserted",
        "RecloneRequested",
        "SemiSyncInForce",
        "DragonflyUpgradeDeferred",
        "DragonflyUpgradeStarted",
        "DragonflyUpgradeCompleted",
        "HeadChanged",
        "SourceFollowed",
        "CutoverSucceeded",
    ];
    let of_runs = |reason: &&EventReason| reason.as_str().starts_with("PlannedFailover");
    assert_eq!(EventReason::ALL.iter().filter(of_runs).count(), 20);
    for reason in EventReason::ALL {
        assert_eq!(reason.is_warning(), !normal.contains(&reason.as_str()), "{reason}");
    }
}

/// Each outcome emits its Events and is counted and timed once. spec: PF-OBS-03, PF-OBS-04
#[test]
fn every_outcome_is_reported_and_counted_once() {
    use EventReason::{
        PlannedFailoverFailed, PlannedFailoverManualRecoveryRequired, PlannedFailoverPromotionConfirmationFailed,
        PlannedFailoverRejected, PlannedFailoverSucceeded,
    };
    let left_fenced = facts::unfence_failed(UnfenceObstacle::ForeignWritable);
    let unconfirmed = facts::promotion_failed(Reason::TargetLost, MayBeWritable);
    let held = facts::promotion_failed(Reason::ExecuteFailed, Writable);
    let ways: [(Phase, Option<Fact>, Outcome, &[EventReason]); 6] = [
        (Phase::Succeeded, None, Outcome::Succeeded, &[PlannedFailoverSucceeded]),
        (Phase::Failed, None, Outcome::NotStarted, &[PlannedFailoverRejected]),
        (
            Phase::RollingBack,
            Some(facts::unfenced()),
            Outcome::RolledBack,
            &[PlannedFailoverFailed],
        ),
        (
            Phase::RollingBack,
            Some(left_fenced),
            Outcome::SourceLeftFenced,
            &[PlannedFailoverFailed],
        ),
        (
            Phase::Promoting,
            Some(unconfirmed),
            Outcome::PromotedUnconfirmed,
            &[PlannedFailoverPromotionConfirmationFailed, PlannedFailoverFailed],
        ),
        (
            Phase::Promoting,
            Some(held),
            Outcome::ManualRecoveryRequired,
            &[PlannedFailoverManualRecoveryRequired],
        ),
    ];
    for (phase, input, outcome, events) in ways {
        let mut world = World::at_phase(phase);
        input.into_iter().for_each(|fact| world.deliver(fact));
        assert_eq!(world.ending().0, outcome);
        let emitted: Vec<EventReason> = world.events().into_iter().map(|(reason, _)| reason).collect();
        assert!(emitted.ends_with(events), "{outcome}: {emitted:?}");
        assert_eq!(world.counted_outcomes(), [(PDX, outcome)]);
        let timed = |effect: &Effect| matches!(effect, Effect::Ended { duration: Some(_), .. });
        assert!(world.effects.iter().any(timed), "{outcome}");
        if let Some(reason) = world.ending().1 {
            let emitted = world.events().last().unwrap().1.to_owned();
            assert!(emitted.contains(&format!("{outcome} ({reason})")), "{emitted}");
        }
    }
}

/// The metric's labels are the outcomes in kebab case. spec: PF-OBS-03
#[test]
fn outcomes_are_labels_in_kebab_case() {
    let labels: Vec<&str> = Outcome::ALL.iter().map(|outcome| outcome.label()).collect();
    let reference = [
        "succeeded",
        "not-started",
        "rolled-back",
        "source-left-fenced",
        "promoted-unconfirmed",
        "manual-recovery-required",
    ];
    assert_eq!(labels, reference);
}
