//! Cache restarts: which cache is the master afterwards, which caches are attached, and which Events are emitted.

use std::assert_matches;

use bloodraven_cache_topology::CacheProbe::{self, Gone, Loading};
use bloodraven_cache_topology::{CacheAction, CachePromotionCause, Pairing, evaluate_pairing, sites_to_compare};
use bloodraven_group::run::sites::SitePair;
use bloodraven_health::status::summary;
use bloodraven_types::EventReason::{DragonflyReplicaUnprotected, DragonflySessionsLost, DragonflyStaleMasterDetected};
use bloodraven_types::cache::CacheObstacleKind::{AtTarget, Lasting, Temporary};
use bloodraven_types::cache::{CacheEngine, CachePhase};
use bloodraven_types::group::CACHE_READY_CONDITION;
use bloodraven_types::{Reason, RunId};

use crate::kit::caches::{
    Caches, attached_master, event_reasons, master, promote_action, replica, restarted, unresponsive, with_keys,
    with_report,
};
use crate::kit::{FRA, IAD, PDX, facts, groups, site};

/// The master has restarted, and its replicas have kept their data.
fn after_restart(probe: CacheProbe) -> Caches {
    let kept = || replica(IAD, false, "one", 100);
    Caches::settled()
        .set_probe(IAD, restarted(probe))
        .set_probe(PDX, kept())
        .set_probe(FRA, kept())
}

/// The sampled keys decide whether a restarted master keeps its role, never its offset or its number of keys.
/// spec: X-CCH-01; report: B66
#[test]
fn sampled_keys_decide_the_role_of_a_restarted_master() {
    let sampled = |keys, offset, has_keys| {
        with_report(master(keys, "new", offset), |seen| {
            seen.has_replica_keys = Some(has_keys)
        })
    };
    let mut complete = after_restart(sampled(9, 0, true));
    assert_eq!(
        sites_to_compare(&complete.group, &complete.probes, complete.now()),
        Some((site(IAD), site(PDX)))
    );
    let plan = complete.poll();
    assert_eq!(
        (Caches::sites_with_traffic(&plan), event_reasons(&plan)),
        (vec![IAD], vec![])
    );
    assert_eq!(
        attached_master(&complete.poll()),
        Some(IAD),
        "although the replicas count an expired key"
    );

    let plan = after_restart(sampled(50, 900, false)).poll();
    assert_eq!(
        plan.action,
        promote_action(IAD, PDX, CachePromotionCause::RestartedWithDataLoss)
    );
}

/// A master that is down gets no traffic, so that no client writes to it if it restarts empty. report: B66
#[test]
fn a_master_that_is_down_loses_its_traffic() {
    assert_eq!(
        Caches::sites_with_traffic(&after_restart(Gone).poll()),
        Vec::<&str>::new()
    );
    let refused_to_us_alone = Caches::settled().set_probe(IAD, Gone).poll();
    assert_eq!(Caches::sites_with_traffic(&refused_to_us_alone), [IAD]);
}

/// A superseded master is disconnected from its clients and attached immediately, however much they wrote to it, and
/// never replaces the new master. spec: X-CCH-01; report: B67
#[test]
fn a_superseded_master_is_attached() {
    let superseded = || {
        let caches = Caches::settled()
            .record_planned_failover(facts::cache_taken_over())
            .set_probe(PDX, master(10, "two", 0));
        caches
            .set_probe(IAD, restarted(master(5000, "old", 0)))
            .set_probe(FRA, replica(PDX, true, "two", 0))
    };
    let plan = superseded().poll();
    assert_eq!(
        (attached_master(&plan), &plan.disconnect_sites, event_reasons(&plan)),
        (Some(PDX), &vec![site(IAD)], vec![])
    );
    assert_eq!(
        Caches::sites_with_traffic(&superseded().set_probe(PDX, unresponsive()).poll_times(5)),
        [PDX]
    );
    let plan = superseded().set_probe(PDX, master(0, "two", 0)).poll();
    assert_eq!(plan.action, None, "an empty master erases nothing");
}

/// The target of an unconfirmed takeover is the master if the source exited, and is reattached if the source kept
/// running. spec: PF-DFY-04; report: B65
#[test]
fn an_unconfirmed_takeover_is_settled() {
    let unconfirmed = || {
        let caches = Caches::settled().record_planned_failover(facts::cache_failed(Reason::DragonflyPromotionFailed));
        caches.set_probe(PDX, master(10, "two", 0))
    };
    for source in [Gone, restarted(master(8, "old", 0))] {
        assert_eq!(
            Caches::sites_with_traffic(&unconfirmed().set_probe(IAD, source).poll()),
            [PDX]
        );
    }
    assert_eq!(attached_master(&unconfirmed().poll_times(2)), Some(IAD));
}

/// When all caches restart as masters, the recorded master keeps its role, unless it lost most of its data or does not
/// return. spec: X-CCH-01
#[test]
fn caches_that_all_restart_get_one_master() {
    let all = |at_master| {
        let caches = Caches::settled().set_probe(IAD, restarted(at_master));
        caches
            .set_probe(PDX, restarted(master(11, "b", 0)))
            .set_probe(FRA, restarted(master(9, "c", 0)))
    };
    let plan = all(master(10, "a", 0)).poll();
    assert_eq!(
        (
            Caches::sites_with_traffic(&plan),
            attached_master(&plan),
            event_reasons(&plan)
        ),
        (vec![IAD], Some(IAD), vec![])
    );
    assert_eq!(
        all(master(1, "a", 0)).poll().action,
        promote_action(IAD, PDX, CachePromotionCause::RestartedWithDataLoss)
    );
    assert_eq!(
        all(Gone).poll_times(30).action,
        promote_action(IAD, PDX, CachePromotionCause::Gone)
    );

    let mut far_more = Caches::settled().set_probe(PDX, restarted(master(21, "b", 0)));
    let plan = far_more.poll();
    assert_eq!(
        (plan.action.is_none(), event_reasons(&plan)),
        (true, vec![DragonflyStaleMasterDetected])
    );
}

/// A new master that fails before any replica is attached is replaced by a replica of its predecessor. spec: PF-TOP-08
#[test]
fn a_replica_of_the_previous_master_is_promoted() {
    let caches = Caches::settled()
        .record_planned_failover(facts::cache_taken_over())
        .set_probe(PDX, Gone);
    let mut caches = caches.set_probe(IAD, replica(PDX, false, "one", 100));
    assert_eq!(
        caches.poll_times(3).action,
        promote_action(PDX, IAD, CachePromotionCause::Gone)
    );
}

/// Session loss is reported once if the replicas copied an empty master, and not if they follow a master that kept its
/// data. spec: X-CCH-03; report: B66
#[test]
fn a_loss_is_reported_on_evidence() {
    for (keys, is_lost) in [(0, true), (10, false)] {
        let copied = with_keys(replica(IAD, true, "new", 0), Some(keys));
        let mut caches = Caches::settled().set_probe(IAD, restarted(master(keys, "new", 0)));
        caches = caches.set_probe(PDX, copied.clone()).set_probe(FRA, restarted(copied));
        let plan = caches.poll();
        let expected = [DragonflySessionsLost, DragonflyReplicaUnprotected];
        assert_eq!(
            (event_reasons(&plan), plan.lost_sessions),
            (expected[usize::from(!is_lost)..].to_vec(), is_lost)
        );
        assert_eq!(event_reasons(&caches.assert_stable(CachePhase::Ready)), []);
    }
}

/// Before the fence, a target is classified as linked, attachable, or blocked by a temporary or lasting obstacle.
/// spec: X-CCH-02
#[test]
fn obstacles_are_distinguished() {
    let judge = |caches: &Caches, source, target| {
        evaluate_pairing(
            &caches.group,
            SitePair::new(&site(source), &site(target)),
            &caches.probes,
            caches.now(),
        )
    };
    let kind = |pairing| match pairing {
        Pairing::Obstructed(obstacle) => Some(obstacle.kind),
        Pairing::Linked { .. } | Pairing::Attachable => None,
    };
    assert_matches!(judge(&Caches::settled(), IAD, PDX), Pairing::Linked { .. });
    for probe in [
        replica(IAD, false, "one", 90),
        replica(FRA, true, "one", 100),
        restarted(master(9, "b", 0)),
    ] {
        assert_eq!(
            judge(&Caches::settled().set_probe(PDX, probe), IAD, PDX),
            Pairing::Attachable
        );
    }
    for (name, probe, expected) in [
        (PDX, Gone, Lasting),
        (PDX, unresponsive(), Lasting),
        (PDX, Loading, Temporary),
        (PDX, master(9, "theirs", 0), Lasting),
        (IAD, Gone, Lasting),
        (IAD, restarted(master(0, "new", 0)), Temporary),
    ] {
        assert_eq!(
            kind(judge(&Caches::settled().set_probe(name, probe.clone()), IAD, PDX)),
            Some(expected),
            "{name}: {probe:?}"
        );
    }
    assert_eq!(kind(judge(&Caches::settled(), PDX, IAD)), Some(AtTarget));

    let moved = Caches::settled().record_planned_failover(facts::cache_taken_over());
    let mut moved = moved.set_probe(PDX, master(10, "two", 0)).set_probe(IAD, Gone);
    assert_eq!(
        kind(judge(&moved, PDX, IAD)),
        Some(Temporary),
        "it is about to be started again"
    );
    assert!((0..30).all(|_| !matches!(moved.poll().action, Some(CacheAction::Promote { .. }))));
    assert_eq!(kind(judge(&moved, PDX, IAD)), Some(Lasting));
}

/// `CacheReady` becomes false when the caches fail during a hold, although the hold suspends repairs. spec: X-CCH-03
#[test]
fn the_condition_is_not_frozen_by_a_hold() {
    let condition = |caches: &mut Caches| {
        caches.poll();
        caches.group.status.conditions = summary::conditions(&caches.group, caches.now());
        let condition = caches.group.condition(CACHE_READY_CONDITION).unwrap();
        format!("{} {}", condition.status, condition.reason)
    };
    let mut caches = Caches::new();
    assert_eq!(condition(&mut caches), "True Replicating");
    caches.group.status.planned_failover_hold = Some(groups::hold(RunId::new(uuid::Uuid::from_u128(5))));
    assert_eq!(condition(&mut caches), "True Replicating");
    assert_eq!(condition(&mut caches.set_probe(IAD, Gone)), "False NoMaster");
}

/// A master that only the controller cannot reach, or that refuses its password, stays behind the Service. report: B65
#[test]
fn an_unreadable_master_keeps_its_clients() {
    for probe in [unresponsive(), CacheProbe::Refused("WRONGPASS".to_owned())] {
        assert_eq!(
            Caches::sites_with_traffic(&Caches::settled().set_probe(IAD, probe).poll_times(5)),
            [IAD]
        );
    }
}

/// The status is degraded, with the cause, when a cache has another engine or cannot be attached for a minute.
#[test]
fn a_cache_that_cannot_replicate_degrades_the_status() {
    let other_engine = with_report(replica(IAD, true, "one", 100), |seen| {
        seen.observation.engine = CacheEngine::Redis
    });
    for (probe, cause) in [(other_engine, "engine"), (restarted(master(0, "b", 0)), "password")] {
        let mut caches = Caches::settled().set_probe(PDX, probe);
        let status = (0..40).map(|_| caches.poll().status).last().unwrap();
        assert_eq!(status.phase, CachePhase::Degraded, "{status:?}");
        assert!(status.message.contains(cause), "{status:?}");
    }
}
