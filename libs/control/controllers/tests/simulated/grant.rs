//! The grant of the claim: the conditions that delay it, and how each is reported.

mod probes;

use std::time::Duration;

use bloodraven_controllers::topology_manager::commands::dry_run::dry_run;
use bloodraven_ports::{BlockerKind, BlockingSession, EventStatus, ScheduledEvent};
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::{Replica, Server};
use bloodraven_sim::{Event, Fault, Kind, World, WorldBuilder, processes};
use bloodraven_types::WaitReason::{
    self, AuthorityUnsettled, FenceWouldBlock, PeerUnreadable, PreflightFailed, TargetLagging, TargetNotReady,
};
use bloodraven_types::annotation::DryRunRequest;
use bloodraven_types::fact::{Granted, Waiting};
use bloodraven_types::group::SidecarSpec;
use bloodraven_types::preflight::Rights;
use bloodraven_types::{Command, EventReason, Fact, Outcome, Phase, SiteName, Warning};

use crate::common::{
    Change, apply_fact, assert_took, blocker, ending, execute, execute_command, execute_concurrently,
    first_hand_command, hang_server, make_unresponsive, resume_server, run_to_completion, timed, world_in_phase,
};
use crate::fence::UNACKNOWLEDGED;
use crate::scenario::{run_scenario, wait_until_cleaned_up};

fn world_admitting() -> World {
    world_in_phase(Phase::Admitting)
}

fn expect_granted(fact: Fact) -> Granted {
    match fact {
        Fact::Granted(granted) => granted,
        other => panic!("{other:?}"),
    }
}

/// The waits that the probes have reported.
fn reported_waits(world: &World) -> Vec<Waiting> {
    let journal = world.journal();
    let waits = journal.facts().into_iter().filter_map(|fact| match fact {
        Fact::Waiting(waiting) => Some(waiting.clone()),
        _ => None,
    });
    waits.collect()
}

fn reasons(world: &World) -> Vec<WaitReason> {
    reported_waits(world)
        .into_iter()
        .map(|waiting| waiting.reason)
        .collect()
}

/// Probes while an obstacle lasts for five seconds, and asserts that the wait is reported once and the grant follows.
#[track_caller]
fn assert_waits(world: &World, site: &'static str, obstruct: Change, heal: Change, reason: WaitReason, detail: &str) {
    world.state().change(site, obstruct);
    expect_granted(execute_concurrently(world, async {
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().change(site, heal);
    }));
    let waits = reported_waits(world);
    assert_eq!(reasons(world), [reason], "{site}: {waits:?}");
    assert!(waits[0].detail.contains(detail), "{site}: {waits:?}");
}

/// In a healthy group, the first probe grants the claim, names the servers and changes nothing. spec: PF-ADM-11
#[test]
fn the_claim_is_granted() {
    let world = world_admitting();
    let granted = expect_granted(execute(&world));
    assert_eq!(granted.source, SiteName::new(SOURCE));
    let servers = (granted.source_server_uuid, granted.target_server_uuid);
    assert_eq!(servers, (uuid_of(SOURCE), uuid_of(TARGET)));
    assert!(reported_waits(&world).is_empty());
    for site in [SOURCE, TARGET, PEER, READER] {
        assert!(world.journal().role_changes(site).is_empty());
    }
}

/// A source whose guard is not running, or whose prepared transactions cannot be read, does not block the run but is
/// reported in the grant's Event. spec: X-LEASE-03, X-FEN-04, X-PRE-01
#[test]
fn missing_safeguards_on_the_source_are_reported() {
    let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
    let group = run_scenario(&world, async {
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().change(SOURCE, |server| {
            server.event_scheduler = false;
            server.examination.prepared = None;
        });
        world.state().annotate(Some(TARGET));
        wait_until_cleaned_up(&world, Duration::from_secs(300)).await
    });
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
    for expected_text in ["event scheduler is off", "XA_RECOVER_ADMIN"] {
        let is_reported = |event: &Event| matches!(event, Event::Emitted(EventReason::PlannedFailoverClaimGranted, message) if message.contains(expected_text));
        assert!(
            world.journal().position(is_reported).is_some(),
            "{expected_text}\n{}",
            world.journal().text()
        );
    }
}

/// Each obstacle causes a wait with its own reason, reported once, and the grant follows as soon as it is gone. A fence
/// blocker is named with its session and user, and a replica that is broken, follows another server, lags too far or
/// lacks a privilege is never a target.
/// spec: PF-ADM-11, PF-ADM-12, PF-ADM-14, X-PRE-01, X-LAG-01; report: B14, B16, B19, B24, B25, B27, B28, B33, B71
#[test]
fn each_wait_is_reported_once() {
    let cases: [(&'static str, Change, Change, WaitReason, &str); 18] = [
        (SOURCE, Server::fence, Server::open, AuthorityUnsettled, ""),
        (SOURCE, hang_server, resume_server, PeerUnreadable, ""),
        (
            SOURCE,
            add_blocker,
            repair_server,
            FenceWouldBlock,
            "77 of batch: UPDATE orders",
        ),
        (
            SOURCE,
            prepare_xa,
            repair_server,
            FenceWouldBlock,
            "XA transactions: order-9",
        ),
        (
            SOURCE,
            set_unacknowledged_semi_sync,
            repair_server,
            FenceWouldBlock,
            "SemiSyncAckMissing",
        ),
        (PEER, hang_server, resume_server, PeerUnreadable, ""),
        (PEER, Server::open, Server::fence, AuthorityUnsettled, ""),
        (READER, Server::open, Server::fence, AuthorityUnsettled, ""),
        (TARGET, hang_server, resume_server, TargetNotReady, ""),
        (TARGET, stop_io, replicate_from_source, TargetNotReady, ""),
        (TARGET, break_applier, replicate_from_source, TargetNotReady, ""),
        (TARGET, add_second_channel, replicate_from_source, TargetNotReady, ""),
        (
            TARGET,
            |server| server.channels.clear(),
            replicate_from_source,
            TargetNotReady,
            "",
        ),
        (
            TARGET,
            replicate_from_peer,
            replicate_from_source,
            TargetNotReady,
            "not the source",
        ),
        (TARGET, add_lag, replicate_from_source, TargetLagging, "10s"),
        (
            TARGET,
            hold_backup_lock,
            repair_server,
            FenceWouldBlock,
            "BackupLockHeld on \"pdx\"",
        ),
        (
            TARGET,
            disable_log_replica_updates,
            repair_server,
            PreflightFailed,
            "BinaryLogUnusable",
        ),
        (
            TARGET,
            revoke_privileges,
            repair_server,
            PreflightFailed,
            "SYSTEM_VARIABLES_ADMIN",
        ),
    ];
    for (site, obstruct, heal, reason, detail) in cases {
        let world = world_admitting();
        world.state().expected_writers = 2;
        world.state().commit(SOURCE);
        assert_waits(&world, site, obstruct, heal, reason, detail);
    }
    let world = world_admitting();
    world.inject_faults(TARGET, Some(Kind::ReplicationLogin), 0, 8, Fault::Refuse(1045));
    let detail = "ReplicationLoginFails on \"pdx\"";
    assert_waits(&world, TARGET, |_| {}, |_| {}, PreflightFailed, detail);
}

fn repair_server(server: &mut Server) {
    let fresh = Server::new(server.site.clone(), server.address.clone(), server.uuid);
    server.examination = fresh.examination;
    server.blockers.clear();
}

fn add_blocker(server: &mut Server) {
    server.blockers = vec![blocker()];
}

fn hold_backup_lock(server: &mut Server) {
    let kind = BlockerKind::BackupLock;
    server.blockers = vec![BlockingSession { kind, ..blocker() }];
}

fn prepare_xa(server: &mut Server) {
    server.examination.prepared = Some(vec!["order-9".to_owned()]);
}

fn set_unacknowledged_semi_sync(server: &mut Server) {
    server.examination.semi_sync = Some(UNACKNOWLEDGED);
}

fn disable_log_replica_updates(server: &mut Server) {
    server.examination.log_replica_updates = false;
}

fn revoke_privileges(server: &mut Server) {
    server.examination.grants = vec!["GRANT PROCESS ON *.* TO `bloodraven`@`%`".to_owned()];
}

fn stop_io(server: &mut Server) {
    server.channels[0].io_started = false;
}

fn break_applier(server: &mut Server) {
    server.channels[0].sql_error = Some("1062: duplicate entry".to_owned());
}

fn add_second_channel(server: &mut Server) {
    let mut second = server.channels[0].clone();
    second.name = "other".to_owned();
    server.channels.push(second);
}

fn add_lag(server: &mut Server) {
    server.channels[0].lag = Duration::from_secs(3600);
}

fn replicate_from_peer(server: &mut Server) {
    server.channels[0].source = address(PEER);
}

fn replicate_from_source(server: &mut Server) {
    server.channels = vec![Replica::running(address(SOURCE), Duration::ZERO)];
}

/// An unresponsive reader, a short-lived blocker, or a blocker that the request leaves to the fence does not delay the
/// claim; the reader becomes a warning and the last is reported with the grant.
/// spec: PF-ADM-13, X-PRE-01, X-BUSY-01; report: B24
#[test]
fn harmless_conditions_do_not_delay_the_grant() {
    let world = world_admitting();
    make_unresponsive(&world, READER);
    let granted_anyway = expect_granted(execute(&world));
    assert_eq!(granted_anyway.unreachable_readers, [SiteName::new(READER)]);
    apply_fact(&world, Fact::Granted(granted_anyway));
    assert_eq!(run_to_completion(&world).warnings, [Warning::UnreachablePeers]);

    let world = world_admitting();
    let blockers = vec![BlockingSession {
        seconds: 0,
        ..blocker()
    }];
    world.state().change(SOURCE, |server| server.blockers = blockers);
    expect_granted(execute(&world));

    let world = world_admitting();
    world.state().change(SOURCE, add_blocker);
    let mut given = first_hand_command(&world);
    if let Command::ProbeGrant(command) = &mut given.command {
        command.end_blockers = true;
    }
    let granted = expect_granted(execute_command(&world, given).unwrap());
    assert!(granted.remarks[0].contains("session 77 of batch"), "{granted:?}");
}

/// A process that takes over does not report a wait that is already recorded. spec: PF-ADM-12
#[test]
fn a_recorded_wait_is_not_reported_again() {
    let world = world_admitting();
    assert_waits(&world, SOURCE, add_blocker, repair_server, FenceWouldBlock, "");
    let waiting = reported_waits(&world).remove(0);
    let world = world_admitting();
    apply_fact(&world, Fact::Waiting(waiting));
    world.state().change(SOURCE, add_blocker);
    expect_granted(execute_concurrently(&world, async {
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().change(SOURCE, repair_server);
    }));
    assert!(reported_waits(&world).is_empty());
}

/// The grant waits for a statement that blocks the fence, and then for its 20-second replay on the target, so that the
/// replay happens before the fence. spec: X-DDL-01
#[test]
fn a_long_transaction_is_applied_before_the_fence() {
    let world = world_admitting();
    let kind = BlockerKind::TableLock;
    let blockers = vec![BlockingSession { kind, ..blocker() }];
    world.state().change(SOURCE, |server| server.blockers = blockers);
    let committed = async {
        world.time.sleep(Duration::from_secs(5)).await;
        let mut state = world.state();
        state.change(TARGET, |server| server.channels[0].lag = Duration::from_secs(20));
        state.change(SOURCE, |server| server.blockers.clear());
        state.commit(SOURCE);
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, committed));
    expect_granted(fact);
    assert_took(took, 25.0..=27.0, "the statement and its replay");
    assert_eq!(reasons(&world), [FenceWouldBlock, TargetLagging]);
}

/// The grant waits for a target that steadily lags by more than `maxLagAtFence`, because the write outage would last as
/// long as the lag. spec: X-LAG-01
#[test]
fn a_target_over_the_lag_limit_is_waited_for() {
    let world = world_admitting();
    let lag = |seconds| move |server: &mut Server| server.channels[0].lag = Duration::from_secs(seconds);
    world.state().change(TARGET, lag(20));
    let written = async {
        for second in 0..u64::MAX {
            world.state().commit(SOURCE);
            if second == 60 {
                world.state().change(TARGET, lag(5));
            }
            world.time.sleep(Duration::from_secs(1)).await;
        }
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, written));
    expect_granted(fact);
    assert_took(took, 60.0..=90.0, "until it is near enough");
    assert_eq!(reasons(&world), [TargetLagging]);
}

/// Each blocking session is waited for only once, so a source that always has some long statement running still gets
/// its grant. spec: X-BUSY-01
#[test]
fn a_busy_source_does_not_starve_the_request() {
    let world = world_admitting();
    let busy = async {
        // Three sessions run long statements back to back, so every probe finds at least one.
        for second in 0..u64::MAX {
            let blockers = (0..3).filter_map(|session| {
                let seconds = (second + session) % 3;
                (seconds > 0).then(|| BlockingSession {
                    id: 70 + session,
                    seconds: seconds + 1,
                    ..blocker()
                })
            });
            let blockers = blockers.collect();
            world.state().change(SOURCE, |server| server.blockers = blockers);
            world.time.sleep(Duration::from_secs(1)).await;
        }
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, busy));
    expect_granted(fact);
    assert_took(took, 1.0..=15.0, "not as long as the load lasts");
    assert_eq!(reported_waits(&world).len(), 1, "{:?}", reported_waits(&world));
}

/// A request waits while a controller's clock is skewed, which would make it misjudge deadlines, and the controller and
/// its offset are named.
#[test]
fn clock_skew_is_reported() {
    for (step, expected_text) in [(30_000, "fencer is 30s ahead of"), (-30_000, "fencer is 30s behind")] {
        let world = WorldBuilder::new(18).with_reader().build();
        // A simulated clock cannot be set back before the world's start.
        world.run(world.time.sleep(Duration::from_secs(60))).unwrap();
        world.advance_to_phase(Phase::Admitting);
        world.state().step_clock(processes::FENCER, step);
        expect_granted(execute_concurrently(&world, async {
            world.time.sleep(Duration::from_secs(5)).await;
            world.state().step_clock(processes::FENCER, -step);
        }));
        let waits = reported_waits(&world);
        assert_eq!(waits.len(), 1, "{waits:?}");
        assert!(waits[0].detail.contains(expected_text), "{waits:?}");
    }
}

/// A replica that would need a reclone and scheduled events that would stay disabled do not block the run, but are
/// reported with the grant and recorded as warnings. spec: X-PRE-01; report: B74, B75
#[test]
fn warnings_are_reported_with_the_grant() {
    let world = world_admitting();
    world.state().change(TARGET, |server| {
        server.examination.gtid_purged = format!("{}:1-100", uuid_of(SOURCE));
        server.examination.grants =
            vec!["GRANT SUPER, RELOAD, PROCESS, REPLICATION CLIENT, EVENT ON *.* TO `b`@`%`".to_owned()];
        server.examination.events = vec![ScheduledEvent {
            schema: "app".to_owned(),
            name: "nightly".to_owned(),
            definer: "root@localhost".to_owned(),
            status: EventStatus::DisabledOnReplica,
        }];
    });
    let behind = Some(format!("{}:1-90", uuid_of(SOURCE)));
    world.state().change(PEER, |server| server.gtid_set_override = behind);
    let granted = expect_granted(execute(&world));
    let expected = [Warning::EventsDisabled, Warning::FollowersNeedReclone];
    assert_eq!(granted.warnings, expected);
    for expected_text in ["app.nightly", "10 transactions"] {
        let message = granted.remarks.iter().any(|remark| remark.contains(expected_text));
        assert!(message, "{expected_text}: {granted:?}");
    }
    let group = apply_fact(&world, Fact::Granted(granted));
    assert_eq!(group.run().unwrap().fence.clone().unwrap().warnings, expected);
}

/// A dry run reports a target whose sidecar does not respond and so could not hold the write lease; without a lease, it
/// finds no obstacle. spec: X-DRY-01, X-LEASE-03
#[test]
fn a_dry_run_finds_what_a_request_would_wait_for() {
    let asked = DryRunRequest::parse("pdx:id=1").unwrap();
    let without_lease = WorldBuilder::new(31);
    let with_lease = WorldBuilder::new(31).with_lease(SidecarSpec::default());
    for (setting, waits) in [(without_lease, false), (with_lease, true)] {
        let world = setting.build();
        let (ctx, group) = (world.step_context(), world.group());
        let (sidecars, permissions) = (world.sidecars(), Rights::new());
        let answer = world
            .run(dry_run(
                &ctx,
                &world.bus(),
                &sidecars,
                &group,
                &asked,
                std::future::ready(permissions),
            ))
            .unwrap();
        let mut findings = answer.findings.iter();
        let named = findings.any(|finding| finding.detail.starts_with("TargetNotReady"));
        assert_eq!((answer.would_start(), named), (!waits, waits), "{answer:?}");
    }
}
