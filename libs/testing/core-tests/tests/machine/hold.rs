//! The automation hold.

use bloodraven_failover::planned::automation_hold;
use bloodraven_group::ownership::claim::{self, Claim, holder};
use bloodraven_group::run::step::{Effect, Input};
use bloodraven_types::annotation::{ACKNOWLEDGE_HOLD, TERMINAL};
use bloodraven_types::fact::PromotionReach::Writable;
use bloodraven_types::group::Condition;
use bloodraven_types::{EventReason, Outcome, Phase, Reason, RunId};
use uuid::Uuid;

use crate::kit::{IAD, PDX, World, at, facts, groups, site};

fn world_with_hold() -> World {
    let mut world = World::at_phase(Phase::Promoting);
    world.advance_clock(9);
    world.deliver(facts::promotion_failed(Reason::ForeignWritable, Writable));
    world
}

/// The terminal write includes the hold and its condition, and does not release the claim. spec: PF-HLD-01
#[test]
fn the_terminal_write_includes_the_hold() {
    let mut world = World::at_phase(Phase::Promoting);
    world.group.status.conditions = vec![condition("Ready"), condition("AutomaticFailoverHeld")];
    let (writes, run_id) = (world.writes, world.run().run_id);
    let claim = world.group.status.claim.clone();
    world.advance_clock(9);
    world
        .apply_first_write(world.input_of(facts::promotion_failed(Reason::ForeignWritable, Writable)))
        .unwrap();
    assert_eq!(world.writes, writes + 1);
    world.assert_ended(Outcome::ManualRecoveryRequired, Reason::ForeignWritable);
    let hold = world.hold();
    assert_eq!((hold.run_id, hold.reason), (run_id, Reason::ForeignWritable));
    assert_eq!(
        (hold.source_site.clone(), hold.target_site.clone()),
        (Some(site(IAD)), site(PDX))
    );
    assert_eq!(hold.hold_time, at(9));
    let held = |condition: &&Condition| condition.kind == "AutomaticFailoverHeld";
    let conditions: Vec<&Condition> = world.group.status.conditions.iter().filter(held).collect();
    let [condition] = conditions.as_slice() else {
        panic!("{conditions:?}")
    };
    assert_eq!(condition.status, "True");
    assert_eq!(condition.reason, "PlannedFailoverManualRecoveryRequired");
    assert_eq!(condition.observed_generation, Some(7));
    assert_eq!(condition.last_transition_time, at(9));
    assert_eq!(
        condition.message,
        format!(
            "planned failover run {run_id} ended ManualRecoveryRequired (ForeignWritable); writable or ambiguous sites: \
             iad, pdx. Automatic failover is held: resolve the split brain by hand, then annotate \
             bloodraven.shipstream.io/acknowledge-planned-failover-hold={run_id}"
        )
    );
    assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
    assert_eq!(world.group.status.claim, claim);
    assert_eq!(
        world.count_events(EventReason::PlannedFailoverManualRecoveryRequired),
        1
    );
    assert_eq!(world.count_events(EventReason::PlannedFailoverFailed), 0);
    assert_eq!(world.release_reasons(), Vec::<&str>::new());
}

fn condition(kind: &str) -> Condition {
    Condition {
        kind: kind.to_owned(),
        status: "False".to_owned(),
        reason: "Before".to_owned(),
        message: String::new(),
        observed_generation: None,
        last_transition_time: at(0),
    }
}

/// During a hold, a new request is rejected with only an Event that names the reason, and the held run's status is
/// kept. spec: PF-HLD-02, PF-ADM-15
#[test]
fn a_hold_refuses_new_requests() {
    for target in [PDX, IAD] {
        let mut world = world_with_hold();
        let block = world.run().clone();
        world.annotate(target);
        assert_eq!(*world.run(), block);
        assert!(!world.has_request());
        let event = world.last_event_message(EventReason::PlannedFailoverRejected);
        assert!(event.contains("ManualRecoveryPending"), "{event}");
        assert!(event.contains(&block.run_id.to_string()), "{event}");
    }
}

/// A hold that appears while a request waits ends the request, and a simultaneous grant takes no claim.
/// spec: PF-ADM-15, PF-HLD-02
#[test]
fn a_hold_ends_a_waiting_request() {
    let run_id = RunId::new(Uuid::from_u128(5));
    for grant in [false, true] {
        let mut world = World::at_phase(Phase::Admitting);
        world.group.status.planned_failover_hold = Some(groups::hold(run_id));
        if grant {
            world.deliver(facts::granted());
        } else {
            world.tick();
        }
        world.assert_ended(Outcome::NotStarted, Reason::ManualRecoveryPending);
        assert!(world.group.status.planned_failover_hold.is_some());
        assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
    }
}

fn acknowledge(world: &mut World, run: &str) {
    world.set_annotation(ACKNOWLEDGE_HOLD, run);
}

fn held_condition(world: &World) -> (String, String) {
    let condition = world.group.condition("AutomaticFailoverHeld").expect("a condition");
    (condition.status.clone(), condition.reason.clone())
}

/// An acknowledgement that names the held run clears the hold, the condition, the claim and the annotations, and emits
/// one Event. spec: PF-HLD-04
#[test]
fn an_acknowledgement_clears_the_hold() {
    let mut world = world_with_hold();
    let (run_id, block) = (world.run().run_id, world.run().clone());
    acknowledge(&mut world, &run_id.to_string());
    world.tick_after(60);
    assert_eq!(holder(&world.group), Claim::Free);
    assert_eq!(world.group.status.planned_failover_hold, None);
    assert_eq!(
        held_condition(&world),
        ("False".to_owned(), "PlannedFailoverHoldAcknowledged".to_owned())
    );
    let condition = world.group.condition("AutomaticFailoverHeld").unwrap();
    assert_eq!(
        (condition.observed_generation, condition.last_transition_time),
        (Some(7), at(69))
    );
    assert_eq!(*world.run(), block, "the run's own block is left as it is");
    assert_eq!(world.group.annotation(ACKNOWLEDGE_HOLD), None);
    assert_eq!(world.count_events(EventReason::PlannedFailoverHoldAcknowledged), 1);
    assert_eq!(
        world.count_events(EventReason::PlannedFailoverHoldAcknowledgmentIgnored),
        0
    );
    assert_eq!(world.release_reasons(), ["holdAcknowledged"]);
    let claim = world.group.status.claim.clone().unwrap();
    assert_eq!((claim.kind, claim.holder, claim.epoch.get()), (None, None, 1));
}

/// An acknowledgement that names another run, finds no hold, or meets an active run is removed, with an Event that
/// explains why. spec: PF-HLD-04
#[test]
fn other_acknowledgements_are_ignored() {
    let other = "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10";
    let none = format!("no automation hold is standing for planned failover {other}; nothing was resumed");
    let mut worlds = vec![(
        world_with_hold(),
        "the automation hold belongs to planned failover".to_owned(),
    )];
    worlds.push((World::orders(), none.clone()));
    for phase in Phase::ALL.iter().copied() {
        worlds.push((World::at_phase(phase), none.clone()));
    }
    for (mut world, expected_text) in worlds {
        let (claim, hold) = (holder(&world.group), world.group.status.planned_failover_hold.clone());
        acknowledge(&mut world, other);
        world.tick();
        assert_eq!(world.group.annotation(ACKNOWLEDGE_HOLD), None);
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverHoldAcknowledgmentIgnored),
            1
        );
        let event = world.last_event_message(EventReason::PlannedFailoverHoldAcknowledgmentIgnored);
        assert!(event.contains(&expected_text), "{event}");
        assert_eq!(world.group.status.planned_failover_hold, hold);
        if claim != Claim::Free {
            assert_eq!(holder(&world.group), claim);
        }
        assert_eq!(world.count_events(EventReason::PlannedFailoverHoldAcknowledged), 0);
    }
}

/// If the process is killed after any write of an acknowledgement, its successor completes it with exactly one Event.
/// spec: PF-HLD-04, PF-DUR-12
#[test]
fn an_acknowledgement_survives_a_kill_after_each_write() {
    for marked in [false, true] {
        for kill_after in 1..=3 {
            let mut world = if marked {
                world_with_marker_hold()
            } else {
                world_with_hold()
            };
            let run_id = world.run().run_id;
            acknowledge(&mut world, &run_id.to_string());
            let mut next = Some(Input::Tick);
            for _ in 0..kill_after {
                let Some(input) = next.take() else { break };
                next = world.apply_first_write(input).unwrap();
            }
            world.tick();
            assert_eq!(holder(&world.group), Claim::Free);
            assert_eq!(
                world.count_events(EventReason::PlannedFailoverHoldAcknowledged),
                1,
                "{kill_after}"
            );
            assert_eq!(
                world.count_events(EventReason::PlannedFailoverHoldAcknowledgmentIgnored),
                0
            );
            assert_eq!(world.group.annotations.len(), 0, "{:?}", world.group.annotations);
            assert_eq!(held_condition(&world).0, "False");
            assert!(world.phase().is_terminal());
        }
    }
}

/// A hold that is recorded only in the terminal marker.
fn world_with_marker_hold() -> World {
    let mut world = World::at_phase(Phase::Promoting);
    world.stall_for(&facts::promotion_failed(Reason::ForeignWritable, Writable), 121);
    assert!(world.group.status.planned_failover_hold.is_none() && !world.phase().is_terminal());
    world
}

/// A hold recorded only in the terminal marker rejects requests and can be acknowledged, which writes the terminal
/// record and removes the marker. spec: PF-HLD-03, PF-HLD-04
#[test]
fn a_hold_in_the_marker_alone_is_in_effect() {
    let world = world_with_marker_hold();
    let run_id = world.run().run_id;
    assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
    let mut asked = world.clone();
    asked.annotate(PDX);
    assert_eq!(asked.run().run_id, run_id, "the hold's block is kept");
    assert!(!asked.has_request());
    assert!(
        asked
            .last_event_message(EventReason::PlannedFailoverRejected)
            .contains("ManualRecoveryPending")
    );
    let mut world = world;
    acknowledge(&mut world, &run_id.to_string());
    world.tick();
    world.assert_ended(Outcome::ManualRecoveryRequired, Reason::ForeignWritable);
    assert_eq!(world.group.annotation(TERMINAL), None);
    assert_eq!(holder(&world.group), Claim::Free);
    world.advance_clock(600);
    world.annotate(PDX);
    assert_eq!(world.phase(), Phase::Admitting);
}

/// A `True` condition without a hold record is a hold that names no run, so only clearing the condition ends it, not an
/// acknowledgement. spec: PF-HLD-03
#[test]
fn a_hold_in_the_condition_alone_cannot_be_acknowledged() {
    let mut world = World::orders();
    let mut held = condition("AutomaticFailoverHeld");
    held.status = "True".to_owned();
    world.group.status.conditions = vec![held];
    assert_eq!(holder(&world.group), Claim::Held { run_id: None });
    world.annotate(PDX);
    world.assert_ended(Outcome::NotStarted, Reason::ManualRecoveryPending);
    let run_id = world.run().run_id.to_string();
    acknowledge(&mut world, &run_id);
    world.tick();
    assert_eq!(
        world.count_events(EventReason::PlannedFailoverHoldAcknowledgmentIgnored),
        1
    );
    assert_eq!(holder(&world.group), Claim::Held { run_id: None });
    world.group.status.conditions[0].status = "False".to_owned();
    assert_eq!(holder(&world.group), Claim::Free);
}

/// A hold that outlives its run's status rejects a new request and records it as a `NotStarted` run.
/// spec: PF-HLD-02, PF-ADM-15
#[test]
fn a_hold_without_its_run_records_the_rejection() {
    let run_id = RunId::new(Uuid::from_u128(5));
    let mut world = World::orders();
    world.group.status.planned_failover_hold = Some(groups::hold(run_id));
    world.annotate(PDX);
    world.assert_ended(Outcome::NotStarted, Reason::ManualRecoveryPending);
    assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
}

/// Reminders are due every ten minutes from the start of the hold, whichever controller pod counts them.
/// spec: PF-HLD-05
#[test]
fn reminders_are_due_every_ten_minutes() {
    let world = world_with_hold();
    let active = claim::active_hold(&world.group).unwrap();
    let due = |seconds: i64| automation_hold::due_reminder_count(active, at(9 + seconds));
    assert_eq!([0, 599, 600, 1199, 1200, 36_000].map(due), [0, 0, 1, 1, 2, 60]);
    assert_eq!(due(-100), 0, "a clock that went back");
    let Effect::Event { reason, message } = automation_hold::reminder_event(&world.group, active) else {
        panic!("an Event")
    };
    assert_eq!(reason, EventReason::PlannedFailoverHoldPersisted);
    assert!(message.contains(&world.run().run_id.to_string()), "{message}");
}
