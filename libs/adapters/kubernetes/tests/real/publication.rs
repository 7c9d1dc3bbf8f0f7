//! Role labels and the DNS record on a real API server.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use bloodraven_kubernetes::KubernetesPublication;
use bloodraven_ports::{GroupStore, PodLabels, PodRole, Publication, StaleDecision, always_valid};
use bloodraven_types::SiteName;
use futures::FutureExt as _;
use serde_json::Value;

use crate::cluster::{Cluster, EXAMPLE};

fn pod(name: &str, labels: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{{labels}}}}}, \
         spec: {{automountServiceAccountToken: false, containers: [{{name: mysql, image: mysql}}]}}}}\n"
    )
}

fn default_labels(component: &str, site: &str) -> String {
    format!(
        "app.kubernetes.io/name: {component}, app.kubernetes.io/instance: orders, \
         shipstream.io/failover-group: orders, shipstream.io/site: {site}"
    )
}

fn roles(of: &[(&str, PodRole)]) -> BTreeMap<SiteName, PodLabels> {
    let labels = |role: PodRole| PodLabels {
        role: Some(role),
        readable: false,
    };
    of.iter().map(|(site, role)| ((*site).into(), labels(*role))).collect()
}

fn labels(cluster: &Cluster) -> BTreeMap<String, (Option<String>, Value)> {
    let pods = cluster.json(&["get", "pods"]);
    let text = |pod: &Value, pointer: &str| pod.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    let labelled = |pod: &Value| {
        let role = text(pod, "/metadata/labels/shipstream.io~1role");
        let version = pod.pointer("/metadata/resourceVersion").cloned();
        (text(pod, "/metadata/name").unwrap(), (role, version.unwrap()))
    };
    let items = pods.get("items").and_then(Value::as_array);
    items.unwrap().iter().map(labelled).collect()
}

/// With its own permissions, the publisher sets role labels only where they differ, and leaves other labels and the
/// pods of other applications and groups untouched.
async fn only_differing_labels_are_changed(cluster: &Cluster) {
    let selector = "role: DisasterRecovery\n      podSelector: {tier: archive}";
    let example = EXAMPLE.replace("role: DisasterRecovery", selector);
    cluster.kubectl(&["create"], Some(&example)).unwrap();
    let store = cluster.store("bloodraven-publisher").await;
    let group = store
        .get(&bloodraven_types::GroupKey::new("default", "orders"))
        .await
        .unwrap();
    let pods = [
        pod("iad-0", &default_labels("mysql", "iad")),
        pod("iad-1", &default_labels("mysql", "iad")),
        pod("pdx-0", &default_labels("mysql", "pdx")),
        pod("ord-0", "tier: archive"),
        pod("cache-0", &default_labels("dragonfly", "iad")),
        pod(
            "other-0",
            "app.kubernetes.io/name: mysql, app.kubernetes.io/instance: users, shipstream.io/site: iad",
        ),
    ];
    cluster.kubectl(&["create"], Some(&pods.concat())).unwrap();
    let publication = KubernetesPublication::new(cluster.client("bloodraven-publisher").await);

    let before = roles(&[
        ("iad", PodRole::Primary),
        ("pdx", PodRole::Replica),
        ("ord", PodRole::Replica),
    ]);
    assert_eq!(publication.set_labels(&group, &before).await.unwrap(), 4);
    assert_eq!(publication.set_labels(&group, &before).await.unwrap(), 0);
    let first = labels(cluster);
    let role = |of: &BTreeMap<String, (Option<String>, Value)>, pod: &str| of[pod].0.clone();
    assert_eq!(role(&first, "iad-1").as_deref(), Some("primary"));
    assert_eq!(role(&first, "ord-0").as_deref(), Some("replica"));
    assert_eq!(role(&first, "cache-0"), None);
    assert_eq!(role(&first, "other-0"), None);

    let moving = roles(&[
        ("iad", PodRole::Fenced),
        ("pdx", PodRole::Replica),
        ("ord", PodRole::Replica),
    ]);
    assert_eq!(publication.set_labels(&group, &moving).await.unwrap(), 2);
    let second = labels(cluster);
    assert_eq!(role(&second, "iad-0").as_deref(), Some("fenced"));
    for untouched in ["pdx-0", "ord-0", "cache-0", "other-0"] {
        assert_eq!(second[untouched], first[untouched]);
    }
    // A partial failure still sets the other labels and reports the problem.
    let partly = roles(&[("sjc", PodRole::Primary), ("pdx", PodRole::Primary)]);
    let problem = publication.set_labels(&group, &partly).await.unwrap_err().to_string();
    assert!(problem.contains("sjc"), "{problem}");
    let third = labels(cluster);
    assert_eq!(role(&third, "pdx-0").as_deref(), Some("primary"));
    let metadata = cluster.json(&["get", "pod", "iad-0"]);
    assert_eq!(metadata["metadata"]["labels"]["shipstream.io/failover-group"], "orders");
}

/// The record is created, left alone while correct, follows the primary and is repaired after a manual change; the
/// group owns it and `bloodraven` is its field manager.
async fn the_dns_record_follows_the_primary(cluster: &Cluster) {
    let key = cluster.create_example();
    let store = cluster.store("bloodraven-publisher").await;
    let group = store.get(&key).await.unwrap();
    let publication = KubernetesPublication::new(cluster.client("bloodraven-publisher").await);
    let path = "/apis/externaldns.k8s.io/v1alpha1/namespaces/default/dnsendpoints/bloodraven-orders";
    let record = || cluster.raw(path);

    assert!(publication.set_dns(&group, &"iad".into(), &always_valid).await.unwrap());
    let first = record();
    let endpoint = &first["spec"]["endpoints"][0];
    assert_eq!(endpoint["dnsName"], "orders.example.com");
    assert_eq!(
        (&endpoint["recordType"], &endpoint["recordTTL"]),
        (&"A".into(), &60.into())
    );
    assert_eq!(endpoint["targets"], serde_json::json!(["192.0.2.10"]));
    let owner = &first["metadata"]["ownerReferences"][0];
    assert_eq!(
        (&owner["kind"], &owner["uid"]),
        (&"MysqlFailoverGroup".into(), &group.uid.as_str().into())
    );
    assert_eq!(first["metadata"]["managedFields"][0]["manager"], "bloodraven");

    assert!(!publication.set_dns(&group, &"iad".into(), &always_valid).await.unwrap());
    assert_eq!(
        record()["metadata"]["resourceVersion"],
        first["metadata"]["resourceVersion"]
    );
    assert!(publication.set_dns(&group, &"pdx".into(), &always_valid).await.unwrap());
    assert_eq!(
        record()["spec"]["endpoints"][0]["targets"],
        serde_json::json!(["192.0.2.20"])
    );

    let manual_edit = r#"{"spec":{"endpoints":[{"dnsName":"orders.example.com","targets":["198.51.100.1"]}]}}"#;
    let patch = [
        "patch",
        "dnsendpoint",
        "bloodraven-orders",
        "--type=merge",
        "-p",
        manual_edit,
    ];
    cluster.kubectl(&patch, None).unwrap();
    assert!(publication.set_dns(&group, &"pdx".into(), &always_valid).await.unwrap());
    let repaired = record();
    assert_eq!(repaired["spec"]["endpoints"].as_array().unwrap().len(), 1);
    assert_eq!(
        repaired["spec"]["endpoints"][0]["targets"],
        serde_json::json!(["192.0.2.20"])
    );

    let problem = publication
        .set_dns(&group, &"ord".into(), &always_valid)
        .await
        .unwrap_err()
        .to_string();
    assert!(problem.contains("ord") && problem.contains("lbIP"), "{problem}");
    let mut without = group.clone();
    without.spec.dns = None;
    assert!(
        !publication
            .set_dns(&without, &"pdx".into(), &always_valid)
            .await
            .unwrap()
    );
}

/// A publisher with a stale decision changes nothing, whether its check says so or the record changes during the check.
async fn a_stale_decision_changes_no_record(cluster: &Cluster) {
    let key = cluster.create_example();
    let store = cluster.store("bloodraven-publisher").await;
    let group = store.get(&key).await.unwrap();
    let publication = KubernetesPublication::new(cluster.client("bloodraven-publisher").await);
    let path = "/apis/externaldns.k8s.io/v1alpha1/namespaces/default/dnsendpoints/bloodraven-orders";
    let names = || cluster.raw(path)["spec"]["endpoints"][0]["targets"][0].clone();
    let stale = || async { Err(StaleDecision::RunNotLive("the run was superseded".into())) }.boxed();

    assert!(publication.set_dns(&group, &"iad".into(), &always_valid).await.unwrap());
    let refused = publication.set_dns(&group, &"pdx".into(), &stale).await.unwrap_err();
    assert_eq!(refused.detail, "the run was superseded");
    assert_eq!(names(), "192.0.2.10");

    // The first check passes, but a run moves the record before the write.
    let asked = AtomicU32::new(0);
    let overtaken = || {
        async {
            if asked.fetch_add(1, Ordering::Relaxed) > 0 {
                return Err(StaleDecision::RunNotLive("the run was superseded".into()));
            }
            let run = publication.set_dns(&group, &"pdx".into(), &always_valid).await;
            run.map(drop).map_err(|error| StaleDecision::RunNotLive(error.into()))
        }
        .boxed()
    };
    let mut before = group.clone();
    before.spec.dns.as_mut().unwrap().ttl = 30;
    publication
        .set_dns(&before, &"iad".into(), &overtaken)
        .await
        .unwrap_err();
    assert_eq!((names(), asked.into_inner()), ("192.0.2.20".into(), 2));
}

/// A pod recreated under a known name is labelled by the call that moves the role, and an additional pod by the next.
async fn new_pods_are_found(cluster: &Cluster) {
    let key = cluster.create_example();
    let group = cluster.store("bloodraven-publisher").await.get(&key).await.unwrap();
    let create = |name: &str, site: &str| {
        let pod = pod(name, &default_labels("mysql", site));
        cluster.kubectl(&["create"], Some(&pod)).unwrap();
    };
    create("iad-0", "iad");
    create("pdx-0", "pdx");
    let publication = KubernetesPublication::new(cluster.client("bloodraven-publisher").await);
    let role = |pod: &str| labels(cluster)[pod].0.clone();
    let wanted = |iad, pdx| roles(&[("iad", iad), ("pdx", pdx)]);

    let before = wanted(PodRole::Primary, PodRole::Replica);
    assert_eq!(publication.set_labels(&group, &before).await.unwrap(), 2);
    cluster
        .kubectl(&["delete", "pod", "pdx-0", "--force", "--grace-period=0"], None)
        .unwrap();
    create("pdx-0", "pdx");
    let after = wanted(PodRole::Replica, PodRole::Primary);
    publication.set_labels(&group, &after).await.unwrap();
    assert_eq!(role("pdx-0").as_deref(), Some("primary"));

    create("pdx-1", "pdx");
    publication.set_labels(&group, &before).await.unwrap();
    assert_eq!(publication.set_labels(&group, &before).await.unwrap(), 1);
    assert_eq!(role("pdx-1").as_deref(), Some("replica"));
    assert_eq!(publication.set_labels(&group, &before).await.unwrap(), 0);
}

/// The reader label is set and removed only on the named sites' pods and only when it changes, and the role label
/// stays.
/// spec: PF-TOP-05
async fn the_reader_label_is_set_and_removed(cluster: &Cluster) {
    let key = cluster.create_example();
    let group = cluster.store("bloodraven-publisher").await.get(&key).await.unwrap();
    let pods = [
        pod("iad-0", &default_labels("mysql", "iad")),
        pod("pdx-0", &default_labels("mysql", "pdx")),
    ];
    cluster.kubectl(&["create"], Some(&pods.concat())).unwrap();
    let publication = KubernetesPublication::new(cluster.client("bloodraven-publisher").await);
    publication
        .set_labels(&group, &roles(&[("iad", PodRole::Primary), ("pdx", PodRole::Replica)]))
        .await
        .unwrap();
    let readable = |pdx: bool| {
        let mut labels = roles(&[("iad", PodRole::Primary), ("pdx", PodRole::Replica)]);
        labels.entry("pdx".into()).and_modify(|labels| labels.readable = pdx);
        labels
    };
    let read_from = || {
        let found = cluster.json(&[
            "get",
            "pods",
            "--selector",
            "shipstream.io/role=replica,shipstream.io/healthy=yes",
        ]);
        let items = found.get("items").and_then(Value::as_array).unwrap().clone();
        let names = items
            .iter()
            .filter_map(|pod| pod.pointer("/metadata/name")?.as_str().map(str::to_owned));
        names.collect::<Vec<_>>()
    };
    for (wanted, changed) in [(false, 0), (true, 1), (true, 0), (false, 1), (false, 0)] {
        let done = publication.set_labels(&group, &readable(wanted)).await.unwrap();
        assert_eq!(done, changed, "{wanted}");
        let expected: &[&str] = if wanted { &["pdx-0"] } else { &[] };
        assert_eq!(read_from(), expected);
    }
}

/// Labels and the DNS record follow the roles in each case above.
#[tokio::test]
async fn labels_and_dns_follow_the_roles() {
    let cluster = Cluster::up("publication").await;
    only_differing_labels_are_changed(&cluster).await;
    cluster.clear();
    the_dns_record_follows_the_primary(&cluster).await;
    cluster.clear();
    a_stale_decision_changes_no_record(&cluster).await;
    cluster.clear();
    new_pods_are_found(&cluster).await;
    cluster.clear();
    the_reader_label_is_set_and_removed(&cluster).await;
}
