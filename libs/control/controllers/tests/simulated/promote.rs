//! Promotion: its statements, recovery by a second process, and whether the target ends up as the only writer.

use std::time::Duration;

use bloodraven_controllers::ReceivedCommand;
use bloodraven_group::history;
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::{Replica, Server, Transaction};
use bloodraven_sim::{Applied, Fault, FaultPoint, Kind, World};
use bloodraven_types::Reason::{
    self, ExecuteFailed, PeerUnreadable, PromotionUnconfirmed, SourceLost, TargetChanged, TargetLost,
    TargetNotPromotable,
};
use bloodraven_types::fact::PromotionReach::{self, MayBeWritable, NothingWritten, Writable};
use bloodraven_types::fact::{Promoted, PromotionFailed};
use bloodraven_types::{Fact, Outcome, Phase, RunRef, SiteName};

use crate::common::{
    InjectFault, Seconds, after, apply_fact, assert_took, before, demote_target, ending, execute, execute_command,
    first_hand_command, hang_server, make_source_writable, make_target_writable, make_unresponsive,
    redelivered_command, replace_target, statements, timed, world_in_phase,
};

const ALL: [Kind; 3] = [Kind::StopReplica, Kind::ResetReplicaAll, Kind::OpenForWrites];

pub(crate) fn expect_promoted(fact: &Fact) -> &Promoted {
    match fact {
        Fact::Promoted(promoted) if promoted.target_server_uuid == uuid_of(TARGET) => promoted,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn expect_failed(fact: &Fact) -> &PromotionFailed {
    match fact {
        Fact::PromotionFailed(failed) => failed,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn reason(fact: &Fact) -> (Reason, PromotionReach) {
    let failed = expect_failed(fact);
    (failed.reason, failed.reached)
}

/// One session takes the role lock, probes, stops and resets replication, probes for the gate, enables writes, and
/// probes to confirm. spec: PF-PRO-01, PF-PRO-02
#[test]
fn statements_are_sent_in_order() {
    let world = world_in_phase(Phase::Promoting);
    expect_promoted(&execute(&world));
    assert_eq!(
        statements(&world, TARGET),
        [
            Kind::AcquireRoleLock,
            Kind::Observe,
            Kind::StopReplica,
            Kind::ResetReplicaAll,
            Kind::Observe,
            Kind::OpenForWrites,
            Kind::Observe,
            Kind::ReleaseRoleLock
        ]
    );
    for site in [SOURCE, PEER, READER] {
        assert!(world.journal().role_changes(site).is_empty(), "{site}");
        assert!(world.journal().count_applied(site, Kind::Observe) >= 1, "{site}");
    }
    let target = world.state().server(TARGET).unwrap().clone();
    assert!(target.accepts_writes() && target.channels.is_empty());
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A second process determines from the server alone how far the first got, and sends only the remaining statements.
/// Transactions that the target wrote since its promotion are not errant, even if the source has them too.
/// spec: PF-PRO-02, PF-PRO-06; report: B26, B27
#[test]
fn a_successor_resumes_the_promotion() {
    let cases: [(&str, InjectFault, &[Kind]); 5] = [
        ("stopped", stop_target, &ALL),
        ("detached", detach_target, &ALL[2..]),
        ("opened", make_target_writable, &[]),
        ("written to", |world| _ = write_to_target(world), &[]),
        ("written to and followed", write_and_replicate_to_source, &[]),
    ];
    for (name, fault, left) in cases {
        let world = world_in_phase(Phase::Promoting);
        fault(&world);
        expect_promoted(&execute_command(&world, redelivered_command(&world)).unwrap());
        assert_eq!(world.journal().role_changes(TARGET), left, "{name}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{name}");
    }
}

fn stop_target(world: &World) {
    let stop = |server: &mut Server| server.channels.iter_mut().for_each(Replica::stop);
    world.state().change(TARGET, stop);
}

fn detach_target(world: &World) {
    world.state().change(TARGET, |server| server.channels.clear());
}

fn write_to_target(world: &World) -> Transaction {
    make_target_writable(world);
    world.state().client_write(&SiteName::new(TARGET)).unwrap()
}

fn write_and_replicate_to_source(world: &World) {
    let own = write_to_target(world);
    world.state().change(SOURCE, |server| server.apply(own, Duration::ZERO));
}

/// A writable target that the run cannot explain causes a hold instead of a promotion: one with a channel, with other
/// sites' transactions, or made writable by an administrator between the probe and the channel's removal, however long
/// the promoter was paused. spec: PF-PRO-06, PF-PRO-09
#[test]
fn an_unexplained_target_causes_a_hold() {
    let cases: [(&str, bool, InjectFault); 4] = [
        ("with a channel", true, unfence_target),
        ("with others' writes", true, make_writable_with_foreign_writes),
        ("before STOP", false, |world| {
            make_writable_manually_at(world, before(TARGET, Kind::StopReplica))
        }),
        ("after RESET", false, |world| {
            make_writable_manually_at(world, after(TARGET, Kind::ResetReplicaAll))
        }),
    ];
    for (name, second, fault) in cases {
        let world = world_in_phase(Phase::Promoting);
        world.state().expected_writers = 2;
        fault(&world);
        let fact = execute_command(
            &world,
            ReceivedCommand {
                first_hand: !second,
                ..first_hand_command(&world)
            },
        )
        .unwrap();
        assert_eq!(reason(&fact), (ExecuteFailed, Writable), "{name}");
        let sent = world.journal().role_changes(TARGET);
        assert!(
            !sent.contains(&Kind::OpenForWrites) && (sent.is_empty() || !second),
            "{name}: {sent:?}"
        );
        let group = apply_fact(&world, fact);
        assert_eq!(
            ending(&group),
            (Outcome::ManualRecoveryRequired, Some(ExecuteFailed)),
            "{name}"
        );
        assert!(group.status.planned_failover_hold.is_some(), "{name}");
    }
}

fn unfence_target(world: &World) {
    world.state().change(TARGET, Server::open);
}

fn make_writable_with_foreign_writes(world: &World) {
    make_target_writable(world);
    let foreign = world.state().commit(PEER).unwrap();
    world
        .state()
        .change(TARGET, |server| server.apply(foreign, Duration::ZERO));
}

fn make_writable_manually_at(world: &World, point: FaultPoint) {
    world.at(point, |state| {
        state.change(TARGET, Server::open);
        state.client_write(&SiteName::new(TARGET)).unwrap();
    });
}

/// A target that may have been made writable is never reported as untouched, and the source stays fenced, because a
/// second process cannot know what the first sent. The run ends after ten seconds for an unresponsive target, after two
/// minutes for one that never reads as writable, and immediately for an unreadable source or peer.
/// spec: PF-PRO-03, PF-PRO-04, PF-PRO-06, PF-PRO-08, PF-RBK-02, PF-OBS-01; report: B22
#[test]
fn a_possibly_writable_target_is_not_reported_as_untouched() {
    const IMMEDIATE_SECONDS: Seconds = 0.0..=5.0;
    const LOSS_WINDOW_SECONDS: Seconds = 10.0..=19.0;
    type Case<'a> = (&'a str, InjectFault, Reason, PromotionReach, Seconds);
    let cases: [Case<'_>; 6] = [
        (
            "before",
            lose_before_the_write,
            TargetLost,
            MayBeWritable,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "after",
            lose_after_the_write,
            TargetLost,
            MayBeWritable,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "shut",
            force_offline_mode,
            PromotionUnconfirmed,
            MayBeWritable,
            118.0..=121.0,
        ),
        (
            "second",
            lose_writable_target,
            TargetLost,
            MayBeWritable,
            LOSS_WINDOW_SECONDS,
        ),
        ("source", lose_source, SourceLost, Writable, IMMEDIATE_SECONDS),
        ("peer", lose_peer, PeerUnreadable, Writable, IMMEDIATE_SECONDS),
    ];
    for (name, fault, expected, reach, seconds) in cases {
        let world = world_in_phase(Phase::Promoting);
        fault(&world);
        let second = world.state().server(TARGET).unwrap().accepts_writes();
        let given = ReceivedCommand {
            first_hand: !second,
            ..first_hand_command(&world)
        };
        let (fact, took) = timed(&world, || execute_command(&world, given).unwrap());
        assert_eq!(reason(&fact), (expected, reach), "{name}");
        assert_took(took, seconds, name);
        let ended = ending(&apply_fact(&world, fact));
        assert_eq!(ended, (Outcome::PromotedUnconfirmed, Some(expected)), "{name}");
        assert!(world.state().server(SOURCE).unwrap().super_read_only, "{name}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{name}");
    }
}

fn lose_before_the_write(world: &World) {
    world.at(before(TARGET, Kind::OpenForWrites), |state| {
        state.change(TARGET, hang_server)
    });
}

fn lose_after_the_write(world: &World) {
    world.at(after(TARGET, Kind::OpenForWrites), |state| {
        state.change(TARGET, hang_server)
    });
}

/// Enables offline mode whenever the target is made writable, so that applications cannot write regardless of the
/// read-only flags.
fn force_offline_mode(world: &World) {
    for opened_before in 0..1_000 {
        world.at_occurrence(after(TARGET, Kind::OpenForWrites), opened_before, |state| {
            state.change(TARGET, |server| server.offline_mode = true);
        });
    }
}

fn lose_writable_target(world: &World) {
    make_target_writable(world);
    make_unresponsive(world, TARGET);
}

fn lose_source(world: &World) {
    make_target_writable(world);
    make_unresponsive(world, SOURCE);
}

fn lose_peer(world: &World) {
    make_target_writable(world);
    make_unresponsive(world, PEER);
}

/// A second process that finds the target replaced rolls back only if it can prove that the source is intact and fenced
/// and no other site is writable; it never rolls back a writable target that is no longer a candidate.
/// spec: PF-PRO-05, PF-PRO-06, PF-PRO-10; report: B08
#[test]
fn a_successor_rolls_back_only_with_proof() {
    let cases: [(&str, InjectFault, Reason, PromotionReach); 4] = [
        ("intact", replace_target, TargetChanged, NothingWritten),
        (
            "silent",
            |world| make_unresponsive(world, SOURCE),
            TargetChanged,
            MayBeWritable,
        ),
        ("unfenced", make_source_writable, TargetChanged, MayBeWritable),
        ("demoted", make_target_writable, TargetNotPromotable, Writable),
    ];
    for (name, fault, expected, reach) in cases {
        let world = world_in_phase(Phase::Promoting);
        fault(&world);
        if expected == TargetChanged {
            replace_target(&world);
        } else {
            demote_target(&mut world.state());
        }
        let fact = execute_command(&world, redelivered_command(&world)).unwrap();
        assert_eq!(reason(&fact), (expected, reach), "{name}");
        assert!(world.journal().role_changes(TARGET).is_empty(), "{name}");
    }
}

/// Writes that the target accepted before it was restarted or replaced cause neither a rollback nor a hold.
/// spec: PF-PRO-08, PF-PRO-10
#[test]
fn writes_of_an_unconfirmed_promotion_are_kept() {
    let cases: [(&str, InjectFault); 2] = [
        ("restarted", |world| world.state().restart_server(TARGET)),
        ("replaced", replace_target),
    ];
    for (name, fault) in cases {
        let world = world_in_phase(Phase::Promoting);
        let own = write_to_target(&world);
        world.state().change(PEER, |server| server.apply(own, Duration::ZERO));
        world.state().change(TARGET, Server::fence);
        fault(&world);
        let fact = execute_command(&world, redelivered_command(&world)).unwrap();
        let ended = ending(&apply_fact(&world, fact));
        assert_eq!(
            ended,
            (Outcome::PromotedUnconfirmed, Some(PromotionUnconfirmed)),
            "{name}"
        );
    }
}

/// After a lost response, the next probe settles whether the write took effect, and it is resent only if not; a late
/// write dies with its session. spec: PF-PRO-06, X-AUTH-01
#[test]
fn a_write_without_a_response_is_resolved_by_a_probe() {
    for fault in [
        Fault::Killed { applied: true },
        Fault::Killed { applied: false },
        Fault::Unsettled(Applied::Before),
        Fault::Unsettled(Applied::Later(Duration::from_secs(2))),
    ] {
        let world = world_in_phase(Phase::Promoting);
        world.inject_fault(TARGET, Kind::OpenForWrites, fault.clone());
        expect_promoted(&execute(&world));
        world.run(world.time.sleep(Duration::from_secs(20))).unwrap();
        assert_eq!(
            world.journal().count_applied(TARGET, Kind::OpenForWrites),
            1,
            "{fault:?}"
        );
    }
}

/// Each promotion statement times out after five seconds, so a server that hangs on all of them delays a pass by less
/// than thirty, and the record write that follows still gets its own timeout. spec: PF-DUR-11
#[test]
fn statements_on_a_hung_server_time_out() {
    let world = world_in_phase(Phase::Promoting);
    for kind in ALL {
        world.inject_fault(TARGET, kind, Fault::Killed { applied: true });
    }
    let (fact, took) = timed(&world, || execute(&world));
    assert_took(took, 0.0..=30.0, "a pass");
    let about = RunRef::of(&world.group()).unwrap();
    world.run(world.writer().handle_fact(&about, fact)).unwrap();
    let record = history::failover_record(&world.group()).unwrap().unwrap();
    assert_eq!(record.target, SiteName::new(TARGET));
}
