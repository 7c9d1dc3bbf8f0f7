//! The probes that precede the grant: cancellation, ordering, slow servers and changes of the spec.

use std::assert_matches;
use std::time::Duration;

use bloodraven_controllers::CancelFlag;
use bloodraven_controllers::common::commands::CommandHandler as _;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::topology_manager::TopologyManager;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, address};
use bloodraven_sim::{Fault, Kind, WorldBuilder, processes};
use bloodraven_types::WaitReason::{ManagerRetiring, PeerUnreadable, PredecessorBusy};
use bloodraven_types::{Phase, SiteName, SiteRole};

use super::{expect_granted, reasons, reported_waits, world_admitting};
use crate::common::{
    assert_took, execute, execute_command, execute_concurrently, first_hand_command, make_unresponsive, timed,
};
use crate::scenario::{run_scenario, run_scenario_with_repairs, wait_for_end};

/// The probes stop without a grant at the request's deadline, or when the topology manager shuts down, which it
/// reports. spec: PF-ADM-04, PF-ADM-12
#[test]
fn the_probes_end_with_the_request_or_the_manager() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (outcome, took) = timed(&world, || execute_command(&world, first_hand_command(&world)));
    assert_matches!(outcome, Err(Refused::Cancelled));
    assert_took(took, 119.0..=130.0, "the request's time");

    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let probes = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let ends = async {
        world.time.sleep(Duration::from_secs(5)).await;
        cancel.set_for_shutdown();
    };
    let (outcome, ()) = world.run(async { futures::join!(probes, ends) }).unwrap();
    assert_matches!(outcome, Err(Refused::Cancelled));
    assert_eq!(reasons(&world), [PeerUnreadable, ManagerRetiring]);
}

/// A superseded probe reports no wait, because on slow servers two probes with different findings would keep
/// overwriting each other's record. spec: PF-ADM-12
#[test]
fn a_superseded_probe_reports_nothing() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let probes = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let supersede = async {
        world.time.sleep(Duration::from_millis(500)).await;
        cancel.set();
    };
    let (outcome, ()) = world.run(async { futures::join!(probes, supersede) }).unwrap();
    assert_matches!(outcome, Err(Refused::Cancelled));
    assert!(reported_waits(&world).is_empty());
}

/// The next command waits for the probe in progress before it grants, so that slow servers handle only one probe at a
/// time. spec: PF-ADM-12
#[test]
fn probes_run_sequentially() {
    let world = world_admitting();
    world.inject_faults(
        PEER,
        Some(Kind::Observe),
        0,
        1,
        Fault::Slow(Duration::from_millis(1500)),
    );
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let first = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let next = CancelFlag::default();
    let second = async {
        world.time.sleep(Duration::from_millis(100)).await;
        cancel.set();
        let began = world.time.now();
        let fact = processes::execute(&world, &ctx, first_hand_command(&world), &next).await;
        (fact, world.time.now() - began)
    };
    let (before, (after, took)) = world.run(async { futures::join!(first, second) }).unwrap();
    expect_granted(before.unwrap());
    expect_granted(after.unwrap());
    assert!(took > Duration::from_millis(1300), "{took:?}");
}

/// Slow server responses do not count as replication lag. spec: X-LAG-01
#[test]
fn slow_responses_do_not_count_as_lag() {
    let world = world_admitting();
    for site in [SOURCE, TARGET] {
        world.inject_faults(
            site,
            Some(Kind::Executed),
            0,
            u32::MAX,
            Fault::Slow(Duration::from_millis(600)),
        );
    }
    expect_granted(execute(&world));
    assert!(reported_waits(&world).is_empty(), "{:?}", reported_waits(&world));
}

/// With servers that take 0.7 seconds per response, the claim is still granted, with few record writes. spec: PF-ADM-12
#[test]
fn slow_servers_do_not_prevent_the_grant() {
    let world = WorldBuilder::new(1).with_reader().build();
    let group = run_scenario(&world, async {
        world.time.sleep(Duration::from_secs(5)).await;
        for site in [SOURCE, TARGET, PEER, READER] {
            world.inject_faults(site, None, 0, u32::MAX, Fault::Slow(Duration::from_millis(700)));
        }
        world.state().annotate(Some(TARGET));
        let phases = async {
            while world.group().run().is_none_or(|run| run.phase == Phase::Admitting) {
                world.time.sleep(Duration::from_millis(100)).await;
            }
            world.group()
        };
        phases.await
    });
    let run = group.run().unwrap();
    assert_eq!(run.phase, Phase::Fencing, "{run:?}");
    assert!(run.revision.get() < 10, "{run:?}");
}

/// Replica convergence pauses for a requested claim only, so every replica follows the new primary soon after the run.
/// spec: PF-TOP-04
#[test]
fn replicas_are_repointed_after_a_run() {
    for seed in 0..6 {
        let world = WorldBuilder::new(seed).with_reader().build();
        let took = run_scenario_with_repairs(&world, async {
            world.time.sleep(Duration::from_secs(5)).await;
            world.inject_faults(READER, None, 0, u32::MAX, Fault::Slow(Duration::from_millis(300)));
            world.state().annotate(Some(TARGET));
            wait_for_end(&world, 120).await;
            let ended = world.time.now();
            let follows = || {
                let mut state = world.state();
                let channels = &state.server(READER).unwrap().channels;
                channels.iter().any(|channel| channel.source == address(TARGET))
            };
            while !follows() {
                world.time.sleep(Duration::from_millis(50)).await;
            }
            world.time.now() - ended
        });
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
    }
}

/// The probes use the current spec, so an administrator can unblock a request by changing the blocking site's role.
/// spec: PF-ADM-12
#[test]
fn the_probes_use_the_current_spec() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let demoted = async {
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().edit(|group| {
            let peer = group.spec.sites.iter_mut().find(|site| site.name.as_str() == PEER);
            peer.unwrap().role = SiteRole::ReadOnly;
        });
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, demoted));
    assert_eq!(expect_granted(fact).unreachable_readers, [SiteName::new(PEER)]);
    assert_took(took, 5.0..=12.0, "until it is a reader");
}

/// The grant waits for a step that a replaced topology manager still has in flight, and reports the wait.
/// spec: PF-ADM-12
#[test]
fn a_replaced_managers_step_is_waited_for() {
    let world = world_admitting();
    let steps = Steps::default();
    let key = world.key();
    let step = steps.start_generation(&key).begin(&SOURCE.into());
    steps.start_generation(&key);
    let manager = TopologyManager::new(
        world.step_context(),
        world.bus(),
        world.sidecars(),
        steps,
        LatestProbes::default(),
    );
    let done = async {
        world.time.sleep(Duration::from_secs(3)).await;
        drop(step);
    };
    let probes = manager.execute(first_hand_command(&world), CancelFlag::default());
    let (outcome, took) = timed(&world, || world.run(async { futures::join!(probes, done).0 }).unwrap());
    expect_granted(outcome.unwrap());
    assert_took(took, 3.0..=9.0, "until it is done");
    assert_eq!(reasons(&world), [PredecessorBusy]);
}
