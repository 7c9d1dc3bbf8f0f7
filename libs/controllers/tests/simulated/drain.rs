//! Draining: sessions are ended until none is left or the time is over, and a failed query is no lost source.

use std::time::Duration;

use bloodraven_ports::ServerAddress;
use bloodraven_sim::database::STATEMENT_TIMEOUT;
use bloodraven_sim::server::Server;
use bloodraven_sim::setting::{SOURCE, uuid_of};
use bloodraven_sim::{Fault, Kind, SimContext, World};
use bloodraven_types::fact::Drained;
use bloodraven_types::{Fact, Phase, Reason, SiteName};

use crate::common::{
    Seconds, Trouble, after_a_crash, application, assert_took, carry_out, carry_out_beside, carry_out_in, failure,
    perform, run_in, silence, take_in, timed, up,
};

/// A run that drains a source with these sessions, each with whether it can be ended.
fn draining(sessions: &[(u64, bool)]) -> World {
    let world = run_in(Phase::Draining);
    world.state().change(SOURCE, |server| {
        server.applications = sessions
            .iter()
            .map(|(id, killable)| application(*id, *killable))
            .collect();
    });
    world
}

/// A process that has a session to each server.
fn warm(world: &World) -> SimContext {
    let ctx = world.step_context();
    world.run(ctx.warm(&world.group().key)).unwrap();
    ctx
}

fn drained(fact: &Fact) -> &Drained {
    match fact {
        Fact::Drained(drained) => drained,
        other => panic!("{other:?}"),
    }
}

/// Sessions are ended and the drain is over as soon as none is left, or none but those of accounts with more rights than the fencer's.
/// What cannot be ended for now is tried at least every second until the time is over, and a query that fails on a source that answers is
/// no lost source. Whatever is left is on the record, the fence stands, and the run goes on. spec: PF-DRN-01, PF-DRN-02
#[test]
fn what_is_left_does_not_stop_the_run() {
    const SOON: Seconds = 0.0..=1.0;
    const LATE: Seconds = 30.0..=39.0;
    // What the record says, how many of the sessions can be ended, what remains and how many were.
    type Case<'a> = (&'a str, u64, Trouble, Option<u32>, u32, Seconds);
    let cases: [Case<'_>; 4] = [
        ("", 3, |_| {}, Some(0), 3, SOON),
        ("1002 of orders: from 198.51.100.7", 1, |_| {}, Some(2), 1, SOON),
        ("\"iad\" and cannot write", 3, refuse_to_kill, Some(2), 1, LATE),
        ("remaining on \"iad\" are unknown", 3, refuse_to_look, None, 0, LATE),
    ];
    for (message, killable, trouble, remaining, killed, seconds) in cases {
        let sessions = [1, 2, 3].map(|id| (1_000 + id, id <= killable));
        let world = draining(&sessions);
        trouble(&world);
        let (fact, took) = timed(&world, || perform(&world, after_a_crash(&world)).unwrap());
        let told = drained(&fact).clone();
        assert_eq!(told.remaining_connections, remaining, "{message}");
        assert_eq!(told.killed, killed, "{message}");
        let expected = sessions.iter().filter(|(_, killable)| !killable).map(|(id, _)| *id);
        let protected = told.protected_sessions.iter().map(|session| session.id);
        assert!(protected.eq(expected), "{told:?}");
        let named = told.error.is_some_and(|error| error.contains("1227"));
        assert_eq!(named, remaining.is_none(), "{message}");
        let looks = world.journal().times(SOURCE, Kind::Observe);
        assert!(*seconds.start() < 30.0 || looks >= 30, "{message}: {looks} looks");
        assert_took(took, seconds, message);
        assert!(world.state().server(SOURCE).unwrap().super_read_only);
        let run = take_in(&world, fact).run().unwrap().clone();
        assert_eq!(run.phase, Phase::WaitingForLag);
        assert_eq!(run.drain.unwrap().remaining_connections, remaining);
        assert!(run.message.contains(message), "{}", run.message);
    }
}

/// One session is ended, and no other can be for now.
fn refuse_to_kill(world: &World) {
    world.faults(SOURCE, Some(Kind::Kill), 1, u32::MAX, Fault::Refuse(1105));
}

fn refuse_to_look(world: &World) {
    let query = Some(Kind::ApplicationSessions);
    world.faults(SOURCE, query, 0, u32::MAX, Fault::Refuse(1227));
}

/// A client that reconnects faster than the fencer can list the sessions does not prolong the drain. spec: PF-DRN-01
#[test]
fn a_client_that_always_comes_back_is_not_waited_for() {
    let world = draining(&[(1_001, true)]);
    let come_back = async {
        for id in 1_002..=40_000 {
            world.time.sleep(Duration::from_millis(1)).await;
            let come = |server: &mut Server| server.applications = vec![application(id, true)];
            world.state().change(SOURCE, come);
        }
    };
    let (fact, took) = timed(&world, || carry_out_beside(&world, come_back));
    assert_eq!(drained(&fact).remaining_connections, Some(0));
    assert_took(took, 0.0..=0.05, "two passes");
}

/// The source is looked at while the claim is read. A look that takes longer than that is waited for and not given up, since what is given
/// up has to be killed. spec: PF-DRN-01
#[test]
fn a_slow_look_is_not_given_up() {
    let world = draining(&[]);
    let ctx = warm(&world);
    world.faults(SOURCE, Some(Kind::Observe), 0, 1, Fault::Slow(Duration::from_secs(1)));
    let (fact, took) = timed(&world, || carry_out_in(&world, &ctx));
    assert_eq!(drained(&fact).remaining_connections, Some(0));
    assert_took(took, 1.0..=5.0, "only another look can be over before");
}

/// Idle sessions that hang cost the time of one of them, not of each, before a new one is opened. spec: PF-DRN-01
#[test]
fn idle_sessions_that_hang_are_not_asked_in_turn() {
    let world = draining(&[]);
    let ctx = world.step_context();
    let idle = async {
        let group = world.group();
        let address = ServerAddress::administrative(group.site(&SiteName::new(SOURCE)).unwrap());
        let both = [ctx.sessions.take(&address).await, ctx.sessions.take(&address).await];
        both.into_iter().for_each(|session| ctx.sessions.put(session.unwrap()));
    };
    world.run(idle).unwrap();
    world.faults(
        SOURCE,
        Some(Kind::Executed),
        0,
        u32::MAX,
        Fault::Killed { applied: false },
    );
    let (fact, took) = timed(&world, || carry_out_in(&world, &ctx));
    assert_eq!(drained(&fact).remaining_connections, Some(0));
    assert!(took < STATEMENT_TIMEOUT + Duration::from_secs(1), "{took:?}");
}

/// A source that is silent for ten seconds is lost, as soon where the first look began on an idle session, while the claim was read, as
/// where there was none. A site that was moved is not silent where it was before: its loss counts from the first look at where it is now.
/// spec: PF-LOS-01
#[test]
fn a_silent_source_is_lost_after_ten_seconds() {
    let lost_after = |prepare: fn(&World) -> SimContext| {
        let world = draining(&[(1_001, true)]);
        let ctx = prepare(&world);
        silence(&world, SOURCE);
        let (fact, took) = timed(&world, || carry_out_in(&world, &ctx));
        assert_eq!(failure(&fact).0, Reason::SourceLost);
        took
    };
    let cold = lost_after(World::step_context);
    assert_took(cold, 10.0..=19.0, "without a session");
    let idle = lost_after(warm);
    assert!(idle < cold + Duration::from_secs(3), "{idle:?} instead of {cold:?}");
    let moved = lost_after(|world| {
        let ctx = warm(world);
        world.state().edit(|group| {
            let site = group.spec.sites.iter_mut().find(|site| site.name.as_str() == SOURCE);
            site.unwrap().host = "203.0.113.9".to_owned();
        });
        ctx
    });
    assert!(moved >= STATEMENT_TIMEOUT + Duration::from_secs(10), "{moved:?}");
}

/// A source that falls silent shortly before the drain's time is over is lost ten seconds after that, not ten seconds after
/// whatever comes next; one that answers again in time is drained as it is. spec: PF-LOS-01
#[test]
fn a_silence_at_the_end_of_the_drain_counts_on() {
    for (back_after, lost, seconds) in [(3600, true, 35.0..=40.0), (8, false, 33.0..=38.0)] {
        let world = draining(&[(1_001, true)]);
        world.faults(SOURCE, Some(Kind::Kill), 0, u32::MAX, Fault::Refuse(1105));
        let falls_silent = async {
            world.time.sleep(Duration::from_secs(25)).await;
            silence(&world, SOURCE);
            world.time.sleep(Duration::from_secs(back_after)).await;
            world.state().change(SOURCE, up);
        };
        let (fact, took) = timed(&world, || carry_out_beside(&world, falls_silent));
        let is_lost = matches!(&fact, Fact::DrainFailed(failed) if failed.reason == Reason::SourceLost);
        assert_eq!(is_lost, lost, "{fact:?}");
        assert_took(took, seconds, "after it fell silent");
    }
}

/// A source without the run's fence is unfenced and not drained. spec: PF-LOS-01
#[test]
fn a_source_without_the_fence_is_not_drained() {
    let changes: [fn(&mut Server); 2] = [Server::open, |server| server.replace(uuid_of("new"))];
    for change in changes {
        let world = draining(&[(1_001, true)]);
        world.state().change(SOURCE, change);
        assert_eq!(failure(&carry_out(&world)).0, Reason::SourceUnfenced);
        assert_eq!(world.journal().times(SOURCE, Kind::Kill), 0);
    }
}
