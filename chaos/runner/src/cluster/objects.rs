//! Creates Chaos Mesh objects, follows their status, and deletes them.

use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::Wait;
use kube::api::{DeleteParams, DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::group::{Cluster, POLL_INTERVAL, STEP_TIMEOUT};
use crate::execution::FIRST;
use crate::scenario::object::Object;

const ROLE_LABEL: &str = "shipstream.io/role";

/// The plural of every Chaos Mesh kind is the same as its singular.
pub(super) fn api(client: &Client, namespace: &str, kind: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("chaos-mesh.org", "v1alpha1", kind);
    let resource = ApiResource::from_gvk_with_plural(&kind, &kind.kind.to_lowercase());
    Api::namespaced_with(client.clone(), namespace, &resource)
}

fn api_of(cluster: &Cluster<'_>, object: &Object) -> Api<DynamicObject> {
    let kind = object.manifest.get("kind").and_then(Value::as_str);
    api(&cluster.client, cluster.namespace, kind.unwrap_or_default())
}

/// Creates the object, and waits until its fault has reached every selected pod.
pub(super) async fn inject(cluster: &Cluster<'_>, object: &Object) -> anyhow::Result<()> {
    let name = &object.metadata.name;
    let manifest = serde_json::from_value(select_by_site(object.manifest.clone())).context("reading an object")?;
    let created = api_of(cluster, object).create(&PostParams::default(), &manifest).await;
    created.with_context(|| format!("creating {name}; check that Chaos Mesh is installed"))?;
    // The condition `AllInjected` is false again after a short fault, but these counts stay.
    let was_injected = |status: &Value| {
        let records = status.pointer("/experiment/containerRecords").and_then(Value::as_array);
        let count = |record: &Value| record.get("injectedCount").and_then(Value::as_u64);
        records.is_some_and(|records| records.iter().all(|record| count(record) > Some(0)))
    };
    wait_for(cluster, object, "inject", STEP_TIMEOUT, was_injected).await?;
    println!("  injected: {name}");
    Ok(())
}

/// Waits for the end of an injected fault. Chaos Mesh never reports one for a fault without a duration.
pub(super) async fn wait_until_over(cluster: &Cluster<'_>, object: &Object) -> anyhow::Result<()> {
    let Some(duration) = object.duration() else {
        return Ok(());
    };
    let is_recovered = |status: &Value| {
        let mut conditions = status.get("conditions").and_then(Value::as_array).into_iter().flatten();
        let has = |condition: &Value, key, value| condition.get(key).and_then(Value::as_str) == Some(value);
        conditions.any(|condition| has(condition, "type", "AllRecovered") && has(condition, "status", "True"))
            // The conditions are written separately, and `AllRecovered` is also true before the injection.
            && status.pointer("/experiment/desiredPhase").is_some_and(|phase| phase == "Stop")
    };
    wait_for(cluster, object, "end", duration + STEP_TIMEOUT, is_recovered).await
}

async fn wait_for(
    cluster: &Cluster<'_>,
    object: &Object,
    verb: &str,
    limit: Duration,
    holds: impl Fn(&Value) -> bool,
) -> anyhow::Result<()> {
    let (api, name) = (api_of(cluster, object), &object.metadata.name);
    let wait = Wait::new(format!("Chaos Mesh to {verb} {name}"), limit).every(POLL_INTERVAL);
    loop {
        let seen = api.get(name).await.with_context(|| format!("reading {name}"))?;
        let status = seen.data.get("status").unwrap_or(&Value::Null);
        if holds(status) {
            return Ok(());
        }
        wait.retry().await.with_context(|| format!("its status is {status}"))?;
    }
}

/// Returns once the object is gone. A finalizer keeps it, and its name, until its fault is removed.
pub(super) async fn delete(cluster: &Cluster<'_>, object: &Object) -> anyhow::Result<()> {
    let (api, name) = (api_of(cluster, object), &object.metadata.name);
    let wait = Wait::new(format!("Chaos Mesh to remove {name}"), STEP_TIMEOUT).every(POLL_INTERVAL);
    while unless_not_found(api.delete(name, &DeleteParams::default()).await)
        .with_context(|| format!("deleting {name}"))?
        .is_some()
    {
        wait.retry().await?;
    }
    Ok(())
}

pub(super) fn unless_not_found<T>(result: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        result => result.map(Some),
    }
}

/// Replaces each role with the sites that have it at the start of a scenario. Chaos Mesh selects when an object is created, and
/// during a failover no pod may have the role.
fn select_by_site(mut manifest: Value) -> Value {
    for pointer in ["/spec/selector", "/spec/target/selector"] {
        let Some(Value::Object(selector)) = manifest.pointer_mut(pointer) else {
            continue;
        };
        let labels = selector.get_mut("labelSelectors").and_then(Value::as_object_mut);
        if let Some(role) = labels.and_then(|labels| labels.remove(ROLE_LABEL)) {
            let operator = if role == "primary" { "In" } else { "NotIn" };
            let sites = json!([{ "key": "shipstream.io/site", "operator": operator, "values": [FIRST] }]);
            selector.insert("expressionSelectors".to_owned(), sites);
        }
    }
    manifest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A selector by role becomes one by site, and keeps its other labels.
    #[test]
    fn roles_become_sites() {
        let by_role = |role| json!({ "labelSelectors": { "app": "db", "shipstream.io/role": role } });
        let by_site = |operator| {
            let sites = json!([{ "key": "shipstream.io/site", "operator": operator, "values": ["iad"] }]);
            json!({ "labelSelectors": { "app": "db" }, "expressionSelectors": sites })
        };
        assert_eq!(
            select_by_site(
                json!({ "spec": { "selector": by_role("primary"), "target": { "selector": by_role("replica") } } })
            ),
            json!({ "spec": { "selector": by_site("In"), "target": { "selector": by_site("NotIn") } } })
        );
    }
}
