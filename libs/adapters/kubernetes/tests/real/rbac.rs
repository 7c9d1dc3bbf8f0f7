//! RBAC: each binary has the permissions that it needs and no others.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use bloodraven_ports::{AnnotationChanges, GroupStore, LeaseError, LeaseStore, SitesUpdate, StoreError};
use bloodraven_types::components::Component;
use bloodraven_types::{GroupKey, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec};
use kube::Client;
use kube::api::{Api, PostParams};

use crate::cluster::Cluster;

/// The API group, resource and subresource of each checked permission.
const SUBJECTS: &[(&str, &str, &str)] = &[
    ("shipstream.io", "mysqlfailovergroups", ""),
    ("shipstream.io", "mysqlfailovergroups", "status"),
    ("events.k8s.io", "events", ""),
    ("coordination.k8s.io", "leases", ""),
    ("externaldns.k8s.io", "dnsendpoints", ""),
    ("discovery.k8s.io", "endpointslices", ""),
    ("batch", "jobs", ""),
    ("", "pods", ""),
    ("", "secrets", ""),
    ("", "nodes", ""),
    ("rbac.authorization.k8s.io", "clusterroles", ""),
    ("apiextensions.k8s.io", "customresourcedefinitions", ""),
];
const VERBS: &[&str] = &[
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
];

const GROUPS: &str = "mysqlfailovergroups";
const STATUS: &str = "mysqlfailovergroups/status";

/// The permissions of the accounts for users and pipelines, whose manifests are not generated.
const USER_PERMISSIONS: &[(&str, &[(&str, &str)])] = &[
    ("claimant", &[(GROUPS, "get"), (STATUS, "patch"), ("leases", "list")]),
    (
        "deployer",
        &[(GROUPS, "get"), ("leases", "get list create update delete")],
    ),
];

/// Every permission of every account, such as `get pods`. Anything else must be denied.
fn expected_permissions() -> BTreeMap<&'static str, BTreeSet<String>> {
    let mut expected: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for component in Component::all() {
        for permission in component.default_permissions() {
            let verbs = permission.verbs.iter();
            let permissions = verbs.map(|verb| format!("{verb} {}", permission.resource));
            expected.entry(component.name).or_default().extend(permissions);
        }
    }
    for (account, rules) in USER_PERMISSIONS {
        for (resource, verbs) in *rules {
            let permissions = verbs.split(' ').map(|verb| format!("{verb} {resource}"));
            expected.entry(*account).or_default().extend(permissions);
        }
    }
    expected
}

async fn is_allowed(client: &Client, namespace: &str, verb: &str, [group, resource, subresource]: [&str; 3]) -> bool {
    let attributes = ResourceAttributes {
        namespace: Some(namespace.to_owned()),
        // A sidecar's permissions apply only to its group.
        name: Some(
            if resource == "leases" {
                "mysql-orders-writer"
            } else {
                "orders"
            }
            .to_owned(),
        ),
        verb: Some(verb.to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        subresource: Some(subresource.to_owned()),
        ..ResourceAttributes::default()
    };
    let review = SelfSubjectAccessReview {
        spec: SelfSubjectAccessReviewSpec {
            resource_attributes: Some(attributes),
            ..SelfSubjectAccessReviewSpec::default()
        },
        ..SelfSubjectAccessReview::default()
    };
    let api: Api<SelfSubjectAccessReview> = Api::all(client.clone());
    let answer = api.create(&PostParams::default(), &review).await.unwrap();
    answer.status.unwrap().allowed
}

/// With `k8s/rbac` applied, the API server grants each ServiceAccount its listed permissions and no others, only in
/// the groups' namespace, and on no Secret.
#[tokio::test]
async fn permissions_are_exactly_those_listed() {
    let cluster = Cluster::up("rights").await;
    for (binary, listed) in expected_permissions() {
        let client = cluster.client(&format!("bloodraven-{binary}")).await;
        let mut found = BTreeSet::new();
        for &(group, resource, subresource) in SUBJECTS {
            let name = if subresource.is_empty() {
                resource.to_owned()
            } else {
                format!("{resource}/{subresource}")
            };
            for verb in VERBS {
                let subject = [group, resource, subresource];
                if is_allowed(&client, "default", verb, subject).await {
                    assert_ne!(resource, "secrets", "{binary}");
                    assert!(
                        !is_allowed(&client, "kube-system", verb, subject).await,
                        "{binary} may {verb} {name} elsewhere"
                    );
                    found.insert(format!("{verb} {name}"));
                }
            }
        }
        assert_eq!(found, listed, "{binary}");
    }
    check_sidecar_leases(&cluster).await;
}

/// A sidecar can create and renew its group's Lease, never replaces one by creating it, and can write no other.
async fn check_sidecar_leases(cluster: &Cluster) {
    let (sidecar, manager) = (
        cluster.store("bloodraven-sidecar").await,
        cluster.store("bloodraven-topology-manager").await,
    );
    let [own, other] = ["orders", "billing"].map(|name| GroupKey::new("default", name));
    let content = LeaseContent {
        state: LeaseState::Held,
        holder: "iad/3e11fa47-71ca-11e1-9e33-c80aa9429562".parse().unwrap(),
        duration: LeaseDuration::seconds(10),
        epoch: LeaseEpoch::new(1),
        peers: None,
    };
    sidecar.dry_run_lease_write(&own, None, &content).await.unwrap();
    let created = sidecar.write_lease(&own, None, &content).await.unwrap();
    let again = sidecar.write_lease(&own, None, &content).await;
    assert_matches!(again, Err(LeaseError::Conflict { .. }));
    sidecar.write_lease(&own, Some(&created), &content).await.unwrap();

    let is_refused = |outcome| matches!(outcome, Err(LeaseError::Refused { code: 403, .. }));
    assert!(is_refused(sidecar.write_lease(&other, None, &content).await));
    let foreign = manager.write_lease(&other, None, &content).await.unwrap();
    assert!(is_refused(sidecar.write_lease(&other, Some(&foreign), &content).await));
}

/// The fencer can read a group but cannot write to it.
#[tokio::test]
async fn the_fencer_cannot_write() {
    let cluster = Cluster::up("fencer").await;
    let key = cluster.create_example();
    let store = cluster.store("bloodraven-fencer").await;
    let group = store.get(&key).await.unwrap();
    let refused = |result: Result<(), StoreError>| matches!(result, Err(StoreError::Refused { code: 403, .. }));
    assert!(refused(store.write_status(&group, &group.status).await.map(drop)));
    let changes = AnnotationChanges::from([("a/b".to_owned(), None)]);
    assert!(refused(store.write_annotations(&group, &changes).await.map(drop)));
    let update = SitesUpdate {
        active_site: None,
        sites: Vec::new(),
    };
    assert!(refused(store.write_sites(&key, &group.uid, &update).await));
}
