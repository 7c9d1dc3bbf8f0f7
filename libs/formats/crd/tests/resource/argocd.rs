//! The Argo CD health check in `k8s/argocd`, run on the Lua version that Argo CD uses.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::path::Path;

use mlua::{Lua, LuaSerdeExt, Table};
use serde_json::{Value, json};

/// Reads the health check script from the manifest.
fn script() -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../k8s/argocd/health.yaml");
    let patch: Value = serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let data = patch["data"].as_object().unwrap();
    assert_eq!(data.len(), 1, "the patch touches nothing else");
    data["resource.customizations.health.shipstream.io_MysqlFailoverGroup"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Returns the check's status and message for an object.
fn health(object: &Value) -> (String, String) {
    let lua = Lua::new();
    lua.globals().set("obj", lua.to_value(object).unwrap()).unwrap();
    let result: Table = lua.load(script()).eval().unwrap();
    (result.get("status").unwrap(), result.get("message").unwrap())
}

fn group(status: Value) -> Value {
    json!({ "metadata": { "name": "orders", "annotations": { "a": "b" } }, "status": status })
}

fn steady_status() -> Value {
    json!({ "activeSite": "iad", "sites": [{ "name": "iad", "state": "writable" }] })
}

fn condition(status: &str) -> Value {
    json!([
        { "type": "Ready", "status": "True" },
        { "type": "AutomaticFailoverHeld", "status": status, "message": "resolve the split brain by hand" },
    ])
}

/// A group is Degraded while `AutomaticFailoverHeld` is True, and Healthy again once the hold is acknowledged.
/// spec: PF-GIT-01
#[test]
fn a_held_group_is_degraded() {
    let mut status = steady_status();
    status["conditions"] = condition("True");
    assert_eq!(
        health(&group(status.clone())),
        ("Degraded".to_owned(), "resolve the split brain by hand".to_owned())
    );
    status["conditions"] = condition("False");
    assert_eq!(health(&group(status)).0, "Healthy");
}

/// A group that is ready but has lost its archiver is Degraded.
#[test]
fn a_lost_archiver_degrades_the_group() {
    for (archiving, expected) in [("True", "Healthy"), ("False", "Degraded")] {
        let mut status = steady_status();
        status["conditions"] =
            json!([{ "type": "Ready", "status": "True" }, { "type": "Archiving", "status": archiving }]);
        assert_eq!(health(&group(status)).0, expected);
    }
}

/// A group whose replicas are joining is Progressing, and Degraded if one has not joined after ten minutes.
#[test]
fn a_replica_that_never_joins_degrades_the_group() {
    for (since, expected) in [
        ("2999-01-01T00:00:00Z", "Progressing"),
        ("2026-01-01T00:00:00Z", "Degraded"),
    ] {
        let mut status = steady_status();
        status["conditions"] = json!([
            { "type": "Ready", "status": "False", "lastTransitionTime": since, "message": "a replica is stopped" },
            { "type": "Degraded", "status": "True", "reason": "ReplicationBroken", "message": "a replica is stopped" },
        ]);
        let (result, message) = health(&group(status));
        assert_eq!((result.as_str(), message.as_str()), (expected, "a replica is stopped"));
    }
}

/// A hold that appears only in the status record or only in the terminal marker also degrades the group, while a marker
/// with another outcome does not.
/// spec: PF-GIT-01, PF-HLD-03
#[test]
fn a_hold_without_its_condition_degrades_too() {
    let mut status = steady_status();
    status["plannedFailoverHold"] = json!({ "runID": "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10" });
    assert_eq!(health(&group(status)).0, "Degraded");
    for (outcome, expected) in [("ManualRecoveryRequired", "Degraded"), ("SourceLeftFenced", "Healthy")] {
        let marker = bloodraven_types::TerminalMarker {
            schema_version: 1,
            run_id: "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10".parse().unwrap(),
            outcome: serde_json::from_value(json!(outcome)).unwrap(),
            reason: None,
            warnings: Vec::new(),
        };
        let mut object = group(steady_status());
        object["metadata"]["annotations"][bloodraven_types::annotation::TERMINAL] = json!(marker.to_string());
        assert_eq!(health(&object).0, expected, "{outcome}");
    }
}

/// Without a hold, the health depends on the run and the active site, and the check tolerates an empty object.
#[test]
fn health_depends_on_the_run_and_the_active_site() {
    let mut running = steady_status();
    running["plannedFailover"] = json!({ "phase": "Draining", "message": "draining \"iad\"" });
    let mut ended = steady_status();
    ended["plannedFailover"] = json!({ "phase": "Failed" });
    let mut no_primary = steady_status();
    no_primary["activeSite"] = Value::Null;
    no_primary.as_object_mut().unwrap().remove("activeSite");
    let cases = [
        (group(steady_status()), "Healthy"),
        (group(running), "Progressing"),
        (group(ended), "Healthy"),
        (group(no_primary), "Degraded"),
        (group(json!({})), "Progressing"),
        (json!({ "metadata": { "name": "orders" } }), "Progressing"),
        (json!({}), "Progressing"),
    ];
    for (object, expected) in cases {
        assert_eq!(health(&object).0, expected, "{object}");
    }
}
