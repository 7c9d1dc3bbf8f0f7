//! Checks that an API server with the Chaos Mesh CRDs accepts every scenario object and knows every field.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

use bloodraven_chaos::scenario::object::Object;
use bloodraven_lab::{Lab, LabOptions, kubectl};

/// The environment variable that names the directory of CRDs from the Chaos Mesh chart.
const CRD_DIR_VARIABLE: &str = "BLOODRAVEN_CHAOS_MESH";

/// Every Chaos Mesh object in the catalogue is valid under the Chaos Mesh CRDs. report: B77
#[tokio::test]
#[ignore = "needs the definitions of Chaos Mesh, in the directory that BLOODRAVEN_CHAOS_MESH names"]
async fn chaos_mesh_accepts_every_object() {
    let definitions = std::env::var_os(CRD_DIR_VARIABLE).expect("BLOODRAVEN_CHAOS_MESH names a directory");
    let options = LabOptions::for_test("chaos-mesh")
        .with_kube()
        .with_manifests(definitions);
    let lab = Lab::up(options).await.unwrap();
    let scenarios = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let mut items = Vec::new();
    for file in std::fs::read_dir(scenarios).unwrap() {
        let objects = Object::read_all(&std::fs::read_to_string(file.unwrap().path()).unwrap()).unwrap();
        items.extend(
            objects
                .into_iter()
                .filter(Object::is_for_chaos_mesh)
                .map(|object| object.manifest),
        );
    }
    let list = tempfile::NamedTempFile::new().unwrap();
    let content = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": items });
    std::fs::write(list.path(), content.to_string()).unwrap();
    let output = Command::new(kubectl().unwrap())
        .env("KUBECONFIG", lab.kubeconfig("admin").unwrap())
        .args(["create", "--dry-run=server", "--validate=strict", "--filename"])
        .arg(list.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    lab.down().unwrap();
}
