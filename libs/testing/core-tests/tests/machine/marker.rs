//! Persistently failing status writes, the terminal marker that ends the run without them, and the record that follows
//! the marker.

use std::assert_matches;

use bloodraven_failover::needs_ticks;
use bloodraven_failover::planned::marked::is_terminal_record_pending;
use bloodraven_failover::planned::stall;
use bloodraven_group::ownership::claim::{Claim, check_live, has_ended, holder, live_run};
use bloodraven_group::run::follow_up;
use bloodraven_group::run::step::{Input, LogLine, Write};
use bloodraven_types::annotation::{
    CONFIRMED, ENDED, LAST_FAILOVER, PLANNED_FAILOVER, STALL_SINCE, STATUS_FENCE, TERMINAL,
};
use bloodraven_types::fact::PromotionReach::Writable;
use bloodraven_types::fact::{Fact, StepFailed};
use bloodraven_types::{EventReason, Outcome, Phase, Reason, RunId, Warning};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, site};

/// A fact that makes a run in `phase` write the status.
fn next_fact(phase: Phase) -> Fact {
    match phase {
        Phase::Admitting => facts::granted(),
        Phase::Fencing => facts::fenced(),
        Phase::Draining => facts::drained(),
        Phase::WaitingForLag => facts::caught_up(),
        Phase::WaitingForDragonflySync => facts::cache_failed(Reason::DragonflySyncTimeout),
        Phase::PromotingDragonfly => facts::cache_taken_over(),
        Phase::Promoting => facts::promotion_failed(
            Reason::PeerUnreadable,
            bloodraven_types::fact::PromotionReach::NothingWritten,
        ),
        Phase::Publishing => facts::published(),
        Phase::RollingBack => facts::restored(),
        other @ (Phase::Deferred | Phase::Succeeded | Phase::Failed) => panic!("{other} waits for no fact"),
    }
}

fn stalled_world(phase: Phase) -> World {
    let mut world = World::at_phase(phase);
    world.stall_for(&next_fact(phase), 121);
    world
}

fn marker(world: &World) -> Value {
    serde_json::from_str(world.group.annotation(TERMINAL).expect("a marker")).unwrap()
}

/// The first failed write records the stall's start in compact form, replacing another run's; later failures do not
/// move it, and the first successful write removes it. spec: PF-DUR-03
#[test]
fn a_stall_is_counted_from_its_first_failure() {
    let mut world = World::at_phase(Phase::Draining);
    let run_id = world.run().run_id;
    world.set_annotation(
        STALL_SINCE,
        "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10:since=20200101T000000Z",
    );
    world.stall_for(&facts::drained(), 0);
    let value = format!("{run_id}:since=20260420T143200Z");
    assert_eq!(world.group.annotation(STALL_SINCE), Some(value.as_str()));
    world.stall_for(&facts::drained(), 110);
    assert_eq!(world.group.annotation(STALL_SINCE), Some(value.as_str()));
    assert_eq!(world.group.annotation(TERMINAL), None);
    assert_eq!(stall::clear_stall_annotation(&World::orders().group), None);
    world.deliver(facts::drained());
    let step = stall::clear_stall_annotation(&world.group).expect("a write has committed");
    assert_eq!(
        step.write,
        Write::Annotations([(STALL_SINCE.to_owned(), None)].into_iter().collect())
    );
}

/// After two minutes of failed status writes, a run in any phase ends with the contract's outcome using only
/// annotations: it writes the marker, emits an Event and an ERROR line, releases the claim and issues no more commands.
/// spec: PF-DUR-04, PF-OBS-01
#[test]
fn a_stalled_run_ends_by_its_marker() {
    for phase in Phase::ALL.iter().copied() {
        let (outcome, reason) = match phase {
            Phase::Deferred | Phase::Succeeded | Phase::Failed => continue,
            Phase::Admitting => ("NotStarted", Some("StatusStalled")),
            Phase::Promoting => ("PromotedUnconfirmed", Some("StatusStalled")),
            Phase::Publishing => ("Succeeded", None),
            Phase::Fencing
            | Phase::Draining
            | Phase::WaitingForLag
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::RollingBack => ("SourceLeftFenced", Some("StatusStalled")),
        };
        let world = stalled_world(phase);
        let mut expected = json!({ "schemaVersion": 1, "runID": world.run().run_id.to_string(), "outcome": outcome });
        if let Some(reason) = reason {
            expected["reason"] = json!(reason);
        }
        let mut found = marker(&world);
        found.as_object_mut().unwrap().remove("warnings");
        assert_eq!(found, expected, "{phase}");
        assert_eq!(world.phase(), phase, "the status could not be written");
        assert!(has_ended(&world.group, world.run()) && live_run(&world.group).is_none());
        assert_eq!(world.commands(), [], "{phase}");
        assert_eq!(holder(&world.group), Claim::Free, "{phase}");
        assert!(check_live(&world.group, &world.run_ref(), None, at(0)).is_err());
        assert!(needs_ticks(&world.group) && is_terminal_record_pending(&world.group));
        assert_eq!(world.count_events(EventReason::PlannedFailoverStatusStalled), 1);
        let is_stall_line = |line: &&&LogLine| matches!(line, LogLine::StatusStalled { .. });
        assert_eq!(world.log_lines().iter().filter(is_stall_line).count(), 1);
        let released = !matches!(phase, Phase::Admitting | Phase::Publishing);
        assert_eq!(world.release_reasons().contains(&"terminalMarker"), released, "{phase}");
        assert_eq!(world.counted_outcomes().len(), 1, "{phase}");
    }
}

/// A stalled run stays active until the full two minutes have passed. spec: PF-DUR-04
#[test]
fn a_stall_does_not_time_out_early() {
    let mut world = World::at_phase(Phase::Draining);
    world.stall_for(&facts::drained(), 119);
    assert_eq!(world.group.annotation(TERMINAL), None);
    assert!(live_run(&world.group).is_some());
    world.stall_for(&facts::drained(), 0);
    assert!(world.group.annotation(TERMINAL).is_some());
}

/// A run that has released its claim stalls for only ten seconds before the marker ends it. spec: PF-DUR-05
#[test]
fn a_released_run_stalls_for_ten_seconds() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    world.stall_for(&facts::published(), 9);
    assert!(world.group.annotation(CONFIRMED).is_some(), "released by an annotation");
    assert_eq!(
        (world.phase(), world.group.annotation(TERMINAL)),
        (Phase::Promoting, None)
    );
    world.stall_for(&facts::published(), 1);
    assert_eq!(marker(&world)["outcome"], "Succeeded");
    assert_eq!(marker(&world).get("reason"), None);
}

/// A confirmed promotion ends as `Succeeded` only once its failover record reads back with time, target and the whole
/// fenced set; until then the run keeps retrying and logs why. spec: PF-DUR-04, PF-DUR-08; report: B07
#[test]
fn success_needs_a_durable_failover_record() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    let large = format!("{}:1-100", "x".repeat(70_000));
    let fence = world.run_mut().fence.as_mut().unwrap();
    fence.gtid_set = Some(large);
    world.remove_annotation(bloodraven_types::annotation::LAST_FAILOVER_WATERMARK);
    world.stall_for(&facts::published(), 200);
    assert_eq!(world.group.annotation(TERMINAL), None, "no marker can represent it");
    assert!(world.log_lines().contains(&&LogLine::FailoverRecordNotDurable));
    assert!(live_run(&world.group).is_some());
}

/// A stalled run whose fence was never sent ends as `RolledBack`, because the source is still writable. spec: PF-DUR-04
#[test]
fn a_fence_that_was_never_sent_is_rolled_back() {
    for (sent, outcome) in [(false, "RolledBack"), (true, "SourceLeftFenced")] {
        let mut world = World::at_phase(Phase::Fencing);
        let fact = Fact::FenceFailed(StepFailed {
            reason: Reason::SourceLost,
            detail: "injected".to_owned(),
            sent,
        });
        world.stall_for(&fact, 121);
        assert_eq!(marker(&world)["outcome"], outcome);
    }
}

/// The marker carries an outcome that was decided but could not be written, including the evidence for a hold.
/// spec: PF-DUR-04, PF-HLD-03
#[test]
fn the_marker_records_a_decided_result() {
    let mut world = World::at_phase(Phase::Promoting);
    let run_id = world.run().run_id;
    let Fact::PromotionFailed(mut failed) = facts::promotion_failed(Reason::ForeignWritable, Writable) else {
        panic!("a failed promotion")
    };
    failed.ambiguous_sites = vec![site(FRA)];
    world.stall_for(&Fact::PromotionFailed(failed), 121);
    assert_eq!(marker(&world)["outcome"], "ManualRecoveryRequired");
    assert_eq!(marker(&world)["reason"], "ForeignWritable");
    assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
    assert_eq!(world.release_reasons(), Vec::<&str>::new(), "the claim is a hold now");
    world.tick();
    let hold = world.hold();
    assert_eq!(hold.ambiguous_sites, [site(IAD), site(PDX), site(FRA)]);
    assert!(
        world.group.annotation(TERMINAL).is_some(),
        "the evidence stays until it is acknowledged"
    );
    let mut unwritten = World::at_phase(Phase::RollingBack);
    unwritten.stall_for(&facts::unfenced(), 121);
    assert_eq!(marker(&unwritten)["outcome"], "RolledBack", "it was seen writable");
    assert_eq!(marker(&unwritten)["reason"], "TargetLost");
}

/// Once the status is writable again, the marker's outcome is recorded with the original end time and a warning,
/// without a second Event or metric, and the annotations are removed. spec: PF-DUR-04, PF-DUR-07
#[test]
fn the_record_follows_the_marker() {
    for phase in Phase::ALL.iter().copied() {
        if matches!(phase, Phase::Deferred | Phase::Succeeded | Phase::Failed) {
            continue;
        }
        let mut world = stalled_world(phase);
        world.set_annotation(STATUS_FENCE, "17");
        let (is_stall_line, ended_at) = (world.effects.len(), world.now);
        let outcome = marker(&world)["outcome"].as_str().unwrap().to_owned();
        world.advance_clock(300);
        world.tick();
        assert_eq!(world.ending().0.to_string(), outcome, "{phase}");
        assert!(world.warnings().contains(&Warning::StatusStalled), "{phase}");
        assert!(world.run().result.as_ref().unwrap().completion_time <= at(ended_at));
        assert_eq!(world.effects.len(), is_stall_line, "{phase}: {:?}", world.effects);
        for key in [TERMINAL, ENDED, STALL_SINCE, CONFIRMED, STATUS_FENCE] {
            assert_eq!(world.group.annotation(key), None, "{phase}: {key}");
        }
        assert_eq!(holder(&world.group), Claim::Free);
        world.annotate(FRA);
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverRejected),
            1 + usize::from(phase == Phase::Admitting)
        );
    }
}

/// A success known only from the marker still updates the failover record, with the confirmation time.
/// spec: PF-DUR-07, PF-PUB-03
#[test]
fn a_marked_success_records_its_failover() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted_at(9));
    world.stall_for(&facts::published(), 20);
    world.remove_annotation(ENDED);
    world.tick();
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    let record = world.group.status.last_failover.clone().expect("a record");
    assert_eq!((record.time, record.target), (at(9), site(PDX)));
    assert_eq!(record.promotion_gtid_executed, Some(facts::fenced_set()));
    assert!(world.group.annotation(LAST_FAILOVER).is_some());
    assert_eq!(world.run().promotion.as_ref().unwrap().confirmation_time, Some(at(9)));
}

/// Removing the marker manually does not revive the run: no command is valid, no fact is accepted, and the same record
/// is written. spec: PF-DUR-07
#[test]
fn a_manually_removed_marker_changes_nothing() {
    for phase in [
        Phase::Fencing,
        Phase::WaitingForLag,
        Phase::Promoting,
        Phase::RollingBack,
    ] {
        let mut with = stalled_world(phase);
        let mut without = with.clone();
        without.remove_annotation(TERMINAL);
        assert_eq!(without.commands(), []);
        assert!(check_live(&without.group, &without.run_ref(), None, at(0)).is_err());
        without.assert_rejected(next_fact(phase));
        with.tick();
        without.tick();
        assert_eq!(with.run(), without.run(), "{phase}");
    }
    let mut held = World::at_phase(Phase::Promoting);
    held.stall_for(&facts::promotion_failed(Reason::ForeignWritable, Writable), 121);
    held.remove_annotation(TERMINAL);
    let run_id = held.run().run_id;
    assert_eq!(holder(&held.group), Claim::Held { run_id: Some(run_id) });
    held.tick();
    assert!(held.group.status.planned_failover_hold.is_some());
}

/// A value that is not a version 1 marker ends no run, and is overwritten when a run has to end. spec: PF-DUR-06
#[test]
fn a_marker_in_another_format_is_ignored() {
    let mut world = World::at_phase(Phase::Draining);
    let run_id = world.run().run_id;
    let good =
        format!(r#"{{"schemaVersion":1,"runID":"{run_id}","outcome":"SourceLeftFenced","reason":"StatusStalled"}}"#);
    for bad in [
        "",
        "ended",
        "{}",
        &good.replace(":1,", ":2,"),
        &good.replace("\"schemaVersion\":1,", ""),
    ] {
        world.set_annotation(TERMINAL, bad);
        assert!(live_run(&world.group).is_some(), "{bad}");
        assert!(!world.commands().is_empty());
    }
    let mut ended = world.clone();
    ended.set_annotation(TERMINAL, &good);
    assert_eq!((live_run(&ended.group), ended.commands()), (None, Vec::new()));
    world.stall_for(&facts::drained(), 121);
    assert_eq!(marker(&world)["schemaVersion"], 1);
}

/// Another run's hold marker is evidence and is never replaced, so the stalled run keeps its claim and logs why; a
/// marker with any other outcome is replaced. spec: PF-DUR-06
#[test]
fn another_runs_hold_marker_is_never_replaced() {
    let other = RunId::new(Uuid::from_u128(5));
    let of_another = |outcome: &str| {
        let mut world = World::at_phase(Phase::Draining);
        let value =
            json!({ "schemaVersion": 1, "runID": other.to_string(), "outcome": outcome, "reason": "ForeignWritable" });
        world.set_annotation(TERMINAL, &value.to_string());
        world.stall_for(&facts::drained(), 121);
        world
    };
    let mut world = of_another("ManualRecoveryRequired");
    let run_id = world.run().run_id;
    assert_eq!(marker(&world)["runID"], other.to_string());
    assert_eq!(holder(&world.group), Claim::Planned { run_id });
    assert!(world.log_lines().contains(&&LogLine::HoldMarkerStands { held: other }));
    assert!(!world.commands().is_empty(), "it is tried again");
    world.deliver(facts::drained());
    assert_eq!(world.phase(), Phase::WaitingForLag);
    assert_eq!(marker(&of_another("SourceLeftFenced"))["runID"], run_id.to_string());
}

/// The marked run's record is written before a new request replaces it. spec: PF-DUR-06, PF-DUR-07
#[test]
fn the_marked_run_is_recorded_before_a_new_request() {
    let mut world = stalled_world(Phase::Promoting);
    let ended = world.run().run_id;
    world.write_request(PDX);
    let follows = world
        .apply_first_write(world.request())
        .unwrap()
        .expect("the request follows");
    assert_eq!(
        (world.run().run_id, world.ending().0),
        (ended, Outcome::PromotedUnconfirmed)
    );
    assert_matches!(follows, Input::Requested { .. });
    world.advance_clock(200);
    world.input(follows).unwrap();
    assert_ne!(world.run().run_id, ended);
}

/// A request that stalls before taking the claim is removed when the run ends. spec: PF-DUR-04, PF-REQ-10
#[test]
fn a_stalled_request_is_removed() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    assert!(world.has_request());
    world.group.status.active_site = Some(site(IAD));
    let input = Input::Tick;
    for _ in 0..=121 {
        world.input_without_status(input.clone());
        world.advance_clock(1);
    }
    assert_eq!(marker(&world)["outcome"], "NotStarted");
    assert_eq!(world.group.annotation(PLANNED_FAILOVER), None);
}

/// A fence that is not the run's is not named for re-assertion when a marker ends the run, even by a process that has
/// only the marker. spec: PF-DUR-04, PF-HEA-01
#[test]
fn a_marked_end_keeps_its_warnings() {
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fence_failed(Reason::AuthorityChanged));
    world.stall_for(
        &facts::unfence_failed(bloodraven_types::fact::UnfenceObstacle::FenceNotAttributable),
        121,
    );
    assert_eq!(marker(&world)["warnings"], json!(["FenceNotAttributable"]));
    assert_eq!(follow_up::fenced_source(&world.group), None);
    world.remove_annotation(ENDED);
    world.tick();
    assert_eq!(
        world.warnings(),
        [Warning::FenceNotAttributable, Warning::StatusStalled]
    );
    assert_eq!(follow_up::fenced_source(&world.group), None);
}

/// A hold rebuilt from the marker alone lists every site, the run's own first. spec: PF-HLD-03
#[test]
fn a_hold_from_the_marker_alone_lists_every_site() {
    let mut world = World::at_phase(Phase::Promoting);
    world.stall_for(&facts::promotion_failed(Reason::ForeignWritable, Writable), 121);
    world.remove_annotation(ENDED);
    let run_id = world.run().run_id;
    assert_eq!(holder(&world.group), Claim::Held { run_id: Some(run_id) });
    world.tick();
    let hold = world.hold();
    assert_eq!(hold.ambiguous_sites, [site(IAD), site(PDX), site(FRA), site(AMS)]);
}
