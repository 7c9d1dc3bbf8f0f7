//! The end of the wait for an isolated primary's write lease, simulated with all controllers running.

use std::time::Duration;

use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::network::Node;
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::SidecarSpec;

use crate::common::assert_took;
use crate::scenario::{run_scenario_with_repairs, wait_for};

async fn wait_for_phase(world: &World, phase: EmergencyPhase) {
    wait_for(world, 60, |group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.phase == phase)
    })
    .await;
}

/// Isolates the primary, and returns when its lease has been waited out.
async fn isolate_until_survey(world: &World) {
    // By then the sidecar holds the lease. This is virtual time.
    world.time.sleep(Duration::from_secs(12)).await;
    let processes = ["prober", "promoter", "topology-manager", "lag-watcher", "sidecar-pdx"].map(Node::Process);
    let replicas = [TARGET, PEER].map(|site| Node::Site(site.into()));
    for outside in processes.into_iter().chain(replicas).chain([Node::Api]) {
        for inside in [Node::Site(SOURCE.into()), Node::Process("sidecar-iad")] {
            let network = &mut world.state().network;
            network.cut(inside.clone(), outside.clone());
            network.cut(outside.clone(), inside);
        }
    }
    let now = world.time.now();
    world.state().change(SOURCE, |server| {
        server.commit(now);
    });
    wait_for_phase(world, EmergencyPhase::Surveying).await;
}

/// The survey does not wait for a primary that has just failed to respond for a whole lease.
#[test]
fn the_survey_does_not_wait_for_the_isolated_primary() {
    let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
    let took = run_scenario_with_repairs(&world, async {
        isolate_until_survey(&world).await;
        let began = world.time.now();
        wait_for(&world, 60, |_| world.state().server(TARGET).unwrap().accepts_writes()).await;
        world.time.now() - began
    });
    assert_took(took, 0.3..=0.59, "only the gate's probe times out");
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A primary that returns just as the survey leaves it out still loses none of its transactions. spec: PF-TOP-01
#[test]
fn a_primary_that_returns_during_the_survey_loses_nothing() {
    let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
    run_scenario_with_repairs(&world, async {
        isolate_until_survey(&world).await;
        world.state().network.restore_all();
        let executed = world.state().server(SOURCE).unwrap().executed().clone();
        wait_for_phase(&world, EmergencyPhase::Ended).await;
        let has_all = |site| {
            let mut state = world.state();
            let server = state.server(site).unwrap();
            server.accepts_writes() && server.executed().contains(&executed)
        };
        assert!(has_all(SOURCE) || has_all(TARGET), "{}", world.journal().text());
    });
    assert_eq!(world.violations(), Vec::<String>::new());
}
