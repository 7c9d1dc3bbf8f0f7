//! A new leader of the topology manager reports nothing that is not true of the group.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::{Fault, World, WorldBuilder};
use bloodraven_types::Epoch;
use bloodraven_types::group::{
    ClaimKind, ClaimStatus, DEGRADED_CONDITION, FailoverRecord, READY_CONDITION, SidecarSpec,
};

use crate::common::crash_server;
use crate::durability::SECOND;
use crate::scenario::run_scenario_with_repairs;

fn replace_leader(world: &World) {
    world.state().crash_process("topology-manager", 0);
}

/// Requires that `Ready` and `Degraded` have these reasons after `prepare`, and do not change after `disturb`.
fn assert_steady(prepare: impl Fn(&World), disturb: impl Fn(&World), expected: &str) {
    let builder = WorldBuilder::new(4).with_lease(SidecarSpec::default());
    let world = builder.with_semi_sync(1).build();
    // The target of the last failover counts as writable after one probe, so the status is written that early.
    let record = FailoverRecord {
        time: world.wall_clock(),
        target: SOURCE.into(),
        promotion_gtid_executed: None,
        last_replica_session: None,
    };
    world.state().edit(|group| group.status.last_failover = Some(record));
    let states = run_scenario_with_repairs(&world, async {
        world.time.sleep(8 * SECOND).await;
        prepare(&world);
        world.time.sleep(12 * SECOND).await;
        disturb(&world);
        let mut states = BTreeSet::new();
        for _ in 0..1_000 {
            let group = world.group();
            let [ready, degraded] = [READY_CONDITION, DEGRADED_CONDITION].map(|kind| group.condition(kind).unwrap());
            states.insert(format!("{} {}", ready.status, degraded.reason));
            world.time.sleep(Duration::from_millis(20)).await;
        }
        states
    });
    assert_eq!(Vec::from_iter(states), [expected]);
}

/// A healthy group stays ready.
#[test]
fn a_healthy_group_stays_healthy() {
    assert_steady(|_| {}, replace_leader, "True Healthy");
}

/// The same holds while an update has the claim, under which no replica is compared with the primary.
#[test]
fn a_claimed_group_stays_healthy() {
    let claim = ClaimStatus {
        epoch: Epoch::default().next(),
        kind: Some(ClaimKind::Update),
        holder: Some("rollout".to_owned()),
        ..ClaimStatus::default()
    };
    let take = |world: &World| world.state().edit(|group| group.status.claim = Some(claim.clone()));
    assert_steady(take, replace_leader, "True Healthy");
}

/// A diverged replica stays reported.
#[test]
fn a_diverged_replica_stays_reported() {
    assert_steady(
        |world| _ = world.state().commit(PEER),
        replace_leader,
        "False ReplicationError",
    );
}

/// A primary that cannot commit stays reported.
#[test]
fn blocked_commits_stay_reported() {
    let lose_replicas = |world: &World| {
        [TARGET, PEER].iter().for_each(|site| crash_server(world, site));
        assert!(world.state().server(SOURCE).unwrap().accepts_writes());
    };
    assert_steady(lose_replicas, replace_leader, "False CommitsBlocked");
}

/// One failed probe, as of a new leader's first connection, does not make a replica count as broken.
#[test]
fn one_failed_probe_breaks_no_replication() {
    let fail_once =
        |world: &World| world.inject_faults(TARGET, Some(bloodraven_sim::Kind::Observe), 0, 1, Fault::Refuse(1205));
    assert_steady(|_| {}, fail_once, "True Healthy");
}
