//! Fencing: the order of statements, when the fence is not sent, and how long it is retried.

use std::time::Duration;

use bloodraven_ports::{BlockerKind, Database as _, RoleStatements, SemiSyncSource, ServerAddress};
use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Event, Fault, Kind, Work, World, WorldBuilder, WorldState, processes};
use bloodraven_types::Reason::{self, AuthorityChanged, FenceFailed, ForeignWritable, SourceLost};
use bloodraven_types::fact::Fenced;
use bloodraven_types::{Fact, Outcome, Phase, SiteName, Warning};

use crate::common::{
    InjectFault, Seconds, after, application, apply_fact, assert_rolls_back, assert_took, before, blocker, ending,
    execute, execute_command, execute_in, execute_with_hung_site, failure, first_hand_command, make_unresponsive,
    redelivered_command, replace_source, resume_server, run_to_completion, statements, timed, with_and_without_unfence,
    world_in_phase,
};
use crate::scenario::run_planned_failover;

fn world_fencing() -> World {
    world_in_phase(Phase::Fencing)
}

fn expect_fenced(fact: Fact) -> Fenced {
    match fact {
        Fact::Fenced(fenced) => fenced,
        other => panic!("{other:?}"),
    }
}

/// One session takes the role lock, probes, fences and reads back the GTID set; the peers are probed only after the
/// fence. spec: PF-FEN-02, PF-FEN-04
#[test]
fn statements_are_sent_in_order() {
    let world = world_fencing();
    let fenced = expect_fenced(execute(&world));
    assert_eq!(fenced.source_server_uuid, uuid_of(SOURCE));
    assert_eq!(fenced.gtid_set, format!("{}:1-100", uuid_of(SOURCE)));
    assert!(fenced.unreachable_peers.is_empty());
    assert_eq!(
        statements(&world, SOURCE),
        [
            Kind::AcquireRoleLock,
            Kind::Observe,
            Kind::SetSuperReadOnly,
            Kind::Observe,
            Kind::Examine,
            Kind::ReleaseRoleLock
        ]
    );
    let journal = world.journal();
    let place = |at: &'static str, wanted: Kind| {
        let is_match = |event: &Event| matches!(event, Event::Statement { site, kind, .. } if site.as_str() == at && *kind == wanted);
        journal.position(is_match).unwrap()
    };
    for peer in [TARGET, PEER, READER] {
        assert!(
            place(peer, Kind::Observe) > place(SOURCE, Kind::SetSuperReadOnly),
            "{peer}"
        );
        assert!(journal.role_changes(peer).is_empty());
    }
}

/// The fenced set is read after the fence, so it includes everything committed before the fence took effect, and may be
/// empty. spec: PF-FEN-04; report: B23
#[test]
fn the_set_is_read_after_the_fence() {
    let world = world_fencing();
    world.at(before(SOURCE, Kind::SetSuperReadOnly), |state| _ = state.commit(SOURCE));
    assert_eq!(
        expect_fenced(execute(&world)).gtid_set,
        format!("{}:1-101", uuid_of(SOURCE))
    );

    let world = world_fencing();
    world
        .state()
        .change(SOURCE, |server| server.gtid_set_override = Some(String::new()));
    let fact = execute(&world);
    assert_eq!(expect_fenced(fact.clone()).gtid_set, "");
    assert_eq!(apply_fact(&world, fact).run().unwrap().phase, Phase::Draining);
}

/// An XA transaction prepared after admission rolls the run back and is named, because no fence stops `XA COMMIT`; one
/// that commits within the grace period is included in the fenced set. spec: X-FEN-04; report: B18, B25
#[test]
fn a_prepared_transaction_rolls_the_run_back() {
    let prepare = |state: &mut WorldState| {
        let prepared = Some(vec!["order-9".to_owned()]);
        state.change(SOURCE, |server| server.examination.prepared = prepared);
    };
    let world = world_fencing();
    world.at(before(SOURCE, Kind::SetSuperReadOnly), prepare);
    let fact = execute(&world);
    assert_eq!(failure(&fact), (FenceFailed, true));
    let run = apply_fact(&world, fact).run().unwrap().clone();
    assert!(run.rollback.unwrap().detail.contains("order-9"));
    run_to_completion(&world);
    assert_eq!(ending(&world.group()), (Outcome::RolledBack, Some(FenceFailed)));
    assert!(world.state().server(SOURCE).unwrap().accepts_writes());
    assert!(world.journal().role_changes(TARGET).is_empty());

    let world = world_fencing();
    world.at(before(SOURCE, Kind::SetSuperReadOnly), prepare);
    world.at_occurrence(before(SOURCE, Kind::Examine), 5, |state| {
        state.change(SOURCE, |server| server.examination.prepared = Some(Vec::new()));
        state.commit(SOURCE);
    });
    assert_eq!(
        expect_fenced(execute(&world)).gtid_set,
        format!("{}:1-101", uuid_of(SOURCE))
    );
}

/// If the claim was recorded long after the probes passed, they are repeated before fencing, so a target lost meanwhile
/// causes no outage. spec: PF-ADM-11; report: B28
#[test]
fn a_stale_grant_is_rechecked() {
    for (seconds, is_sent) in [(2, true), (20, false)] {
        let world = world_fencing();
        world.run(world.time.sleep(Duration::from_secs(seconds))).unwrap();
        make_unresponsive(&world, TARGET);
        let fact = execute(&world);
        let fences = world.journal().count_applied(SOURCE, Kind::SetSuperReadOnly);
        assert_eq!(fences > 0, is_sent, "{seconds}s: {fact:?}");
        if !is_sent {
            assert_eq!(failure(&fact), (FenceFailed, false));
            world.state().change(TARGET, resume_server);
            apply_fact(&world, fact);
            run_to_completion(&world);
            assert_eq!(ending(&world.group()), (Outcome::RolledBack, Some(FenceFailed)));
            assert_eq!(world.journal().count_applied(SOURCE, Kind::SetSuperReadOnly), 0);
        }
    }
    let world = world_fencing();
    world.run(world.time.sleep(Duration::from_secs(20))).unwrap();
    expect_fenced(execute(&world));
}

/// Each fence failure is reported in its own time, says whether the fence was sent, and rolls the run back without
/// touching another site. A source that is already read-only or replaced, or a writable peer, fails immediately; an
/// unresponsive source after ten seconds; a failing statement or an unresponsive peer after thirty.
/// spec: PF-FEN-02, PF-FEN-03, PF-FEN-05, PF-LOS-01; report: B18
#[test]
fn each_fence_failure_rolls_the_run_back() {
    let cases: [(&str, InjectFault, Reason, Seconds); 8] = [
        ("read-only", fence_source, AuthorityChanged, 0.0..=1.0),
        ("replaced", replace_source, AuthorityChanged, 0.0..=1.0),
        (
            "silent",
            |world| make_unresponsive(world, SOURCE),
            SourceLost,
            10.0..=19.0,
        ),
        ("refusing", refuse_fences, FenceFailed, 28.0..=30.0),
        (
            "unresponsive peer",
            |world| make_unresponsive(world, PEER),
            FenceFailed,
            28.0..=34.0,
        ),
        (
            "open target",
            |world| make_writable(world, TARGET),
            ForeignWritable,
            0.0..=5.0,
        ),
        (
            "open peer",
            |world| make_writable(world, PEER),
            ForeignWritable,
            0.0..=5.0,
        ),
        (
            "open reader",
            |world| make_writable(world, READER),
            ForeignWritable,
            0.0..=5.0,
        ),
    ];
    for ((name, fault, reason, seconds), opens) in cases.into_iter().flat_map(with_and_without_unfence) {
        let world = world_fencing();
        fault(&world);
        let (fact, took) = timed(&world, || execute(&world));
        let sent = matches!(reason, FenceFailed | ForeignWritable);
        assert_eq!(failure(&fact), (reason, sent), "{name}");
        assert_took(took, seconds, name);
        assert_eq!(world.journal().role_changes(SOURCE).is_empty(), !sent, "{name}");
        for peer in [TARGET, PEER, READER] {
            assert!(world.journal().role_changes(peer).is_empty(), "{name}: {peer}");
        }
        assert_rolls_back(&world, fact, reason, opens);
    }
}

/// A source that restarted after the grant is read-only because servers boot that way, not because another controller
/// fenced it, so the run fences it as usual. spec: PF-FEN-02, X-NOW-01
#[test]
fn a_source_that_was_restarted_is_fenced_like_any_other() {
    let world = world_fencing();
    let now = world.time.now();
    world.state().change(SOURCE, |server| server.restart(now));
    assert!(
        world.state().server(SOURCE).unwrap().super_read_only,
        "it boots read-only"
    );
    let reported = expect_fenced(execute(&world));
    assert_eq!(reported.source_server_uuid, uuid_of(SOURCE));
}

/// With a write lease, a read-only source counts as fenced by its own guard (as after losing its sidecar) and the run
/// proceeds; without a lease, the same fence is someone else's. spec: PF-FEN-02, X-NOW-01
#[test]
fn a_source_that_its_guard_has_fenced_is_fenced_like_any_other() {
    for leased in [true, false] {
        let world = world_fencing();
        world.state().edit(|group| group.spec.write_lease.enabled = leased);
        fence_source(&world);
        let fact = execute(&world);
        assert_eq!(matches!(fact, Fact::Fenced(_)), leased, "{fact:?}");
    }
}

fn fence_source(world: &World) {
    world.state().change(SOURCE, Server::fence);
}

fn refuse_fences(world: &World) {
    world.inject_faults(SOURCE, Some(Kind::SetSuperReadOnly), 0, u32::MAX, Fault::Refuse(1205));
}

fn make_writable(world: &World, site: &str) {
    world.state().expected_writers = 2;
    world.state().change(site, Server::open);
}

/// The fence is resent after a lock timeout or if only `read_only` remains set, but not after a lost response or a
/// brief interruption. spec: PF-FEN-03, PF-LOS-01; report: B16, B21
#[test]
fn a_fence_is_sent_until_it_is_proven() {
    let fence = Some(Kind::SetSuperReadOnly);
    let cases = [
        ("two timeouts", fence, Fault::Refuse(1205), 2, 3),
        ("a lost response", fence, Fault::Killed { applied: true }, 1, 1),
        ("a brief interruption", None, Fault::Unreachable, 3, 1),
    ];
    for (name, kind, fault, faults, sent) in cases {
        let world = world_fencing();
        world.inject_faults(SOURCE, kind, 0, faults, fault);
        expect_fenced(execute(&world));
        let expected = vec![Kind::SetSuperReadOnly; sent];
        assert_eq!(world.journal().role_changes(SOURCE), expected, "{name}");
    }
    let world = world_fencing();
    world.at(after(SOURCE, Kind::SetSuperReadOnly), |state| {
        state.change(SOURCE, |server| server.super_read_only = false);
    });
    expect_fenced(execute(&world));
    assert_eq!(world.journal().count_applied(SOURCE, Kind::SetSuperReadOnly), 2);
}

/// A process that takes over after a crash recognizes and verifies the run's own fence without resending it.
/// spec: PF-FEN-05, PF-FEN-02; report: B26
#[test]
fn a_predecessors_fence_is_recognized() {
    let world = world_fencing();
    fence_source(&world);
    expect_fenced(execute_command(&world, redelivered_command(&world)).unwrap());
    assert!(world.journal().role_changes(SOURCE).is_empty());
}

/// A briefly unresponsive peer or an unresponsive reader produces a warning after the fence. A reader that hangs on
/// warm sessions adds two seconds to the outage, not a statement timeout plus a connection timeout.
/// spec: PF-FEN-02, PF-FEN-03; report: B34
#[test]
fn an_unresponsive_peer_during_the_fence_is_a_warning() {
    let world = world_fencing();
    make_unresponsive(&world, PEER);
    world.at_occurrence(after(TARGET, Kind::Observe), 2, |state| {
        state.change(PEER, resume_server)
    });
    let fact = execute(&world);
    assert_eq!(expect_fenced(fact.clone()).unreachable_peers, [SiteName::new(PEER)]);
    let run = apply_fact(&world, fact).run().unwrap().clone();
    assert_eq!(run.fence.unwrap().warnings, [Warning::UnreachablePeers]);

    let world = world_fencing();
    make_unresponsive(&world, READER);
    assert_eq!(
        expect_fenced(execute(&world)).unreachable_peers,
        [SiteName::new(READER)]
    );

    let world = world_fencing();
    let (fact, took) = timed(&world, || execute_with_hung_site(&world, READER));
    assert_eq!(expect_fenced(fact).unreachable_peers, [SiteName::new(READER)]);
    assert_took(took, 0.0..=2.5, "a hung reader");
}

/// An older session that still holds the role lock is killed and can no longer make the source writable.
/// spec: X-AUTH-01; report: B28
#[test]
fn an_earlier_role_lock_holder_is_killed() {
    let world = world_fencing();
    let scenario = async {
        let group = world.group();
        let address = ServerAddress::administrative(&group, group.site(&SiteName::new(SOURCE)).unwrap());
        let mut old = world.database().open(&address).await.unwrap();
        old.acquire_role_lock().await.unwrap();
        let ctx = world.step_context();
        let fact = processes::execute(&world, &ctx, first_hand_command(&world), &Default::default()).await;
        expect_fenced(fact.unwrap());
        old.make_writable().await.unwrap_err();
    };
    world.run(scenario).unwrap();
    assert!(world.state().server(SOURCE).unwrap().super_read_only);
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A fence uses warm sessions without opening connections, and replaces sessions that were closed instead of failing.
#[test]
fn warm_sessions_are_used_and_replaced() {
    for cut in [false, true] {
        let world = world_fencing();
        let ctx = world.step_context();
        world.run(ctx.sessions.warm(&world.group())).unwrap();
        for site in [SOURCE, PEER] {
            if cut {
                world.state().change(site, Server::disconnect);
            } else {
                // New connections are refused, but open sessions still work.
                world.inject_faults(site, Some(Kind::Open), 0, u32::MAX, Fault::Refuse(1040));
            }
        }
        let fenced = expect_fenced(execute_in(&world, &ctx));
        assert!(fenced.unreachable_peers.is_empty(), "{fenced:?}");
    }
}

/// A session that blocks the fence is killed after the grace period and recorded; if the account may not kill it, the
/// fence fails at its deadline and names the session. spec: X-FEN-01; report: B16
#[test]
fn a_blocker_is_killed_after_the_grace_period() {
    let world = world_fencing();
    add_blocker(&world, BlockerKind::Statement, true);
    world.inject_faults(SOURCE, Some(Kind::SetSuperReadOnly), 0, 30, Fault::Refuse(1205));
    let (fact, took) = timed(&world, || execute(&world));
    assert_took(took, 2.0..=5.0, "the grace");
    let reported = expect_fenced(fact.clone());
    assert_eq!(
        reported.ended_sessions[0].to_string(),
        "session 77 of batch: UPDATE orders"
    );
    let fence = apply_fact(&world, fact).run().unwrap().fence.clone().unwrap();
    assert_eq!(fence.ended_sessions, reported.ended_sessions);
    assert_eq!(fence.warnings, [Warning::FenceBlockersEnded]);

    let world = world_fencing();
    add_blocker(&world, BlockerKind::Statement, false);
    refuse_fences(&world);
    let (fact, took) = timed(&world, || execute(&world));
    assert_took(took, 0.0..=31.0, "the deadline");
    assert_eq!(failure(&fact).0, FenceFailed);
    let reported = format!("{fact:?}");
    assert!(
        reported.contains("not killable by the controllers' account: session 77 of batch"),
        "{reported}"
    );
    assert!(!world.state().server(SOURCE).unwrap().super_read_only);
}

/// A commit that waits for an acknowledgement is released by temporarily disabling semi-sync; its client is
/// disconnected first so that it is never told that the commit is durable. spec: X-FEN-01; report: B19
#[test]
fn an_unacknowledged_commit_is_released() {
    let world = world_fencing();
    add_blocker(&world, BlockerKind::SemiSyncAck, true);
    world.inject_faults(SOURCE, Some(Kind::SetSuperReadOnly), 0, 30, Fault::Refuse(1205));
    world
        .state()
        .change(SOURCE, |server| server.examination.semi_sync = Some(UNACKNOWLEDGED));
    let reported = expect_fenced(execute(&world));
    assert_eq!(reported.ended_sessions.len(), 1);
    let journal = world.journal();
    assert!(journal.count_applied(SOURCE, Kind::Kill) >= 1);
    assert!(journal.count_applied(SOURCE, Kind::FenceUnacknowledged) >= 1);
    let semi_sync = world.state().server(SOURCE).unwrap().examination.semi_sync.unwrap();
    assert!(semi_sync.enabled);
}

/// A fence that releases waiting commits locks clients out first. If the server refuses the rest and the fencer dies,
/// its successor lets the clients back in, so that the former primary can serve reads. spec: X-OFF-01
#[test]
fn a_successor_clears_offline_mode() {
    let world = WorldBuilder::new(91).build();
    world.at(before(SOURCE, Kind::SetSuperReadOnly), |state| {
        state.begin_work(SOURCE, Work::AdminWrites, Duration::from_secs(60));
        state.change(SOURCE, |server| {
            let kind = BlockerKind::SemiSyncAck;
            server
                .blockers
                .push(bloodraven_ports::BlockingSession { kind, ..blocker() });
        });
    });
    world.inject_fault(SOURCE, Kind::FenceUnacknowledged, Fault::Refuse(1205));
    world.at(after(SOURCE, Kind::FenceUnacknowledged), |state| {
        assert!(state.server(SOURCE).unwrap().offline_mode);
        state.change(SOURCE, |server| server.blockers.clear());
        state.crash_process(processes::FENCER, 0);
    });
    let group = run_planned_failover(&world);
    let reported = world.journal().text();
    assert_eq!(ending(&group), (Outcome::Succeeded, None), "{reported}");
    assert_eq!(
        world.journal().count_applied(SOURCE, Kind::DisableOfflineMode),
        1,
        "{reported}"
    );
    assert!(!world.state().server(SOURCE).unwrap().offline_mode, "{reported}");
    assert_eq!(world.violations(), Vec::<String>::new(), "{reported}");
}

/// A semi-sync source whose commits wait for an acknowledgement that no site sends.
pub(crate) const UNACKNOWLEDGED: SemiSyncSource = SemiSyncSource {
    enabled: true,
    active: true,
    lossless: false,
    wait_for: 1,
    clients: 0,
    waiting: 0,
};

/// Adds a session that blocks the fence on the source.
fn add_blocker(world: &World, kind: BlockerKind, killable: bool) {
    world.state().change(SOURCE, |server| {
        let blocker = blocker();
        server.applications = vec![application(blocker.id, killable)];
        server.blockers = vec![bloodraven_ports::BlockingSession { kind, ..blocker }];
    });
}
