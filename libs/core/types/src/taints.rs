//! The node taint that keeps applications on the primary's nodes, and the tolerations that match it.

use serde::Deserialize;

/// The value of every group's taint.
pub const TAINT_VALUE: &str = "true";
/// The effect of every group's taint.
pub const TAINT_EFFECT: &str = "NoExecute";

/// Returns the taint key of the group with this name.
pub fn format_taint_key(group_name: &str) -> String {
    format!("shipstream.io/db-readonly-{group_name}")
}

/// An entry of a pod's `spec.tolerations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Toleration {
    key: String,
    operator: String,
    value: String,
    effect: String,
    /// The time after which the pod is evicted. `None` if it may stay indefinitely.
    pub toleration_seconds: Option<i64>,
}

impl Toleration {
    /// Whether the toleration matches the taint with this key. An empty key or effect matches any.
    fn matches_taint(&self, key: &str) -> bool {
        let has_value = match self.operator.as_str() {
            "Exists" => true,
            "Equal" | "" => self.value == TAINT_VALUE,
            _ => false,
        };
        has_value && ["", key].contains(&self.key.as_str()) && ["", TAINT_EFFECT].contains(&self.effect.as_str())
    }
}

/// Finds the toleration that Kubernetes applies to the taint with this key, which is the first that matches.
pub fn find_toleration<'a>(tolerations: &'a [Toleration], key: &str) -> Option<&'a Toleration> {
    tolerations.iter().find(|toleration| toleration.matches_taint(key))
}
