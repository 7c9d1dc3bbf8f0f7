//! Checks that the group's own pods tolerate the taint that evicts applications from the nodes of non-primary sites.

use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName};
use serde::Deserialize;

use crate::finding::Finding;

/// The taint that the publisher sets is `<prefix><group>=true:NoExecute`.
const KEY_PREFIX: &str = "shipstream.io/db-readonly-";
const VALUE: &str = "true";
const EFFECT: &str = "NoExecute";

/// The tolerations of one of a site's MySQL or cache pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodTolerations {
    /// The pod's site.
    pub site: SiteName,
    /// The pod's name.
    pub pod: String,
    /// The pod's `spec.tolerations`.
    pub tolerations: Vec<Toleration>,
}

/// An entry of a pod's `spec.tolerations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Toleration {
    key: String,
    operator: String,
    value: String,
    effect: String,
    toleration_seconds: Option<i64>,
}

impl Toleration {
    /// Whether the toleration matches the taint with this key. An empty key or effect matches any.
    fn matches_taint(&self, key: &str) -> bool {
        let has_value = match self.operator.as_str() {
            "Exists" => true,
            "Equal" | "" => self.value == VALUE,
            _ => false,
        };
        has_value && ["", key].contains(&self.key.as_str()) && ["", EFFECT].contains(&self.effect.as_str())
    }
}

/// Reports each pod that cannot stay on a node with the group's taint.
pub(crate) fn check_tolerations(group: &Group, pods: &[PodTolerations]) -> Vec<Finding> {
    if !group.spec.sites.iter().any(SiteSpec::has_tainted_nodes) {
        return Vec::new();
    }
    let key = format!("{KEY_PREFIX}{}", group.key.name);
    let check_pod = |pod: &PodTolerations| {
        // Kubernetes takes the eviction delay from the first toleration that matches.
        let limit = match pod.tolerations.iter().find(|one| one.matches_taint(&key)) {
            Some(toleration) => format!(" for more than {} s", toleration.toleration_seconds?),
            None => String::new(),
        };
        // The pod of a site without tainted nodes is affected only if it is scheduled on another site's nodes.
        let rate = if group.site(&pod.site).is_some_and(SiteSpec::has_tainted_nodes) {
            Finding::error
        } else {
            Finding::warning
        };
        let detail = format!(
            "pod {} does not tolerate the taint {key}={VALUE}:{EFFECT}{limit}, so it cannot run on the nodes that \
             taintNodeSelector selects for a non-primary site",
            pod.pod
        );
        let fix = format!(
            "put {{key: {key}, operator: Exists, effect: {EFFECT}}} first in the tolerations of the pod template: \
             kubectl edit statefulset NAME"
        );
        Some(rate(detail).at_site(&pod.site).with_fix(fix))
    };
    pods.iter().filter_map(check_pod).collect()
}
