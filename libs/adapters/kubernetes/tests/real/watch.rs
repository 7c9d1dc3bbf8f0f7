//! The watch on a real API server.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bloodraven_crd::MysqlFailoverGroup;
use bloodraven_kubernetes::{ConnectOptions, GroupEvent, connect, watch_groups, watch_write_leases};
use bloodraven_lab::{HttpFault, HttpRule, ProcessName};
use bloodraven_ports::{AnnotationChanges, GroupStore, LeaseChange, LeaseStore};
use bloodraven_types::{Group, GroupKey, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, annotation};
use futures::{Stream, StreamExt};
use kube::Api;
use kube::api::{WatchEvent, WatchParams};

use crate::cluster::{Cluster, EXAMPLE};

type Events = Pin<Box<dyn Stream<Item = GroupEvent> + Send>>;

async fn next<T>(events: &mut Events, wanted: impl Fn(GroupEvent) -> Option<T>) -> T {
    let waiting = async {
        loop {
            let event = events.next().await.unwrap_or_else(|| panic!("the watch ended"));
            if let Some(found) = wanted(event) {
                return found;
            }
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(30), waiting).await;
    found.unwrap_or_else(|_| panic!("the watch did not show what was waited for"))
}

fn applied_group(event: GroupEvent) -> Option<Group> {
    match event {
        GroupEvent::Applied(group) => Some(*group),
        GroupEvent::Deleted { .. } | GroupEvent::Unreadable { .. } | GroupEvent::Listed => None,
    }
}

fn group_with_request(value: &str) -> impl Fn(GroupEvent) -> Option<Group> {
    let value = value.to_owned();
    move |event| applied_group(event).filter(|group| group.annotation(annotation::PLANNED_FAILOVER) == Some(&value))
}

/// Whether the server responds with 410 to a watch from this version.
async fn is_gone(cluster: &Cluster, version: &str) -> bool {
    let api: Api<MysqlFailoverGroup> = Api::all(cluster.client("admin").await);
    let params = WatchParams::default().timeout(5);
    let mut answers = Box::pin(api.watch(&params, version).await.unwrap());
    matches!(answers.next().await, Some(Ok(WatchEvent::Error(status))) if status.code == 410)
}

/// The watch reports a kubectl annotation, an unreadable group next to the readable ones, and a deleted group's uid.
#[tokio::test]
async fn the_watch_reports_changes_by_kubectl() {
    let cluster = Cluster::up("watch").await;
    let client = cluster.client("bloodraven-admission").await;
    let mut events: Events = watch_groups(client, Some("default"));
    cluster.create_example();
    let group = next(&mut events, applied_group).await;
    cluster.annotate(&format!("{}=pdx:maxLagWait=30s", annotation::PLANNED_FAILOVER));
    let seen = next(&mut events, group_with_request("pdx:maxLagWait=30s")).await;
    assert_eq!(seen.uid, group.uid);

    // A duration that matches the pattern but is too large to parse, stored while the server did not enforce the rules.
    let rules = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/plannedFailover/properties/maxLagWait/x-kubernetes-validations";
    let without = format!(r#"[{{"op": "remove", "path": "{rules}"}}]"#);
    let definition = "mysqlfailovergroups.shipstream.io";
    let patch = [
        "patch",
        "customresourcedefinition",
        definition,
        "--type=json",
        "--patch",
        &without,
    ];
    cluster.kubectl(&patch, None).unwrap();
    let unreadable = EXAMPLE
        .replace("name: orders", "name: broken")
        .replace("maxLagWait: 5m", "maxLagWait: 99999999999999999999h");
    let begun = Instant::now();
    while let Err(refused) = cluster.kubectl(&["create"], Some(&unreadable)) {
        assert!(begun.elapsed() < Duration::from_secs(10), "{refused}");
    }
    let problem = next(&mut events, |event| match event {
        GroupEvent::Unreadable { key, problem } => Some(format!("{key}: {problem}")),
        GroupEvent::Applied(_) | GroupEvent::Deleted { .. } | GroupEvent::Listed => None,
    })
    .await;
    assert!(
        problem.starts_with("default/broken: spec.plannedFailover.maxLagWait"),
        "{problem}"
    );

    cluster.kubectl(&["delete", "mfg", "orders"], None).unwrap();
    let uid = next(&mut events, |event| match event {
        GroupEvent::Deleted { uid, .. } => Some(uid),
        GroupEvent::Applied(_) | GroupEvent::Unreadable { .. } | GroupEvent::Listed => None,
    })
    .await;
    assert_eq!(uid, group.uid);
    check_lease_watch(&cluster).await;
}

/// With the topology manager's permissions, the watch on the write leases reports a grant and a release.
async fn check_lease_watch(cluster: &Cluster) {
    let identity = "bloodraven-topology-manager";
    let mut changes = Box::pin(watch_write_leases(cluster.client(identity).await, Some("default")));
    let (store, group) = (
        cluster.store(identity).await,
        GroupKey::new("default", "mysql-a-writer"),
    );
    let mut lease = None;
    for (state, released_by) in [(LeaseState::Held, None), (LeaseState::Released, Some("iad".into()))] {
        let content = LeaseContent {
            state,
            holder: "iad/3e11fa47-71ca-11e1-9e33-c80aa9429562".parse().unwrap(),
            duration: LeaseDuration::seconds(10),
            epoch: LeaseEpoch::new(1),
            peers: None,
        };
        let written = store.write_lease(&group, lease.as_ref(), &content).await.unwrap();
        let expected = LeaseChange {
            group: group.clone(),
            version: written.version.clone(),
            released_by,
        };
        let change = tokio::time::timeout(Duration::from_secs(30), changes.next()).await;
        assert_eq!(change.unwrap(), Some(expected));
        lease = Some(written);
    }
}

/// After a restart leaves a gap in the server's history (410), the watch relists and reports the latest request and a
/// group that was deleted in the gap.
/// report: B56
#[tokio::test]
async fn a_gap_in_the_history_causes_a_relist() {
    let cluster = Cluster::up("gap").await;
    let store = cluster.store("admin").await;
    let key = cluster.create_example();
    let second = EXAMPLE.replace("name: orders", "name: users");
    cluster.kubectl(&["create"], Some(&second)).unwrap();
    let client = cluster.client("bloodraven-admission").await;
    let mut events: Events = watch_groups(client, Some("default"));
    let listed = next(&mut events, applied_group).await;
    next(&mut events, applied_group).await;

    cluster.lab.kill(&ProcessName::KubeApiserver).await.unwrap();
    cluster.lab.start(&ProcessName::KubeApiserver).await.unwrap();
    let request = |value: Option<&str>| {
        AnnotationChanges::from([(annotation::PLANNED_FAILOVER.to_owned(), value.map(str::to_owned))])
    };
    let group = crate::cluster::wait_for_group(&store, &key, |_| true).await;
    let group = store.write_annotations(&group, &request(Some("ord"))).await.unwrap();
    let group = store.write_annotations(&group, &request(None)).await.unwrap();
    store.write_annotations(&group, &request(Some("pdx"))).await.unwrap();
    cluster.kubectl(&["delete", "mfg", "users"], None).unwrap();
    assert!(is_gone(&cluster, listed.resource_version.as_str()).await);

    next(&mut events, group_with_request("pdx")).await;
    let deleted = next(&mut events, |event| match event {
        GroupEvent::Deleted { key, .. } => Some(key.name),
        GroupEvent::Applied(_) | GroupEvent::Unreadable { .. } | GroupEvent::Listed => None,
    })
    .await;
    assert_eq!(deleted, "users");
}

/// The watch recovers from a list and from a watch request that never get a response.
#[tokio::test]
async fn hung_requests_are_repeated() {
    let cluster = Cluster::up("hung").await;
    cluster.create_example();
    let proxy = cluster.lab.api_fault_proxy().await.unwrap();
    let recover_from = async |identity: &str, query: &str| {
        let kubeconfig = cluster.lab.dir().join(identity);
        let direct = cluster.lab.kubeconfig("admin").unwrap();
        proxy.write_kubeconfig(&direct, identity, &kubeconfig).unwrap();
        let options = ConnectOptions {
            kubeconfig: Some(kubeconfig),
            component: "test",
        };
        let mut rule = proxy.rule(HttpRule::new(HttpFault::DropRequest).from(identity).path(query));
        let mut events: Events = watch_groups(connect(&options).await.unwrap(), None);
        let key = format!("bloodraven.shipstream.io/{identity}");
        let annotate = async {
            rule.wait_for_hits(1, Duration::from_secs(30)).await.unwrap();
            rule.remove();
            cluster.annotate(&format!("{key}=hung"));
        };
        let is_annotated = |event| applied_group(event).filter(|group| group.annotation(&key).is_some());
        tokio::join!(annotate, next(&mut events, is_annotated));
    };
    tokio::join!(recover_from("list", "limit="), recover_from("watch", "watch=true"));
}
