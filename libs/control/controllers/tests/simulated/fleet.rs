//! Emergency failovers during administrative work on replicas, simulated with all controllers running.

use std::time::Duration;

use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address};
use bloodraven_sim::server::{Link, Server};
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::group::SidecarSpec;

use crate::scenario::{run_scenario_with_repairs, wait_for};

const DELAY: Duration = Duration::from_secs(3_600);

fn server_matches(world: &World, site: &str, check: impl FnOnce(&Server) -> bool) -> bool {
    world.state().server(site).is_some_and(|server| check(server))
}

/// Commits a transaction after `prepare`, loses the primary, and asserts that the target takes over with that
/// transaction and the peer replicates from it. `is_done` must then become true within a deadline and stay true.
fn assert_fails_over(prepare: impl Fn(&World), is_done: impl Fn(&World) -> bool) {
    for seed in 0..5 {
        let world = WorldBuilder::new(seed).with_lease(SidecarSpec::default()).build();
        run_scenario_with_repairs(&world, async {
            world.time.sleep(Duration::from_secs(12)).await;
            prepare(&world);
            let last = world.state().commit(SOURCE).unwrap();
            world.time.sleep(Duration::from_millis(50)).await;
            world.state().change(SOURCE, |server| {
                server.fence();
                server.disconnect();
                server.link = Link::Refusing;
            });
            let is_promoted = |server: &Server| server.accepts_writes() && server.has_executed(last);
            wait_for(&world, 30, |_| server_matches(&world, TARGET, is_promoted)).await;
            let follows = |server: &Server| {
                server
                    .channels
                    .iter()
                    .any(|channel| channel.source == address(TARGET) && channel.sql_started)
            };
            wait_for(&world, 30, |_| server_matches(&world, PEER, follows)).await;
            wait_for(&world, 30, |_| is_done(&world)).await;
            // Later passes of the topology manager must not undo it. This is virtual time.
            world.time.sleep(Duration::from_secs(10)).await;
        });
        assert!(is_done(&world), "seed {seed}");
        assert_eq!(world.violations(), Vec::<String>::new(), "seed {seed}");
    }
}

/// A dump that blocks the target's applier is killed.
#[test]
fn a_dump_on_the_target_is_killed() {
    assert_fails_over(
        |world| world.state().change(TARGET, |server| server.begin_dump(9_000)),
        |world| {
            server_matches(world, TARGET, |server| {
                !server.applications.iter().any(|one| one.blocks_applier)
            })
        },
    );
}

/// A delayed replica follows the new primary and keeps its delay.
#[test]
fn a_delayed_replica_keeps_its_delay() {
    assert_fails_over(
        |world| world.state().change(PEER, |server| server.channels[0].delay = DELAY),
        |world| server_matches(world, PEER, |server| server.channels[0].delay == DELAY),
    );
}

/// The errant transaction of a `FLUSH` does not block a replica, because the new primary gets its GTID.
#[test]
fn a_flush_on_a_replica_needs_no_reclone() {
    assert_fails_over(
        |world| {
            let now = world.time.now();
            world.state().change(PEER, |server| {
                server.flush_logs(now);
            });
        },
        |world| {
            let on_peer = world.state().server(PEER).unwrap().executed().clone();
            server_matches(world, TARGET, |server| server.executed().contains(&on_peer))
        },
    );
}
