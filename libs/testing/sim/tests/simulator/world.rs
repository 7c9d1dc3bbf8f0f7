//! The simulated world gives the same guarantees as the real one, fails in the same ways, and reports violations.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_ports::{
    Bus, Database, DatabaseError, DatabaseSession, GroupStore, ReplicationSource, RoleStatements, ServerAddress,
    StoreError,
};
use bloodraven_sim::api::WriteFault;
use bloodraven_sim::bus::{Body, Subscription};
use bloodraven_sim::database::{STATEMENT_TIMEOUT, SimSession};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::{Link, Server};
use bloodraven_sim::{Applied, Fault, FaultPoint, Kind, World, WorldBuilder};
use bloodraven_types::fact::{Fact, Lagging};
use bloodraven_types::{Phase, RunRef, SiteName};

const MILLISECOND: Duration = Duration::from_millis(1);

async fn session(world: &World, site: &str) -> SimSession {
    let group = world.group();
    let address = ServerAddress::administrative(&group, group.site(&SiteName::new(site)).unwrap());
    world.database().open(&address).await.unwrap()
}

fn run<T>(world: &World, future: impl Future<Output = T>) -> T {
    world.run(future).unwrap()
}

async fn pause(world: &World, millis: u64) {
    world.time.sleep(Duration::from_millis(millis)).await;
}

fn is_fenced(world: &World, site: &str) -> bool {
    world.state().server(site).unwrap().super_read_only
}

/// Two writable sites, and a role change that no committed record announces, are recorded as violations.
#[test]
fn violations_are_recorded() {
    let world = WorldBuilder::new(1).build();
    run(&world, async {
        session(&world, TARGET).await.make_writable().await.unwrap();
    });
    let violations = world.violations().join("\n");
    assert!(
        violations.contains("more than one site accepts writes: iad, pdx"),
        "{violations}"
    );
    assert!(violations.contains("which does not announce it"), "{violations}");

    let world = WorldBuilder::new(2).build();
    world.advance_to_phase(Phase::Fencing);
    run(&world, async {
        session(&world, SOURCE).await.set_super_read_only().await.unwrap();
    });
    assert!(world.violations().is_empty());
}

/// A transaction arrives after the replication lag, including along a chain, but not while the source is unresponsive.
#[test]
fn transactions_arrive_after_the_lag() {
    let world = WorldBuilder::new(3).lag(Duration::from_millis(100)).build();
    world.state().change(PEER, |server| {
        server.channels[0].source = address(TARGET);
    });
    let transaction = world.state().commit(SOURCE).unwrap();
    let has = |site: &str| world.state().server(site).unwrap().has_executed(transaction);
    run(&world, async {
        pause(&world, 99).await;
        assert!(!has(TARGET));
        pause(&world, 1).await;
        assert!(has(TARGET) && !has(PEER));
        pause(&world, 100).await;
        assert!(has(PEER));
    });
    let later = world.state().commit(SOURCE).unwrap();
    world.state().change(SOURCE, |server| server.link = Link::Unresponsive);
    run(&world, pause(&world, 1_000));
    assert!(!world.state().server(TARGET).unwrap().has_executed(later));
    world.state().change(SOURCE, |server| server.link = Link::Up);
    run(&world, pause(&world, 1));
    assert!(world.state().server(TARGET).unwrap().has_executed(later));
}

/// A new channel starts from the server's current position, and its threads come up shortly afterwards.
#[test]
fn a_new_channel_starts_from_the_current_position() {
    let world = WorldBuilder::new(4).build();
    world.advance_to_phase(Phase::Promoting);
    let source = ReplicationSource {
        host: address(SOURCE).0,
        port: address(SOURCE).1,
    };
    run(&world, async {
        let mut target = session(&world, TARGET).await;
        target.stop_replica().await.unwrap();
        target.reset_replica_all().await.unwrap();
        target.start_replica().await.unwrap_err();
        target.change_source(&source).await.unwrap();
        let missed = world.state().commit(SOURCE).unwrap();
        target.start_replica().await.unwrap();
        assert!(!target.observe().await.unwrap().channels[0].is_running());
        pause(&world, 50).await;
        let observed = target.observe().await.unwrap();
        assert!(observed.channels[0].is_running());
        assert_eq!(observed.channels[0].source_uuid, Some(uuid_of(SOURCE)));
        assert!(world.state().server(TARGET).unwrap().has_executed(missed));
        target.reset_replica_all().await.unwrap_err();
    });
}

/// A fence waits for an unacknowledged commit, even on a server that has no free connection slot.
#[test]
fn a_full_server_waits_for_its_commits() {
    let world = WorldBuilder::new(9).with_semi_sync(1).build();
    for site in [TARGET, PEER] {
        world
            .state()
            .change(site, |server| server.channels[0].io_started = false);
    }
    run(&world, async {
        let mut source = session(&world, SOURCE).await;
        world
            .state()
            .change(SOURCE, |server| server.mysqld.exhaust_connections());
        let _last_place = session(&world, SOURCE).await;
        assert_eq!(world.state().client_write(&SiteName::new(SOURCE)), None);
        source.set_super_read_only().await.unwrap_err();
        source.set_semi_sync_source(false).await.unwrap();
        pause(&world, 50).await;
        source.set_super_read_only().await.unwrap();
    });
}

/// Each statement fault produces the port's error for it and has its documented effect.
#[test]
fn each_statement_fault_has_its_effect() {
    type Expected = fn(&DatabaseError) -> bool;
    let killed: Expected = |error| matches!(error, DatabaseError::Killed { .. });
    let unsettled: Expected = |error| matches!(error, DatabaseError::OutcomeUnknown { .. });
    let cases: [(Fault, Expected, bool, bool); 7] = [
        (
            Fault::Refuse(1205),
            |error| matches!(error, DatabaseError::Refused { code: 1205, .. }),
            false,
            false,
        ),
        (Fault::Killed { applied: true }, killed, true, true),
        (Fault::Killed { applied: false }, killed, false, false),
        (Fault::Slow(Duration::from_secs(60)), killed, false, false),
        (Fault::Unsettled(Applied::Before), unsettled, true, true),
        (
            Fault::Unsettled(Applied::Later(Duration::from_secs(3))),
            unsettled,
            false,
            true,
        ),
        (Fault::Unreachable, unsettled, false, false),
    ];
    for (fault, expected, at_once, in_the_end) in cases {
        let world = WorldBuilder::new(5).build();
        world.advance_to_phase(Phase::Fencing);
        world.inject_fault(SOURCE, Kind::SetSuperReadOnly, fault.clone());
        run(&world, async {
            let mut source = session(&world, SOURCE).await;
            let began = world.time.now();
            let error = source.set_super_read_only().await.unwrap_err();
            assert!(expected(&error), "{fault:?}: {error}");
            assert!(world.time.now() - began <= STATEMENT_TIMEOUT + MILLISECOND);
            assert_eq!(is_fenced(&world, SOURCE), at_once, "{fault:?}");
            if error.is_unresponsive() {
                source.observe().await.unwrap_err();
            }
            pause(&world, 90_000).await;
            assert_eq!(is_fenced(&world, SOURCE), in_the_end, "{fault:?}");
        });
    }
}

/// A probe of an unresponsive server fails as unreachable after the statement timeout, and so does a new connection,
/// while a refused connection fails immediately.
#[test]
fn an_unresponsive_server_causes_timeouts() {
    let world = WorldBuilder::new(6).build();
    run(&world, async {
        let mut source = session(&world, SOURCE).await;
        world.state().change(SOURCE, |server| server.link = Link::Unresponsive);
        let began = world.time.now();
        let error = source.observe().await.unwrap_err();
        assert_matches!(error, DatabaseError::Unreachable { .. }, "{error}");
        assert_eq!(world.time.now() - began, STATEMENT_TIMEOUT);
        let address = source.address().clone();
        assert!(world.database().open(&address).await.is_err());
        world.state().change(SOURCE, |server| server.link = Link::Refusing);
        let began = world.time.now();
        assert!(world.database().open(&address).await.is_err());
        assert!(world.time.now() - began < Duration::from_millis(5));
    });
}

/// An abandoned statement still takes effect, unless the next holder of the role lock kills its session first.
#[test]
fn an_abandoned_statement_runs_until_its_session_is_killed() {
    for ended in [false, true] {
        let world = WorldBuilder::new(7).build();
        world.advance_to_phase(Phase::Fencing);
        world.inject_fault(SOURCE, Kind::SetSuperReadOnly, Fault::Slow(Duration::from_secs(2)));
        run(&world, async {
            let mut old = session(&world, SOURCE).await;
            old.acquire_role_lock().await.unwrap();
            {
                let fence = std::pin::pin!(old.set_super_read_only());
                let gone = std::pin::pin!(pause(&world, 100));
                futures::future::select(fence, gone).await;
            }
            drop(old);
            if ended {
                let mut new = session(&world, SOURCE).await;
                assert!(new.acquire_role_lock().await.unwrap().killed_holder.is_some());
            }
            pause(&world, 5_000).await;
            assert_eq!(is_fenced(&world, SOURCE), !ended);
        });
    }
}

/// A vanished client releases its lock immediately, or keeps it until it is killed if the server does not notice.
#[test]
fn a_lingering_session_keeps_its_lock() {
    for lingering in [0, 1_000] {
        let world = WorldBuilder::new(8).build();
        world.state().lingering = lingering;
        run(&world, async {
            let mut old = session(&world, SOURCE).await;
            old.acquire_role_lock().await.unwrap();
            drop(old);
            pause(&world, 60_000).await;
            let taken = session(&world, SOURCE).await.acquire_role_lock().await.unwrap();
            assert_eq!(taken.killed_holder.is_some(), lingering > 0);
        });
    }
    let world = WorldBuilder::new(9).build();
    run(&world, async {
        let mut old = session(&world, SOURCE).await;
        old.acquire_role_lock().await.unwrap();
        world
            .state()
            .change(SOURCE, |server| server.role_lock_holder_killable = false);
        let error = session(&world, SOURCE).await.acquire_role_lock().await.unwrap_err();
        assert_matches!(error, DatabaseError::RoleLockHeld { .. }, "{error}");
    });
}

/// A write is conditional on the resource version and the uid, and a no-op write creates no new version.
#[test]
fn writes_are_conditional() {
    let world = WorldBuilder::new(10).build();
    let store = world.store();
    let set = |value: &str| BTreeMap::from([("example.org/x".to_owned(), Some(value.to_owned()))]);
    run(&world, async {
        let first = store.get(&world.key()).await.unwrap();
        let second = store.write_annotations(&first, &set("1")).await.unwrap();
        assert_ne!(first.resource_version, second.resource_version);
        let same = store.write_annotations(&second, &set("1")).await.unwrap();
        assert_eq!(second.resource_version, same.resource_version);
        let stale = store.write_annotations(&first, &set("2")).await;
        assert_matches!(stale, Err(StoreError::Conflict { .. }));
        world.state().delete(Some("uid-2".into()));
        let recreated = store.write_annotations(&same, &set("3")).await;
        assert_matches!(recreated, Err(StoreError::Conflict { .. }));
        world.state().delete(None);
        assert_matches!(store.get(&world.key()).await, Err(StoreError::NotFound { .. }));
    });
}

/// Each write fault fails, delays or commits the write as documented, and a late commit loses to an earlier write.
/// report: B60
#[test]
fn each_write_fault_has_its_effect() {
    let late = Duration::from_millis(50);
    let cases = [
        (WriteFault::LostRequest, false, false),
        (WriteFault::LostReply, true, true),
        (WriteFault::LateReply(late), true, true),
        (WriteFault::LateCommit(late), false, true),
        (WriteFault::Refused(403), false, false),
    ];
    for (fault, at_once, in_the_end) in cases {
        for intruder in [false, true] {
            let world = WorldBuilder::new(11).build();
            world.state().api.faults.insert(0, fault);
            let set = BTreeMap::from([("example.org/x".to_owned(), Some("1".to_owned()))]);
            run(&world, async {
                let group = world.group();
                let written = world.store().write_annotations(&group, &set).await;
                assert_eq!(written.is_ok(), matches!(fault, WriteFault::LateReply(_)), "{fault:?}");
                let has = || world.group().annotation("example.org/x").is_some();
                assert_eq!(has(), at_once, "{fault:?}");
                if intruder {
                    world.state().annotate(Some(TARGET));
                }
                pause(&world, 100).await;
                assert_eq!(has(), in_the_end && (at_once || !intruder), "{fault:?}");
            });
        }
    }
}

/// A stored status has the precision of its JSON form: whole seconds.
#[test]
fn stored_status_has_whole_seconds() {
    let world = WorldBuilder::new(12).build();
    run(&world, async {
        pause(&world, 1_234).await;
        let group = world.group();
        let mut status = group.status.clone();
        status.sites[0].last_seen = Some(world.wall_clock());
        let written = world.store().write_status(&group, &status).await.unwrap();
        let seen = written.status.sites[0].last_seen.unwrap();
        assert_eq!(seen, world.wall_clock().whole_seconds());
    });
}

/// The bus drops, duplicates and delays messages according to its faults and seed, and marks redeliveries.
#[test]
fn the_bus_drops_duplicates_and_delays_messages() {
    let received = |lost: u64, doubled: u64| {
        let world = WorldBuilder::new(13).build();
        world.advance_to_phase(Phase::WaitingForLag);
        let inbox = world.subscribe(Subscription::Facts);
        {
            let mut state = world.state();
            state.bus.faults.lost = lost;
            state.bus.faults.duplicate_per_mille = doubled;
            state.bus.faults.delay = MILLISECOND..=Duration::from_millis(20);
        }
        let mut received = Vec::new();
        let about = RunRef::of(&world.group()).unwrap();
        run(&world, async {
            for missing_transactions in 0..200 {
                let fact = Fact::Lagging(Lagging { missing_transactions });
                world.bus().report_fact(&about, fact).await.unwrap();
            }
            let listen = async {
                loop {
                    let message = inbox.next().await;
                    if let Body::Fact(_, Fact::Lagging(lagging)) = message.body {
                        received.push((lagging.missing_transactions, message.redelivered));
                    }
                }
            };
            futures::future::select(std::pin::pin!(listen), std::pin::pin!(pause(&world, 100))).await;
        });
        received
    };
    let without_faults = received(0, 0);
    assert_eq!(without_faults.len(), 200);
    assert!(!without_faults.is_sorted(), "delays change the order");
    assert!((60..140).contains(&received(500, 0).len()));
    let doubled = received(0, 1_000);
    assert_eq!(doubled.len(), 400);
    assert_eq!(doubled.iter().filter(|(_, redelivered)| *redelivered).count(), 200);
    assert_eq!(without_faults, received(0, 0), "the same seed, the same faults");
}

/// A hook runs once at its fault point, after skipping the requested number of occurrences.
#[test]
fn hooks_run_at_their_fault_point() {
    let world = WorldBuilder::new(14).build();
    let moment = FaultPoint::After(SiteName::new(SOURCE), Kind::Observe);
    world.at_occurrence(moment, 1, |state| state.change(SOURCE, Server::fence));
    run(&world, async {
        let mut source = session(&world, SOURCE).await;
        assert!(!source.observe().await.unwrap().super_read_only);
        assert!(!source.observe().await.unwrap().super_read_only);
        assert!(source.observe().await.unwrap().super_read_only);
    });
}

/// A replica that applies the source's updates on top of a client's own has merged two histories.
#[test]
fn a_merged_history_is_a_violation() {
    let world = WorldBuilder::new(1).build();
    let write = |site| {
        world.state().change(site, Server::open);
        world.state().client_write(&SiteName::new(site)).unwrap();
        world.state().change(site, Server::fence);
        run(&world, pause(&world, 1000));
        world.violations().concat()
    };
    assert_eq!(write(SOURCE), "");
    assert_eq!(write(TARGET), "");
    assert!(write(SOURCE).contains("to a row version that this transaction had not read"));
}

/// An empty transaction may stand in for one that changed no data, but not for an insert.
#[test]
fn equal_gtid_sets_with_different_contents_are_a_violation() {
    for has_data in [false, true] {
        let world = WorldBuilder::new(1).build();
        let errant = if has_data { Server::commit } else { Server::flush_logs };
        world.state().change(PEER, |server| _ = errant(server, Duration::ZERO));
        let executed = world.state().server(PEER).unwrap().executed().clone();
        run(&world, async {
            session(&world, SOURCE)
                .await
                .commit_empty_transactions(&executed)
                .await
                .unwrap();
            pause(&world, 1000).await;
        });
        assert_eq!(world.violations().concat().contains("different contents"), has_data);
    }
}
