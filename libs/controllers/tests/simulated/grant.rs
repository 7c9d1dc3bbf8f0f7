//! The probes for the claim: what they wait for, how often they report it, and what ends the wait.

use std::time::Duration;

use bloodraven_controllers::CancelFlag;
use bloodraven_controllers::common::commands::CommandHandler as _;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::topology_manager::TopologyManager;
use bloodraven_controllers::topology_manager::dry_run::dry_run;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_ports::{BlockerKind, BlockingSession, EventStatus, ScheduledEvent};
use bloodraven_sim::server::{Replica, Server};
use bloodraven_sim::setting::{PEER, READER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::{Event, Fault, Kind, World, WorldBuilder, processes};
use bloodraven_types::WaitReason::{
    self, AuthorityUnsettled, FenceWouldBlock, ManagerRetiring, PeerUnreadable, PredecessorBusy, PreflightFailed,
    TargetLagging, TargetNotReady,
};
use bloodraven_types::annotation::DryRunRequest;
use bloodraven_types::fact::{Granted, Waiting};
use bloodraven_types::group::SidecarSpec;
use bloodraven_types::preflight::Rights;
use bloodraven_types::{Command, EventReason, Fact, Outcome, Phase, SiteName, SiteRole, Warning};

use crate::common::{
    Change, apply_fact, assert_took, blocker, ending, execute, execute_command, execute_concurrently,
    first_hand_command, hang_server, make_unresponsive, resume_server, run_to_completion, timed, world_in_phase,
};
use crate::fence::UNACKNOWLEDGED;
use crate::story::{run_scenario, run_scenario_with_repairs, wait_for_end, wait_until_cleaned_up};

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
fn assert_waits(world: &World, site: &'static str, hinder: Change, heal: Change, reason: WaitReason, detail: &str) {
    world.state().change(site, hinder);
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
fn the_run_reports_what_the_source_lacks() {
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
    for words in ["event scheduler is off", "XA_RECOVER_ADMIN"] {
        let said = |event: &Event| matches!(event, Event::Emitted(EventReason::PlannedFailoverClaimGranted, told) if told.contains(words));
        assert!(
            world.journal().position(said).is_some(),
            "{words}\n{}",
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
    for (site, hinder, heal, reason, detail) in cases {
        let world = world_admitting();
        world.state().expected_writers = 2;
        world.state().commit(SOURCE);
        assert_waits(&world, site, hinder, heal, reason, detail);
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
fn what_does_not_matter_is_no_wait() {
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

/// The probes stop without a grant at the request's deadline, or when the topology manager shuts down, which it
/// reports. spec: PF-ADM-04, PF-ADM-12
#[test]
fn the_probes_end_with_the_request_or_the_manager() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (outcome, took) = timed(&world, || execute_command(&world, first_hand_command(&world)));
    assert!(matches!(outcome, Err(Refused::Cancelled)), "{outcome:?}");
    assert_took(took, 119.0..=130.0, "the request's time");

    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let probes = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let ends = async {
        world.time.sleep(Duration::from_secs(5)).await;
        cancel.set_for_shutdown();
    };
    let (outcome, ()) = world.run(async { futures::join!(probes, ends) }).unwrap();
    assert!(matches!(outcome, Err(Refused::Cancelled)), "{outcome:?}");
    assert_eq!(reasons(&world), [PeerUnreadable, ManagerRetiring]);
}

/// A superseded probe reports no wait, because on slow servers two probes with different findings would keep
/// overwriting each other's record. spec: PF-ADM-12
#[test]
fn a_superseded_probe_reports_nothing() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let probes = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let moves_on = async {
        world.time.sleep(Duration::from_millis(500)).await;
        cancel.set();
    };
    let (outcome, ()) = world.run(async { futures::join!(probes, moves_on) }).unwrap();
    assert!(matches!(outcome, Err(Refused::Cancelled)), "{outcome:?}");
    assert!(reported_waits(&world).is_empty());
}

/// The next command waits for the probe in progress before it grants, so that slow servers handle only one probe at a
/// time. spec: PF-ADM-12
#[test]
fn probes_run_sequentially() {
    let world = world_admitting();
    world.inject_faults(
        PEER,
        Some(Kind::Observe),
        0,
        1,
        Fault::Slow(Duration::from_millis(1500)),
    );
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let first = processes::execute(&world, &ctx, first_hand_command(&world), &cancel);
    let next = CancelFlag::default();
    let second = async {
        world.time.sleep(Duration::from_millis(100)).await;
        cancel.set();
        let began = world.time.now();
        let fact = processes::execute(&world, &ctx, first_hand_command(&world), &next).await;
        (fact, world.time.now() - began)
    };
    let (before, (after, took)) = world.run(async { futures::join!(first, second) }).unwrap();
    expect_granted(before.unwrap());
    expect_granted(after.unwrap());
    assert!(took > Duration::from_millis(1300), "{took:?}");
}

/// Slow server responses do not count as replication lag. spec: X-LAG-01
#[test]
fn slow_answers_are_no_lag() {
    let world = world_admitting();
    for site in [SOURCE, TARGET] {
        world.inject_faults(
            site,
            Some(Kind::Executed),
            0,
            u32::MAX,
            Fault::Slow(Duration::from_millis(600)),
        );
    }
    expect_granted(execute(&world));
    assert!(reported_waits(&world).is_empty(), "{:?}", reported_waits(&world));
}

/// With servers that take 0.7 seconds per response, the claim is still granted, with few record writes. spec: PF-ADM-12
#[test]
fn slow_servers_are_no_reason_to_wait() {
    let world = WorldBuilder::new(1).with_reader().build();
    let group = run_scenario(&world, async {
        world.time.sleep(Duration::from_secs(5)).await;
        for site in [SOURCE, TARGET, PEER, READER] {
            world.inject_faults(site, None, 0, u32::MAX, Fault::Slow(Duration::from_millis(700)));
        }
        world.state().annotate(Some(TARGET));
        let phases = async {
            while world.group().run().is_none_or(|run| run.phase == Phase::Admitting) {
                world.time.sleep(Duration::from_millis(100)).await;
            }
            world.group()
        };
        phases.await
    });
    let run = group.run().unwrap();
    assert_eq!(run.phase, Phase::Fencing, "{run:?}");
    assert!(run.revision.get() < 10, "{run:?}");
}

/// Replica convergence pauses for a requested claim only, so every replica follows the new primary soon after the run.
/// spec: PF-TOP-04
#[test]
fn replicas_are_repointed_after_a_run() {
    for seed in 0..6 {
        let world = WorldBuilder::new(seed).with_reader().build();
        let took = run_scenario_with_repairs(&world, async {
            world.time.sleep(Duration::from_secs(5)).await;
            world.inject_faults(READER, None, 0, u32::MAX, Fault::Slow(Duration::from_millis(300)));
            world.state().annotate(Some(TARGET));
            wait_for_end(&world, 120).await;
            let ended = world.time.now();
            let follows = || {
                let mut state = world.state();
                let channels = &state.server(READER).unwrap().channels;
                channels.iter().any(|channel| channel.source == address(TARGET))
            };
            while !follows() {
                world.time.sleep(Duration::from_millis(50)).await;
            }
            world.time.now() - ended
        });
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
    }
}

/// The probes use the current spec, so an administrator can unblock a request by changing the blocking site's role.
/// spec: PF-ADM-12
#[test]
fn the_probes_go_by_the_present_sites() {
    let world = world_admitting();
    make_unresponsive(&world, PEER);
    let demoted = async {
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().edit(|group| {
            let peer = group.spec.sites.iter_mut().find(|site| site.name.as_str() == PEER);
            peer.unwrap().role = SiteRole::ReadOnly;
        });
    };
    let (fact, took) = timed(&world, || execute_concurrently(&world, demoted));
    assert_eq!(expect_granted(fact).unreachable_readers, [SiteName::new(PEER)]);
    assert_took(took, 5.0..=12.0, "until it is a reader");
}

/// The grant waits for a step that a replaced topology manager still has in flight, and reports the wait.
/// spec: PF-ADM-12
#[test]
fn a_replaced_managers_step_is_waited_for() {
    let world = world_admitting();
    let steps = Steps::default();
    let key = world.key();
    let step = steps.start_generation(&key).begin(&SOURCE.into());
    steps.start_generation(&key);
    let manager = TopologyManager::new(
        world.step_context(),
        world.bus(),
        world.sidecars(),
        steps,
        LatestProbes::default(),
    );
    let done = async {
        world.time.sleep(Duration::from_secs(3)).await;
        drop(step);
    };
    let probes = manager.execute(first_hand_command(&world), CancelFlag::default());
    let (outcome, took) = timed(&world, || world.run(async { futures::join!(probes, done).0 }).unwrap());
    expect_granted(outcome.unwrap());
    assert_took(took, 3.0..=9.0, "until it is done");
    assert_eq!(reasons(&world), [PredecessorBusy]);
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
fn a_target_beyond_the_limit_is_waited_for() {
    let world = world_admitting();
    let lag = |seconds| move |server: &mut Server| server.channels[0].lag = Duration::from_secs(seconds);
    world.state().change(TARGET, lag(20));
    let written = async {
        for second in 0_u64.. {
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
fn a_busy_source_gets_its_turn() {
    let world = world_admitting();
    let busy = async {
        // Three sessions run long statements back to back, so every probe finds at least one.
        for second in 0_u64.. {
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
fn clocks_that_differ_are_named() {
    for (step, told_as) in [(30_000, "fencer is 30s ahead of"), (-30_000, "fencer is 30s behind")] {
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
        assert!(waits[0].detail.contains(told_as), "{waits:?}");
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
    for words in ["app.nightly", "10 transactions"] {
        let told = granted.remarks.iter().any(|remark| remark.contains(words));
        assert!(told, "{words}: {granted:?}");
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
        let (sidecars, rights) = (world.sidecars(), Rights::new());
        let answer = world
            .run(dry_run(&ctx, &world.bus(), &sidecars, &group, &asked, &rights))
            .unwrap();
        let mut findings = answer.findings.iter();
        let named = findings.any(|finding| finding.detail.starts_with("TargetNotReady"));
        assert_eq!((answer.would_start(), named), (!waits, waits), "{answer:?}");
    }
}
