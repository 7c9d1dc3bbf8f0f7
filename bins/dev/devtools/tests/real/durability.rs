//! The durability and the roles of a new group, and of an installed one after an upgrade.

use std::process::Command;
use std::time::Duration;

use bloodraven_lab::Wait;
use serde_json::{Value, json};

use crate::objects::ApiServer;
use crate::pods::{render_objects, render_pods};
use crate::{charts, helm, text};

const CHART: [&str; 2] = ["mysql-group", "shop"];
const CRD: &str = "mysqlfailovergroups.shipstream.io";
/// An upgrade that is about something else.
const UNRELATED: &str = "podAnnotations.team=shop";
const EXISTING_SECRET: &str = "accounts.existingSecret=accounts";
const CANDIDATES: [&str; 3] = ["PrimaryCandidate"; 3];
/// The default roles of release 0.4.0.
const EARLIER_ROLES: [&str; 3] = ["PrimaryCandidate", "PrimaryCandidate", "DisasterRecovery"];

fn render_spec(values: &[&str]) -> Value {
    let objects = render_objects("mysql-group", values);
    let group = objects.iter().find(|object| object["kind"] == "MysqlFailoverGroup");
    group.unwrap()["spec"].clone()
}

fn roles(spec: &Value) -> Vec<&str> {
    let sites = spec["sites"].as_array().unwrap().iter();
    sites.map(|site| site["role"].as_str().unwrap()).collect()
}

fn stored_spec(server: &ApiServer, group: &str) -> Value {
    let spec = server.kubectl(&["--namespace=shop", "get", CRD, group, "--output=jsonpath={.spec}"]);
    serde_json::from_str(&spec).unwrap()
}

/// The stored durability, wait count, floor, rejoin policy and loss limit.
fn protection(server: &ApiServer, group: &str) -> Value {
    let spec = stored_spec(server, group);
    let paths = [
        "/durability",
        "/semiSync/waitCount",
        "/semiSync/minWaitCount",
        "/replication/rejoin",
        "/replication/maxDataLossSeconds",
    ];
    json!(paths.map(|path| spec.pointer(path)))
}

/// A new group names no durability, and all of its sites are candidates, whether it has three or two.
#[test]
fn a_new_group_has_the_defaults() {
    let spec = render_spec(&[]);
    assert_eq!(roles(&spec), CANDIDATES);
    for field in ["durability", "semiSync", "replication"] {
        assert_eq!(spec.get(field), None, "{field}");
    }
    let two = render_spec(&["sites[0].name=a,sites[1].name=b"]);
    assert_eq!(roles(&two), ["PrimaryCandidate"; 2]);
}

/// Every server can acknowledge, report its logs and be rewound, so a change of the durability needs no restart.
#[test]
fn the_pods_do_not_depend_on_the_durability() {
    let pods = render_pods("mysql-group", &[]);
    let pod = pods[0].to_string();
    for needed in [
        "semisync_source.so;semisync_replica.so",
        "sidecar.binlog-index",
        "rewind.sh",
    ] {
        assert!(pod.contains(needed), "{needed} is missing");
    }
    for values in [
        "spec.durability=Async",
        "spec.durability=SemiSync,spec.replication.rejoin=Manual",
    ] {
        assert!(render_pods("mysql-group", &[values]) == pods, "{values}");
    }
}

/// An upgrade changes the durability and the roles only as its values say, with server-side and with client-side apply.
#[tokio::test]
async fn an_upgrade_keeps_the_durability_and_the_roles() {
    let server = ApiServer::up("durability", Some(charts().join("../crds"))).await;
    for (group, flag) in [("server", "--server-side=true"), ("client", "--server-side=false")] {
        let kubeconfig = server.lab.kubeconfig("admin").unwrap();
        let upgrade = |values: &[&str]| {
            let arguments = [
                "upgrade",
                "--install",
                group,
                flag,
                "--no-hooks",
                "--kubeconfig",
                kubeconfig.to_str().unwrap(),
            ];
            let output = helm(&arguments, CHART, values);
            assert!(output.status.success(), "{group}, {values:?}: {}", text(&output.stderr));
            text(&output.stdout)
        };
        omitted_fields_are_kept(&server, group, upgrade);
    }
    a_new_group_with_existing_secrets_has_three_candidates(&server);
    an_earlier_default_stays_until_it_is_reset(&server);
    server.lab.down().unwrap();
}

fn omitted_fields_are_kept(server: &ApiServer, group: &str, upgrade: impl Fn(&[&str]) -> String) {
    let stored = || protection(server, group);
    upgrade(&[
        "spec.durability=SemiSync,spec.semiSync.waitCount=2,spec.semiSync.minWaitCount=1",
        "spec.replication.rejoin=Automatic,spec.replication.maxDataLossSeconds=0",
    ]);
    upgrade(&[UNRELATED]);
    assert_eq!(stored(), json!(["SemiSync", 2, 1, "Automatic", 0]), "{group}");

    upgrade(&["spec.semiSync.minWaitCount=0,spec.replication.rejoin=Manual"]);
    upgrade(&["spec.durability=null,spec.semiSync.minWaitCount=null,spec.replication=null"]);
    assert_eq!(stored(), json!(["SemiSync", 2, 0, "Manual", 0]), "{group}");

    // A kept floor of 0 would weaken what these values ask for.
    upgrade(&["spec.durability=SemiSync"]);
    assert_eq!(stored(), json!(["SemiSync", 2, null, "Manual", 0]), "{group}");

    upgrade(&["spec.durability=Async"]);
    let notes = upgrade(&[UNRELATED]);
    assert_eq!(stored(), json!(["Async", 2, null, "Manual", 0]), "{group}");

    server.follow_notes(&notes);
    let notes = upgrade(&[UNRELATED]);
    assert_eq!(stored(), json!([null, 1, null, null, null]), "{group}");
    assert!(!notes.contains(" patch "), "{notes}");
}

fn a_new_group_with_existing_secrets_has_three_candidates(server: &ApiServer) {
    // In a complete cluster, the controller manager creates this.
    server.kubectl(&["--namespace=shop", "create", "configmap", "kube-root-ca.crt"]);
    let values = [EXISTING_SECRET, "isolation.accounts=true,isolation.certificates=true"];
    server.install("existing", CHART, &values).unwrap();
    assert_eq!(roles(&stored_spec(server, "existing")), CANDIDATES);
}

/// Installs a group with the CRD's default and the roles of release 0.4.0.
fn an_earlier_default_stays_until_it_is_reset(server: &ApiServer) {
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/durability/default";
    let sites = "sites[0].name=iad,sites[1].name=pdx,sites[2].name=ord,sites[2].role=DisasterRecovery";
    let set_default = |operation: &str, expected: &str| {
        let patch = json!([{ "op": operation, "path": path, "value": "Async" }]).to_string();
        server.kubectl(&["patch", "crd", CRD, "--type=json", "--patch", &patch]);
        let probe = json!({
            "apiVersion": "shipstream.io/v1alpha1", "kind": "MysqlFailoverGroup",
            "metadata": { "name": "probe" }, "spec": render_spec(&[]),
        });
        let flags = ["--dry-run=server", "--output=jsonpath={.spec.durability}"];
        let wait = Wait::new("the changed CRD", Duration::from_secs(30));
        while server.apply(&probe.to_string(), &flags) != expected {
            wait.retry_blocking().unwrap();
        }
    };
    set_default("add", "Async");
    server.install("orders", CHART, &[sites]).unwrap();
    set_default("remove", "");

    let notes = server.install("orders", CHART, &[UNRELATED]).unwrap();
    let spec = stored_spec(server, "orders");
    assert_eq!(spec.get("durability"), Some(&json!("Async")));
    assert_eq!(roles(&spec), EARLIER_ROLES);

    server.follow_notes(&notes);
    server.install("orders", CHART, &[]).unwrap();
    assert_eq!(stored_spec(server, "orders").get("durability"), None);

    let [helm, _] = bloodraven_server_binaries::helm_binaries().unwrap();
    let rollback = Command::new(helm)
        .args(["rollback", "orders", "--namespace=shop", "--no-hooks", "--kubeconfig"])
        .arg(server.lab.kubeconfig("admin").unwrap())
        .output()
        .unwrap();
    assert!(rollback.status.success(), "{}", text(&rollback.stderr));
    assert_eq!(stored_spec(server, "orders").get("durability"), None);
}
