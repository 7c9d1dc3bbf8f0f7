//! The labels that identify the pods of a site.

use std::collections::BTreeMap;

use crate::{Group, SiteSpec};

/// The label of a pod's site.
pub const SITE_LABEL: &str = "shipstream.io/site";
/// The label of a pod's application. It distinguishes MySQL pods from cache pods of the same group and site.
pub const NAME_LABEL: &str = "app.kubernetes.io/name";
/// The label of a pod's group.
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

/// Where a site's pod runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The node's name.
    pub node: String,
    /// The node's zone, if it has that label.
    pub zone: Option<String>,
}

/// Whether a pod in the group's namespace with these labels runs the site's MySQL server.
pub fn is_mysql_pod(group: &Group, site: &SiteSpec, labels: &BTreeMap<String, String>) -> bool {
    is_selected(group, site, "mysql", &site.pod_selector, labels)
}

/// Whether a pod in the group's namespace with these labels runs the site's cache.
pub fn is_cache_pod(group: &Group, site: &SiteSpec, labels: &BTreeMap<String, String>) -> bool {
    let cache = site.dragonfly.as_ref();
    let cache = cache.filter(|_| group.cache_endpoint(&site.name).is_some());
    cache.is_some_and(|cache| is_selected(group, site, "dragonfly", &cache.pod_selector, labels))
}

/// A custom selector replaces the standard labels.
fn is_selected(
    group: &Group,
    site: &SiteSpec,
    application: &str,
    selector: &BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
) -> bool {
    let has = |key: &str, value: &str| labels.get(key).is_some_and(|actual| actual == value);
    if selector.is_empty() {
        has(NAME_LABEL, application) && has(INSTANCE_LABEL, &group.key.name) && has(SITE_LABEL, site.name.as_str())
    } else {
        selector.iter().all(|(key, value)| has(key, value))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::enums::Durability;
    use crate::group::DragonflySpec;
    use crate::{ConfigDuration, GroupKey, GroupSpec, GroupStatus, ObjectUid, ResourceVersion};

    /// A group with the site `iad`, whose cache is disabled.
    fn group() -> Group {
        let sites = json!([{ "name": "iad", "role": "PrimaryCandidate", "host": "iad", "dragonfly": {} }]);
        Group {
            key: GroupKey::new("shop", "orders"),
            uid: ObjectUid::new("uid-1"),
            resource_version: ResourceVersion::new("1"),
            generation: 1,
            annotations: BTreeMap::new(),
            spec: GroupSpec {
                sites: from_value(sites).unwrap(),
                retired_sites: Vec::new(),
                failover_cooldown: ConfigDuration::seconds(300),
                poll_interval: ConfigDuration::seconds(2),
                failure_threshold: 3,
                recovery_threshold: 2,
                planned_failover: Default::default(),
                dragonfly: None,
                dns: None,
                sidecar: Default::default(),
                write_lease: Default::default(),
                split_brain_policy: Default::default(),
                replication: Default::default(),
                durability: Some(Durability::Async),
                semi_sync: Default::default(),
                clone_timeout: ConfigDuration::seconds(3600),
                connection_drain_timeout: ConfigDuration::seconds(30),
                credentials: None,
                binary_logs: None,
                source: None,
            },
            status: GroupStatus::default(),
            holds: Vec::new(),
            problems: Vec::new(),
        }
    }

    fn labels(application: &str, group: &str, site: &str) -> BTreeMap<String, String> {
        let labels = [(NAME_LABEL, application), (INSTANCE_LABEL, group), (SITE_LABEL, site)];
        labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    /// Whether the pod runs the site's MySQL server, and whether it runs its cache.
    fn workloads(group: &Group, labels: &BTreeMap<String, String>) -> (bool, bool) {
        let site = &group.spec.sites[0];
        (is_mysql_pod(group, site, labels), is_cache_pod(group, site, labels))
    }

    /// All three standard labels must match, and a cache pod counts only while the cache is enabled.
    #[test]
    fn the_standard_labels_identify_a_pod() {
        let mut group = group();
        let cache = labels("dragonfly", "orders", "iad");
        assert_eq!(workloads(&group, &cache), (false, false));
        group.spec.dragonfly = Some(DragonflySpec {
            enabled: true,
            ..DragonflySpec::default()
        });
        assert_eq!(workloads(&group, &cache), (false, true));
        assert_eq!(workloads(&group, &labels("mysql", "orders", "iad")), (true, false));
        assert_eq!(workloads(&group, &labels("mysql", "users", "iad")), (false, false));
        assert_eq!(workloads(&group, &labels("mysql", "orders", "pdx")), (false, false));
    }

    /// A custom selector replaces the standard labels, and all of its labels must match.
    #[test]
    fn a_custom_selector_replaces_the_standard_labels() {
        let mut group = group();
        let mut pod: BTreeMap<String, String> = from_value(json!({ "app": "db", "zone": "east" })).unwrap();
        group.spec.sites[0].pod_selector.clone_from(&pod);
        assert_eq!(workloads(&group, &labels("mysql", "orders", "iad")), (false, false));
        pod.insert("tier".to_owned(), "gold".to_owned());
        assert_eq!(workloads(&group, &pod), (true, false));
        pod.remove("zone");
        assert_eq!(workloads(&group, &pod), (false, false));
    }
}
