//! Checks that an API server with the Chaos Mesh CRDs accepts every scenario object and knows every field.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

use bloodraven_lab::{Lab, LabOptions, kubectl};

/// The environment variable that names the directory of CRDs from the Chaos Mesh chart.
const DEFINITIONS: &str = "BLOODRAVEN_CHAOS_MESH";

/// Every object in the catalogue is valid under the Chaos Mesh CRDs. report: B77
#[tokio::test]
#[ignore = "needs the definitions of Chaos Mesh, in the folder that BLOODRAVEN_CHAOS_MESH names"]
async fn chaos_mesh_takes_every_object() {
    let definitions = std::env::var_os(DEFINITIONS).expect("BLOODRAVEN_CHAOS_MESH names a folder");
    let options = LabOptions::for_test("chaos-mesh")
        .with_kube()
        .with_manifests(definitions);
    let lab = Lab::up(options).await.unwrap();
    let scenarios = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let output = Command::new(kubectl().unwrap())
        .env("KUBECONFIG", lab.kubeconfig("admin").unwrap())
        .args(["create", "--dry-run=server", "--validate=strict", "--filename"])
        .arg(scenarios)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    lab.down().unwrap();
}
