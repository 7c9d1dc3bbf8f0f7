//! A tool takes the claim and is never heard of again, simulated with all controllers running.

use bloodraven_group::claimant::{self, Claimant};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::group::{ClaimKind, SidecarSpec};
use bloodraven_types::{ConfigDuration, EventReason};

use crate::common::{crash_server, start_server};
use crate::deployments::updater;
use crate::durability::SECOND;
use crate::scenario::{run_scenario_with_repairs, wait_for};

fn world() -> World {
    let builder = WorldBuilder::new(3).with_lease(SidecarSpec::default());
    builder.with_semi_sync(1).build()
}

/// Takes or renews the claim.
fn take(world: &World, claimant: &Claimant) {
    let now = world.wall_clock();
    (world.state()).edit(|group| group.status = claimant::take(group, claimant, now).unwrap().status);
}

fn is_claimed(world: &World) -> bool {
    matches!(claim::holder(&world.group()), Claim::Other { holder, .. } if holder == updater().owner)
}

fn has_writer(world: &World) -> bool {
    world.state().servers.values().any(|server| server.accepts_writes())
}

fn lose_primary(world: &World) {
    crash_server(world, SOURCE);
}

/// Requires that the claim outlasts a healthy period, and that writes resume `limit` to `limit + 30` seconds after `fault`.
fn assert_expires(claimant: &Claimant, fault: fn(&World), limit: u32) {
    let world = world();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(12 * SECOND).await;
        take(&world, claimant);
        world.time.sleep(150 * SECOND).await;
        fault(&world);
        world.time.sleep((limit - 1) * SECOND).await;
        assert!(is_claimed(&world) && !has_writer(&world));
        wait_for(&world, 30, |_| has_writer(&world)).await;
        assert!(!is_claimed(&world));
    });
    assert!(world.journal().emitted_events().contains(&EventReason::ClaimExpired));
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A lost primary is replaced although a claim was never released. spec: PF-CLM-02, X-NOW-01
#[test]
fn a_forgotten_claim_gives_way_to_a_failover() {
    assert_expires(&updater(), lose_primary, 30);
}

/// A primary that has restarted read-only accepts writes again. spec: PF-CLM-02, X-NOW-01
#[test]
fn a_forgotten_claim_gives_way_to_a_reassert() {
    let restart = |world: &World| {
        crash_server(world, SOURCE);
        start_server(world, SOURCE);
    };
    assert_expires(&updater(), restart, 30);
}

/// A TTL of 30 minutes, as `prepare` of 0.4.0 stores it, delays a failover by only two. spec: PF-CLM-02
#[test]
fn a_long_ttl_is_cut_short_by_an_outage() {
    let prepare = Claimant {
        kind: ClaimKind::Bootstrap,
        ttl: Some(ConfigDuration::seconds(1800)),
        ..updater()
    };
    assert_expires(&prepare, lose_primary, 120);
}

/// Requires that the claim still blocks everything five minutes after `fault`.
fn assert_lasts(claimant: &Claimant, fault: fn(&World), is_renewed: bool) {
    let world = world();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(12 * SECOND).await;
        take(&world, claimant);
        fault(&world);
        for _ in 0..12 {
            world.time.sleep(25 * SECOND).await;
            assert!(is_claimed(&world));
            if is_renewed {
                take(&world, claimant);
            }
        }
    });
    assert_eq!(world.group().status.last_failover, None);
}

/// An owner that renews its claim keeps the sites throughout an outage. spec: PF-CLM-02
#[test]
fn a_renewed_claim_outlasts_an_outage() {
    assert_lasts(&updater(), lose_primary, true);
}

/// A restore may have left partial data on any site, so its claim needs no renewal. spec: PF-CLM-02
#[test]
fn the_claim_of_a_restore_outlasts_an_outage() {
    let restore = Claimant {
        kind: ClaimKind::Restore,
        ..updater()
    };
    assert_lasts(&restore, lose_primary, false);
}

/// A claim stays while the primary commits, even if only one replica is left. spec: PF-CLM-02
#[test]
fn a_claim_outlasts_the_loss_of_a_replica() {
    assert_lasts(&updater(), |world| crash_server(world, TARGET), false);
    assert_lasts(&updater(), |world| crash_server(world, PEER), false);
}
