//! Attaching replicas to a new primary. Under `SemiSync` its commits wait for the first one, and both the promoter and
//! the topology manager work on it.

use std::assert_matches;
use std::time::Duration;

use bloodraven_controllers::replica::{converge, repoint_replicas};
use bloodraven_ports::{RoleStatements, ServerAddress};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::{Replica, Server};
use bloodraven_sim::{Kind, World, WorldBuilder};
use bloodraven_types::{Fact, Phase, SiteName};

use crate::common::{before, execute_in, statements};

const LAG: Duration = Duration::from_millis(5);

/// Promotes the target, applies `change` to the source, and attaches the replicas. Returns the source's statements from
/// then on.
fn promote_and_attach(change: impl FnOnce(&mut Server)) -> Vec<Kind> {
    let world = WorldBuilder::new(1).with_semi_sync(1).build();
    world.advance_to_phase(Phase::Promoting);
    let (ctx, (about, _)) = (world.step_context(), world.command().unwrap());
    assert_matches!(execute_in(&world, &ctx), Fact::Promoted(_));
    world.state().change(SOURCE, change);
    let earlier = statements(&world, SOURCE).len();
    world.run(repoint_replicas(&ctx, &about)).unwrap();
    statements(&world, SOURCE).split_off(earlier)
}

/// A source that is as the fence left it is read once, under its role lock, and then starts to acknowledge.
#[test]
fn the_fenced_source_is_attached_without_a_comparison() {
    let expected = [
        Kind::AcquireRoleLock,
        Kind::Observe,
        Kind::ChangeSource,
        Kind::SetSemiSyncReplica,
        Kind::StartReceiver,
    ];
    assert_eq!(promote_and_attach(|_| {})[..expected.len()], expected);
}

/// A source that has changed since the fence is compared with the primary like any other replica. spec: PF-TOP-04
#[test]
fn a_changed_source_is_not_attached_unchecked() {
    let errant = |server: &mut Server| {
        server.commit(Duration::ZERO);
    };
    for change in [errant, Server::open] {
        assert!(!promote_and_attach(change).contains(&Kind::ChangeSource));
    }
    let replaced = promote_and_attach(|server| server.uuid = uuid_of("new"));
    let locks = replaced.iter().filter(|kind| **kind == Kind::AcquireRoleLock);
    assert_eq!(locks.count(), 2, "{replaced:?}");
}

fn world_with_chained_replica() -> World {
    let world = WorldBuilder::new(1).build();
    let chained = vec![Replica::running(address(TARGET), LAG)];
    world.state().change(PEER, |server| server.channels = chained);
    world
}

/// Runs a pass for the peer while another session holds its role lock for `held`. Returns whether that session survived.
fn converge_while_locked(world: &World, held: Duration) -> bool {
    let (group, ctx) = (world.group(), world.step_context());
    let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
    let scenario = async {
        let address = ServerAddress::administrative(&group, site(PEER));
        let mut holder = ctx.sessions.take(&address).await.unwrap();
        holder.acquire_role_lock().await.unwrap();
        let hold = async {
            world.time.sleep(held).await;
            holder.release_role_lock().await.is_ok()
        };
        futures::join!(converge(&ctx, &group, site(SOURCE), site(PEER)), hold).1
    };
    world.run(scenario).unwrap()
}

/// Routine convergence lets the holder of the role lock finish, but kills one that has stalled. spec: X-AUTH-01
#[test]
fn convergence_waits_briefly_for_the_role_lock() {
    for (seconds, survives) in [(2, true), (4, false)] {
        let world = world_with_chained_replica();
        assert_eq!(converge_while_locked(&world, Duration::from_secs(seconds)), survives);
        assert_eq!(world.state().server(PEER).unwrap().channels[0].source, address(SOURCE));
    }
}

/// A replica that another controller attaches during the comparison with the primary, or after it, is not stopped again.
#[test]
fn a_replica_that_was_attached_meanwhile_keeps_its_connection() {
    for point in [before(SOURCE, Kind::Executed), before(PEER, Kind::AcquireRoleLock)] {
        let world = world_with_chained_replica();
        world.at(point, |state| {
            let attached = vec![Replica::running(address(SOURCE), LAG)];
            state.change(PEER, |server| server.channels = attached);
        });
        let (group, ctx) = (world.group(), world.step_context());
        let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
        world.run(converge(&ctx, &group, site(SOURCE), site(PEER))).unwrap();
        assert_eq!(world.journal().count_applied(PEER, Kind::AcquireRoleLock), 1);
        assert_eq!(world.journal().role_changes(PEER), []);
    }
}
