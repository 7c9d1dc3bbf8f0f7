//! The caches while a snapshot upgrade holds the claim, and while a master loads its data.

use bloodraven_cache_topology::CacheProbe::{Gone, Loading};
use bloodraven_cache_topology::{CacheAction, CachePromotionCause};
use bloodraven_types::cache::{CacheEngine, CachePhase};
use bloodraven_types::cache_snapshot::{CacheSnapshot, SnapshotState};
use bloodraven_types::group::{ClaimKind, ClaimStatus};

use crate::kit::caches::{Caches, master, promote_action, replica, restarted, with_report};
use crate::kit::{FRA, IAD, PDX, site};

fn without_links(caches: Caches) -> Caches {
    let unlinked = || replica(IAD, false, "one", 100);
    caches.set_probe(PDX, unlinked()).set_probe(FRA, unlinked())
}

/// The master at `iad` was saved, and has stopped.
fn saved() -> Caches {
    let mut caches = without_links(Caches::settled()).set_probe(IAD, Gone);
    caches.group.status.claim = Some(ClaimStatus {
        kind: Some(ClaimKind::DragonflyUpgrade),
        site: Some(site(IAD)),
        ..ClaimStatus::default()
    });
    let mut snapshot = CacheSnapshot::new(caches.group.epoch(), "one".to_owned());
    (snapshot.state, snapshot.keys) = (SnapshotState::Saved, Some(10));
    caches.group.status.cache_snapshot = Some(snapshot);
    caches
}

/// No replica replaces the restarting master. It gets clients only with their data, and then the restarted caches are
/// attached, even with an older and larger snapshot.
#[test]
fn the_restarted_master_must_have_the_replicas_data() {
    let returned = |has_keys| {
        let mut caches = saved();
        assert_eq!(caches.assert_stable(CachePhase::Reconciling).snapshot, None);
        let back = with_report(restarted(master(10, "two", 0)), |seen| {
            seen.has_replica_keys = Some(has_keys)
        });
        caches.set_probe(IAD, back)
    };
    let plan = returned(false).poll();
    assert_eq!(
        (plan.snapshot.unwrap().state, plan.labels, plan.action),
        (SnapshotState::Failed, None, None)
    );

    let mut caches = returned(true);
    let plan = caches.poll();
    assert_eq!((Caches::sites_with_traffic(&plan), &plan.action), (vec![IAD], &None));
    caches.group.status.cache_snapshot = plan.snapshot;
    let plan = caches.set_probe(FRA, restarted(master(9_000, "three", 0))).poll();
    let (site, master) = (site(FRA), site(IAD));
    assert_eq!(plan.action, Some(CacheAction::Attach { site, master }));
}

/// Without the claim, a replica replaces a master that has not come back.
#[test]
fn the_end_of_the_claim_is_the_rollback() {
    let mut caches = saved();
    caches.assert_stable(CachePhase::Reconciling);
    caches.group.status.claim = None;
    assert_eq!(
        caches.poll_times(3).action,
        promote_action(IAD, PDX, CachePromotionCause::Gone)
    );
}

/// Clients do not wait for a restarted Valkey master to load its data while a replica has it.
#[test]
fn a_loading_valkey_master_is_replaced() {
    let valkey = with_report(master(10, "one", 100), |seen| {
        seen.observation.engine = CacheEngine::Valkey
    });
    let mut caches = Caches::new().set_probe(IAD, valkey);
    caches.poll();
    let plan = without_links(caches).set_probe(IAD, Loading).poll_times(3);
    assert_eq!(plan.action, promote_action(IAD, PDX, CachePromotionCause::Gone));
}
