//! Draining: sessions are killed until none is left or the timeout expires, and a failed query does not mean a lost
//! source.

use std::time::Duration;

use bloodraven_ports::ServerAddress;
use bloodraven_sim::database::STATEMENT_TIMEOUT;
use bloodraven_sim::fixture::{SOURCE, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Fault, Kind, SimContext, World};
use bloodraven_types::fact::Drained;
use bloodraven_types::{Fact, Phase, Reason, SiteName};

use crate::common::{
    InjectFault, Seconds, application, apply_fact, assert_took, execute, execute_command, execute_concurrently,
    execute_in, failure, make_unresponsive, redelivered_command, resume_server, timed, world_in_phase,
};

/// A run in `Draining` whose source has these sessions, each given as its ID and whether it can be killed.
fn world_draining(sessions: &[(u64, bool)]) -> World {
    let world = world_in_phase(Phase::Draining);
    world.state().change(SOURCE, |server| {
        server.applications = sessions
            .iter()
            .map(|(id, killable)| application(*id, *killable))
            .collect();
    });
    world
}

/// A process with an open session to each server.
fn warm_context(world: &World) -> SimContext {
    let ctx = world.step_context();
    world.run(ctx.warm_sessions(&world.group().key)).unwrap();
    ctx
}

fn expect_drained(fact: &Fact) -> &Drained {
    match fact {
        Fact::Drained(drained) => drained,
        other => panic!("{other:?}"),
    }
}

/// The drain completes as soon as no sessions remain but those of accounts more privileged than the fencer's. Failed
/// kills and queries on a responding source are retried at least once per second until the timeout. Any remaining
/// sessions are recorded, the fence stays in effect, and the run continues. spec: PF-DRN-01, PF-DRN-02
#[test]
fn remaining_sessions_do_not_stop_the_run() {
    const IMMEDIATE_SECONDS: Seconds = 0.0..=1.0;
    const TIMEOUT_SECONDS: Seconds = 30.0..=39.0;
    // Expected message, killable sessions, fault, remaining sessions, killed sessions and duration.
    type Case<'a> = (&'a str, u64, InjectFault, Option<u32>, u32, Seconds);
    let cases: [Case<'_>; 4] = [
        ("", 3, |_| {}, Some(0), 3, IMMEDIATE_SECONDS),
        (
            "1002 of orders: from 198.51.100.7",
            1,
            |_| {},
            Some(2),
            1,
            IMMEDIATE_SECONDS,
        ),
        (
            "\"iad\" and cannot write",
            3,
            refuse_to_kill,
            Some(2),
            1,
            TIMEOUT_SECONDS,
        ),
        (
            "remaining on \"iad\" are unknown",
            3,
            fail_session_query,
            None,
            0,
            TIMEOUT_SECONDS,
        ),
    ];
    for (message, killable, fault, remaining, killed, seconds) in cases {
        let sessions = [1, 2, 3].map(|id| (1_000 + id, id <= killable));
        let world = world_draining(&sessions);
        fault(&world);
        let (fact, took) = timed(&world, || execute_command(&world, redelivered_command(&world)).unwrap());
        let drained = expect_drained(&fact).clone();
        assert_eq!(drained.remaining_connections, remaining, "{message}");
        assert_eq!(drained.killed, killed, "{message}");
        let expected = sessions.iter().filter(|(_, killable)| !killable).map(|(id, _)| *id);
        let protected = drained.protected_sessions.iter().map(|session| session.id);
        assert!(protected.eq(expected), "{drained:?}");
        let named = drained.error.is_some_and(|error| error.contains("1227"));
        assert_eq!(named, remaining.is_none(), "{message}");
        let probe_count = world.journal().count_applied(SOURCE, Kind::Observe);
        assert!(
            *seconds.start() < 30.0 || probe_count >= 30,
            "{message}: {probe_count} probes"
        );
        assert_took(took, seconds, message);
        assert!(world.state().server(SOURCE).unwrap().super_read_only);
        let run = apply_fact(&world, fact).run().unwrap().clone();
        assert_eq!(run.phase, Phase::WaitingForLag);
        assert_eq!(run.drain.unwrap().remaining_connections, remaining);
        assert!(run.message.contains(message), "{}", run.message);
    }
}

/// Lets the first kill succeed and fails all later ones.
fn refuse_to_kill(world: &World) {
    world.inject_faults(SOURCE, Some(Kind::Kill), 1, u32::MAX, Fault::Refuse(1105));
}

fn fail_session_query(world: &World) {
    let query = Some(Kind::ApplicationSessions);
    world.inject_faults(SOURCE, query, 0, u32::MAX, Fault::Refuse(1227));
}

/// A client that reconnects faster than the fencer can list the sessions does not prolong the drain. spec: PF-DRN-01
#[test]
fn a_reconnecting_client_does_not_prolong_the_drain() {
    let world = world_draining(&[(1_001, true)]);
    let reconnect = async {
        for id in 1_002..=40_000 {
            world.time.sleep(Duration::from_millis(1)).await;
            let come = |server: &mut Server| server.applications = vec![application(id, true)];
            world.state().change(SOURCE, come);
        }
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, reconnect));
    assert_eq!(expect_drained(&fact).remaining_connections, Some(0));
    assert_took(took, 0.0..=0.05, "two passes");
}

/// A source probe that outlasts the concurrent read of the claim is awaited, because an abandoned probe would have to
/// be killed. spec: PF-DRN-01
#[test]
fn a_slow_probe_is_not_abandoned() {
    let world = world_draining(&[]);
    let ctx = warm_context(&world);
    world.inject_faults(SOURCE, Some(Kind::Observe), 0, 1, Fault::Slow(Duration::from_secs(1)));
    let (fact, took) = timed(&world, || execute_in(&world, &ctx));
    assert_eq!(expect_drained(&fact).remaining_connections, Some(0));
    assert_took(took, 1.0..=5.0, "only another probe can complete earlier");
}

/// Several hung idle sessions cost only one statement timeout before a new session is opened. spec: PF-DRN-01
#[test]
fn hung_idle_sessions_cost_one_timeout() {
    let world = world_draining(&[]);
    let ctx = world.step_context();
    let idle = async {
        let group = world.group();
        let address = ServerAddress::administrative(&group, group.site(&SiteName::new(SOURCE)).unwrap());
        let both = [ctx.sessions.take(&address).await, ctx.sessions.take(&address).await];
        both.into_iter().for_each(|session| ctx.sessions.put(session.unwrap()));
    };
    world.run(idle).unwrap();
    world.inject_faults(
        SOURCE,
        Some(Kind::Executed),
        0,
        u32::MAX,
        Fault::Killed { applied: false },
    );
    let (fact, took) = timed(&world, || execute_in(&world, &ctx));
    assert_eq!(expect_drained(&fact).remaining_connections, Some(0));
    assert!(took < STATEMENT_TIMEOUT + Duration::from_secs(1), "{took:?}");
}

/// An unresponsive source is lost after ten seconds, whether or not the first probe used an idle session; if the site's
/// address changed, the time counts from the first probe of the new address. spec: PF-LOS-01
#[test]
fn an_unresponsive_source_is_lost_after_ten_seconds() {
    let lost_after = |prepare: fn(&World) -> SimContext| {
        let world = world_draining(&[(1_001, true)]);
        let ctx = prepare(&world);
        make_unresponsive(&world, SOURCE);
        let (fact, took) = timed(&world, || execute_in(&world, &ctx));
        assert_eq!(failure(&fact).0, Reason::SourceLost);
        took
    };
    let cold = lost_after(World::step_context);
    assert_took(cold, 10.0..=19.0, "without a session");
    let idle = lost_after(warm_context);
    assert!(idle < cold + Duration::from_secs(3), "{idle:?} instead of {cold:?}");
    let moved = lost_after(|world| {
        let ctx = warm_context(world);
        world.state().edit(|group| {
            let site = group.spec.sites.iter_mut().find(|site| site.name.as_str() == SOURCE);
            site.unwrap().host = "203.0.113.9".to_owned();
        });
        ctx
    });
    // The second that was spent on the former address does not count.
    assert!(moved >= cold + Duration::from_millis(900), "{moved:?} after {cold:?}");
}

/// A source that stops responding shortly before the drain timeout is lost ten seconds after it stopped, without the
/// timer restarting; if it responds again in time, the drain completes. spec: PF-LOS-01
#[test]
fn the_loss_window_continues_past_the_drain_timeout() {
    for (back_after, lost, seconds) in [(3600, true, 35.0..=40.0), (8, false, 33.0..=38.0)] {
        let world = world_draining(&[(1_001, true)]);
        world.inject_faults(SOURCE, Some(Kind::Kill), 0, u32::MAX, Fault::Refuse(1105));
        let stop_responding = async {
            world.time.sleep(Duration::from_secs(25)).await;
            make_unresponsive(&world, SOURCE);
            world.time.sleep(Duration::from_secs(back_after)).await;
            world.state().change(SOURCE, resume_server);
        };
        let (fact, took) = timed(&world, || execute_concurrently(&world, stop_responding));
        let is_lost = matches!(&fact, Fact::DrainFailed(failed) if failed.reason == Reason::SourceLost);
        assert_eq!(is_lost, lost, "{fact:?}");
        assert_took(took, seconds, "after it stopped responding");
    }
}

/// A source that no longer has the run's fence fails with `SourceUnfenced`, and no session is killed. spec: PF-LOS-01
#[test]
fn a_source_without_the_fence_is_not_drained() {
    let changes: [fn(&mut Server); 2] = [Server::open, |server| server.replace(uuid_of("new"))];
    for change in changes {
        let world = world_draining(&[(1_001, true)]);
        world.state().change(SOURCE, change);
        assert_eq!(failure(&execute(&world)).0, Reason::SourceUnfenced);
        assert_eq!(world.journal().count_applied(SOURCE, Kind::Kill), 0);
    }
}
