//! The work on the caches outside a takeover: the check in admission, and promotions between runs.

use super::*;

/// Admission attaches a detached target and reconnects a stalled one; a dead target is refused or skipped, depending on
/// the policy. spec: X-CCH-02
#[test]
fn admission_repairs_the_cache() {
    type InjectFault = fn(&mut SimCacheServer);
    let detached: InjectFault = |server| (server.replica_of, server.replication_id, server.offset) = (None, 7, 0);
    let stalled: InjectFault = |server| server.offset = 3;
    let dead: InjectFault = |server| server.reachability = CacheReachability::Gone;
    for (fault, policy, expected) in [
        (detached, Fail, Some(false)),
        (stalled, Fail, Some(false)),
        (dead, Proceed, Some(true)),
        (dead, Fail, None),
    ] {
        let fixture = CacheFixture::new(policy);
        fixture.run_reconciler(2);
        fixture.caches.state().promoter = Some(Default::default());
        fixture.world.advance_to_phase(Phase::Admitting);
        fixture.change(TARGET, fault);
        let is_skipped = match execute(&fixture.world) {
            Fact::Granted(granted) => Some(granted.cache_skip_reason.is_some()),
            Fact::Refused(_) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(is_skipped, expected);
        let caches = fixture.caches.state();
        assert_eq!(caches.servers[&SiteName::new(TARGET)].offset, caches.acknowledged);
    }
}

/// A slow API server does not make a replica that is briefly behind count as stalled. spec: X-CCH-02
#[test]
fn a_slow_api_server_is_not_mistaken_for_a_stalled_link() {
    let mut fixture = CacheFixture::new(Fail);
    fixture.run_reconciler(2);
    fixture.labels.list_time = Duration::from_secs(3);
    fixture.change(TARGET, |server| server.offset -= 1);
    let DragonflyPromoter(ctx) = fixture.promoter();
    let inquiry = CacheInquiry::new(&fixture.world.group().key, &SOURCE.into(), &TARGET.into(), true);
    let replicating = async {
        fixture.world.time.sleep(Duration::from_secs(1)).await;
        fixture.change(TARGET, |server| server.offset += 1);
    };
    let checking = Box::pin(check_cache(&ctx, &inquiry, |_| async {}));
    let (obstacle, ()) = fixture
        .world
        .run(async { futures::join!(checking, replicating) })
        .unwrap();
    assert_eq!(obstacle, None);
}

/// If the process exits at any point while promoting a replica marked as superseded, that replica still ends as the
/// only master. spec: PF-TOP-08
#[test]
fn a_promotion_survives_every_crash() {
    for awaits in 0..400 {
        let fixture = CacheFixture::new(Proceed);
        fixture.run_reconciler(2);
        fixture.world.state().edit(|group| {
            for site in group
                .status
                .dragonfly
                .as_mut()
                .unwrap()
                .sites
                .iter_mut()
                .filter(|site| site.name != SOURCE)
            {
                site.stale_reason = Some(StaleReason::Superseded);
            }
        });
        fixture.change(SOURCE, |server| server.reachability = CacheReachability::Gone);
        let (DragonflyPromoter(ctx), mut reconciler) = (fixture.promoter(), CacheReconciler::default());
        let passes = Box::pin(async {
            for _ in 0..3 {
                reconciler.reconcile(&ctx, &fixture.world.group()).await;
            }
        });
        let is_over = fixture.world.run(CrashAfter::after(awaits, passes)).unwrap().is_some();
        fixture.run_reconciler(6);
        let master = fixture.world.group().status.dragonfly.unwrap().active_site;
        assert_eq!(master, Some(SiteName::new(TARGET)), "{awaits}");
        assert_eq!(
            fixture.caches.state().servers[&SiteName::new(PEER)].replica_of,
            master,
            "{awaits}"
        );
        if is_over {
            return;
        }
    }
    panic!("a promotion with more awaits than expected");
}

/// An unresponsive master is replaced only once its pod is deleted. report: B65
#[test]
fn a_master_is_replaced_once_its_pod_is_deleted() {
    let fixture = CacheFixture::new(Proceed);
    fixture.run_reconciler(2);
    fixture.change(SOURCE, |server| server.reachability = CacheReachability::Unresponsive);
    for (is_deleted, master) in [(false, SOURCE), (true, TARGET)] {
        fixture.labels.deleted.store(is_deleted, Ordering::Relaxed);
        fixture.run_reconciler(5);
        assert_eq!(
            fixture.world.group().status.dragonfly.unwrap().active_site,
            Some(SiteName::new(master))
        );
    }
}

/// After an emergency failover of MySQL, the cache follows by takeover if its master responds, and otherwise by
/// promoting the replica as it is. spec: PF-TOP-08
#[test]
fn the_cache_follows_an_emergency_failover() {
    for lives in [true, false] {
        let fixture = CacheFixture::new(Proceed);
        fixture.run_reconciler(2);
        let now = fixture.world.wall_clock();
        fixture.world.state().edit(|group| {
            group.status.active_site = Some(SiteName::new(TARGET));
            group.status.last_failover = Some(FailoverRecord {
                time: now,
                target: SiteName::new(TARGET),
                promotion_gtid_executed: None,
                last_replica_session: None,
            });
        });
        if !lives {
            fixture.change(SOURCE, |server| server.reachability = CacheReachability::Unresponsive);
        }
        fixture.run_reconciler(8);
        assert_eq!(fixture.caches.violations(), Vec::<String>::new(), "lives: {lives}");
        let group = fixture.world.group();
        let status = group.status.dragonfly.as_deref().unwrap();
        assert_eq!(status.active_site, Some(SiteName::new(TARGET)), "lives: {lives}");
        let follows = |site: &str| fixture.caches.state().servers[&SiteName::new(site)].replica_of.clone();
        assert_eq!(follows(TARGET), None, "lives: {lives}");
        assert_eq!(
            follows(PEER),
            Some(SiteName::new(TARGET)),
            "the other replica is attached"
        );
    }
}
