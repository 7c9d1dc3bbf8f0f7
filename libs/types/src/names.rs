//! Names that several programs make or check, so that all of them agree and say the same words.

use crate::{GroupKey, SiteName};

/// The controllers, by the name of their component. The executable and the ServiceAccount of each are called `bloodraven-<name>`.
pub const CONTROLLERS: [&str; 8] = [
    "admission",
    "status-writer",
    "fencer",
    "lag-watcher",
    "promoter",
    "dragonfly-promoter",
    "topology-manager",
    "publisher",
];

/// The name in the certificate by which controllers prove to sidecars who they are.
pub const CONTROLLER_CERTIFICATE: &str = "controller.bloodraven";

/// The name in the certificate of a site's sidecar.
pub fn sidecar_certificate(group: &GroupKey, site: &SiteName) -> String {
    format!("{site}.{}.{}.sidecar.bloodraven", group.name, group.namespace)
}

/// Why Kubernetes can have no namespace of this name; nothing when it can.
pub fn namespace_problem(name: &str) -> Option<&'static str> {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_name =
        (1..=63).contains(&name.len()) && name.chars().all(inner) && !name.starts_with('-') && !name.ends_with('-');
    (!is_name).then_some("a namespace has up to 63 of a-z, 0-9 and -, and no - at either end")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name is refused exactly when the API server would refuse it.
    #[test]
    fn namespaces() {
        for name in ["a", "default", "team-7", &"a".repeat(63)] {
            assert_eq!(namespace_problem(name), None, "{name}");
        }
        for name in ["", "Shop", "shop.orders", "shop_1", "-a", "a-", "é", &"a".repeat(64)] {
            assert!(namespace_problem(name).is_some(), "{name}");
        }
    }
}
