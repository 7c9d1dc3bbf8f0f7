//! What keeps the target read-only: the checks before its channel is removed, the pre-write gate, and failing
//! statements.

use std::time::Duration;

use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::{Replica, Server};
use bloodraven_sim::{Fault, Kind, World};
use bloodraven_types::Reason::{
    self, AuthorityChanged, DivergentTarget, ForeignWritable, InvalidGTID, PeerUnreadable, PromotionAborted,
    SourceLost, SourceUnfenced, TargetChanged, TargetLost, TargetNotPromotable,
};
use bloodraven_types::fact::PromotionReach::NothingWritten;
use bloodraven_types::{Phase, SiteName};

use crate::common::{
    Change, InjectFault, Seconds, after, assert_rolls_back, assert_took, before, commit_on_target, demote_target,
    execute, execute_command, execute_concurrently, first_hand_command, hang_server, make_unresponsive,
    record_fenced_set, record_invalid_gtid_set, redelivered_command, replace_target, report_invalid_gtid_set,
    resume_server, timed, with_and_without_unfence, world_in_phase,
};
use crate::promote::{expect_failed, expect_promoted, reason};

/// A target that was replaced, or lacks or exceeds the fenced set, is left unchanged, and is not even queried if the
/// recorded set is unparsable. spec: PF-PRO-02, PF-PRO-06, PF-LAG-02; report: B08
#[test]
fn a_changed_target_is_not_touched() {
    let cases: [(&str, InjectFault, Reason); 5] = [
        ("replaced", replace_target, TargetChanged),
        ("behind", record_extra_transaction, TargetChanged),
        ("ahead", commit_on_target, DivergentTarget),
        ("unreadable", report_invalid_gtid_set, InvalidGTID),
        ("unreadable record", record_invalid_gtid_set, InvalidGTID),
    ];
    for (name, fault, expected) in cases {
        let world = world_in_phase(Phase::Promoting);
        fault(&world);
        let fact = execute(&world);
        assert_eq!(reason(&fact), (expected, NothingWritten), "{name}");
        let journal = world.journal();
        assert!(journal.role_changes(TARGET).is_empty(), "{name}");
        assert_eq!(
            journal.statements(TARGET).is_empty(),
            name == "unreadable record",
            "{name}"
        );
        assert_rolls_back(&world, fact, expected, true);
    }
}

fn record_extra_transaction(world: &World) {
    record_fenced_set(world, &format!("{}:1-101", uuid_of(SOURCE)));
}

/// A target that is no longer a candidate is left unchanged before `STOP REPLICA`, and is not made writable at the
/// gate. spec: PF-PRO-05; report: B61
#[test]
fn a_role_change_stops_the_promotion() {
    for (point, touched) in [
        (before(TARGET, Kind::AcquireRoleLock), false),
        (after(TARGET, Kind::AcquireRoleLock), false),
        (after(TARGET, Kind::ResetReplicaAll), true),
    ] {
        let world = world_in_phase(Phase::Promoting);
        world.at(point.clone(), demote_target);
        let fact = execute(&world);
        assert_eq!(reason(&fact), (TargetNotPromotable, NothingWritten), "{point:?}");
        let journal = world.journal();
        assert_eq!(!journal.role_changes(TARGET).is_empty(), touched, "{point:?}");
        assert_eq!(journal.count_applied(TARGET, Kind::OpenForWrites), 0, "{point:?}");
        assert_rolls_back(&world, fact, TargetNotPromotable, true);
    }
}

/// After the target's channel is removed, the gate rereads everything on the same session. It stays closed for an extra
/// transaction or a new channel on the target, for a source that was replaced, is writable or is past the fenced set,
/// and if either server is unresponsive for ten seconds. spec: PF-PRO-02, PF-PRO-03, PF-LOS-01, PF-LOS-02; report: B29
#[test]
fn each_failed_check_keeps_the_gate_closed() {
    const IMMEDIATE_SECONDS: Seconds = 0.0..=1.0;
    const LOSS_WINDOW_SECONDS: Seconds = 10.0..=19.0;
    const GATE: Kind = Kind::ResetReplicaAll;
    type Case<'a> = (&'a str, Kind, &'static str, Change, Reason, Seconds);
    let cases: [Case<'_>; 9] = [
        (
            "early write",
            Kind::Observe,
            TARGET,
            write,
            DivergentTarget,
            IMMEDIATE_SECONDS,
        ),
        ("late write", GATE, TARGET, write, DivergentTarget, IMMEDIATE_SECONDS),
        (
            "channel",
            GATE,
            TARGET,
            replicate_from_peer,
            TargetChanged,
            IMMEDIATE_SECONDS,
        ),
        (
            "named channel",
            GATE,
            TARGET,
            add_named_channel,
            TargetChanged,
            IMMEDIATE_SECONDS,
        ),
        (
            "unresponsive target",
            GATE,
            TARGET,
            hang_server,
            TargetLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "unresponsive source",
            GATE,
            SOURCE,
            hang_server,
            SourceLost,
            LOSS_WINDOW_SECONDS,
        ),
        (
            "replaced source",
            GATE,
            SOURCE,
            replace,
            AuthorityChanged,
            IMMEDIATE_SECONDS,
        ),
        (
            "open source",
            GATE,
            SOURCE,
            Server::open,
            SourceUnfenced,
            IMMEDIATE_SECONDS,
        ),
        ("source ahead", GATE, SOURCE, write, AuthorityChanged, IMMEDIATE_SECONDS),
    ];
    for ((name, point, site, change, expected, seconds), opens) in cases.into_iter().flat_map(with_and_without_unfence)
    {
        let world = world_in_phase(Phase::Promoting);
        world.at(after(TARGET, point), move |state| state.change(site, change));
        let (fact, took) = timed(&world, || execute(&world));
        assert_eq!(reason(&fact), (expected, NothingWritten), "{name}");
        assert_took(took, seconds, name);
        assert_eq!(world.journal().count_applied(TARGET, Kind::OpenForWrites), 0, "{name}");
        assert_rolls_back(&world, fact, expected, opens);
    }
}

fn write(server: &mut Server) {
    server.commit(Duration::ZERO);
}

fn replace(server: &mut Server) {
    server.replace(uuid_of("new"));
}

fn replicate_from_peer(server: &mut Server) {
    let mut channel = Replica::running(address(PEER), Duration::ZERO);
    channel.stop();
    server.channels.push(channel);
}

fn add_named_channel(server: &mut Server) {
    replicate_from_peer(server);
    server.channels[0].name = "other".to_owned();
}

/// A writable peer of any role, or an unresponsive required peer, keeps the gate closed and is named; an unresponsive
/// reader is only a warning. spec: PF-PRO-02, PF-PRO-04, PF-PRO-11
#[test]
fn a_peer_keeps_the_gate_closed() {
    let cases: [(&str, Change, Reason); 3] = [
        (PEER, Server::open, ForeignWritable),
        (READER, Server::open, ForeignWritable),
        (PEER, hang_server, PeerUnreadable),
    ];
    for (peer, change, expected) in cases {
        let world = world_in_phase(Phase::Promoting);
        world.state().change(peer, change);
        let fact = execute(&world);
        assert_eq!(reason(&fact), (expected, NothingWritten), "{peer}");
        assert_eq!(expect_failed(&fact).ambiguous_sites, [SiteName::new(peer)]);
        assert_eq!(world.journal().count_applied(TARGET, Kind::OpenForWrites), 0);
        assert_rolls_back(&world, fact, expected, true);
    }
    let world = world_in_phase(Phase::Promoting);
    make_unresponsive(&world, READER);
    assert_eq!(
        expect_promoted(&execute(&world)).unreachable_peers,
        [SiteName::new(READER)]
    );
}

/// A briefly unresponsive source does not keep the gate closed. spec: PF-PRO-03
#[test]
fn a_briefly_unresponsive_source_is_tolerated() {
    let world = world_in_phase(Phase::Promoting);
    make_unresponsive(&world, SOURCE);
    world.at_occurrence(after(TARGET, Kind::Observe), 3, |state| {
        state.change(SOURCE, resume_server)
    });
    expect_promoted(&execute(&world));
}

/// If the API server stalls right before the write, the stale probes are repeated, and a peer that became writable
/// meanwhile keeps the gate closed. spec: PF-PRO-02, PF-CLM-04
#[test]
fn stale_probes_are_repeated() {
    let world = world_in_phase(Phase::Promoting);
    world.at(after(TARGET, Kind::ResetReplicaAll), |state| {
        state.api.is_reachable = false
    });
    let fact = execute_concurrently(&world, async {
        world.time.sleep(Duration::from_secs(6)).await;
        let mut state = world.state();
        state.make_writable_manually(PEER);
        state.api.is_reachable = true;
    });
    assert_eq!(reason(&fact), (ForeignWritable, NothingWritten));
    assert_eq!(world.journal().count_applied(TARGET, Kind::OpenForWrites), 0);
}

/// The target is read again after such a stall too, and is not promoted with a transaction that it has logged meanwhile.
/// spec: PF-PRO-02
#[test]
fn a_stale_observation_of_the_target_is_repeated() {
    let world = world_in_phase(Phase::Promoting);
    world.at(after(TARGET, Kind::ResetReplicaAll), |state| {
        state.api.is_reachable = false
    });
    let fact = execute_concurrently(&world, async {
        world.time.sleep(Duration::from_secs(6)).await;
        let mut state = world.state();
        state.commit(TARGET);
        state.api.is_reachable = true;
    });
    assert_eq!(reason(&fact), (DivergentTarget, NothingWritten));
    assert_eq!(world.journal().count_applied(TARGET, Kind::OpenForWrites), 0);
}

/// Statements that keep failing or hanging on the target are retried for two minutes, and then the run rolls back with
/// nothing written. A failed `STOP` or `RESET` never counts as a possible write, even for a second process, and a
/// process that starts after the deadline only probes. spec: PF-PRO-07
#[test]
fn failing_statements_are_retried_for_two_minutes() {
    let (refused, hung) = (Fault::Refuse(1205), Fault::Killed { applied: false });
    let cases = [
        (Kind::StopReplica, &refused, false),
        (Kind::ResetReplicaAll, &refused, true),
        (Kind::OpenForWrites, &refused, false),
        (Kind::StopReplica, &hung, false),
        (Kind::StopReplica, &hung, true),
        (Kind::ResetReplicaAll, &hung, false),
    ];
    for (kind, fault, second) in cases {
        let case = format!("{kind:?}, {fault:?}, second process: {second}");
        let world = world_in_phase(Phase::Promoting);
        world.inject_faults(TARGET, Some(kind), 0, u32::MAX, fault.clone());
        let given = if second {
            redelivered_command(&world)
        } else {
            first_hand_command(&world)
        };
        let (fact, took) = timed(&world, || execute_command(&world, given).unwrap());
        assert_eq!(reason(&fact), (PromotionAborted, NothingWritten), "{case}");
        // A hanging attempt may start just before the deadline.
        let latest = if *fault == hung { 125.0 } else { 120.0 };
        assert_took(took, 118.0..=latest, &case);
        assert_rolls_back(&world, fact, PromotionAborted, !second);
    }

    let world = world_in_phase(Phase::Promoting);
    let given = redelivered_command(&world);
    world.run(world.time.sleep(Duration::from_secs(121))).unwrap();
    let fact = execute_command(&world, given).unwrap();
    assert_eq!(reason(&fact), (PromotionAborted, NothingWritten));
    assert!(world.journal().role_changes(TARGET).is_empty());
}
