//! The allowlists for DNS names, pod selectors and node taints.

use std::path::Path;

use bloodraven_stack::{Component, Stack, StackOptions};
use serde_json::json;

use super::{apply, wait_for_log};
use crate::support::{RUN_TIMEOUT, TestResult, eventually};

/// A DNS name, a node selector and a pod selector of another team are each refused by the name of their setting, and
/// the group's own are published.
#[tokio::test(flavor = "multi_thread")]
async fn only_allowed_objects_are_published() -> TestResult {
    let mut options = StackOptions::for_test("policy");
    for (key, entries) in [
        (
            "policy.allowed-dns-names",
            r#"["{group}.example.com", "*.{group}.example.com"]"#,
        ),
        ("policy.allowed-node-labels", r#"["team={group}"]"#),
        ("policy.allowed-pod-labels", r#"["team={group}"]"#),
    ] {
        options = options.with_setting(Component::Publisher, key, entries);
    }
    let stack = Stack::up(options).await?;
    let roles = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../k8s/optional");
    stack.kubectl(["apply", "--filename", &roles.to_string_lossy()]).await?;
    for team in ["billing", "orders"] {
        let metadata = json!({ "name": team, "labels": { "team": team } });
        apply(
            &stack,
            &json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata }),
        )
        .await?;
        let spec = json!({ "containers": [{ "name": "mysql", "image": "mysql" }] });
        apply(
            &stack,
            &json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }),
        )
        .await?;
    }
    let dns = |team: &str| json!({ "hostname": format!("{team}-db.{team}.example.com") });
    let selector = |team: &str| json!({ "team": team });
    for (field, value, setting, published) in [
        (
            "dns",
            dns as fn(&str) -> _,
            "policy.allowed-dns-names",
            ["dnsendpoints", "{..dnsName}"],
        ),
        (
            "sites/1/taintNodeSelector",
            selector,
            "policy.allowed-node-labels",
            [
                "nodes",
                r#"{range .items[*]}{.metadata.name}-{.spec.taints[?(@.effect=="NoExecute")].effect} {end}"#,
            ],
        ),
        (
            "sites/1/podSelector",
            selector,
            "policy.allowed-pod-labels",
            [
                "pods",
                r"{range .items[*]}{.metadata.labels.team}-{.metadata.labels.shipstream\.io/role} {end}",
            ],
        ),
    ] {
        set_field(&stack, field, &value("billing")).await?;
        wait_for_log(&stack, Component::Publisher, &format!("{setting} does not allow")).await?;
        assert!(!is_published(&stack, published, "billing").await?, "{field}");
        set_field(&stack, field, &value("orders")).await?;
        eventually(field, RUN_TIMEOUT, async || {
            Ok(is_published(&stack, published, "orders").await?.then_some(()))
        })
        .await?;
    }
    stack.down().await?;
    Ok(())
}

async fn set_field(stack: &Stack, field: &str, value: &serde_json::Value) -> TestResult {
    let patch = json!([{ "op": "add", "path": format!("/spec/{field}"), "value": value }]).to_string();
    stack
        .kubectl(["patch", "mfg", "orders", "--type=json", "--patch", &patch])
        .await?;
    Ok(())
}

/// Whether the template prints a word of the form `<team>-<published value>`.
async fn is_published(stack: &Stack, [kind, template]: [&str; 2], team: &str) -> TestResult<bool> {
    let output = stack.kubectl(["get", kind, &format!("-o=jsonpath={template}")]).await?;
    let output = String::from_utf8(output.stdout)?;
    let mut words = output.split(' ').filter_map(|word| word.split_once('-'));
    Ok(words.any(|(owner, value)| owner == team && !value.is_empty()))
}
