//! Catch-up: the target must reach exactly the fenced set in time, while both servers are monitored.

use std::time::Duration;

use bloodraven_sim::server::Server;
use bloodraven_sim::setting::{SOURCE, TARGET, uuid_of};
use bloodraven_sim::{Fault, Kind, Setting, World};
use bloodraven_types::Reason::{
    self, DivergentTarget, InvalidGTID, LagTimeout, SourceLost, SourceUnfenced, TargetLost,
};
use bloodraven_types::{Fact, Phase, StepState};

use crate::common::{
    Seconds, Trouble, assert_goes_back, assert_took, carry_out, carry_out_beside, carry_out_beside_hung,
    commit_on_target, failure, open_source, opening_or_not, record_no_set, replace_source, silence, take_in,
    tell_no_set, timed, up,
};

/// A run in `WaitingForLag` whose target gets the source's last `behind` transactions only after `lag` seconds.
fn waiting(lag: u64, behind: u32) -> World {
    let world = Setting::new(1).lag(Duration::from_secs(lag)).build();
    for _ in 0..behind {
        world.state().commit(SOURCE);
    }
    world.bring_to(Phase::WaitingForLag);
    world
}

/// The wait reports progress and ends as soon as the target has the fenced set, and the promotion intent records the
/// target's UUID. spec: PF-LAG-01, PF-PRO-01
#[test]
fn the_target_catches_up() {
    let world = waiting(7, 3);
    let (fact, took) = timed(&world, || carry_out(&world));
    let Fact::CaughtUp(caught_up) = &fact else {
        panic!("{fact:?}")
    };
    assert_eq!(caught_up.target_server_uuid, uuid_of(TARGET));
    assert_eq!(caught_up.gtid_executed, format!("{}:1-103", uuid_of(SOURCE)));
    assert_took(took, 6.9..=7.2, "as long as the lag");
    let journal = world.journal();
    let progress = journal
        .facts()
        .into_iter()
        .filter(|fact| matches!(fact, Fact::Lagging(_)));
    assert!(progress.count() >= 6);
    let run = take_in(&world, fact).run().unwrap().clone();
    assert_eq!(run.phase, Phase::Promoting);
    let promotion = run.promotion.unwrap();
    assert_eq!(
        (promotion.state, promotion.target_server_uuid),
        (StepState::Intended, uuid_of(TARGET))
    );
}

/// Each failure ends the wait in its own time and rolls the run back with its reason. A late target fails after
/// `settings.maxLagWait`. An errant transaction, an unparsable set or an unfenced source fails immediately. A server
/// that is unresponsive or does not report its identity fails after ten seconds, even if the target has caught up
/// meanwhile. spec: PF-LAG-01, PF-LAG-02, PF-LAG-03, PF-LOS-01, PF-LOS-02, PF-PRO-03; report: B32
#[test]
fn what_ends_the_wait() {
    let cases: [(&str, u64, Trouble, Reason, Seconds); 14] = [
        ("slow target", 3_000, |_| {}, LagTimeout, LATE),
        ("stopped applier", 3_000, stop_applier, LagTimeout, LATE),
        ("errant target", 0, commit_on_target, DivergentTarget, AT_ONCE),
        ("late errant target", 60, commit_on_target, DivergentTarget, AT_ONCE),
        ("unreadable target set", 0, tell_no_set, InvalidGTID, AT_ONCE),
        ("unreadable fenced set", 0, record_no_set, InvalidGTID, AT_ONCE),
        ("opened source", 60, open_source, SourceUnfenced, AT_ONCE),
        ("replaced source", 60, replace_source, SourceUnfenced, AT_ONCE),
        ("silent target", 60, |world| silence(world, TARGET), TargetLost, LOST),
        ("no connection", 60, |world| hide(world, UNREACHABLE), TargetLost, LOST),
        ("no answer", 60, |world| hide(world, HUNG), TargetLost, LOST),
        ("no permission", 60, |world| hide(world, DENIED), TargetLost, LOST),
        ("silent source", 60, |world| silence(world, SOURCE), SourceLost, LOST),
        ("caught up", 5, |world| silence(world, SOURCE), SourceLost, LOST),
    ];
    for ((name, lag, trouble, reason, seconds), opens) in cases.into_iter().flat_map(opening_or_not) {
        let world = waiting(lag, 1);
        trouble(&world);
        let (fact, took) = timed(&world, || carry_out(&world));
        assert_eq!(failure(&fact).0, reason, "{name}");
        assert_took(took, seconds, name);
        let is_named = format!("{fact:?}").contains("ApplierStopped");
        assert_eq!(is_named, name == "stopped applier", "{fact:?}");
        let is_asked = !world.journal().statements(TARGET).is_empty();
        assert!(!is_asked || name != "unreadable fenced set", "the target is not asked");
        assert_goes_back(&world, fact, reason, opens);
    }
}

const AT_ONCE: Seconds = 0.0..=2.0;
const LOST: Seconds = 10.0..=19.0;
const LATE: Seconds = 300.0..=309.0;

const UNREACHABLE: Fault = Fault::Unreachable;
const HUNG: Fault = Fault::Killed { applied: false };
const DENIED: Fault = Fault::Refuse(1227);

/// Makes the target fail the query that returns its identity, while it responds to all others.
fn hide(world: &World, fault: Fault) {
    world.faults(TARGET, Some(Kind::Executed), 0, u32::MAX, fault);
}

fn stop_applier(world: &World) {
    let stop = |server: &mut Server| server.channels[0].sql_started = false;
    world.state().change(TARGET, stop);
}

/// A hung site is lost ten seconds after the first unanswered statement, even though its warm sessions hang with it.
/// spec: PF-LOS-01, PF-LOS-02
#[test]
fn a_hung_site_is_lost_after_ten_seconds() {
    for (site, reason) in [(SOURCE, SourceLost), (TARGET, TargetLost)] {
        let world = waiting(60, 1);
        let (fact, took) = timed(&world, || carry_out_beside_hung(&world, site));
        assert_eq!(failure(&fact).0, reason);
        assert_took(took, 10.0..=13.0, site);
    }
}

/// A shorter interruption of the target or the source does not end the wait. spec: PF-LAG-03, PF-LOS-01
#[test]
fn a_short_silence_is_waited_out() {
    let world = waiting(20, 1);
    world.faults(TARGET, None, 3, 3, Fault::Unreachable);
    assert!(matches!(carry_out(&world), Fact::CaughtUp(_)));

    let world = waiting(20, 1);
    silence(&world, SOURCE);
    let fact = carry_out_beside(&world, async {
        world.time.sleep(Duration::from_secs(6)).await;
        world.state().change(SOURCE, up);
    });
    assert!(matches!(fact, Fact::CaughtUp(_)), "{fact:?}");
}
