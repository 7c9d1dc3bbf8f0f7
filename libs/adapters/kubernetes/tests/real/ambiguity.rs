//! The store's errors when the API server does not respond.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_lab::ProcessName;
use bloodraven_ports::{GroupStore, StoreError};
use bloodraven_types::group::ClaimStatus;
use bloodraven_types::{Epoch, Group, GroupStatus};

use crate::cluster::{Cluster, wait_for_group};

fn status(group: &Group) -> GroupStatus {
    let mut status = group.status.clone();
    status.claim = Some(ClaimStatus {
        epoch: Epoch::new(1),
        ..ClaimStatus::default()
    });
    status
}

/// A write to an unresponsive server is reported as ambiguous within its timeout, and commits at most once after the
/// server resumes.
/// spec: PF-DUR-02; report: B60
#[tokio::test]
async fn an_unresponsive_server_makes_a_write_ambiguous() {
    let cluster = Cluster::up("silent").await;
    let key = cluster.create_example();
    let store = cluster.store("bloodraven-status-writer").await;
    let group = store.get(&key).await.unwrap();
    cluster.lab.pause(&ProcessName::KubeApiserver).await.unwrap();
    let started = Instant::now();
    let result = store.write_status(&group, &status(&group)).await;
    assert_matches!(result, Err(StoreError::Ambiguous { .. }));
    assert!(started.elapsed() < Duration::from_secs(8), "{:?}", started.elapsed());
    cluster.lab.resume(&ProcessName::KubeApiserver).await.unwrap();

    // The request was in the server's socket when it paused, so it may commit late. That is why it is ambiguous.
    let now = wait_for_group(&store, &key, |_| true).await;
    if now.resource_version == group.resource_version {
        let again = store.write_status(&now, &status(&now)).await;
        assert_matches!(again, Ok(_) | Err(StoreError::Conflict { .. }));
    }
    let committed = wait_for_group(&store, &key, |group| group.epoch() == Epoch::new(1)).await;
    let conflict = store.write_status(&group, &status(&group)).await;
    assert_matches!(conflict, Err(StoreError::Conflict { .. }));
    assert_eq!(store.get(&key).await.unwrap(), committed);
}

/// Reads and writes to a dead server are immediately ambiguous, and the same store works again once the server is back.
/// spec: PF-DUR-02
#[tokio::test]
async fn requests_to_a_dead_server_are_ambiguous_until_it_restarts() {
    let cluster = Cluster::up("gone").await;
    let key = cluster.create_example();
    let store = cluster.store("bloodraven-status-writer").await;
    let group = store.get(&key).await.unwrap();
    cluster.lab.kill(&ProcessName::KubeApiserver).await.unwrap();
    let started = Instant::now();
    let write = store.write_status(&group, &status(&group)).await;
    assert_matches!(write, Err(StoreError::Ambiguous { .. }));
    let read = store.get(&key).await;
    assert_matches!(read, Err(StoreError::Ambiguous { .. }));
    assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
    cluster.lab.start(&ProcessName::KubeApiserver).await.unwrap();
    let same = wait_for_group(&store, &key, |_| true).await;
    assert_eq!(same, group);
    store.write_status(&same, &status(&same)).await.unwrap();
}
