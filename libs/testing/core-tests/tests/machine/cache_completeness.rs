//! A stale cache neither replaces nor overwrites a more complete one. spec: X-CCH-01

use std::assert_matches;

use bloodraven_cache_topology::CacheProbe::{self, Gone};
use bloodraven_cache_topology::{CacheAction, CachePromotionCause, record_master};
use bloodraven_types::cache::CachePhase;

use crate::kit::caches::{
    Caches, attached_master, master, promote_action, replica, restarted, unresponsive, with_keys, with_report,
};
use crate::kit::{FRA, IAD, PDX, site};

fn orphan(offset: u64, keys: u64) -> CacheProbe {
    with_keys(replica(IAD, false, "one", offset), Some(keys))
}

/// The master has moved on and has `keys` keys, while the links of both replicas hang.
fn replicas_behind(keys: u64) -> Caches {
    let mut caches = Caches::settled().set_probe(IAD, master(keys, "one", 900));
    caches.poll_times(2);
    caches
}

/// Expects the promotion of `target` in this poll and no earlier, and records it as the promoter does.
fn promoted(mut caches: Caches, polls: u32, target: &str) -> Caches {
    assert_eq!(
        caches.poll_times(polls).action,
        promote_action(IAD, target, CachePromotionCause::Gone)
    );
    let status = caches.group.status.dragonfly.as_mut().unwrap();
    record_master(status, &site(target), Some("two".to_owned()));
    status.last_promotion_target = Some(site(target));
    caches.set_probe(target, master(10, "two", 100))
}

fn lacking_sampled_keys(keys: u64) -> CacheProbe {
    with_report(restarted(master(keys, "new", 0)), |seen| {
        seen.has_replica_keys = Some(false)
    })
}

/// A disaster recovery site with a higher offset passes its data to a candidate, and never gets clients.
#[test]
fn the_most_complete_replica_is_a_donor() {
    let caches = Caches::settled().set_probe(IAD, Gone).set_probe(FRA, orphan(101, 10));
    let mut caches = promoted(caches, 3, FRA);
    let plan = caches.poll();
    assert_eq!(attached_master(&plan), Some(FRA));
    assert!(!plan.is_serving && Caches::sites_with_traffic(&plan).is_empty());
    let action = caches
        .set_probe(PDX, replica(FRA, true, "two", 100))
        .poll_times(3)
        .action;
    assert_matches!(action, Some(CacheAction::TakeOver { target, .. }) if target == site(PDX));
}

/// A replica that trails a busy master by less than one poll is promoted without a wait.
#[test]
fn ordinary_lag_delays_nothing() {
    let mut caches = Caches::settled().set_probe(IAD, master(10, "one", 900));
    caches.poll();
    promoted(caches.set_probe(IAD, Gone), 3, PDX);
}

/// A stale replica is promoted only after a minute, and the old master then keeps its data, whatever its key count.
#[test]
fn a_stale_replica_waits_and_overwrites_nothing() {
    promoted(replicas_behind(10).set_probe(IAD, Gone), 30, PDX)
        .set_probe(FRA, replica(PDX, true, "two", 100))
        .set_probe(IAD, restarted(master(10, "new", 0)))
        .assert_stable(CachePhase::Degraded);
}

/// Keys that only a stale replica still has are no evidence against a restarted master, unless that master has shrunk.
#[test]
fn deleted_keys_do_not_depose_a_restarted_master() {
    for (caches, keys) in [
        (replicas_behind(10), 10),
        (replicas_behind(2), 2),
        (Caches::settled(), 5000),
    ] {
        let plan = caches.set_probe(IAD, lacking_sampled_keys(keys)).poll();
        assert_eq!(Caches::sites_with_traffic(&plan), [IAD], "{keys}");
    }
    let plan = replicas_behind(10).set_probe(IAD, lacking_sampled_keys(2)).poll();
    assert_eq!(
        plan.action,
        promote_action(IAD, PDX, CachePromotionCause::RestartedWithDataLoss)
    );
}

/// A cache that was away at a promotion is overwritten only if it is not clearly larger, even after the master has grown.
#[test]
fn a_larger_cache_that_returns_is_kept() {
    let returned = |name, probe| {
        let caches = Caches::settled().set_probe(IAD, Gone).set_probe(FRA, unresponsive());
        promoted(caches, 3, PDX).set_probe(name, probe)
    };
    assert_eq!(
        attached_master(&returned(IAD, restarted(master(15, "new", 0))).poll()),
        Some(PDX)
    );
    for (name, probe) in [(IAD, restarted(master(500, "new", 0))), (FRA, orphan(900, 500))] {
        let mut caches = returned(name, probe);
        caches.assert_stable(CachePhase::Degraded);
        caches
            .set_probe(PDX, master(9000, "two", 9000))
            .assert_stable(CachePhase::Degraded);
    }
}

/// When all caches restart, one with clearly more keys wins, at any site and without having twice as many.
#[test]
fn the_largest_snapshot_wins() {
    let mut caches = Caches::settled();
    for (name, keys) in [(IAD, 10_000), (PDX, 10_000), (FRA, 15_000)] {
        caches = caches.set_probe(name, restarted(master(keys, name, 0)));
    }
    assert_eq!(
        caches.poll().action,
        promote_action(IAD, FRA, CachePromotionCause::RestartedWithDataLoss)
    );
}

/// A replica that restarted with all data is preferred to one that had fallen behind.
#[test]
fn a_restarted_replica_beats_a_stale_one() {
    let mut caches = replicas_behind(20).set_probe(FRA, replica(IAD, true, "one", 900));
    caches.poll();
    promoted(
        caches
            .set_probe(IAD, Gone)
            .set_probe(FRA, restarted(master(20, "c", 0))),
        30,
        FRA,
    );
}

/// If all caches are replicas, a stale candidate wins neither against another site nor against the restarted master.
#[test]
fn a_ring_is_broken_at_its_most_complete_cache() {
    for (keys, fra, expected) in [(0, orphan(900, 10), FRA), (5000, orphan(100, 10), IAD)] {
        let last_master = with_keys(replica(PDX, false, "new", 0), Some(keys));
        let mut caches = Caches::settled()
            .set_probe(IAD, restarted(last_master))
            .set_probe(FRA, fra);
        let action = caches.poll_times(3).action;
        assert_matches!(action, Some(CacheAction::Promote { target, .. }) if target == site(expected));
    }
}
