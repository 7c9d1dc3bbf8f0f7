//! Catch-up: the target must reach exactly the fenced set in time, while both servers are monitored.

use std::assert_matches;
use std::time::Duration;

use bloodraven_sim::fixture::{SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Fault, Kind, World, WorldBuilder};
use bloodraven_types::Reason::{
    self, DivergentTarget, InvalidGTID, LagTimeout, SourceLost, SourceUnfenced, TargetLost,
};
use bloodraven_types::{Fact, Phase, StepState};

use crate::common::{
    InjectFault, Seconds, apply_fact, assert_rolls_back, assert_took, commit_on_target, execute, execute_concurrently,
    execute_with_hung_site, failure, make_source_writable, make_unresponsive, record_invalid_gtid_set, replace_source,
    report_invalid_gtid_set, resume_server, timed, with_and_without_unfence,
};

/// A run in `WaitingForLag` whose target gets the source's last `behind` transactions only after `lag` seconds.
fn world_waiting_for_lag(lag: u64, behind: u32) -> World {
    let world = WorldBuilder::new(1).lag(Duration::from_secs(lag)).build();
    for _ in 0..behind {
        world.state().commit(SOURCE);
    }
    world.advance_to_phase(Phase::WaitingForLag);
    world
}

/// The wait reports progress and ends as soon as the target has the fenced set, and the promotion intent records the
/// target's UUID. spec: PF-LAG-01, PF-PRO-01
#[test]
fn the_target_catches_up() {
    let world = world_waiting_for_lag(7, 3);
    let (fact, took) = timed(&world, || execute(&world));
    let Fact::CaughtUp(caught_up) = &fact else {
        panic!("{fact:?}")
    };
    assert_eq!(caught_up.target_server_uuid, uuid_of(TARGET));
    assert_eq!(caught_up.gtid_executed, format!("{}:1-103", uuid_of(SOURCE)));
    assert_took(took, 6.9..=7.2, "as long as the lag");
    let journal = world.journal();
    let progress = journal
        .facts()
        .into_iter()
        .filter(|fact| matches!(fact, Fact::Lagging(_)));
    assert!(progress.count() >= 6);
    let run = apply_fact(&world, fact).run().unwrap().clone();
    assert_eq!(run.phase, Phase::Promoting);
    let promotion = run.promotion.unwrap();
    assert_eq!(
        (promotion.state, promotion.target_server_uuid),
        (StepState::Intended, uuid_of(TARGET))
    );
}

/// Each failure ends the wait in its own time and rolls the run back with its reason. A late target fails after
/// `settings.maxLagWait`. An errant transaction, an unparsable set or an unfenced source fails immediately. A server
/// that is unresponsive or does not report its identity fails after ten seconds, even if the target has caught up
/// meanwhile. spec: PF-LAG-01, PF-LAG-02, PF-LAG-03, PF-LOS-01, PF-LOS-02, PF-PRO-03; report: B32
#[test]
fn each_failure_ends_the_wait_with_its_reason() {
    let cases: [(&str, u64, InjectFault, Reason, Seconds); 14] = [
        ("slow target", 3_000, |_| {}, LagTimeout, TIMEOUT_SECONDS),
        ("stopped applier", 3_000, stop_applier, LagTimeout, TIMEOUT_SECONDS),
        ("errant target", 0, commit_on_target, DivergentTarget, IMMEDIATE_SECONDS),
        (
            "late errant target",
            60,
            commit_on_target,
            DivergentTarget,
            IMMEDIATE_SECONDS,
        ),
        (
            "unreadable target set",
            0,
            report_invalid_gtid_set,
            InvalidGTID,
            IMMEDIATE_SECONDS,
        ),
        (
            "unreadable fenced set",
            0,
            record_invalid_gtid_set,
            InvalidGTID,
            IMMEDIATE_SECONDS,
        ),
        (
            "unfenced source",
            60,
            make_source_writable,
            SourceUnfenced,
            IMMEDIATE_SECONDS,
        ),
        ("replaced source", 60, replace_source, SourceUnfenced, IMMEDIATE_SECONDS),
        (
            "unresponsive target",
            60,
            |world| make_unresponsive(world, TARGET),
            TargetLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "no connection",
            60,
            |world| fail_identity_query(world, UNREACHABLE),
            TargetLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "no answer",
            60,
            |world| fail_identity_query(world, HUNG),
            TargetLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "no permission",
            60,
            |world| fail_identity_query(world, DENIED),
            TargetLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "unresponsive source",
            60,
            |world| make_unresponsive(world, SOURCE),
            SourceLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "caught up",
            5,
            |world| make_unresponsive(world, SOURCE),
            SourceLost,
            LOSS_WINDOW_SECONDS,
        ),
    ];
    for ((name, lag, fault, reason, seconds), opens) in cases.into_iter().flat_map(with_and_without_unfence) {
        let world = world_waiting_for_lag(lag, 1);
        fault(&world);
        let (fact, took) = timed(&world, || execute(&world));
        assert_eq!(failure(&fact).0, reason, "{name}");
        assert_took(took, seconds, name);
        let is_named = format!("{fact:?}").contains("ApplierStopped");
        assert_eq!(is_named, name == "stopped applier", "{fact:?}");
        let is_asked = !world.journal().statements(TARGET).is_empty();
        assert!(!is_asked || name != "unreadable fenced set", "the target is not asked");
        assert_rolls_back(&world, fact, reason, opens);
    }
}

const IMMEDIATE_SECONDS: Seconds = 0.0..=2.0;
const LOSS_WINDOW_SECONDS: Seconds = 10.0..=19.0;
const TIMEOUT_SECONDS: Seconds = 300.0..=309.0;

const UNREACHABLE: Fault = Fault::Unreachable;
const HUNG: Fault = Fault::Killed { applied: false };
const DENIED: Fault = Fault::Refuse(1227);

/// Makes the target fail the query that returns its identity, while it responds to all others.
fn fail_identity_query(world: &World, fault: Fault) {
    world.inject_faults(TARGET, Some(Kind::Executed), 0, u32::MAX, fault);
}

fn stop_applier(world: &World) {
    let stop = |server: &mut Server| server.channels[0].sql_started = false;
    world.state().change(TARGET, stop);
}

/// A hung site is lost ten seconds after the first unanswered statement, even though its warm sessions hang with it.
/// spec: PF-LOS-01, PF-LOS-02
#[test]
fn a_hung_site_is_lost_after_ten_seconds() {
    for (site, reason) in [(SOURCE, SourceLost), (TARGET, TargetLost)] {
        let world = world_waiting_for_lag(60, 1);
        let (fact, took) = timed(&world, || execute_with_hung_site(&world, site));
        assert_eq!(failure(&fact).0, reason);
        assert_took(took, 10.0..=13.0, site);
    }
}

/// A shorter interruption of the target or the source does not end the wait. spec: PF-LAG-03, PF-LOS-01
#[test]
fn a_brief_interruption_is_tolerated() {
    let world = world_waiting_for_lag(20, 1);
    world.inject_faults(TARGET, None, 3, 3, Fault::Unreachable);
    assert_matches!(execute(&world), Fact::CaughtUp(_));

    let world = world_waiting_for_lag(20, 1);
    make_unresponsive(&world, SOURCE);
    let fact = execute_concurrently(&world, async {
        world.time.sleep(Duration::from_secs(6)).await;
        world.state().change(SOURCE, resume_server);
    });
    assert_matches!(fact, Fact::CaughtUp(_));
}
