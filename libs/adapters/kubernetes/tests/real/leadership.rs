//! The leader election Lease on a real API server, with a controller's own permissions.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_kubernetes::{KubernetesLeaders, leader_only_client};
use bloodraven_ports::{LeaderError, LeaderStore, Leadership};
use bloodraven_service::SystemClock;
use bloodraven_types::{LeaderContent, LeaseDuration, ReplicaIdentity};
use futures::StreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::cluster::Cluster;

const NAMESPACE: &str = "bloodraven-system";
const TIMEOUT: Duration = Duration::from_secs(5);

fn content(holder: Option<&str>, transitions: u64) -> LeaderContent {
    LeaderContent {
        holder: holder.map(|holder| ReplicaIdentity::read(holder, Some("boot"))),
        duration: LeaseDuration::seconds(5),
        transitions,
    }
}

async fn leaders(cluster: &Cluster, identity: &str) -> KubernetesLeaders {
    let client = cluster.client(identity).await;
    KubernetesLeaders::new(
        client,
        Some(NAMESPACE),
        "bloodraven-fencer",
        SystemClock::new(),
        TIMEOUT,
    )
}

/// Only one of two writes to the same version succeeds, even when the Lease is created, deleted or recreated; writes
/// read back unchanged, changes are reported, and a client without permission cannot read the Lease.
/// report: B43
#[tokio::test]
async fn only_one_write_per_version_is_accepted() {
    let cluster = Cluster::up("leaders").await;
    let (one, other) = (
        leaders(&cluster, "bloodraven-fencer").await,
        leaders(&cluster, "bloodraven-fencer").await,
    );
    let conflict = |result: Result<_, LeaderError>| matches!(result, Err(LeaderError::Conflict { .. }));
    let mut changes = Box::pin(one.changes());
    changes.next().await.unwrap();
    assert_eq!(one.read_leader_lease().await.unwrap(), None);
    let made = one.write_leader_lease(None, &content(Some("a/1"), 0)).await.unwrap();
    assert_eq!(made.content, content(Some("a/1"), 0));
    assert_eq!(other.read_leader_lease().await.unwrap().as_ref(), Some(&made));
    assert!(conflict(other.write_leader_lease(None, &content(Some("b/1"), 0)).await));
    let taken = other
        .write_leader_lease(Some(&made), &content(Some("b/1"), 1))
        .await
        .unwrap();
    assert!(conflict(
        one.write_leader_lease(Some(&made), &content(Some("a/1"), 0)).await
    ));
    let released = other.write_leader_lease(Some(&taken), &content(None, 1)).await.unwrap();
    assert_eq!(released.content, content(None, 1));
    tokio::time::timeout(TIMEOUT, changes.next()).await.unwrap();

    cluster
        .kubectl(
            &["delete", "lease", "--namespace", NAMESPACE, "bloodraven-fencer"],
            None,
        )
        .unwrap();
    assert!(conflict(
        one.write_leader_lease(Some(&released), &content(Some("a/1"), 2)).await
    ));
    one.write_leader_lease(None, &content(Some("a/1"), 0)).await.unwrap();
    assert!(conflict(
        one.write_leader_lease(Some(&released), &content(Some("a/1"), 2)).await
    ));
    let stranger = leaders(&cluster, "bloodraven-claimant").await;
    assert_matches!(stranger.read_leader_lease().await, Err(LeaderError::Failed { .. }));
}

/// A process that has lost leadership can still read, but its writes are not sent. report: B42
#[tokio::test]
async fn a_former_leader_cannot_write() {
    let cluster = Cluster::up("led").await;
    let leads = Arc::new(AtomicBool::new(true));
    let asked = Arc::clone(&leads);
    let client = leader_only_client(
        &cluster.client("admin").await,
        Leadership::new(move || asked.load(Ordering::Acquire)),
    );
    let own = leaders(&cluster, "bloodraven-fencer").await;
    let made = own.write_leader_lease(None, &content(Some("a/1"), 0)).await.unwrap();
    let api: Api<Lease> = Api::namespaced(client, NAMESPACE);
    let patch = |value: &str| Patch::Merge(json!({ "metadata": { "annotations": { "of-a-test": value } } }));
    let params = PatchParams::default();
    api.patch("bloodraven-fencer", &params, &patch("sent")).await.unwrap();
    leads.store(false, Ordering::Release);
    let late = patch("late");
    let held = tokio::time::timeout(Duration::from_secs(1), api.patch("bloodraven-fencer", &params, &late));
    assert!(held.await.is_err(), "it has no answer");
    let lease = api.get("bloodraven-fencer").await.unwrap();
    assert_eq!(lease.metadata.annotations.unwrap()["of-a-test"], "sent");
    assert_eq!(lease.metadata.uid.as_deref(), Some(made.uid.as_str()));
}
