//! The `policy` section: what a group's spec may make the controllers publish.

use bloodraven_ports::Policy;
use serde::{Deserialize, Serialize};

use super::Problems;

/// `policy`: allowlists for all groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct PolicyConfig {
    /// Allowed values of `spec.dns.hostname`: names, and patterns such as `*.{namespace}.example.com`. Default: all.
    pub allowed_dns_names: Vec<String>,
    /// Labels, as `key` or `key=value`, of which each `podSelector` must have one. Default: any selector.
    pub allowed_pod_labels: Vec<String>,
    /// Labels, as `key` or `key=value`, of which each `taintNodeSelector` must have one. Default: any selector.
    pub allowed_node_labels: Vec<String>,
}

impl PolicyConfig {
    /// The policy that the adapters enforce.
    pub fn to_policy(&self) -> Policy {
        Policy {
            dns_names: self.allowed_dns_names.clone(),
            pod_labels: self.allowed_pod_labels.clone(),
            node_labels: self.allowed_node_labels.clone(),
        }
    }

    pub(super) fn validate(&self, problems: &mut Problems) {
        for invalid in self.to_policy().invalid_entries() {
            let fix = "correct the entry; the only placeholders are {namespace} and {group}";
            problems.add(invalid.key, invalid.to_string(), fix);
        }
    }
}
