//! Node taints on a real API server.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_kubernetes::KubernetesTaints;
use bloodraven_lab::Wait;
use bloodraven_ports::{GroupStore, NodeTaints, TaintAction, TaintOutcome};
use bloodraven_types::{Group, GroupKey, SiteName};
use serde_json::{Value, json};

use crate::cluster::{Cluster, EXAMPLE};

/// The additional permissions that the publisher needs for taints.
const TAINT_RBAC: &str = include_str!("../../../../../k8s/optional/node-taints.yaml");

/// Creates a node in each of two zones, one in both and one in neither, and a group whose sites select them.
async fn set_up_nodes_and_group(cluster: &Cluster) -> (Group, KubernetesTaints) {
    let sites = [("iad", "mysql-orders-iad"), ("pdx", "mysql-orders-pdx")];
    let example = sites.iter().fold(EXAMPLE.to_owned(), |text, (site, host)| {
        let host = format!("      host: {host}");
        text.replace(&host, &format!("      taintNodeSelector: {{{site}: \"yes\"}}\n{host}"))
    });
    cluster.kubectl(&["create"], Some(&example)).unwrap();
    let node = |name: &str, labels: &str, taints: &str| {
        format!(
            "---\n{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{{labels}}}}}, spec: {{taints: [{taints}]}}}}\n"
        )
    };
    let foreign = "{key: example.com/gpu, value: a, effect: NoSchedule}";
    let nodes = [
        node("east", "iad: \"yes\"", foreign),
        node("west", "pdx: \"yes\"", ""),
        node("both", "iad: \"yes\", pdx: \"yes\"", ""),
        node("elsewhere", "", foreign),
    ];
    cluster.kubectl(&["create"], Some(&nodes.concat())).unwrap();
    let group = cluster
        .store("admin")
        .await
        .get(&GroupKey::new("default", "orders"))
        .await
        .unwrap();
    let taints = KubernetesTaints::new(cluster.client("bloodraven-publisher").await);
    (group, taints)
}

/// Grants [`TAINT_RBAC`] and waits until the API server's authorizer applies them.
async fn grant_permissions(cluster: &Cluster) {
    let taints = KubernetesTaints::new(cluster.client("bloodraven-publisher").await);
    cluster.kubectl(&["create"], Some(TAINT_RBAC)).unwrap();
    let wait = Wait::new("the permissions", Duration::from_secs(20));
    while let Err(refusal) = taints.list_groups_with_taints().await {
        wait.retry_after(refusal).await.unwrap();
    }
}

/// Whether each site is read-only when `site` is the primary.
fn with_primary(site: &str) -> BTreeMap<SiteName, bool> {
    ["iad", "pdx"].map(|other| (other.into(), other != site)).into()
}

/// The keys of each node's taints.
fn keys(cluster: &Cluster) -> BTreeMap<String, Vec<String>> {
    let nodes = cluster.json(&["get", "nodes"]);
    let text = |value: &Value, pointer: &str| {
        value
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let items = nodes.get("items").and_then(Value::as_array).unwrap();
    let each = items.iter().map(|node| {
        let taints = node
            .pointer("/spec/taints")
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        // The API server gives new nodes a taint until they are ready.
        let keys = taints
            .iter()
            .map(|taint| text(taint, "/key"))
            .filter(|key| !key.starts_with("node.kubernetes.io/"));
        (text(node, "/metadata/name"), keys.collect())
    });
    each.collect()
}

fn changes(outcome: &TaintOutcome) -> Vec<(String, TaintAction)> {
    assert!(outcome.problem.is_none(), "{outcome:?}");
    let each = outcome.changes.iter();
    each.map(|change| (format!("{} for {}", change.node, change.site), change.action))
        .collect()
}

/// The taint is on the nodes that only read-only sites select, moves with the primary, and stays put while the primary
/// is unknown; foreign taints survive, and a correct node is not rewritten.
async fn the_taint_moves_with_the_primary(cluster: &Cluster) {
    const OURS: &str = "shipstream.io/db-readonly-orders";
    const FOREIGN: &str = "example.com/gpu";
    let (group, taints) = set_up_nodes_and_group(cluster).await;
    let of = |east: &[&str], west: &[&str]| -> BTreeMap<String, Vec<String>> {
        let nodes: [(&str, &[&str]); 4] = [("east", east), ("west", west), ("both", &[]), ("elsewhere", &[FOREIGN])];
        let owned = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
        nodes.map(|(node, keys)| (node.to_owned(), owned(keys))).into()
    };

    let mut mistyped = group.clone();
    mistyped.spec.sites[2].role = bloodraven_types::SiteRole::PrimaryCandidate;
    mistyped.spec.sites[2].taint_node_selector = [("zone".to_owned(), "us east".to_owned())].into();
    let mut first = taints.set_taints(&mistyped, Some(&with_primary("iad"))).await;
    assert!(
        first
            .problem
            .take()
            .is_some_and(|problem| problem.to_string().contains("is invalid"))
    );
    assert_eq!(changes(&first), [("west for pdx".to_owned(), TaintAction::Add)]);
    assert_eq!(keys(cluster), of(&[FOREIGN], &[OURS]));
    let west = cluster.json(&["get", "node", "west"]);
    let taint = west["spec"]["taints"]
        .as_array()
        .unwrap()
        .iter()
        .find(|taint| taint["key"] == OURS);
    assert_eq!(
        (&taint.unwrap()["value"], &taint.unwrap()["effect"]),
        (&json!("true"), &json!("NoExecute"))
    );
    assert_eq!(
        changes(&taints.set_taints(&group, Some(&with_primary("iad"))).await),
        []
    );
    assert_eq!(
        cluster.json(&["get", "node", "west"])["metadata"]["resourceVersion"],
        west["metadata"]["resourceVersion"]
    );

    let moved = taints.set_taints(&group, Some(&with_primary("pdx"))).await;
    let wanted = [
        ("west for pdx".to_owned(), TaintAction::Remove),
        ("east for iad".to_owned(), TaintAction::Add),
    ];
    assert_eq!(
        changes(&moved),
        wanted,
        "there is somewhere to go before any pod has to leave"
    );
    assert_eq!(keys(cluster), of(&[FOREIGN, OURS], &[]));
    assert_eq!(changes(&taints.set_taints(&group, None).await), []);

    cluster
        .kubectl(&["taint", "node", "east", &format!("{OURS}-")], None)
        .unwrap();
    assert_eq!(
        changes(&taints.set_taints(&group, Some(&with_primary("pdx"))).await).len(),
        1,
        "put right"
    );
    // A node that no site selects any more is untainted, whichever site is primary.
    cluster.kubectl(&["label", "node", "east", "iad-"], None).unwrap();
    assert_eq!(
        changes(&taints.set_taints(&group, None).await),
        [("east for iad".to_owned(), TaintAction::Remove)]
    );
    assert_eq!(keys(cluster), of(&[FOREIGN], &[]));
}

/// The next publisher finds and removes a deleted group's taint, unless a group of the same name in another namespace
/// still needs it.
async fn the_taint_of_a_deleted_group_is_removed(cluster: &Cluster) {
    // The publisher lists the pods in each group's namespace.
    let cluster_wide = include_str!("../../../../../k8s/cluster-wide-rbac.yaml");
    cluster.kubectl(&["apply"], Some(cluster_wide)).unwrap();
    let (group, taints) = set_up_nodes_and_group(cluster).await;
    let mut twin = group.clone();
    twin.key = GroupKey::new("other", "orders");
    for tainting in [&group, &twin] {
        taints.set_taints(tainting, Some(&with_primary("iad"))).await;
    }
    assert_eq!(
        taints
            .list_groups_with_taints()
            .await
            .unwrap()
            .into_iter()
            .collect::<Vec<_>>(),
        [group.key.clone(), twin.key.clone()]
    );
    let next = KubernetesTaints::new(cluster.client("bloodraven-publisher").await);
    assert_eq!(changes(&next.clear_taints(&group.key).await), []);
    assert_eq!(keys(cluster)["west"].len(), 1);
    assert_eq!(
        changes(&next.clear_taints(&twin.key).await),
        [("west for pdx".to_owned(), TaintAction::Remove)]
    );
    assert_eq!(keys(cluster)["west"], Vec::<String>::new());
    assert!(next.list_groups_with_taints().await.unwrap().is_empty());
    let west = cluster.json(&["get", "node", "west"]);
    for part in ["labels", "annotations"] {
        assert!(!west["metadata"][part].to_string().contains("db-readonly"), "{west:#}");
    }
}

/// Taints that others add concurrently are never lost.
async fn foreign_taints_survive_a_race(cluster: &Cluster) {
    let (group, taints) = set_up_nodes_and_group(cluster).await;
    let others = |number: usize| {
        let mut other = group.clone();
        other.key = GroupKey::new("default", format!("orders-{number}"));
        let taints = taints.clone();
        async move { taints.set_taints(&other, Some(&with_primary("iad"))).await }
    };
    let all = futures::future::join_all((0..4).map(others)).await;
    assert!(all.iter().all(|outcome| changes(outcome).len() == 1), "{all:?}");
    assert_eq!(keys(cluster)["west"].len(), 4);
}

/// Creates the pod `own` with the standard labels of the site pdx.
fn create_pod(cluster: &Cluster, application: &str, scheduling: &str) {
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: own, labels: {{app.kubernetes.io/name: {application}, \
         app.kubernetes.io/instance: orders, shipstream.io/site: pdx}}}}, \
         spec: {{automountServiceAccountToken: false, containers: [{{name: main, image: main}}], {scheduling}}}}}"
    );
    cluster.kubectl(&["create"], Some(&format!("---\n{pod}"))).unwrap();
}

/// A node stays untainted, with a problem that names the pod, while a server or cache of the group needs it and does
/// not tolerate the taint; other pods do not prevent the taint.
async fn the_taint_spares_the_groups_own_pods(cluster: &Cluster) {
    const TOLERANT: &str = "nodeName: west, tolerations: [{key: shipstream.io/db-readonly-orders, operator: Exists}]";
    const UNSCHEDULABLE: &str = r#"--patch={"status":{"conditions":[{"type":"PodScheduled","status":"False"}]}}"#;
    let (mut group, taints) = set_up_nodes_and_group(cluster).await;
    for site in &mut group.spec.sites {
        site.dragonfly = Some(serde_json::from_value(json!({})).unwrap());
    }
    for (application, scheduling, is_tainted) in [
        ("mysql", "nodeName: west", false),
        ("mysql", TOLERANT, true),
        ("dragonfly", "nodeName: west", false),
        ("shop", "nodeName: west", true),
        ("mysql", "nodeSelector: {pdx: 'yes'}", false),
        ("mysql", "nodeName: east", true),
    ] {
        create_pod(cluster, application, scheduling);
        if !scheduling.contains("nodeName") {
            let patch = ["patch", "pod", "own", "--subresource=status", UNSCHEDULABLE];
            cluster.kubectl(&patch, None).unwrap();
        }
        let outcome = taints.set_taints(&group, Some(&with_primary("iad"))).await;
        let case = format!("{application}, {scheduling}: {outcome:?}");
        assert_eq!(keys(cluster)["west"].len(), usize::from(is_tainted), "{case}");
        let names_pod = outcome.problem.map(|problem| problem.detail.contains("pod own"));
        assert_eq!(names_pod, (!is_tainted).then_some(true), "{case}");
        cluster.kubectl(&["delete", "pod", "own", "--force"], None).unwrap();
    }
}

/// Without permission to read nodes, the error names the manifest that grants it.
async fn a_missing_permission_is_reported(cluster: &Cluster) {
    let (group, taints) = set_up_nodes_and_group(cluster).await;
    let outcome = taints.set_taints(&group, Some(&with_primary("iad"))).await;
    let problem = outcome.problem.unwrap().to_string();
    assert!(
        problem.contains("forbidden") && problem.contains("k8s/optional/node-taints.yaml"),
        "{problem}"
    );
    assert!(taints.list_groups_with_taints().await.is_err());
}

/// Taints mark the read-only sites in each case above. The permissions are granted after the case that lacks them.
#[tokio::test]
async fn taints_follow_the_roles() {
    let cluster = Cluster::up("taints").await;
    a_missing_permission_is_reported(&cluster).await;
    grant_permissions(&cluster).await;
    cluster.clear();
    the_taint_moves_with_the_primary(&cluster).await;
    cluster.clear();
    the_taint_of_a_deleted_group_is_removed(&cluster).await;
    cluster.clear();
    foreign_taints_survive_a_race(&cluster).await;
    cluster.clear();
    the_taint_spares_the_groups_own_pods(&cluster).await;
}
