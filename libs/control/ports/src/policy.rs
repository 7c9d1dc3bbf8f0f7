//! The allowlists for what a group's spec may make the controllers publish: DNS names, pod labels and node taints.

use std::collections::BTreeMap;

use bloodraven_types::{Group, GroupKey};

use crate::allowed_hosts::AllowedHosts;

const DNS_NAMES_KEY: &str = "policy.allowed-dns-names";
const POD_LABELS_KEY: &str = "policy.allowed-pod-labels";
const NODE_LABELS_KEY: &str = "policy.allowed-node-labels";

/// The `policy` settings. An empty list, or the entry `*`, allows everything. In an entry, `{namespace}` and `{group}`
/// stand for those of the group.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Names, and patterns like `*.example.com`.
    pub dns_names: Vec<String>,
    /// Labels as `key` or `key=value`. A selector needs one of them, because its other labels only narrow it.
    pub pod_labels: Vec<String>,
    /// Like `pod_labels`, for the nodes to taint.
    pub node_labels: Vec<String>,
}

/// A field of the spec is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} does not allow {field}; change the group, or add an entry to that setting of the controllers")]
pub struct PolicyViolation {
    key: &'static str,
    field: String,
}

/// A malformed allowlist entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{entry:?} is not {expected}")]
pub struct InvalidEntry {
    /// The configuration key.
    pub key: &'static str,
    entry: String,
    expected: &'static str,
}

type Selector = BTreeMap<String, String>;

impl Policy {
    /// The entries that could never match.
    pub fn invalid_entries(&self) -> Vec<InvalidEntry> {
        const LABEL: &str = "a label, as key or key=value";
        let mut invalid = Vec::new();
        let mut check = |key, entries: &[String], expected, is_valid: fn(String) -> bool| {
            for entry in entries {
                if entry != "*" && !is_valid(expand(entry, &GroupKey::new("a", "a"))) {
                    let entry = entry.clone();
                    invalid.push(InvalidEntry { key, entry, expected });
                }
            }
        };
        let is_name = |entry| AllowedHosts::parse(&[entry]).is_ok();
        let is_label = |entry: String| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
            entry
                .splitn(2, '=')
                .all(|part| !part.is_empty() && part.bytes().all(is_allowed))
        };
        check(
            DNS_NAMES_KEY,
            &self.dns_names,
            "a DNS name or a pattern like *.example.com",
            is_name,
        );
        check(POD_LABELS_KEY, &self.pod_labels, LABEL, is_label);
        check(NODE_LABELS_KEY, &self.node_labels, LABEL, is_label);
        invalid
    }

    /// Checks `spec.dns.hostname`.
    ///
    /// # Errors
    /// If no entry allows it.
    pub fn check_dns_name(&self, group: &Group) -> Result<(), PolicyViolation> {
        let Some(dns) = &group.spec.dns else { return Ok(()) };
        let entries: Vec<String> = self.dns_names.iter().map(|entry| expand(entry, &group.key)).collect();
        if AllowedHosts::parse(&entries).is_ok_and(|names| names.check(&dns.hostname).is_ok()) {
            return Ok(());
        }
        Err(PolicyViolation {
            key: DNS_NAMES_KEY,
            field: format!("spec.dns.hostname {:?}", dns.hostname),
        })
    }

    /// Checks the custom selectors of the MySQL pods.
    ///
    /// # Errors
    /// If one has no allowed label.
    pub fn check_mysql_pods(&self, group: &Group) -> Result<(), PolicyViolation> {
        check_selectors(POD_LABELS_KEY, &self.pod_labels, &group.key, mysql_selectors(group))
    }

    /// Checks the custom selectors of the cache pods.
    ///
    /// # Errors
    /// If one has no allowed label.
    pub fn check_cache_pods(&self, group: &Group) -> Result<(), PolicyViolation> {
        check_selectors(POD_LABELS_KEY, &self.pod_labels, &group.key, cache_selectors(group))
    }

    /// Checks the selectors of the nodes to taint.
    ///
    /// # Errors
    /// If one has no allowed label.
    pub fn check_nodes(&self, group: &Group) -> Result<(), PolicyViolation> {
        check_selectors(NODE_LABELS_KEY, &self.node_labels, &group.key, node_selectors(group))
    }

    /// The group's violations, and the features that it uses without an allowlist.
    pub fn warnings(&self, group: &Group) -> Vec<String> {
        let checks = [
            Self::check_dns_name,
            Self::check_mysql_pods,
            Self::check_cache_pods,
            Self::check_nodes,
        ];
        let violations = checks.into_iter().filter_map(|check| check(self, group).err());
        let mut warnings: Vec<String> = violations.map(|violation| violation.to_string()).collect();
        let selects_pods = mysql_selectors(group).chain(cache_selectors(group)).next().is_some();
        let selects_nodes = node_selectors(group).next().is_some();
        for (is_used, entries, key, action) in [
            (
                group.spec.dns.is_some(),
                &self.dns_names,
                DNS_NAMES_KEY,
                "publish any DNS name",
            ),
            (
                selects_pods,
                &self.pod_labels,
                POD_LABELS_KEY,
                "label any pod in its namespace",
            ),
            (selects_nodes, &self.node_labels, NODE_LABELS_KEY, "taint any node"),
        ] {
            if is_used && entries.is_empty() {
                warnings.push(format!("anyone who can edit a group can {action}; set {key}"));
            }
        }
        warnings
    }
}

fn mysql_selectors(group: &Group) -> impl Iterator<Item = &Selector> {
    let selectors = group.spec.sites.iter().map(|site| &site.pod_selector);
    selectors.filter(|selector| !selector.is_empty())
}

fn cache_selectors(group: &Group) -> impl Iterator<Item = &Selector> {
    let caches = group.spec.sites.iter().filter_map(|site| site.dragonfly.as_ref());
    caches
        .map(|cache| &cache.pod_selector)
        .filter(|selector| !selector.is_empty())
}

fn node_selectors(group: &Group) -> impl Iterator<Item = &Selector> {
    let sites = group.spec.sites.iter().filter(|site| site.has_tainted_nodes());
    sites.map(|site| &site.taint_node_selector)
}

fn expand(entry: &str, group: &GroupKey) -> String {
    entry
        .replace("{namespace}", &group.namespace)
        .replace("{group}", &group.name)
}

fn check_selectors<'a>(
    key: &'static str,
    entries: &[String],
    group: &GroupKey,
    mut selectors: impl Iterator<Item = &'a Selector>,
) -> Result<(), PolicyViolation> {
    let allows = |selector: &Selector, entry: &str| match entry.split_once('=') {
        Some((label, value)) => selector.get(label).is_some_and(|selected| selected == value),
        None => entry == "*" || selector.contains_key(entry),
    };
    let is_allowed =
        |selector: &Selector| entries.is_empty() || entries.iter().any(|entry| allows(selector, &expand(entry, group)));
    selectors
        .find(|selector| !is_allowed(selector))
        .map_or(Ok(()), |selector| {
            let field = format!("the selector {selector:?}");
            Err(PolicyViolation { key, field })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A selector needs one listed label, with the listed value if there is one.
    #[test]
    fn a_selector_needs_one_allowed_label() {
        let selector = Selector::from([("team".into(), "shop".into()), ("zone".into(), "a".into())]);
        for (entry, expected) in [
            ("*", true),
            ("zone", true),
            ("team={namespace}", true),
            ("team={group}", false),
            ("app", false),
        ] {
            let group = GroupKey::new("shop", "orders");
            let checked = check_selectors(POD_LABELS_KEY, &[entry.to_owned()], &group, [&selector].into_iter());
            assert_eq!(checked.is_ok(), expected, "{entry}");
        }
    }

    /// A misspelt placeholder or an unsupported pattern is reported instead of never matching.
    #[test]
    fn malformed_entries_are_reported() {
        let policy = Policy {
            dns_names: vec!["*.{namespace}.example.com".into(), "db-*.example.com".into()],
            pod_labels: vec!["app={group}".into(), "app={name}".into()],
            node_labels: vec!["*".into(), "zone in (a)".into()],
        };
        let invalid: Vec<String> = policy
            .invalid_entries()
            .into_iter()
            .map(|invalid| invalid.entry)
            .collect();
        assert_eq!(invalid, ["db-*.example.com", "app={name}", "zone in (a)"]);
    }
}
