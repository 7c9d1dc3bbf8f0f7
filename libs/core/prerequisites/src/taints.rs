//! Checks that the group's own pods tolerate the taint that evicts applications from the nodes of non-primary sites.

use bloodraven_types::group::SiteSpec;
use bloodraven_types::taints::{TAINT_EFFECT, TAINT_VALUE, Toleration, find_toleration, format_taint_key};
use bloodraven_types::{Group, SiteName, kubectl};

use crate::finding::Finding;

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

/// Reports each pod that cannot stay on a node with the group's taint.
pub(crate) fn check_tolerations(group: &Group, pods: &[PodTolerations]) -> Vec<Finding> {
    if !group.spec.sites.iter().any(SiteSpec::has_tainted_nodes) {
        return Vec::new();
    }
    let key = format_taint_key(&group.key.name);
    let check_pod = |pod: &PodTolerations| {
        let limit = match find_toleration(&pod.tolerations, &key) {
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
            "pod {} does not tolerate the taint {key}={TAINT_VALUE}:{TAINT_EFFECT}{limit}, so it cannot run on the nodes that \
             taintNodeSelector selects for a non-primary site",
            pod.pod
        );
        let fix = format!(
            "put {{key: {key}, operator: Exists, effect: {TAINT_EFFECT}}} first in the tolerations of the pod template: {}",
            kubectl!(group.key.namespace, "edit", "statefulset", "NAME")
        );
        Some(rate(detail).at_site(&pod.site).with_fix(fix))
    };
    pods.iter().filter_map(check_pod).collect()
}
