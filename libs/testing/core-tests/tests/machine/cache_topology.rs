//! Cache topology outside runs: choosing the master, attaching replicas, and protecting data.

use std::assert_matches;

use bloodraven_cache_topology::CacheProbe::{Gone, Loading, Refused};
use bloodraven_cache_topology::{CacheAction, CachePlan, CachePromotionCause};
use bloodraven_types::annotation::VACATE_CACHE;
use bloodraven_types::cache::{CachePhase, CachePromotion, CacheSiteRole};
use bloodraven_types::expiring;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::record::TakeoverMethod;
use bloodraven_types::{EventReason, Group, Phase, Reason, RunId, StepState};

use crate::kit::caches::{
    Caches, attached_master, event_reasons, master, promote_action, replica, restarted, unresponsive, with_keys,
    with_report,
};
use crate::kit::{FRA, IAD, PDX, World, facts, groups, site};

/// With one master, attached replicas and the Service pointing to the master, no action is taken.
#[test]
fn a_healthy_group_is_left_alone() {
    let plan = Caches::new().assert_stable(CachePhase::Ready);
    assert_eq!(Caches::role(&plan, IAD), CacheSiteRole::Master);
    assert_eq!(Caches::role(&plan, PDX), CacheSiteRole::Replica);
    assert_eq!(Caches::sites_with_traffic(&plan), [IAD]);
    assert!(plan.events.is_empty() && plan.disconnect_sites.is_empty());
}

/// If all caches are empty masters, the cache at the primary's site stays master and the others are attached.
#[test]
fn fresh_caches_are_attached() {
    let fresh = |history| master(0, history, 0);
    let mut caches = Caches::new()
        .set_probe(IAD, fresh("a"))
        .set_probe(PDX, fresh("b"))
        .set_probe(FRA, fresh("c"));
    caches.group.status.dragonfly = None;
    let plan = caches.poll_times(2);
    assert_eq!(plan.status.active_site, Some(site(IAD)));
    assert_eq!(Caches::role(&plan, PDX), CacheSiteRole::Unconfigured);
    assert_eq!(attached_master(&plan), Some(IAD));
}

/// An empty master is not chosen while replicas hold another master's data, even with no master on record, because the
/// replicas would be wiped. report: B66
#[test]
fn an_empty_master_wipes_no_data() {
    for pdx in [replica(FRA, false, "one", 90), master(0, "b", 0)] {
        let mut caches = Caches::new()
            .set_probe(IAD, master(0, "a", 0))
            .set_probe(PDX, pdx)
            .set_probe(FRA, replica(PDX, false, "one", 90));
        caches.group.status.dragonfly = None;
        let plan = caches.poll_times(5);
        assert_eq!((plan.action, plan.status.active_site), (None, None));
        assert!(
            plan.status.message.contains("a replica holds data"),
            "{}",
            plan.status.message
        );
    }
}

/// A replica that lost its master, or follows another one, is reattached. spec: PF-TOP-08
#[test]
fn replicas_are_attached_again() {
    for probe in [replica(PDX, true, "other", 3), replica(IAD, false, "one", 90)] {
        let (site, master) = (site(FRA), site(IAD));
        assert_eq!(
            Caches::new().set_probe(FRA, probe).poll_times(2).action,
            Some(CacheAction::Attach { site, master })
        );
    }
}

/// After a switchover, traffic moves to the new master and the old master's clients are disconnected.
/// spec: PF-TOP-08, report: B67
#[test]
fn traffic_follows_a_switchover() {
    let mut caches = Caches::new().record_mysql_failover();
    caches.poll();
    let mut caches = caches
        .set_probe(PDX, master(10, "two", 101))
        .set_probe(IAD, replica(PDX, true, "two", 101));
    let plan = caches.poll();
    assert_eq!(plan.status.active_site, Some(site(PDX)));
    assert_eq!(Caches::sites_with_traffic(&plan), [PDX]);
    assert_eq!(plan.disconnect_sites, [site(IAD)]);
    let plan = caches.poll();
    // The third cache still follows the old master and is repointed.
    assert_matches!(plan.action, Some(CacheAction::Attach { site: attached, .. }) if attached == site(FRA));
    let cuts: Vec<usize> = (0..3).map(|_| caches.poll().disconnect_sites.len()).collect();
    assert_eq!(
        cuts,
        [1, 0, 0],
        "a client may have reconnected before the Service changed"
    );
}

/// A lost master is replaced by a promotable site without moving MySQL. An exited master is replaced after a debounce,
/// an unresponsive one after a recorded MySQL failover away from its site, and one that restarts with less data than
/// its replica immediately. spec: PF-TOP-08 report: B66
#[test]
fn a_lost_master_is_replaced() {
    let left = |probe, offset| {
        let caches = Caches::new()
            .set_probe(IAD, probe)
            .set_probe(PDX, replica(IAD, false, "one", offset));
        caches.set_probe(FRA, replica(IAD, false, "one", 100))
    };
    for (mut caches, probes, cause) in [
        (left(Gone, 100), 3, CachePromotionCause::Gone),
        (
            Caches::new().record_mysql_failover().set_probe(IAD, unresponsive()),
            3,
            CachePromotionCause::SiteFenced,
        ),
        (
            left(master(0, "fresh", 0), 100),
            1,
            CachePromotionCause::RestartedWithDataLoss,
        ),
    ] {
        let plan = caches.poll_times(probes);
        assert_eq!(plan.action, promote_action(IAD, PDX, cause));
        if cause != CachePromotionCause::SiteFenced {
            assert_eq!(
                Caches::sites_with_traffic(&plan),
                Vec::<&str>::new(),
                "no client is led to the old master any more"
            );
        }
    }
    // The cache that restarted empty is then attached to the new master.
    let mut caches = left(master(0, "fresh", 0), 100).set_probe(PDX, master(10, "two", 100));
    caches.set_recorded_master(PDX, None);
    let plan = caches.poll_times(2);
    assert_eq!(Caches::role(&plan, IAD), CacheSiteRole::Unconfigured);
    assert_eq!(attached_master(&plan), Some(PDX));
}

/// An unresponsive master may still be serving clients, so it keeps its role indefinitely and one Event is emitted.
/// report: B65
#[test]
fn an_unresponsive_master_keeps_the_role() {
    // One that is loading refuses commands, and may have restarted with old data, so it gets no clients.
    for (probe, served) in [
        (unresponsive(), &[IAD][..]),
        (Loading, &[]),
        (Refused("NOAUTH".to_owned()), &[IAD]),
    ] {
        let mut caches = Caches::new().set_probe(IAD, probe);
        let mut reported = 0;
        for _ in 0..100 {
            let plan = caches.poll();
            assert_eq!(plan.action, None);
            let deferred = plan
                .events
                .iter()
                .filter(|(reason, _)| *reason == EventReason::DragonflyPromotionDeferred);
            reported += deferred.count();
            assert_eq!(Caches::sites_with_traffic(&plan), served);
        }
        assert_eq!(reported, 1);
    }
}

/// After an emergency failover of MySQL, a running cache is moved by a short takeover, retried with backoff.
/// spec: PF-TOP-08
#[test]
fn the_cache_follows_the_primary() {
    let mut caches = Caches::new().record_mysql_failover();
    let take_over = |timeout_seconds| CacheAction::TakeOver {
        source: site(IAD),
        target: site(PDX),
        method: TakeoverMethod::ReplTakeover,
        timeout_seconds,
    };
    assert_eq!(caches.poll_times(3).action, Some(take_over(1)));
    // The failover was at -5: the attempts are at 3, 25 and 57.
    for (state, probes) in [(StepState::Intended, 22), (StepState::Failed, 32)] {
        caches.group.status.dragonfly.as_mut().unwrap().promotion = Some(CachePromotion {
            source: Some(site(IAD)),
            target: site(PDX),
            method: Some(TakeoverMethod::ReplTakeover),
            state,
            intent_time: caches.now(),
            detail: String::new(),
        });
        assert_eq!(caches.poll_times(probes).action, Some(take_over(5)));
    }
}

/// A vacated master hands over to a candidate that is in sync and to no other cache, and returns when the request expires.
#[test]
fn a_vacated_site_hands_over_for_a_while() {
    let vacate = |mut caches: Caches| {
        let request = expiring::request(&site(IAD), caches.now().after(std::time::Duration::from_secs(120)));
        caches.group.annotations.insert(VACATE_CACHE.to_owned(), request);
        caches
    };
    let find_target = |caches: &mut Caches, polls| {
        (0..polls).find_map(|_| {
            if let CacheAction::TakeOver { target, .. } = caches.poll().action? {
                Some(target)
            } else {
                None
            }
        })
    };
    assert_eq!(
        find_target(&mut vacate(Caches::settled().set_probe(PDX, Loading)), 20),
        None
    );
    let mut caches = vacate(Caches::settled());
    assert_eq!(find_target(&mut caches, 3), Some(site(PDX)));
    let mut caches = caches
        .set_probe(PDX, master(10, "two", 100))
        .set_probe(IAD, replica(PDX, true, "two", 100))
        .set_probe(FRA, replica(PDX, true, "two", 100));
    assert_eq!(find_target(&mut caches, 20), None);
    assert_eq!(find_target(&mut caches, 120), Some(site(IAD)));
}

/// A cache left behind by a planned failover follows the primary once the failed takeover can no longer be in progress.
/// spec: PF-DFY-04, PF-TOP-08
#[test]
fn a_cache_left_behind_by_a_run_moves_later() {
    let mut caches = Caches::settled().record_planned_failover(facts::cache_failed(Reason::DragonflyPromotionFailed));
    let plan = caches.assert_stable(CachePhase::Ready);
    assert!(plan.status.message.contains("will be retried at"), "{plan:?}");
    let action = (0..20).find_map(|_| caches.poll().action);
    assert_matches!(action, Some(CacheAction::TakeOver { .. }));
}

/// If a new master restarts empty, replicas that hold the only remaining data are not attached to it, and clients are
/// not routed back to stale data. report: B66
#[test]
fn an_empty_master_wipes_no_earlier_history() {
    let fresh = || master(0, "fresh", 0);
    let mut caches = Caches::new().set_probe(IAD, fresh()).set_probe(PDX, unresponsive());
    caches = caches.set_probe(FRA, replica(PDX, false, "before", 40));
    caches.assert_needs_administrator();
    let plan = caches.set_probe(FRA, replica(IAD, false, "one", 100)).poll();
    assert_eq!(
        plan.action,
        promote_action(IAD, FRA, CachePromotionCause::RestartedWithDataLoss)
    );

    let mut caches = Caches::settled()
        .record_planned_failover(facts::cache_taken_over())
        .set_probe(IAD, restarted(master(4, "old", 40)))
        .set_probe(PDX, restarted(fresh()));
    caches = caches.set_probe(FRA, replica(IAD, false, "one", 100));
    let plan = caches.poll();
    assert_eq!(
        plan.action,
        promote_action(PDX, FRA, CachePromotionCause::RestartedWithDataLoss)
    );
    // New sessions on the empty master would make it look like the one to keep.
    assert_eq!(Caches::sites_with_traffic(&plan), Vec::<&str>::new());
}

/// If the old master restarts empty before the first probe after a takeover, the cache that took over stays master,
/// whether the run's record or only its data shows the takeover.
/// report: B66
#[test]
fn a_quickly_restarted_old_master_changes_nothing() {
    let old = replica(IAD, false, "one", 100);
    let caches = Caches::new()
        .set_probe(IAD, master(0, "fresh", 0))
        .set_probe(FRA, old.clone());
    let mut by_its_data = caches.set_probe(PDX, master(10, "two", 100));
    let plan = by_its_data.poll();
    assert_eq!(plan.status.active_site, Some(site(PDX)));
    assert_eq!(Caches::sites_with_traffic(&plan), [PDX]);

    let caches = Caches::new()
        .record_planned_failover(facts::cache_taken_over())
        .set_probe(IAD, master(0, "fresh", 0));
    let mut by_the_record = caches
        .set_probe(PDX, master(0, "two", 0))
        .set_probe(FRA, with_keys(old, Some(0)));
    assert_eq!(by_the_record.poll().status.active_site, Some(site(PDX)));
}

/// A master that restarts with all the data its replicas have keeps its role.
#[test]
fn a_master_that_restarts_with_its_data_keeps_its_role() {
    let follows = || replica(IAD, true, "fresh", 200);
    let mut caches = Caches::new()
        .set_probe(IAD, master(10, "fresh", 200))
        .set_probe(PDX, follows())
        .set_probe(FRA, follows());
    let plan = caches.poll();
    assert_eq!(plan.action, None);
    assert_eq!(plan.status.master_replication_id.as_deref(), Some("fresh"));
}

/// A second master with data is left to an administrator: it is reported once, loses its clients and traffic, and keeps
/// its data.
#[test]
fn a_stale_master_is_left_to_an_administrator() {
    let mut caches = Caches::settled().set_probe(PDX, master(4, "old", 40));
    let plan = caches.poll_times(2);
    assert_eq!(Caches::role(&plan, PDX), CacheSiteRole::StaleMaster);
    assert_eq!(plan.disconnect_sites, [site(PDX)]);
    let reported = |(reason, _): &(EventReason, String)| *reason == EventReason::DragonflyStaleMasterDetected;
    assert!(plan.events.iter().any(reported));
    for _ in 0..10 {
        let plan = caches.poll();
        assert_eq!(
            (&plan.action, plan.events.len(), plan.disconnect_sites.len()),
            (&None, 0, 0)
        );
        assert_eq!(Caches::sites_with_traffic(&plan), [IAD]);
    }
    let mut caches = caches.set_probe(IAD, unresponsive());
    assert_eq!(
        Caches::sites_with_traffic(&caches.poll_times(5)),
        [IAD],
        "an unresponsive master is not replaced"
    );
    let mut caches = caches.set_probe(IAD, replica(PDX, true, "old", 40));
    assert_eq!(
        Caches::sites_with_traffic(&caches.poll()),
        [PDX],
        "an administrator may choose it"
    );
}

/// While a run, a hold or another actor owns the group, no action is taken and no label changes.
/// spec: PF-HLD-02, PF-CLM-02
#[test]
fn nothing_is_done_while_a_run_or_another_controller_owns_the_group() {
    type TakeOwnership = fn(&mut Group);
    let owners: [TakeOwnership; 3] = [
        |group| group.status.planned_failover = World::at_phase(Phase::Draining).group.status.planned_failover,
        |group| group.status.planned_failover_hold = Some(groups::hold(RunId::new(uuid::Uuid::from_u128(5)))),
        |group| group.status.claim = Some(groups::other_claim(ClaimKind::Emergency)),
    ];
    for own in owners {
        let mut caches = Caches::new().set_probe(IAD, Gone).set_probe(FRA, master(0, "c", 0));
        own(&mut caches.group);
        for _ in 0..10 {
            let plan = caches.poll();
            assert_eq!((plan.action, plan.labels), (None, None));
        }
        // The debounce restarts once the group is free.
        let status = &mut caches.group.status;
        (status.planned_failover, status.planned_failover_hold, status.claim) = (None, None, None);
        assert_matches!(caches.poll_times(3).action, None | Some(CacheAction::Promote { .. }));
    }
}

/// A cache that has not rejoined after a switchover is reported once, with the fix. A cache that reports loading may be
/// permanently stuck in a takeover. report: B65
#[test]
fn a_cache_that_does_not_rejoin_is_reported() {
    for (probe, advice) in [
        (Loading, "stuck in a takeover, so restart it"),
        (Gone, "start it"),
        (unresponsive(), "restart it"),
        (replica(PDX, false, "two", 90), "password"),
    ] {
        let mut caches = Caches::new()
            .record_mysql_failover()
            .set_probe(PDX, master(10, "two", 101))
            .set_probe(IAD, probe);
        caches = caches.set_probe(FRA, replica(PDX, true, "two", 101));
        let mut reported = Vec::new();
        for number in 1..=90 {
            let plan = caches.poll();
            assert_eq!(plan.status.active_site, Some(site(PDX)));
            let named = plan
                .events
                .into_iter()
                .filter(|(reason, _)| *reason == EventReason::CacheNotRejoined);
            reported.extend(named.map(|(_, message)| (number, message)));
        }
        let [(30, message)] = reported.as_slice() else {
            panic!("{advice}: {reported:?}")
        };
        assert!(message.contains(advice) && message.contains(IAD), "{message}");
    }
}

/// An outdated engine is reported, and caches that another tool manages are left unchanged. spec: X-CCH-03
#[test]
fn caches_that_cannot_be_managed_are_degraded() {
    let old = with_report(replica(IAD, true, "one", 100), |seen| {
        seen.observation.version = "df-v1.34.2".to_owned()
    });
    let plan = Caches::new().set_probe(PDX, old).assert_stable(CachePhase::Degraded);
    assert!(plan.status.message.contains("upgrade to 1.37"), "{plan:?}");

    let monitored = with_report(replica(IAD, false, "one", 100), |seen| {
        seen.manager = Some("Sentinel".to_owned())
    });
    let plan = Caches::new()
        .set_probe(IAD, Gone)
        .set_probe(PDX, monitored)
        .assert_stable(CachePhase::Degraded);
    assert!(plan.status.message.contains("Sentinel also manages"), "{plan:?}");
    assert_eq!(event_reasons(&plan), []);
}

/// A replica of a replica has the master's data but cannot take over, so it is attached directly to the master.
/// spec: X-VK-01
#[test]
fn a_chain_is_flattened() {
    let mut caches = Caches::new().set_probe(FRA, replica(PDX, true, "one", 100));
    assert_eq!(attached_master(&caches.poll_times(2)), Some(IAD));
}

/// If all caches are replicas (here the new master `pdx` restarted with its initial configuration and follows `iad`),
/// the one with the most of the last master's history is promoted after a debounce, but never while any cache may be a
/// master or follow an external one. spec: X-CCH-01
#[test]
fn a_ring_of_replicas_gets_a_master() {
    let ring = || {
        let mut caches = Caches::new()
            .record_mysql_failover()
            .set_probe(IAD, replica(PDX, false, "two", 100));
        caches.set_recorded_master(PDX, Some("two"));
        let started_again = with_keys(replica(IAD, false, "fresh", 0), Some(0));
        caches
            .set_probe(PDX, started_again)
            .set_probe(FRA, replica(IAD, true, "two", 100))
    };
    let plan = ring().poll_times(3);
    assert_eq!(plan.action, promote_action(PDX, IAD, CachePromotionCause::NoMaster));
    assert_eq!(Caches::sites_with_traffic(&plan), Vec::<&str>::new());
    assert_eq!(ring().set_probe(FRA, Gone).poll_times(3).action, plan.action);
    // The result is the same without the status.
    let mut caches = ring();
    caches.group.status.dragonfly = None;
    assert_matches!(caches.poll_times(3).action, Some(CacheAction::Promote { target, .. }) if target == site(IAD));
    for probe in [unresponsive(), Loading, replica("elsewhere", true, "theirs", 7)] {
        assert_eq!(ring().set_probe(FRA, probe).poll_times(10).action, None);
    }
}

/// Without a known history, the cache with the most keys is promoted, unless a non-promotable site may have more.
/// spec: X-CCH-01
#[test]
fn breaking_a_ring_loses_no_data() {
    for (at_fra, leads) in [(Some(10), true), (Some(11), false), (None, false), (Some(0), true)] {
        let mut caches = Caches::new()
            .set_probe(IAD, with_keys(replica(PDX, false, "a", 1), Some(10)))
            .set_probe(PDX, with_keys(replica(IAD, false, "b", 9), Some(4)))
            .set_probe(FRA, with_keys(replica(IAD, false, "c", 9), at_fra));
        let plans: Vec<CachePlan> = (0..5).map(|_| caches.poll()).collect();
        let target = plans.iter().find_map(|plan| {
            let Some(CacheAction::Promote { target, .. }) = &plan.action else {
                return None;
            };
            Some(target.as_str())
        });
        assert_eq!(target, leads.then_some(IAD), "{at_fra:?}");
        let reported: usize = plans.iter().map(|plan| plan.events.len()).sum();
        assert_eq!(reported, usize::from(!leads));
    }
}

/// A replica is attached only if the master has its data, judged by replication history (including the one before a
/// takeover) or key count; otherwise an Event is emitted. spec: X-CCH-01
#[test]
fn no_cache_is_attached_to_a_smaller_one() {
    for (history, keys, attached) in [
        ("other", Some(10), true),
        ("other", Some(11), false),
        ("other", None, false),
        ("one", Some(11), true),
        ("before", Some(11), true),
    ] {
        let mut caches = Caches::new().set_probe(FRA, with_keys(replica(PDX, false, history, 3), keys));
        caches.group.status.dragonfly.as_mut().unwrap().former_replication_id = Some("before".to_owned());
        let plans: Vec<CachePlan> = (0..70).map(|_| caches.poll()).collect();
        assert_eq!(
            plans.iter().any(|plan| plan.action.is_some()),
            attached,
            "{history} {keys:?}"
        );
        let mut reported = plans.iter().flat_map(|plan| &plan.events);
        assert_eq!(
            reported.any(|(_, message)| message.contains("lacks")),
            !attached,
            "{history} {keys:?}"
        );
    }
}
