//! Enforcing `spec.durability: SemiSync`, and the order of steps when a former primary becomes a replica.

use std::assert_matches;

use bloodraven_controllers::replica::{PassError, converge, reconcile_semi_sync};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Fault, FaultPoint, Kind, World, WorldBuilder};
use bloodraven_types::backup::RESTORE_CLAIM_HOLDER;
use bloodraven_types::enums::Durability;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{Epoch, Phase, ProblemCode, SiteName};

fn run_pass(world: &World, site: &str) -> Result<Option<String>, PassError> {
    let (group, ctx) = (world.group(), world.step_context());
    let of = |name: &str| group.site(&SiteName::new(name)).unwrap();
    world
        .run(reconcile_semi_sync(&ctx, &group, of(SOURCE), of(site)))
        .unwrap()
}

/// A world with both semi-sync plugins loaded but not enabled.
fn world_with_plugins(wait_count: u32) -> World {
    let world = WorldBuilder::new(5).with_semi_sync(wait_count).build();
    for site in [SOURCE, TARGET, PEER] {
        world.state().change(site, |server| {
            server.semi_sync_replica = Some(false);
            let semi_sync = server.examination.semi_sync.as_mut().unwrap();
            (semi_sync.enabled, semi_sync.lossless) = (false, false);
            server
                .channels
                .iter_mut()
                .for_each(|channel| channel.acknowledges = false);
        });
    }
    world.state().edit(|group| group.status.semi_sync = None);
    world
}

fn is_source_waiting_for_acks(world: &World) -> bool {
    let state = world.state();
    let source = state.servers[&SiteName::new(SOURCE)].examination.semi_sync.unwrap();
    source.enabled && source.lossless
}

/// Commits start waiting only once enough sites acknowledge; each acker is recorded before it is enabled, and the
/// primary after. spec: SB-05
#[test]
fn writes_wait_once_enough_sites_acknowledge() {
    let world = world_with_plugins(2);
    for site in [TARGET, PEER] {
        let problem = run_pass(&world, SOURCE).unwrap().unwrap();
        assert!(problem.contains("the floor of spec.semiSync is 2"), "{problem}");
        assert_eq!(
            is_source_waiting_for_acks(&world),
            site == PEER,
            "commits wait for as many sites as there are"
        );
        world.at(
            FaultPoint::Before(SiteName::new(site), Kind::SetSemiSyncReplica),
            move |state| {
                let status = state.api.group().status.semi_sync.clone().unwrap();
                assert!(status.ackers.contains(&SiteName::new(site)), "{status:?}");
            },
        );
        assert_eq!(run_pass(&world, site).unwrap(), None);
        world
            .run(world.time.sleep(std::time::Duration::from_millis(50)))
            .unwrap();
    }
    assert_eq!(run_pass(&world, SOURCE).unwrap(), None);
    assert!(is_source_waiting_for_acks(&world));
    let in_force = world.group().status.semi_sync.unwrap().in_force.unwrap();
    assert_eq!((in_force.server_uuid, in_force.wait_count), (uuid_of(SOURCE), 2));
}

/// A client that the status does not explain makes the primary alone only if it outlasts the previous session of a replica that
/// has reconnected.
#[test]
fn only_a_lasting_unknown_client_makes_the_primary_alone() {
    for is_lasting in [false, true] {
        let world = WorldBuilder::new(6).with_semi_sync(1).without_floor().build();
        world.state().edit(|group| {
            group.spec.sites.retain(|site| site.name.as_str() != PEER);
            group.status.sites.retain(|site| site.name != PEER);
            let record = group.status.semi_sync.as_mut().unwrap();
            record.ackers.retain(|site| site.as_str() != PEER);
        });
        let (group, ctx) = (world.group(), world.step_context());
        let primary = group.site(&SiteName::new(SOURCE)).unwrap();
        let leave = async {
            world.time.sleep(std::time::Duration::from_secs(1)).await;
            if !is_lasting {
                world.state().change(PEER, |server| server.channels.clear());
            }
        };
        let pass = reconcile_semi_sync(&ctx, &group, primary, primary);
        let (problem, ()) = world.run(futures::future::join(pass, leave)).unwrap();
        let is_alone = world.group().status.semi_sync.unwrap().in_force.is_none();
        assert_eq!(is_alone, is_lasting, "{problem:?}");
    }
}

/// A replica that still points to a replaced primary does not begin to acknowledge, since that server could then confirm commits.
#[test]
fn a_replica_of_another_source_does_not_acknowledge() {
    let world = world_with_plugins(1);
    world.state().change(PEER, |server| {
        server.channels[0].source = address(TARGET);
        server.channels[0].source_uuid = Some(uuid_of(TARGET));
    });
    let problem = run_pass(&world, PEER).unwrap().unwrap();
    assert!(problem.contains("not connected to the primary"), "{problem}");
    assert_eq!(world.journal().count_applied(PEER, Kind::SetSemiSyncReplica), 0);
}

/// When the spec no longer asks for semi-sync, the record is cleared before the servers are changed, so that no
/// emergency failover relies on it.
#[test]
fn semi_sync_is_disabled_when_the_spec_changes() {
    let world = WorldBuilder::new(6).with_semi_sync(1).build();
    world
        .state()
        .edit(|group| group.spec.durability = Some(Durability::Async));
    world.at(
        FaultPoint::Before(SiteName::new(SOURCE), Kind::SetSemiSyncSource),
        |state| {
            assert_eq!(state.api.group().status.semi_sync.as_ref().unwrap().in_force, None);
        },
    );
    for _ in 0..2 {
        for site in [SOURCE, TARGET, PEER] {
            assert_eq!(run_pass(&world, site).unwrap(), None);
        }
    }
    assert!(!is_source_waiting_for_acks(&world));
    assert_eq!(
        world.state().servers[&SiteName::new(TARGET)].semi_sync_replica,
        Some(false)
    );
    assert_eq!(world.group().status.semi_sync, None);
}

/// A missing plugin is reported with the fix, and nothing is changed while another actor holds the claim.
#[test]
fn a_setting_that_cannot_be_applied_is_reported() {
    let world = world_with_plugins(1);
    world.state().change(TARGET, |server| server.semi_sync_replica = None);
    let problem = run_pass(&world, TARGET).unwrap().unwrap();
    assert!(problem.contains("plugin_load_add=semisync_replica.so"), "{problem}");

    world.state().edit(|group| {
        group.status.claim = Some(ClaimStatus {
            epoch: Epoch::default().next(),
            kind: Some(ClaimKind::Restore),
            holder: Some("another-program".to_owned()),
            ..ClaimStatus::default()
        });
    });
    assert_matches!(run_pass(&world, PEER), Err(PassError::Busy));
    assert_eq!(world.journal().count_applied(PEER, Kind::SetSemiSyncReplica), 0);
}

/// If the primary lacks its plugin, the replicas' receivers are restarted only occasionally, not on every poll, and the
/// missing plugin is reported.
#[test]
fn retries_for_a_missing_plugin_are_rate_limited() {
    let world = world_with_plugins(1);
    world
        .state()
        .change(SOURCE, |server| server.examination.semi_sync = None);
    let (group, ctx) = (world.group(), world.step_context());
    let of = |name: &str| group.site(&SiteName::new(name)).unwrap();
    let probes = async {
        let mut problem = None;
        for _ in 0..120 {
            problem = reconcile_semi_sync(&ctx, &world.group(), of(SOURCE), of(TARGET))
                .await
                .unwrap();
            world.time.sleep(std::time::Duration::from_secs(1)).await;
        }
        problem
    };
    let problem = world.run(probes).unwrap().unwrap();
    assert!(problem.contains("has not requested"), "{problem}");
    let restarts = world.journal().count_applied(TARGET, Kind::StopReceiver);
    assert!((2..10).contains(&restarts), "{restarts}");
    let problem = run_pass(&world, SOURCE).unwrap().unwrap();
    assert!(problem.contains("semisync_source"), "{problem}");
}

/// A former primary starts its receiver before its semi-sync source side is disabled, which takes a second, and its
/// applier only afterwards, because no site acknowledges an applier's commits.
#[test]
fn a_former_primary_stops_waiting_before_it_applies() {
    let world = WorldBuilder::new(7).with_semi_sync(1).build();
    world.state().change(PEER, |server: &mut Server| {
        server.channels = Vec::new();
        server.examination.semi_sync.as_mut().unwrap().enabled = true;
    });
    let (group, ctx) = (world.group(), world.step_context());
    let of = |name: &str| group.site(&SiteName::new(name)).unwrap();
    world.run(converge(&ctx, &group, of(SOURCE), of(PEER))).unwrap();
    let given = [Kind::ChangeSource, Kind::StartReceiver, Kind::StartReplica];
    assert_eq!(world.journal().role_changes(PEER), given);
    assert!(
        !world.state().servers[&SiteName::new(PEER)]
            .examination
            .semi_sync
            .unwrap()
            .enabled
    );
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A former primary keeps waiting for acknowledgements until it is fenced, so that no client is told that a write there
/// is durable. spec: SB-05
#[test]
fn an_unfenced_former_primary_keeps_waiting() {
    let world = WorldBuilder::new(8).with_semi_sync(1).build();
    let still_waits = || {
        let state = world.state();
        state.servers[&SiteName::new(PEER)]
            .examination
            .semi_sync
            .unwrap()
            .enabled
    };
    let fenced = |fenced: bool| {
        world.state().change(PEER, |server: &mut Server| {
            (server.read_only, server.super_read_only) = (fenced, fenced);
            server.examination.semi_sync.as_mut().unwrap().enabled = true;
        });
    };
    fenced(false);
    let problem = run_pass(&world, PEER).unwrap().unwrap();
    assert!(problem.contains("is still writable"), "{problem}");
    assert!(still_waits());
    fenced(true);
    assert_eq!(run_pass(&world, PEER).unwrap(), None);
    assert!(!still_waits());
}

/// A world in which `holder` has the claim, the target is stopped, and the status says that commits hang.
fn blocked_world(holder: &str) -> World {
    let world = WorldBuilder::new(9).with_semi_sync(1).build();
    world.advance_to_phase(Phase::Admitting);
    world
        .state()
        .change(TARGET, |server| server.channels[0].io_started = false);
    world.state().edit(|group| {
        group.status.claim = Some(ClaimStatus {
            epoch: Epoch::default().next(),
            kind: Some(ClaimKind::Restore),
            holder: Some(holder.to_owned()),
            ..ClaimStatus::default()
        });
        let source = group.status.sites.iter_mut().find(|site| site.name == SOURCE).unwrap();
        source.problems = vec![SiteProblem::new(ProblemCode::CommitsBlocked, &[], "no acknowledger")];
    });
    world
}

/// While commits hang under a claim, another process completes the interrupted return of a spare.
#[test]
fn an_interrupted_return_of_a_spare_is_completed_under_a_claim() {
    let world = blocked_world("another-program");
    world.state().change(PEER, |server| {
        server.channels[0].source = address(TARGET);
        server.channels[0].source_uuid = Some(uuid_of(TARGET));
    });
    world.inject_fault(PEER, Kind::ReceiveFrom, Fault::Refuse(1205));
    assert_matches!(run_pass(&world, PEER), Err(PassError::Server(_)));
    run_pass(&world, PEER).unwrap();
    let channel = world.state().server(PEER).unwrap().channels[0].clone();
    assert!(channel.io_started);
    assert_eq!(channel.source, address(SOURCE));
}

/// Under a claim, a stopped receiver is started only if its applier runs, the primary lacks acknowledgers, and no restore
/// relies on the stop.
#[test]
fn a_stopped_receiver_is_started_only_if_that_helps() {
    for (holder, applies, has_acker, starts) in [
        ("tool", true, false, true),
        ("tool", false, false, false),
        ("tool", true, true, false),
        (RESTORE_CLAIM_HOLDER, true, false, false),
    ] {
        let world = blocked_world(holder);
        world
            .state()
            .change(PEER, |server| server.channels[0].io_started = has_acker);
        world
            .state()
            .change(TARGET, |server| server.channels[0].sql_started = applies);
        run_pass(&world, TARGET).unwrap();
        let has_started = world.state().server(TARGET).unwrap().channels[0].io_started;
        assert_eq!(has_started, starts, "{holder} {applies} {has_acker}");
    }
}
