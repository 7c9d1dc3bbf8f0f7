//! Replica convergence and publication: which replicas are repointed, and how failed DNS and label updates are handled.

use std::time::Duration;

use bloodraven_controllers::publisher::publish::reconcile_dns_record;
use bloodraven_controllers::replica::{converge, repoint_replicas};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::{PublicationError, StaleDecision};
use bloodraven_reconcile::replica::ConvergenceResult;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address, run_id, uuid_of};
use bloodraven_sim::server::{Link, Replica, Server};
use bloodraven_sim::{Fault, Kind, Plan, Processes, World, WorldBuilder};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{Epoch, EventReason, Group, Outcome, Phase, Revision, RunRef, SiteName, StepState, Warning};

use crate::common::{after, before, hang_server};
use crate::scenario::{run_planned_failover, run_scenario, wait_for, wait_until_cleaned_up};

/// A world in which the peer replicates from the target instead of the primary.
fn world_with_chained_replica() -> World {
    let world = WorldBuilder::new(1).build();
    world.state().change(PEER, |server| {
        server.channels = vec![Replica::running(address(TARGET), Duration::from_millis(5))];
    });
    world
}

/// Runs one convergence pass for the peer, concurrently with `meanwhile`.
fn run_pass_concurrently(world: &World, meanwhile: impl Future<Output = ()>) -> Option<ConvergenceResult> {
    let (group, ctx) = (world.group(), world.step_context());
    let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
    let pass = converge(&ctx, &group, site(SOURCE), site(PEER));
    world.run(async { futures::join!(pass, meanwhile).0 }).unwrap()
}

fn run_pass(world: &World) -> Option<ConvergenceResult> {
    run_pass_concurrently(world, async {})
}

fn verdict(world: &World) -> (ConvergenceState, ConvergenceReason) {
    let converged = run_pass(world).unwrap();
    (converged.state, converged.reason)
}

fn source_of_peer(world: &World) -> (String, u16) {
    world.state().server(PEER).unwrap().channels[0].source.clone()
}

const DIVERGED: (ConvergenceState, ConvergenceReason) = (ConvergenceState::Blocked, ConvergenceReason::GTIDDiverged);
const REPOINT: [Kind; 3] = [Kind::StopReceiver, Kind::ReceiveFrom, Kind::StartReplica];

/// A replica with every transaction but none of the primary's tables lacks the data that predates GTIDs and needs a
/// clone, unless the primary has no tables either. spec: PF-TOP-04; report: B14
#[test]
fn a_replica_without_the_data_is_not_converged() {
    let world = WorldBuilder::new(1).build();
    let converged = (ConvergenceState::Converged, ConvergenceReason::DirectSource);
    assert_eq!(verdict(&world), converged);
    world.state().change(PEER, |server| server.has_tables = false);
    let blocked = (ConvergenceState::Blocked, ConvergenceReason::TransactionsPurged);
    assert_eq!(verdict(&world), blocked);
    world.state().change(SOURCE, |server| server.has_tables = false);
    assert_eq!(verdict(&world), converged);
}

/// A replica of another server is repointed to the primary without losing its replication metadata, and converges.
/// spec: PF-TOP-04
#[test]
fn a_replica_is_repointed() {
    let world = world_with_chained_replica();
    assert_eq!(
        verdict(&world),
        (ConvergenceState::Pending, ConvergenceReason::SourceMismatch)
    );
    assert_eq!(world.journal().role_changes(PEER), REPOINT);
    world.run(world.time.sleep(Duration::from_millis(50))).unwrap();
    assert_eq!(
        verdict(&world),
        (ConvergenceState::Converged, ConvergenceReason::DirectSource)
    );
    assert_eq!(world.journal().role_changes(PEER), REPOINT);
    assert_eq!(source_of_peer(&world), address(SOURCE));
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// Right after an emergency failover, every replica is repointed regardless of durability, so that a returning primary
/// cannot send it transactions that no other site has. spec: PF-TOP-04
#[test]
fn an_emergency_failover_repoints_every_replica() {
    let world = WorldBuilder::new(1).build();
    let run_id = run_id(9);
    world.state().change(SOURCE, |server| server.link = Link::Refusing);
    world.state().change(TARGET, |server| {
        server.channels.clear();
        server.open();
    });
    world.state().edit(|group| {
        let run = serde_json::json!({
            "runID": run_id, "revision": 1, "epoch": 1, "phase": "Publishing", "cause": "PrimaryUnreachable",
            "startTime": "2026-01-01T00:00:00Z", "message": "", "sourceSite": SOURCE, "targetSite": TARGET,
        });
        group.status.emergency = Some(serde_json::from_value(run).unwrap());
    });
    let group = world.group();
    let about = RunRef {
        group: group.key.clone(),
        uid: group.uid.clone(),
        run_id,
        revision: Revision::default(),
        epoch: Epoch::default(),
    };
    assert_eq!(source_of_peer(&world), address(SOURCE));
    world.run(repoint_replicas(&world.step_context(), &about)).unwrap();
    assert_eq!(source_of_peer(&world), address(TARGET));
}

/// A replica with a partial transaction from a lost source is repointed without stopping its applier, which would
/// block for a minute. spec: PF-TOP-04
#[test]
fn a_partial_transaction_does_not_block_repointing() {
    let world = world_with_chained_replica();
    world.state().partial_transfers = true;
    world.state().change(TARGET, |server| server.link = Link::Refusing);
    let (state, _) = verdict(&world);
    assert_eq!(state, ConvergenceState::Pending);
    assert_eq!(world.journal().role_changes(PEER), REPOINT);
}

/// A recurring replication error is reported on every pass, and the threads are restarted with backoff, because each
/// start clears the error.
#[test]
fn a_recurring_error_stays_visible() {
    let world = WorldBuilder::new(16).build();
    let (group, ctx) = (world.group(), world.step_context());
    let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
    for _ in 0..120 {
        world.state().change(PEER, |server| {
            server.channels[0].sql_error = Some("1050: Table 'own' already exists".to_owned());
        });
        let pass = converge(&ctx, &group, site(SOURCE), site(PEER));
        let converged = world.run(pass).unwrap().unwrap();
        assert_eq!(converged.state, ConvergenceState::Pending);
        assert!(
            converged.detail.as_ref().is_some_and(|detail| detail.contains("1050")),
            "{converged:?}"
        );
        world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    }
    let starts = world.journal().role_changes(PEER);
    let starts = starts.iter().filter(|kind| **kind == Kind::StartReplica).count();
    assert!((5..10).contains(&starts), "{starts}");
}

/// A receiver that takes longer than one pass to connect is not restarted on each pass, or it would never connect over
/// a slow link. spec: PF-TOP-04
#[test]
fn a_slow_receiver_is_not_restarted() {
    let world = world_with_chained_replica();
    let (group, ctx) = (world.group(), world.step_context());
    let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
    let mut starts = 0;
    for _ in 0..60 {
        let pass = converge(&ctx, &group, site(SOURCE), site(PEER));
        if world.run(pass).unwrap().unwrap().state == ConvergenceState::Converged {
            assert_eq!(starts, 1);
            return;
        }
        let role_changes = world.journal().role_changes(PEER);
        let started = role_changes.iter().filter(|kind| **kind == Kind::StartReplica).count();
        if started > starts {
            let connected = world.time.now() + Duration::from_secs(30);
            world
                .state()
                .change(PEER, |server| server.channels[0].connected_at = connected);
        }
        starts = started;
        world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    }
    panic!("it does not replicate after {starts} starts");
}

/// A diverged replica is left as it was and its errant transactions are named; if they arrived just before
/// its receiver was stopped, the receiver is restarted. spec: PF-TOP-04
#[test]
fn a_divergent_replica_is_left_alone() {
    let world = world_with_chained_replica();
    world.state().commit(PEER);
    let converged = run_pass(&world).unwrap();
    assert_eq!((converged.state, converged.reason), DIVERGED);
    assert_eq!(converged.divergent.unwrap().to_string(), format!("{}:1", uuid_of(PEER)));
    assert!(world.journal().role_changes(PEER).is_empty());

    let world = world_with_chained_replica();
    world.at(before(PEER, Kind::StopReceiver), |state| {
        state.commit(PEER);
    });
    assert_eq!(verdict(&world), DIVERGED);
    assert_eq!(
        world.journal().role_changes(PEER),
        [Kind::StopReceiver, Kind::StartReceiver],
        "it is left as it was found"
    );
    assert_eq!(source_of_peer(&world), address(TARGET));
}

/// A replica that missed a promotion and alone received some transactions is not repointed, which would discard its
/// relay log. The set is reported and applied, because a restart would lose it. spec: X-LAST-01
#[test]
fn a_relay_log_with_unique_transactions_is_kept() {
    let world = world_with_chained_replica();
    let only = format!("{}:1-3", uuid_of("lost"));
    let received = only.parse().unwrap();
    world.state().change(PEER, |server| {
        server.channels[0].received = received;
        server.channels[0].sql_started = false;
    });
    let converged = run_pass(&world).unwrap();
    assert_eq!((converged.state, converged.reason), DIVERGED);
    assert_eq!(converged.divergent.unwrap().to_string(), only);
    assert_eq!(world.journal().role_changes(PEER), [Kind::ApplyRelayLog]);
    assert_eq!(source_of_peer(&world), address(TARGET));
    let runs = |channel: &Replica| channel.io_started && channel.sql_started;
    assert!(world.state().server(PEER).unwrap().channels.iter().all(runs));
}

/// An in-flight transaction never counts as divergence. The replica is read before the primary, and because a replica
/// can get a transaction before its source shows it as executed, the check waits for the primary to commit its own.
/// report: B10
#[test]
fn an_in_flight_transaction_is_not_divergence() {
    for seed in 0..50 {
        let world = WorldBuilder::new(seed).lag(Duration::ZERO).build();
        let busy = async {
            for _ in 0..40 {
                world.state().commit(SOURCE);
                world.time.sleep(Duration::from_micros(150)).await;
            }
        };
        let converged = run_pass_concurrently(&world, busy).unwrap();
        assert_eq!(converged.state, ConvergenceState::Converged, "seed {seed}");
    }

    let world = WorldBuilder::new(3).build();
    let in_progress = world.state().server(SOURCE).unwrap().clone().commit(Duration::ZERO);
    let apply = |server: &mut Server| server.apply(in_progress, Duration::ZERO);
    world.state().change(PEER, apply);
    let committed = async {
        world.time.sleep(Duration::from_millis(300)).await;
        assert_eq!(world.state().commit(SOURCE), Some(in_progress));
    };
    let converged = run_pass_concurrently(&world, committed).unwrap();
    assert_eq!(converged.state, ConvergenceState::Converged);
}

/// A replica is left alone while a run holds the claim, or if the primary changes, even after the role lock was taken.
/// spec: PF-CLM-02, PF-CLM-04
#[test]
fn replicas_are_not_repointed_during_a_claim() {
    let world = world_with_chained_replica();
    world.advance_to_phase(Phase::Fencing);
    assert_eq!(run_pass(&world), None);
    assert!(world.journal().role_changes(PEER).is_empty());

    let world = world_with_chained_replica();
    world.at(after(PEER, Kind::AcquireRoleLock), |state| {
        state.edit(|group| group.status.active_site = Some(SiteName::new(TARGET)));
    });
    assert_eq!(run_pass(&world), None);
    assert!(world.journal().role_changes(PEER).is_empty());
}

/// A writable replica is not repointed, an unresponsive one is retried later, and a failed statement is reported.
/// spec: PF-TOP-04
#[test]
fn a_replica_that_cannot_be_repointed_reports_why() {
    let world = world_with_chained_replica();
    world.state().change(PEER, Server::open);
    assert_eq!(verdict(&world).0, ConvergenceState::Blocked);
    assert!(world.journal().role_changes(PEER).is_empty());

    let world = world_with_chained_replica();
    world.state().change(PEER, hang_server);
    assert_eq!(
        verdict(&world),
        (ConvergenceState::Pending, ConvergenceReason::ProbeFailed)
    );

    let world = world_with_chained_replica();
    world.inject_fault(PEER, Kind::ReceiveFrom, Fault::Refuse(3021));
    assert_eq!(
        verdict(&world),
        (ConvergenceState::Pending, ConvergenceReason::MutationFailed)
    );
}

/// A failed DNS update is a warning on a successful run, and reconciliation repairs the record later.
/// spec: PF-PUB-02; report: B62
#[test]
fn a_failed_dns_update_is_a_warning() {
    let world = WorldBuilder::new(9).build();
    world.state().published.dns_fails = true;
    let group = run_planned_failover(&world);
    let run = group.run().unwrap();
    let result = run.result.as_ref().unwrap();
    assert_eq!(
        (result.outcome, &result.warnings[..]),
        (Outcome::Succeeded, &[Warning::DNSUpdateFailed][..])
    );
    let dns = run.dns.as_ref().unwrap();
    assert_eq!(dns.state, StepState::Failed);
    assert!(dns.last_error.is_some());
    let emitted = world.journal().emitted_events();
    assert!(emitted.contains(&EventReason::PlannedFailoverDNSUpdateFailed));

    world.state().published.dns_fails = false;
    let target = Some(SiteName::new(TARGET));
    world.state().edit(|group| group.status.active_site = target.clone());
    let moved = reconcile_dns(&world, &world.group()).unwrap();
    assert_eq!(moved, target);
    assert_eq!(world.state().published.dns, Some(SiteName::new(TARGET)));
}

/// Points the DNS record at the primary according to `group`, and returns any error as its message.
fn reconcile_dns(world: &World, group: &Group) -> Result<Option<SiteName>, PublicationError> {
    let (store, publication) = (world.store(), world.publication());
    world.run(reconcile_dns_record(&store, &publication, group)).unwrap()
}

/// A publisher that was paused during a run does not point the DNS record back to the old primary. spec: PF-CLM-02
#[test]
fn a_stale_publisher_does_not_update_dns() {
    let world = WorldBuilder::new(11).build();
    let before = world.group();
    world.advance_to_phase(Phase::Publishing);
    world.state().published.dns = Some(SiteName::new(TARGET));
    let error = reconcile_dns(&world, &before).unwrap_err().to_string();
    let expected = StaleDecision::GroupChanged(SiteName::new(SOURCE));
    assert!(error.contains(&expected.to_string()), "{error}");
    assert_eq!(world.state().published.dns, Some(SiteName::new(TARGET)));
}

/// A failed label update does not fail the run and is repaired later by reconciliation; a group without DNS gets no DNS
/// status. spec: PF-PUB-01; report: B62
#[test]
fn a_failed_label_update_is_repaired_later() {
    let world = WorldBuilder::new(10).without_dns().build();
    world.state().published.labels_fail = true;
    let group = run_scenario(&world, async {
        world.state().annotate(Some(TARGET));
        let group = wait_until_cleaned_up(&world, Duration::from_secs(60)).await;
        world.state().published.labels_fail = false;
        world.time.sleep(Duration::from_secs(15)).await;
        group
    });
    let run = group.run().unwrap();
    assert_eq!(run.result.as_ref().unwrap().outcome, Outcome::Succeeded);
    assert_eq!(run.dns, None);
    let labels = world.state().published.labels.clone();
    let role = |site: &str| labels.get(&SiteName::new(site)).and_then(|labels| labels.role);
    assert_eq!(role(TARGET), Some(bloodraven_ports::PodRole::Primary));
    assert_eq!(role(SOURCE), Some(bloodraven_ports::PodRole::Replica));
}

/// A replica is repointed as soon as the object names a new primary, not at the next poll, so that a returning former
/// primary cannot send it transactions that the new one lacks. spec: PF-TOP-04
#[test]
fn replicas_are_repointed_without_waiting_for_a_poll() {
    for seed in 60..66 {
        let world = WorldBuilder::new(seed).build();
        let plan = Plan {
            converges: true,
            ..Plan::default()
        };
        let processes = Processes::new(&world, plan);
        let scenario = async {
            world.state().annotate(Some(TARGET));
            let free = |group: &Group| {
                group.status.active_site == Some(SiteName::new(TARGET)) && claim::holder(group) == Claim::Free
            };
            wait_for(&world, 60, free).await;
            let named = world.time.now();
            wait_for(&world, 60, |_| source_of_peer(&world) == address(TARGET)).await;
            world.time.now() - named
        };
        let took = world.run(processes.run_until(scenario)).unwrap();
        assert!(took < Duration::from_millis(300), "seed {seed}: {took:?}");
    }
}
