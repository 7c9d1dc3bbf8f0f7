//! When a snapshot upgrade starts, and how a rollout continues after one.

use bloodraven_types::annotation::TERMINATING_PRIMARY;
use bloodraven_types::cache::CacheSiteRole;

use super::*;
use crate::commands::rollout::cache_upgrade::plan::first_step;

fn outdated_caches() -> Cluster {
    let mut cluster = Cluster::outdated(|pod| pod.starts_with("cache-"));
    cluster.caches().sites[0].role = CacheSiteRole::Master;
    cluster
}

fn lose_replicas(cluster: &mut Cluster) {
    cluster
        .caches()
        .sites
        .iter_mut()
        .skip(1)
        .for_each(|cache| cache.ready = false);
}

/// An upgrade starts only in a healthy group with a replica to fall back on, and is deferred by a failover.
#[test]
fn an_upgrade_needs_a_way_back() {
    type Change = fn(&mut Cluster);
    let cases: [(Change, &str); 7] = [
        (|_| {}, "UpgradeCaches"),
        (
            |cluster| {
                drop(
                    cluster
                        .group
                        .annotations
                        .insert(PLANNED_FAILOVER.to_owned(), "pdx".to_owned()),
                )
            },
            "Defer",
        ),
        (
            |cluster| {
                drop(
                    cluster
                        .group
                        .annotations
                        .insert(TERMINATING_PRIMARY.to_owned(), "iad".to_owned()),
                )
            },
            "Wait",
        ),
        (lose_replicas, "Wait"),
        (
            |cluster| {
                lose_replicas(cluster);
                cluster
                    .members
                    .iter_mut()
                    .for_each(|member| member.is_outdated = member.pod == "cache-iad");
            },
            "Refuse",
        ),
        (
            |cluster| cluster.caches().sites[0].message = Some("appendonly is off".to_owned()),
            "Refuse",
        ),
        (
            |cluster| cluster.member("mysql-pdx").pod = "cache-pdx".to_owned(),
            "Refuse",
        ),
    ];
    for (index, (change, expected)) in cases.into_iter().enumerate() {
        let mut cluster = outdated_caches();
        change(&mut cluster);
        let step = first_step(&cluster.group, &cluster.members).unwrap();
        assert!(format!("{step:?}").starts_with(expected), "case {index}: {step:?}");
    }
}

/// Replicas that cannot follow the master are restarted only once the master has been upgraded.
#[test]
fn an_interrupted_upgrade_is_completed() {
    let mut cluster = outdated_caches();
    lose_replicas(&mut cluster);
    cluster.assert_waits();
    cluster.member("cache-iad").is_outdated = false;
    assert_eq!(first_step(&cluster.group, &cluster.members), None);
    cluster.assert_restarts("cache-ord");
}

/// The request to move the cache master is renewed by the controllers' clock, even if this machine's is an hour behind.
#[test]
fn the_masters_move_follows_the_controllers_clock() {
    let (mut cluster, iad) = (Cluster::outdated(|pod| pod == "cache-iad"), SiteName::new("iad"));
    let request = expiring::request(&iad, now().after(VACATE_PERIOD));
    cluster.group.annotations.insert(VACATE_CACHE.to_owned(), request);
    cluster.server("pdx").last_seen = Some(now().after(Duration::from_secs(3600)));
    assert_eq!(cluster.step(), Step::MoveCache(iad));
}
