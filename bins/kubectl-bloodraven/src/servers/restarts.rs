//! Checks that a site's pod can restart without an emergency failover, and becomes ready again afterwards.

use bloodraven_group::durability;
use bloodraven_prerequisites::Finding;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, kubectl, plugin};
use futures::future::try_join_all;
use kube::ResourceExt as _;
use serde_json::Value;

use super::locate::find_service;
use crate::cluster::api::ApiServer;
use crate::cluster::failure::root_cause;
use crate::cluster::pods::{self, Pod};

/// How long the sidecar's `/prestop` endpoint waits for the primary to move.
const PRE_STOP_TIMEOUT_SECONDS: u64 = 60;

/// Checks the MySQL pods, their `StatefulSet` objects and Services, and the semi-sync acknowledgements.
pub(crate) async fn check_restarts(server: &ApiServer, group: &Group) -> Vec<Finding> {
    let mut found: Vec<Finding> = check_acknowledgers(group).into_iter().collect();
    // `doctor` already reports pods that it cannot list.
    let sites = pods::mysql_pods(server, group).await.unwrap_or_default();
    let members = Vec::from_iter((sites.iter()).flat_map(|(site, pods)| pods.iter().map(move |pod| (*site, pod))));
    let sets = members
        .iter()
        .map(async |(_, pod)| pods::find_stateful_set(server, &group.key.namespace, &pod.name()).await);
    let sets = try_join_all(sets).await.unwrap_or_else(|error| {
        found.push(Finding::skipped(format!(
            "the sites' StatefulSets ({})",
            root_cause(&error)
        )));
        Vec::new()
    });
    for (index, (site, pod)) in members.into_iter().enumerate() {
        let mut own: Vec<Finding> = check_termination(group, pod).into_iter().collect();
        let set = sets.get(index).and_then(Option::as_ref);
        let rolling = set.filter(|set| !set.updates_on_delete());
        own.extend(rolling.map(|set| report_rolling_update(group, &set.name())));
        if pod.has_readiness_probe("/available") {
            own.extend(check_service(server, group, site).await);
        }
        found.extend(own.into_iter().map(|finding| finding.at_site(&site.name)));
    }
    found
}

fn check_termination(group: &Group, pod: &Pod) -> Option<Finding> {
    // A pod without a node has no server to shut down.
    if !pod.is_scheduled() {
        return None;
    }
    let (name, seconds) = (pod.name(), pod.grace_period_seconds());
    let has_hook = pod.has_pre_stop_hook("/prestop");
    let (problem, change) = if !has_hook {
        (
            "has no preStop hook for /prestop".to_owned(),
            "upgrade the mysql-group chart, or apply the current k8s/examples/sidecar.yaml".to_owned(),
        )
    } else if seconds <= PRE_STOP_TIMEOUT_SECONDS {
        (
            format!("has a termination grace period of only {seconds} s"),
            format!(
                "set terminationGracePeriodSeconds to {PRE_STOP_TIMEOUT_SECONDS} plus the time that mysqld needs to shut down"
            ),
        )
    } else {
        return None;
    };
    let detail = format!("pod {name} {problem}, so evicting it while it is the primary can");
    let finding = if !has_hook && group.spec.wait_count().is_some() {
        Finding::error(format!(
            "{detail} make MySQL confirm commits that no replica has received"
        ))
    } else {
        Finding::warning(format!("{detail} cause an emergency failover"))
    };
    Some(finding.with_fix(format!("{change}; then {}", plugin!(group.key, "rollout"))))
}

fn report_rolling_update(group: &Group, name: &str) -> Finding {
    let detail = format!(
        "StatefulSet {name} does not use updateStrategy OnDelete, so a change restarts its server regardless of the \
         other sites"
    );
    let patch = r#"{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}"#;
    Finding::warning(detail).with_fix(kubectl!(
        group.key.namespace,
        "patch",
        "statefulset",
        name,
        "--patch",
        patch
    ))
}

/// A pod becomes ready only after the controllers have reached it, which they do through this Service.
async fn check_service(server: &ApiServer, group: &Group, site: &SiteSpec) -> Option<Finding> {
    let service = match find_service(server, group, site).await {
        Ok(service) => service?,
        Err(error) => {
            return Some(Finding::skipped(format!("the site's Service ({})", root_cause(&error))));
        }
    };
    // Readiness does not affect a Service without a selector.
    service.data.pointer("/spec/selector")?;
    if service.data.pointer("/spec/publishNotReadyAddresses") == Some(&Value::Bool(true)) {
        return None;
    }
    let name = service.name_any();
    let detail = format!(
        "Service {name} lacks publishNotReadyAddresses, so once the pod is not ready the controllers cannot reach it, \
         and it never becomes ready again"
    );
    let patch = r#"{"spec":{"publishNotReadyAddresses":true}}"#;
    Some(Finding::error(detail).with_fix(kubectl!(
        group.key.namespace,
        "patch",
        "service",
        name,
        "--patch",
        patch
    )))
}

fn check_acknowledgers(group: &Group) -> Option<Finding> {
    let sites = group.spec.sites.iter().map(|site| &site.name);
    let needed: Vec<&str> = sites
        .filter(|site| durability::is_acknowledging(group, site) && durability::lacks_ackers_without(group, site))
        .map(|site| site.as_str())
        .collect();
    (!needed.is_empty()).then(|| {
        let detail = format!(
            "commits wait while {} restarts, because too few other sites acknowledge them (the floor of spec.semiSync is {})",
            needed.join(" or "),
            durability::floor(group)
        );
        Finding::note(detail).with_fix(format!("add a site or, before maintenance, {}", durability::waiver_advice(group)))
    })
}

#[cfg(test)]
mod tests {
    use bloodraven_prerequisites::Severity;
    use bloodraven_types::enums::Durability;
    use serde_json::json;

    use super::*;
    use crate::cluster::mock::api_server;
    use crate::fixture::Fixture;

    /// A pod, `StatefulSet` and Service as in the examples have no finding, and each deviation has exactly one.
    /// Unless the group is `Async`, a missing hook is an error.
    #[tokio::test]
    async fn each_unsafe_setting_is_reported() {
        let mut group = Fixture::idle().group();
        group.spec.durability = Some(Durability::Async);
        // The mock server ignores selectors, and would return the pod for every site.
        group.spec.sites.truncate(1);
        let labels = json!({
            "app.kubernetes.io/name": "mysql", "app.kubernetes.io/instance": "orders", "shipstream.io/site": "iad",
        });
        for (hook, seconds, strategy, is_published, expected) in [
            ("/prestop", 120, "OnDelete", true, None),
            (
                "/other",
                120,
                "OnDelete",
                true,
                Some((Severity::Warning, "no preStop hook")),
            ),
            ("/prestop", 60, "OnDelete", true, Some((Severity::Warning, "only 60 s"))),
            (
                "/prestop",
                120,
                "RollingUpdate",
                true,
                Some((Severity::Warning, "OnDelete")),
            ),
            (
                "/prestop",
                120,
                "OnDelete",
                false,
                Some((Severity::Error, "publishNotReadyAddresses")),
            ),
        ] {
            let spec = json!({
                "nodeName": "east",
                "terminationGracePeriodSeconds": seconds,
                "containers": [{ "lifecycle": { "preStop": { "httpGet": { "path": hook } } } }],
                "initContainers": [{ "readinessProbe": { "httpGet": { "path": "/available" } } }],
            });
            let pod = json!({ "metadata": { "name": "db-0", "labels": labels }, "spec": spec });
            let set = json!({ "metadata": { "name": "db" }, "spec": { "updateStrategy": { "type": strategy } } });
            let service = json!({
                "metadata": { "name": "mysql-orders-iad-internal" },
                "spec": { "selector": labels, "publishNotReadyAddresses": is_published },
            });
            let list = |item: Value| json!({ "apiVersion": "v1", "kind": "List", "metadata": {}, "items": [item] });
            let server = api_server(vec![
                ("GET /api/v1/namespaces/default/pods", list(pod)),
                ("GET /apis/apps/v1/namespaces/default/statefulsets", list(set)),
                (
                    "GET /api/v1/namespaces/default/services/mysql-orders-iad-internal",
                    service,
                ),
            ])
            .await;
            let found = check_restarts(&server, &group).await;
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            let mut semi_sync = group.clone();
            semi_sync.spec.durability = None;
            let is_loss =
                |finding: &Finding| finding.severity == Severity::Error && finding.detail.contains("confirm commits");
            assert_eq!(
                check_restarts(&server, &semi_sync).await.iter().any(is_loss),
                hook != "/prestop"
            );
            if let Some((severity, detail)) = expected {
                assert!(
                    found[0].severity == severity && found[0].detail.contains(detail),
                    "{found:?}"
                );
            }
        }
    }
}
