//! How the status writer reports a hold in effect and controllers that send no heartbeat.

use std::time::Duration;

use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::step::LogLine;
use bloodraven_sim::fixture::{SOURCE, TARGET, run_id};
use bloodraven_sim::{Event, Kind, World, WorldBuilder};
use bloodraven_types::group::{Condition, PlannedFailoverHold};
use bloodraven_types::{ConfigDuration, EventReason, Group, Outcome, Phase, Reason, SiteName, WaitReason, annotation};

use crate::common::{assert_took, ending};
use crate::durability::{SECOND, annotation_writes, event_times, run_with_restarts};
use crate::scenario::{run_scenario, wait_for, wait_for_end, wait_for_phase};

/// Restart intervals of the status writer: never, and periodically.
const RESTART_INTERVALS: [Option<Duration>; 2] = [None, Some(Duration::from_secs(37))];

fn has_released_a_hold(world: &World) -> bool {
    let released = |event: &Event| *event == Event::Logged(LogLine::OrphanHoldReleased);
    world.journal().position(released).is_some()
}

/// A hold is reported every ten minutes, even across status writer restarts, until an acknowledgement clears it
/// immediately. spec: PF-HLD-03, PF-HLD-04, PF-HLD-05
#[test]
fn a_hold_is_reported_until_it_is_acknowledged() {
    for every in RESTART_INTERVALS {
        let world = WorldBuilder::new(47).build();
        let group = run_with_restarts(&world, every, 3000 * SECOND, async {
            let hold_time = world.wall_clock();
            world.state().edit(|group| {
                group.status.planned_failover_hold = Some(PlannedFailoverHold {
                    run_id: run_id(7),
                    reason: Reason::ForeignWritable,
                    source_site: Some(SiteName::new(SOURCE)),
                    target_site: SiteName::new(TARGET),
                    ambiguous_sites: Vec::new(),
                    hold_time,
                });
            });
            world.time.sleep(3005 * SECOND).await;
            let (key, value) = (annotation::ACKNOWLEDGE_HOLD.to_owned(), run_id(7).to_string());
            world.state().edit(|group| _ = group.annotations.insert(key, value));
            world.time.sleep(SECOND).await;
            world.group()
        });
        let journal = world.journal();
        let emitted = event_times(&journal, EventReason::PlannedFailoverHoldPersisted);
        let minutes: Vec<u64> = emitted.iter().map(|at| at.as_secs() / 60).collect();
        let in_time = minutes.iter().all(|minute| minute.is_multiple_of(10));
        assert!(!minutes.is_empty() && in_time, "{minutes:?}");
        assert!(every.is_some() || minutes == [10, 20, 30, 40, 50], "{minutes:?}");
        assert_eq!((holder(&group), group.annotations.len()), (Claim::Free, 0));
        let times = |reason| event_times(&journal, reason).len();
        assert_eq!(times(EventReason::PlannedFailoverHoldAcknowledged), 1);
        assert_eq!(times(EventReason::PlannedFailoverHoldAcknowledgmentIgnored), 0);
        assert!(!has_released_a_hold(&world));
    }
}

/// A condition alone keeps a hold in effect; once nothing on the object records the hold, it is released without a
/// restart and logged. spec: PF-HLD-03
#[test]
fn a_hold_without_a_record_is_released() {
    let world = WorldBuilder::new(48).build();
    run_scenario(&world, async {
        let condition = Condition {
            kind: "AutomaticFailoverHeld".to_owned(),
            status: "True".to_owned(),
            reason: "ByHand".to_owned(),
            message: "an administrator is at work".to_owned(),
            observed_generation: None,
            last_transition_time: world.wall_clock(),
        };
        world.state().edit(|group| group.status.conditions.push(condition));
        world.time.sleep(5 * SECOND).await;
        assert_eq!(holder(&world.group()), Claim::Held { run_id: None });
        world.state().annotate(Some(TARGET));
        let refused = wait_for_end(&world, 5).await;
        assert_eq!(
            ending(&refused),
            (Outcome::NotStarted, Some(Reason::ManualRecoveryPending))
        );
        world.state().edit(|group| group.status.conditions.clear());
        world.time.sleep(2 * SECOND).await;
    });
    assert!(has_released_a_hold(&world), "{}", world.journal().text());
    let released = world
        .journal()
        .position(|event| *event == Event::Released("orphanHold"));
    assert!(released.is_some());
}

/// A controller without a heartbeat only delays the grant: it is named, the source is not fenced, and the run proceeds
/// once it is back. spec: PF-ADM-12, PF-DUR-13
#[test]
fn a_missing_controller_delays_the_grant() {
    for name in ["fencer", "lag-watcher", "promoter", "publisher", "topology-manager"] {
        let world = WorldBuilder::new(49).build();
        let expected = if name == "topology-manager" {
            WaitReason::ManagerAbsent
        } else {
            WaitReason::ExecutorAbsent
        };
        let group = run_scenario(&world, async {
            world.time.sleep(SECOND).await;
            world.state().bus.unresponsive.insert(name);
            if name == "topology-manager" {
                world.state().remove_process("prober", 70 * SECOND);
            }
            world.state().annotate(Some(TARGET));
            let waits = |group: &Group| group.run().and_then(|run| run.admission.wait_reason);
            wait_for(&world, 10, |group| waits(group) == Some(expected)).await;
            let detail = world.group().run().unwrap().admission.wait_detail.clone();
            let is_named = detail == Some(format!("no response from {name}"));
            assert!(is_named || expected == WaitReason::ManagerAbsent, "{name}: {detail:?}");
            world.time.sleep(60 * SECOND).await;
            assert_eq!(world.journal().role_changes(SOURCE), [], "{name}");
            world.state().bus.unresponsive.clear();
            wait_for_end(&world, 60).await
        });
        assert_eq!(ending(&group), (Outcome::Succeeded, None), "{name}");
    }
}

/// Without a topology manager, a run that holds the claim is reported once and ends after five minutes, even across
/// status writer restarts; a run that waits for the claim times out in admission. spec: PF-DUR-09, PF-ADM-04
#[test]
fn a_run_without_its_manager_ends() {
    for every in RESTART_INTERVALS {
        let world = WorldBuilder::new(50).build();
        let group = run_with_restarts(&world, every, 280 * SECOND, async {
            let an_hour = ConfigDuration::seconds(3600);
            world
                .state()
                .edit(|group| group.spec.planned_failover.max_lag_wait = an_hour);
            world.state().annotate(Some(TARGET));
            wait_for_phase(&world, Phase::Draining).await;
            // Every message is lost from now on, so the run would wait an hour for its target.
            world.state().bus.faults.lost = 1000;
            world.state().bus.unresponsive.insert("topology-manager");
            world.time.sleep(400 * SECOND).await;
            world.group()
        });
        let journal = world.journal();
        let emitted = event_times(&journal, EventReason::PlannedFailoverStalledManagerAbsent).len();
        assert!(every.is_some() || emitted == 1, "{emitted}");
        let expected = (Outcome::SourceLeftFenced, Some(Reason::ManagerUnavailable));
        assert_eq!(ending(&group), expected, "{}", journal.text());
        let ended = annotation_writes(&journal, annotation::MANAGER_ABSENT_SINCE);
        assert_took(ended[1].0 - ended[0].0, 299.0..=303.0, "without a manager");
        assert_eq!(journal.role_changes(SOURCE), [Kind::SetSuperReadOnly]);
    }
    let world = WorldBuilder::new(51).build();
    let group = run_scenario(&world, async {
        world.state().bus.unresponsive.insert("topology-manager");
        world.state().bus.unresponsive.insert("fencer");
        world.state().annotate(Some(TARGET));
        wait_for_end(&world, 200).await
    });
    assert_eq!(ending(&group), (Outcome::NotStarted, Some(Reason::AdmissionTimeout)));
}
