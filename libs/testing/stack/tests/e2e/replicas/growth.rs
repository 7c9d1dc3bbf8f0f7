//! Volumes that grow before they fill, with a stand-in for a CSI driver's resizer.

use bloodraven_stack::Stack;
use bloodraven_types::annotation::MAX_VOLUME_SIZE;
use bloodraven_types::quantity::parse_bytes;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::volume::Volume;

const CLAIMS: [&str; 2] = ["data-mysql-orders-iad-0", "data-mysql-orders-pdx-0"];

/// Gives the sidecars what the chart does: a bound claim each, and the permission to patch them.
async fn create_claims(stack: &Stack) -> TestResult {
    let rbac = "rbac.authorization.k8s.io";
    let object = |version: &str, kind: &str, name: &str, mut fields: serde_json::Value| {
        let head = [
            ("apiVersion", json!(version)),
            ("kind", json!(kind)),
            ("metadata", json!({ "name": name })),
        ];
        if let Some(fields) = fields.as_object_mut() {
            fields.extend(head.map(|(key, value)| (key.to_owned(), value)));
        }
        fields
    };
    let rule = json!({ "apiGroups": [""], "resources": ["persistentvolumeclaims"], "resourceNames": CLAIMS, "verbs": ["get", "patch"] });
    let binding = json!({
        "roleRef": { "apiGroup": rbac, "kind": "Role", "name": "volumes" },
        "subjects": [{ "kind": "ServiceAccount", "name": "bloodraven-sidecar", "namespace": "bloodraven-system" }],
    });
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "100Mi" } } });
    let mut items = vec![
        object(&format!("{rbac}/v1"), "Role", "volumes", json!({ "rules": [rule] })),
        object(&format!("{rbac}/v1"), "RoleBinding", "volumes", binding),
    ];
    items.extend(CLAIMS.map(|name| object("v1", "PersistentVolumeClaim", name, json!({ "spec": spec }))));
    let file = stack.dir().join("claims.json");
    std::fs::write(
        &file,
        json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string(),
    )?;
    stack.kubectl(["create", "--filename", &file.to_string_lossy()]).await?;
    for name in CLAIMS {
        report_capacity(stack, name, "100Mi").await?;
    }
    Ok(())
}

async fn report_capacity(stack: &Stack, claim: &str, size: &str) -> TestResult {
    let patch = json!({ "status": { "phase": "Bound", "capacity": { "storage": size } } }).to_string();
    stack
        .kubectl([
            "patch",
            "pvc",
            claim,
            "--subresource=status",
            "--type=merge",
            "--patch",
            &patch,
        ])
        .await?;
    Ok(())
}

async fn wait_for_request(stack: &Stack, claim: &str, size: &str) -> TestResult {
    eventually(
        &format!("{claim} to request {size}"),
        SCENARIO_TIMEOUT * 2,
        async || {
            let read = stack
                .kubectl(["get", "pvc", claim, "-o=jsonpath={.spec.resources.requests.storage}"])
                .await?;
            Ok((read.stdout == size.as_bytes()).then_some(()))
        },
    )
    .await
}

/// A volume grows by half whenever it fills, up to the maximum, and a site whose sidecar starts follows it.
#[tokio::test(flavor = "multi_thread")]
async fn a_filling_volume_grows() -> TestResult {
    let Some(volume) = Volume::mount(100)? else {
        return Ok(());
    };
    let stack = Box::pin(Stack::provision(options("growth").with_two_sites())).await?;
    std::fs::create_dir(volume.path("state"))?;
    std::os::unix::fs::symlink(volume.path("state"), stack.sidecar_state_dir(IAD))?;
    create_claims(&stack).await?;
    stack
        .kubectl([
            "annotate",
            "mysqlfailovergroup",
            "orders",
            &format!("{MAX_VOLUME_SIZE}=200Mi"),
        ])
        .await?;
    stack.start_components().await?;

    stack.kill_sidecar(PDX).await?;
    let [own, other] = CLAIMS;
    for (used, size) in [(85, "150Mi"), (130, "200Mi")] {
        std::fs::write(volume.path("data"), vec![1_u8; used << 20])?;
        wait_for_request(&stack, own, size).await?;
        // As CSI prescribes, the claim's status follows the file system.
        volume.resize(parse_bytes(size).ok_or(size)?)?;
        report_capacity(&stack, own, size).await?;
    }
    stack.start_sidecar(PDX)?;
    wait_for_request(&stack, other, "200Mi").await?;
    Ok(stack.down().await?)
}
