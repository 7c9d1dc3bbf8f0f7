//! Waiting for the target to catch up.

use std::time::Duration;

use bloodraven_group::run::step::Effect;
use bloodraven_types::fact::Fact;
use bloodraven_types::{Command, EventReason, Phase, Reason, StepState, Warning};

use crate::kit::{IAD, PDX, World, at, facts, groups, gtids, server, site};

/// The recorded samples of the lag wait's duration.
fn samples(world: &World) -> Vec<Duration> {
    let samples = world.effects.iter().filter_map(|effect| {
        let Effect::LagWaited { target, duration } = effect else {
            return None;
        };
        assert_eq!(*target, site(PDX));
        Some(*duration)
    });
    samples.collect()
}

/// Once the target has exactly the fenced set, the run records a promotion intent that names the target's server.
/// spec: PF-LAG-01, PF-PRO-01
#[test]
fn a_target_with_the_fenced_set_is_promoted_next() {
    let mut world = World::at_phase(Phase::WaitingForLag);
    let Command::AwaitCatchUp(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(command.gtid_set, facts::fenced_set());
    assert_eq!(command.deadline, at(300));
    world.advance_clock(7);
    world.deliver(facts::caught_up());
    assert_eq!(world.phase(), Phase::Promoting);
    assert_eq!(world.run().lag_wait.as_ref().unwrap().catch_up_time, Some(at(7)));
    let promotion = world.run().promotion.as_ref().unwrap();
    assert_eq!((promotion.state, promotion.intent_time), (StepState::Intended, at(7)));
    assert_eq!(promotion.target_server_uuid, server(PDX));
    assert_eq!(world.count_events(EventReason::PlannedFailoverTargetCaughtUp), 1);
    let Command::Promote(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(command.gtid_set, facts::fenced_set());
    assert_eq!(
        (command.source_server_uuid, command.target_server_uuid),
        (server(IAD), server(PDX))
    );
    assert_eq!(command.deadline, at(127));
}

/// GTID sets are compared by content: line breaks, order and repetition are ignored, tagged transactions count, and a
/// subset is not enough. spec: PF-LAG-01 report: B01 report: B02 report: B04
#[test]
fn sets_are_compared_as_sets() {
    let (iad, pdx) = (server(IAD), server(PDX));
    let twice = format!("{iad}:100-200,{iad}:300-400,\n{pdx}:1-5");
    let tagged = gtids(IAD, "1-10:backup:1-3");
    for (fenced, executed, whole) in [
        (&twice, format!("{pdx}:1-5, {iad}:100-200:300-400,\n"), true),
        (&twice, format!("{iad}:300-400,{pdx}:1-5"), false),
        (&twice, gtids(IAD, "100-200:300-400"), false),
        (&tagged, gtids(IAD, "1-10"), false),
        (&tagged, tagged.clone(), true),
    ] {
        let mut world = World::at_phase(Phase::Fencing);
        world.deliver_all([
            facts::fenced_with(fenced),
            facts::drained(),
            facts::caught_up_with(&executed),
        ]);
        let next = if whole { Phase::Promoting } else { Phase::WaitingForLag };
        assert_eq!(world.phase(), next, "{executed} of {fenced}");
    }
}

/// An errant transaction on the target, outside the fenced set, rolls the run back. spec: PF-LAG-02
#[test]
fn a_transaction_outside_the_fenced_set_rolls_the_run_back() {
    let mut world = World::at_phase(Phase::WaitingForLag);
    let extra = format!("{}:1-100,{}:1", server(IAD), server(PDX));
    world.deliver(facts::caught_up_with(&extra));
    let rollback = world.run().rollback.as_ref().unwrap();
    assert_eq!(rollback.reason, Reason::DivergentTarget);
    assert!(rollback.detail.contains(&gtids(PDX, "1")), "{}", rollback.detail);
    assert!(world.run().promotion.is_none());
}

/// An unparsable GTID set rolls the run back immediately, with the fence recorded as the run's own so that it can be
/// lifted. spec: PF-LAG-02 report: B04
#[test]
fn an_unreadable_fenced_set_rolls_the_run_back_immediately() {
    let mut world = World::at_phase(Phase::Fencing);
    world.deliver(facts::fenced_with("mysqlsh"));
    assert_eq!(world.phase(), Phase::RollingBack);
    assert_eq!(world.rollback_reason(), Reason::InvalidGTID);
    assert_eq!(world.run().fence.as_ref().unwrap().state, StepState::Applied);
    let command = world.unfence_command();
    assert!(command.attributable);

    let mut world = World::at_phase(Phase::WaitingForLag);
    world.deliver(facts::caught_up_with("mysqlsh"));
    assert_eq!(world.rollback_reason(), Reason::InvalidGTID);
}

/// A target that does not catch up within the run's `maxLagWait` rolls the run back. spec: PF-LAG-01
#[test]
fn a_lag_timeout_rolls_the_run_back() {
    let mut world = World::orders();
    world.annotate("pdx:maxLagWait=30s");
    world.deliver_all([facts::granted(), facts::fenced(), facts::drained()]);
    world.tick_after(32);
    assert_eq!(world.phase(), Phase::WaitingForLag);
    world.tick_after(1);
    assert_eq!(world.rollback_reason(), Reason::LagTimeout);
}

/// A lag report is informational and causes no write.
#[test]
fn a_lag_report_changes_nothing() {
    let mut world = World::at_phase(Phase::WaitingForLag);
    let writes = world.writes;
    world.deliver(Fact::Lagging(bloodraven_types::fact::Lagging {
        missing_transactions: 9,
    }));
    assert_eq!(world.writes, writes);
}

/// The lag wait is measured exactly once per run, however it ends. spec: PF-OBS-03
#[test]
fn the_lag_wait_is_measured_once_whichever_way_it_ends() {
    type Scenario = fn(&mut World);
    let ways: [Scenario; 6] = [
        |world| world.deliver(facts::caught_up()),
        |world| world.deliver(facts::catch_up_failed(Reason::TargetLost)),
        |world| world.deliver(facts::caught_up_with(&gtids(IAD, "1-101"))),
        |world| world.tick_after(400),
        |world| {
            world.drop_site(PDX);
            world.tick();
        },
        |world| {
            groups::annotate_failover(&mut world.group, &at(3).to_string(), PDX);
            world.tick();
        },
    ];
    for (number, way) in ways.into_iter().enumerate() {
        let mut world = World::at_phase(Phase::WaitingForLag);
        world.advance_clock(5);
        way(&mut world);
        for _ in 0..8 {
            for fact in facts::one_of_each() {
                let input = world.input_of(fact);
                let _late = world.input(input);
            }
            world.tick_after(100);
        }
        assert_eq!(samples(&world).len(), 1, "way {number}");
        assert!(samples(&world)[0] >= Duration::from_secs(5));
    }
}

/// The fence's warning about unreachable peers carries over to the promotion intent. spec: PF-ADM-13
#[test]
fn the_promotion_inherits_the_fences_warnings() {
    let mut world = World::at_phase(Phase::WaitingForLag);
    let run = world.run_mut();
    run.fence.as_mut().unwrap().warnings = vec![Warning::UnreachablePeers];
    world.deliver(facts::caught_up());
    assert_eq!(
        world.run().promotion.as_ref().unwrap().warnings,
        [Warning::UnreachablePeers]
    );
}
