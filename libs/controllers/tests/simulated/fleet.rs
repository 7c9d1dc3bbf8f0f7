//! Emergency failovers during administrative work on replicas, simulated with all controllers running.

use std::time::Duration;

use bloodraven_sim::server::{Link, Server};
use bloodraven_sim::setting::{PEER, SOURCE, TARGET, address};
use bloodraven_sim::{Setting, World};
use bloodraven_types::group::SidecarSpec;

use crate::story::{play_repaired, wait_for};

const DELAY: Duration = Duration::from_secs(3_600);

fn holds(world: &World, site: &str, check: impl FnOnce(&Server) -> bool) -> bool {
    world.state().server(site).is_some_and(|server| check(server))
}

/// Commits a transaction after `prepare`, loses the primary, and asserts that the target takes over with that
/// transaction and the peer replicates from it. `is_done` must then become true within a deadline and stay true.
fn fails_over(prepare: impl Fn(&World), is_done: impl Fn(&World) -> bool) {
    for seed in 0..5 {
        let world = Setting::new(seed).with_lease(SidecarSpec::default()).build();
        play_repaired(&world, async {
            world.time.sleep(Duration::from_secs(12)).await;
            prepare(&world);
            let last = world.state().commit(SOURCE).unwrap();
            world.time.sleep(Duration::from_millis(50)).await;
            world.state().change(SOURCE, |server| {
                server.fence();
                server.disconnect();
                server.link = Link::Refusing;
            });
            let is_promoted = |server: &Server| server.serves_writes() && server.has(last);
            wait_for(&world, 30, |_| holds(&world, TARGET, is_promoted)).await;
            let follows = |server: &Server| {
                server
                    .channels
                    .iter()
                    .any(|channel| channel.source == address(TARGET) && channel.sql_started)
            };
            wait_for(&world, 30, |_| holds(&world, PEER, follows)).await;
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
    fails_over(
        |world| world.state().change(TARGET, |server| server.begin_dump(9_000)),
        |world| {
            holds(world, TARGET, |server| {
                !server.applications.iter().any(|one| one.blocks_applier)
            })
        },
    );
}

/// A delayed replica follows the new primary and keeps its delay.
#[test]
fn a_delayed_replica_keeps_its_delay() {
    fails_over(
        |world| world.state().change(PEER, |server| server.channels[0].delay = DELAY),
        |world| holds(world, PEER, |server| server.channels[0].delay == DELAY),
    );
}

/// The errant transaction of a `FLUSH` does not block a replica, because the new primary gets its GTID.
#[test]
fn a_flush_on_a_replica_needs_no_reclone() {
    fails_over(
        |world| {
            let now = world.time.now();
            world.state().change(PEER, |server| {
                server.flush_logs(now);
            });
        },
        |world| {
            let on_peer = world.state().server(PEER).unwrap().executed().clone();
            holds(world, TARGET, |server| server.executed().contains(&on_peer))
        },
    );
}
