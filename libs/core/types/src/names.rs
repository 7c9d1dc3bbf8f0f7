//! Names that several components generate or validate, defined once so that they agree.

use crate::{GroupKey, SiteName, components};

/// The component names of the controllers. Each one's executable and ServiceAccount are named `bloodraven-<name>`.
pub const CONTROLLERS: [&str; components::CONTROLLERS.len()] = {
    let mut names = [""; components::CONTROLLERS.len()];
    let mut index = 0;
    #[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
    while index < names.len() {
        names[index] = components::CONTROLLERS[index].name;
        index += 1;
    }
    names
};

/// The name in the certificate with which controllers authenticate to sidecars.
pub const CONTROLLER_CERTIFICATE: &str = "controller.bloodraven";

/// The label that lets one group use a Secret in `spec.credentials`. Its value is the group's name.
pub const CREDENTIALS_LABEL: &str = "bloodraven.shipstream.io/credentials-for";
/// The key of the caches' Secret with the applications' password.
pub const CACHE_APP_PASSWORD_KEY: &str = "app-password";
/// The caches' user for applications.
pub const CACHE_APP_USER: &str = "bloodraven-app";

/// The attribute of the controllers' MySQL account that marks a server as a group's. Its value is `namespace/name`.
/// Unlike a table, it needs no privilege to read, and its absence is not an error.
pub const GROUP_MARK_ATTRIBUTE: &str = "bloodraven_group";

/// The name in the certificate of a site's sidecar.
pub fn sidecar_certificate(group: &GroupKey, site: &SiteName) -> String {
    format!("{site}.{}.{}.sidecar.bloodraven", group.name, group.namespace)
}

/// Why a name is not a valid Kubernetes namespace. `None` if it is valid.
pub fn namespace_problem(name: &str) -> Option<&'static str> {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_name =
        (1..=63).contains(&name.len()) && name.chars().all(inner) && !name.starts_with('-') && !name.ends_with('-');
    (!is_name).then_some("a namespace must consist of up to 63 of a-z, 0-9 and -, and must not start or end with -")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name is rejected exactly when the API server would reject it.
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
