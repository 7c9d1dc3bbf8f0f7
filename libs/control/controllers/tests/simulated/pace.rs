//! The limits on the background work and the sessions of a process's groups.

use std::pin::pin;
use std::time::Duration;

use bloodraven_controllers::common::pace::Pace;
use bloodraven_ports::{DatabaseSession, RoleStatements, ServerAddress};
use bloodraven_sim::WorldBuilder;
use futures::future::join_all;

/// Eight groups work at a time, in the order of their arrival, and work that hangs delays the next by only a second.
#[test]
fn background_work_takes_turns() {
    for (work, turn) in [(100, 100), (60_000, 1_000)] {
        let world = &WorldBuilder::new(1).build();
        let began = world.time.now();
        let paces = std::iter::successors(Some(Pace::default()), |pace| Some(pace.successor()));
        let groups = paces.take(20).map(|pace| async move {
            let slot = pace.background_slot().await;
            let waited = world.time.now() - began;
            slot.run(&world.clock(), pin!(world.time.sleep(Duration::from_millis(work))))
                .await;
            waited
        });
        let expected: Vec<_> = (0..20).map(|place| Duration::from_millis(place / 8 * turn)).collect();
        assert_eq!(world.run(join_all(groups)).unwrap(), expected);
    }
}

/// A group's site checks take turns only in a large fleet, and never wait for those of another group.
#[test]
fn site_checks_take_turns_in_a_large_fleet() {
    for (groups, expected) in [(1, [0, 0, 0]), (1_000, [0, 100, 0])] {
        let (world, first) = (&WorldBuilder::new(1).build(), Pace::default());
        first.set_group_count(groups);
        let began = world.time.now();
        let checks = [first.clone(), first.clone(), first.successor()].map(|pace| async move {
            let slot = pace.site_check_slot().await;
            let waited = world.time.now() - began;
            slot.run(&world.clock(), pin!(world.time.sleep(Duration::from_millis(100))))
                .await;
            waited.as_millis()
        });
        assert_eq!(world.run(join_all(checks)).unwrap(), expected);
    }
}

/// A cleanup keeps as many sessions as were in use at once since the previous one.
#[test]
fn unused_sessions_are_closed() {
    let world = WorldBuilder::new(1).build();
    let (group, pool) = (world.group(), world.step_context().sessions);
    let address = ServerAddress::administrative(&group, &group.spec.sites[0]);
    let scenario = async {
        let mut holder = pool.take(&address).await.unwrap();
        let mut observer = pool.take(&address).await.unwrap();
        let busy = pool.take(&address).await.unwrap();
        // The lock shows whether the session at the bottom of the pool is still open.
        holder.acquire_role_lock().await.unwrap();
        [holder, busy].into_iter().for_each(|session| pool.put(session));
        let mut is_open = Vec::new();
        for in_use in [0, 2, 1] {
            let sessions = join_all((0..in_use).map(|_| pool.take(&address))).await;
            sessions
                .into_iter()
                .rev()
                .for_each(|session| pool.put(session.unwrap()));
            pool.close_unused(&address);
            world.time.sleep(Duration::from_secs(1)).await;
            is_open.push(observer.is_role_lock_held().await.unwrap());
        }
        is_open
    };
    assert_eq!(world.run(scenario).unwrap(), [true, true, false]);
}
