//! Deployment holds on a real API server, with each component's own permissions.

use std::time::Duration;

use bloodraven_crd::HoldRequest;
use bloodraven_kubernetes::{KubernetesHolds, watch_holds};
use bloodraven_ports::{Clock, GroupStore, HoldEvent, HoldStore};
use bloodraven_service::SystemClock;
use bloodraven_types::{ConfigDuration, ObjectUid};
use futures::StreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::PostParams;

use crate::cluster::Cluster;

/// The status writer lists only the holds of the current object, admission deletes a hold only at the version that it
/// watched, so a concurrent renewal wins, and the watch reports the deletion.
/// spec: PF-ADM-07, PF-TOP-07, PF-CLM-08; report: B42
#[tokio::test]
async fn a_hold_is_deleted_only_at_the_observed_version() {
    let cluster = Cluster::up("holds").await;
    let key = cluster.create_example();
    let writer = cluster.store("bloodraven-status-writer").await;
    let admission = cluster.client("bloodraven-admission").await;
    let leases: Api<Lease> = Api::namespaced(cluster.client("bloodraven-deployer").await, &key.namespace);
    let group = writer.get(&key).await.unwrap();
    assert!(writer.deployment_holds(&group).await.unwrap().is_empty());

    let request = HoldRequest {
        operation: "deploy".to_owned(),
        instance: "web".to_owned(),
        holder: "ci".to_owned(),
        duration: ConfigDuration::seconds(30),
    };
    let now = SystemClock::new().now();
    let lease = request.lease(&group, now).unwrap();
    let first = leases.create(&PostParams::default(), &lease).await.unwrap();
    let mut events = Box::pin(watch_holds(admission.clone(), Some(&key.namespace)));
    let admission = KubernetesHolds::new(admission);
    let listed = tokio::time::timeout(Duration::from_secs(10), events.next())
        .await
        .unwrap();
    let Some(HoldEvent::Listed(all)) = listed else {
        panic!("{listed:?}")
    };
    let [watched] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!(writer.deployment_holds(&group).await.unwrap(), all);

    let renewed = request.renewed(first, now);
    leases
        .replace(&watched.name, &PostParams::default(), &renewed)
        .await
        .unwrap();
    assert_eq!(
        admission.delete_hold(watched).await,
        Ok(false),
        "it was renewed meanwhile"
    );
    let active = writer.deployment_holds(&group).await.unwrap();
    assert_eq!(active.len(), 1);
    assert_ne!(active[0].resource_version, watched.resource_version);

    let mut again = group.clone();
    again.uid = ObjectUid::new("another");
    let inherited = writer.deployment_holds(&again).await.unwrap();
    assert!(inherited.is_empty(), "a group made again inherits no hold");

    assert_eq!(admission.delete_hold(&active[0]).await, Ok(true));
    assert_eq!(admission.delete_hold(&active[0]).await, Ok(false), "it is gone");
    assert!(writer.deployment_holds(&group).await.unwrap().is_empty());
    let gone = async {
        loop {
            if let Some(HoldEvent::Deleted { uid, group }) = events.next().await {
                return (uid, group);
            }
        }
    };
    let gone = tokio::time::timeout(Duration::from_secs(10), gone).await.unwrap();
    assert_eq!(gone, (active[0].uid.clone(), key));
}
