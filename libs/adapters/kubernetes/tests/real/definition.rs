//! The CRD on a real API server.

use bloodraven_crd::StatusBlock;
use bloodraven_ports::{AnnotationChanges, GroupStore};
use bloodraven_types::annotation;
use serde_json::json;

use crate::cluster::{Cluster, EXAMPLE};

const SUCCEEDED: &str = include_str!("../../../../formats/crd/tests/golden/status-succeeded.yaml");

/// A real server accepts the CRD, shows its columns and rejects schema violations, without CEL.
/// spec: PF-SET-01
#[tokio::test]
async fn the_definition_is_served_and_enforced() {
    let cluster = Cluster::up("definition").await;
    let key = cluster.create_example();
    let store = cluster.store("admin").await;

    let group = store.get(&key).await.unwrap();
    let status: StatusBlock = serde_saphyr::from_str(SUCCEEDED).unwrap();
    let mut status = status.0;
    status.active_site = Some("pdx".into());
    let ready = "[{type: Ready, status: 'True', reason: TopologyPolled, lastTransitionTime: '2026-04-20T14:32:10Z'}]";
    status.conditions = serde_saphyr::from_str(ready).unwrap();
    let committed = store.write_status(&group, &status).await.unwrap();
    assert_eq!(committed.status, status);

    let table = cluster.kubectl(&["get", "mfg"], None).unwrap();
    let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(
        lines[0],
        ["NAME", "READY", "ACTIVE", "PHASE", "OUTCOME", "FAILOVER-READY", "AGE"]
    );
    assert_eq!(lines[1][..5], ["orders", "True", "pdx", "Succeeded", "Succeeded"]);

    let forbidden = [
        ("onCooldown: Reject", "onCooldown: Perhaps", "onCooldown"),
        ("maxLagWait: 5m", "maxLagWait: soon", "maxLagWait"),
        ("maxLagWait: 5m", "maxLagWait: 300", "maxLagWait"),
        ("drainTimeout: 30s", "drainTimeout: -30s", "drainTimeout"),
        ("lbIP: 192.0.2.10", "lbIP: here", "lbIP"),
        ("name: pdx", "name: iad", "Duplicate value"),
        ("name: pdx", "name: PDX", "name"),
        ("role: DisasterRecovery", "role: dr-only", "role"),
        ("ttl: 60", "ttl: 0", "ttl"),
    ];
    for (sound, broken, field) in forbidden {
        let manifest = EXAMPLE.replace(sound, broken).replace("name: orders", "name: broken");
        let refusal = cluster
            .kubectl(&["create", "--validate=false"], Some(&manifest))
            .unwrap_err();
        assert!(
            refusal.contains(field) && refusal.contains("nvalid"),
            "{broken}: {refusal}"
        );
    }
}

/// The API server lets sites be added and reordered but not removed or renamed, and requires enough acknowledgers in service.
#[tokio::test]
async fn changes_to_the_sites_are_validated() {
    let cluster = Cluster::up("site-rules").await;
    cluster.create_example();
    let stored = cluster.json(&["get", "mfg", "orders"]);
    let [iad, pdx, ord] = [0, 1, 2].map(|index| &stored["spec"]["sites"][index]);
    let reader = json!({ "name": "fra", "role": "ReadOnly", "host": "fra" });
    let (removed, too_few) = (Some("can never be removed"), Some("waitCount must not exceed"));
    let cases = [
        (json!([ord, pdx, iad]), "SemiSync", 2, None, None),
        (json!([reader, iad, pdx, ord]), "SemiSync", 2, None, None),
        (json!([iad, pdx]), "Async", 1, None, removed),
        (json!([iad, pdx, reader]), "Async", 1, None, removed),
        (json!([iad, pdx, ord]), "Async", 3, None, None),
        (json!([iad, pdx, ord, reader]), "SemiSync", 3, None, too_few),
        (json!([iad, pdx, ord]), "SemiSync", 1, Some(["ord"]), None),
        (json!([iad, pdx, ord]), "SemiSync", 2, Some(["ord"]), too_few),
    ];
    for (sites, durability, wait_count, retired, refusal) in cases {
        let spec = json!({
            "sites": sites, "durability": durability, "semiSync": { "waitCount": wait_count }, "retiredSites": retired,
        });
        let patch = format!("--patch={}", json!({ "spec": spec }));
        let arguments = ["patch", "mfg", "orders", "--type=merge", "--dry-run=server", &patch];
        let result = cluster.kubectl(&arguments, None);
        let is_expected = match &result {
            Ok(_) => refusal.is_none(),
            Err(error) => refusal.is_some_and(|cause| error.contains(cause)),
        };
        assert!(is_expected, "{spec}: {result:?}");
    }
}

/// An older operator's block neither hides its group nor blocks other writes, survives them, and is replaced only by a
/// write that drops it explicitly.
/// spec: PF-DUR-10
#[tokio::test]
async fn a_legacy_block_survives_other_writes() {
    let cluster = Cluster::up("legacy").await;
    let key = cluster.create_example();
    let store = cluster.store("admin").await;
    let older = json!({ "phase": "Draining", "target": "pdx", "sourceGtidAtFence": "", "onSyncTimeout": 3 });
    let group = store.get(&key).await.unwrap();
    let mut status = group.status.clone();
    status.legacy_run = Some(older.clone());
    let group = store.write_status(&group, &status).await.unwrap();
    assert_eq!(group.status.legacy_run, Some(older.clone()));

    let changes = AnnotationChanges::from([(annotation::PLANNED_FAILOVER.to_owned(), Some("pdx".to_owned()))]);
    let group = store.write_annotations(&group, &changes).await.unwrap();
    let mut status = group.status.clone();
    status.active_site = Some("iad".into());
    let group = store.write_status(&group, &status).await.unwrap();
    assert_eq!(group.status.legacy_run, Some(older));

    let ours: StatusBlock = serde_saphyr::from_str(SUCCEEDED).unwrap();
    status.planned_failover = ours.0.planned_failover;
    let refusal = store.write_status(&group, &status).await.unwrap_err().to_string();
    assert!(refusal.contains("must be finished"), "{refusal}");
    status.legacy_run = None;
    let group = store.write_status(&group, &status).await.unwrap();
    assert!(group.run().is_some() && group.status.legacy_run.is_none());
}
