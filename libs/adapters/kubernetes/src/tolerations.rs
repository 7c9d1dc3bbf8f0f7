//! Finds the MySQL and cache pods of a group that do not tolerate the group's node taint.

use std::collections::BTreeMap;

use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL, SITE_LABEL};
use bloodraven_types::taints::{self, find_toleration};
use bloodraven_types::{Group, SiteName, SiteSpec};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::failure::Failure;
use crate::pods::{format_selector, with_request_timeout};

/// A pod that the taint would evict, or keep from being scheduled.
pub(crate) struct IntolerantPod {
    pub(crate) name: String,
    site: SiteName,
    /// `None` if the scheduler found no node for the pod.
    node: Option<String>,
}

impl IntolerantPod {
    /// Whether the pod needs `node`, which `sites` select. An unschedulable pod may need any node of its site.
    pub(crate) fn needs_node(&self, node: &str, sites: &[SiteName]) -> bool {
        self.node
            .as_deref()
            .map_or_else(|| sites.contains(&self.site), |own| own == node)
    }
}

/// Lists the group's running and unschedulable pods that do not tolerate the taint `key` indefinitely.
pub(crate) async fn list_intolerant_pods(
    client: &Client,
    group: &Group,
    key: &str,
) -> Result<Vec<IntolerantPod>, Failure> {
    let api: &Api<Pod> = &Api::namespaced(client.clone(), &group.key.namespace);
    let mut lists = Vec::new();
    for site in &group.spec.sites {
        let mut selectors = vec![build_selector(group, site, "mysql", &site.pod_selector)];
        if let Some(cache) = &site.dragonfly {
            selectors.push(build_selector(group, site, "dragonfly", &cache.pod_selector));
        }
        for selector in selectors {
            lists.push(async move {
                let pods = with_request_timeout(api.list(&ListParams::default().labels(&selector))).await?;
                let intolerant = pods.items.iter().filter_map(|pod| check_pod(pod, &site.name, key));
                Ok::<Vec<_>, Failure>(intolerant.collect())
            });
        }
    }
    Ok(try_join_all(lists).await?.into_iter().flatten().collect())
}

fn build_selector(group: &Group, site: &SiteSpec, application: &str, custom: &BTreeMap<String, String>) -> String {
    if custom.is_empty() {
        format!(
            "{NAME_LABEL}={application},{INSTANCE_LABEL}={},{SITE_LABEL}={}",
            group.key.name, site.name
        )
    } else {
        format_selector(custom)
    }
}

fn check_pod(pod: &Pod, site: &SiteName, key: &str) -> Option<IntolerantPod> {
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref();
    let phase = status.and_then(|status| status.phase.as_deref());
    let mut conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten());
    let is_unschedulable = conditions.any(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    let is_affected = !matches!(phase, Some("Succeeded" | "Failed")) && (spec.node_name.is_some() || is_unschedulable);
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    (is_affected && !is_tolerated(tolerations, key)).then(|| IntolerantPod {
        name: pod.name_any(),
        site: site.clone(),
        node: spec.node_name.clone(),
    })
}

/// Whether a pod with these tolerations may stay indefinitely on a node with the taint `key`.
fn is_tolerated(tolerations: &[Toleration], key: &str) -> bool {
    // Both types have the JSON form of the Kubernetes API.
    let converted = serde_json::to_value(tolerations).and_then(serde_json::from_value::<Vec<taints::Toleration>>);
    converted.is_ok_and(|all| find_toleration(&all, key).is_some_and(|found| found.toleration_seconds.is_none()))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// A taint is tolerated only if the first toleration that matches its key, value and effect has no time limit.
    #[rstest]
    #[case("[]", false)]
    #[case("[{operator: Exists}]", true)]
    #[case("[{key: ours, operator: Exists, effect: NoExecute}]", true)]
    #[case("[{key: ours, value: 'true'}]", true)]
    #[case("[{key: ours, operator: Equal, value: 'false'}]", false)]
    #[case("[{key: ours}]", false)]
    #[case("[{key: other, operator: Exists}]", false)]
    #[case("[{key: ours, operator: Exists, effect: NoSchedule}]", false)]
    #[case("[{key: ours, operator: Exists, tolerationSeconds: 60}, {operator: Exists}]", false)]
    #[case("[{operator: Exists}, {key: ours, operator: Exists, tolerationSeconds: 60}]", true)]
    fn the_first_matching_toleration_decides(#[case] tolerations: &str, #[case] expected: bool) {
        let tolerations: Vec<Toleration> = serde_saphyr::from_str(tolerations).unwrap();
        assert_eq!(is_tolerated(&tolerations, "ours"), expected);
    }
}
