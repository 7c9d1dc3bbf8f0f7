//! The number of round trips to the servers during a write outage. Between distant sites they make up most of it.

use bloodraven_sim::World;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_types::{Phase, SiteName};

use crate::common::{application, execute_in, world_in_phase};

/// Executes the current command on warm sessions, and returns its round trips to the source, the target and a peer.
fn count_round_trips(world: &World) -> [u32; 3] {
    let ctx = world.step_context();
    world.run(ctx.sessions.warm(&world.group())).unwrap();
    world.state().round_trips.clear();
    execute_in(world, &ctx);
    let round_trips = std::mem::take(&mut world.state().round_trips);
    [SOURCE, TARGET, PEER].map(|site| round_trips.get(&SiteName::new(site)).copied().unwrap_or(0))
}

/// The fence locks, fences, and unlocks while it probes the other sites.
#[test]
fn the_fence_takes_three_round_trips() {
    assert_eq!(count_round_trips(&world_in_phase(Phase::Fencing)), [3, 1, 1]);
}

/// The drain lists the sessions, and then kills them and lists again in one batch, however many there are.
#[test]
fn the_drain_takes_two_round_trips() {
    let world = world_in_phase(Phase::Draining);
    let sessions = (900..950).map(|id| application(id, true)).collect();
    world.state().change(SOURCE, |server| server.applications = sessions);
    assert_eq!(count_round_trips(&world), [2, 0, 0]);
}

/// The drain leaves the sessions of another group alone, although that group has a site of the same name.
#[test]
fn the_drain_uses_only_its_own_groups_sessions() {
    let world = world_in_phase(Phase::Draining);
    let (ctx, mut other) = (world.step_context(), world.group());
    other.key.name = "other".to_owned();
    other.spec.sites.retain(|site| site.name.as_str() == PEER);
    other.spec.sites[0].name = SOURCE.into();
    world.run(ctx.sessions.warm(&other)).unwrap();
    world.state().round_trips.clear();
    execute_in(&world, &ctx);
    assert_eq!(world.state().round_trips.get(&SiteName::new(PEER)), None);
}

/// A target that has caught up is asked once.
#[test]
fn the_catch_up_takes_one_round_trip() {
    assert_eq!(count_round_trips(&world_in_phase(Phase::WaitingForLag)), [0, 1, 0]);
}

/// The promotion locks, detaches, makes the target writable and confirms. It probes the other sites before and after.
#[test]
fn the_promotion_takes_four_round_trips() {
    assert_eq!(count_round_trips(&world_in_phase(Phase::Promoting)), [2, 4, 2]);
}
