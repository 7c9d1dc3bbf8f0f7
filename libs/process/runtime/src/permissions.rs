//! The RBAC permissions that each controller needs, and its reply to a permission check (X-DRY-01, report B62).
//!
//! Each process asks the API server about itself, because asking about others would need extra permissions. A reply
//! also proves that the process is running and connected to the bus.

use std::sync::LazyLock;
use std::time::Duration;

use bloodraven_bus::Connection;
use bloodraven_kubernetes::{Client, Permission, has_rbac_permission};
use bloodraven_types::components::{CONTROLLERS, DryRunCheck, Feature};
use bloodraven_types::preflight::{MissingRight, Rights};
use bloodraven_types::{Group, SiteSpec};
use serde::{Deserialize, Serialize};

/// How long a controller may take to check its own permissions.
const PERMISSION_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The controllers that every run needs.
pub static REQUIRED_CONTROLLERS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let names = CONTROLLERS.iter().map(|controller| controller.name);
    names.filter(|name| *name != CACHE_CONTROLLER).collect()
});
/// The additional controller that a group with a cache needs.
pub const CACHE_CONTROLLER: &str = "dragonfly-promoter";

/// A permission. If it is `optional`, a run can complete without it, with a warning.
struct RequiredPermission {
    right: Permission,
    /// The only object that the permission is needed on, or every object if absent.
    name: Option<String>,
    optional: bool,
}

/// A permission check request: the group's namespace and the optional features that it uses.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Question {
    namespace: String,
    /// The Secret that holds the key for the group's DNS updates.
    dns_secret: Option<String>,
    /// Whether the group taints nodes.
    taints: bool,
    /// The Secret that holds the caches' password.
    cache_secret: Option<String>,
    /// The Secrets with the group's own MySQL accounts and CA.
    #[serde(default)]
    credential_secrets: Vec<String>,
}

impl Question {
    fn of(group: &Group) -> Self {
        let update = group.spec.dns.as_ref().and_then(|dns| dns.rfc2136.as_ref());
        let cache = group.spec.dragonfly.as_ref().and_then(|cache| cache.auth.as_ref());
        let own = group.spec.credentials.iter();
        let own = own.flat_map(|own| std::iter::once(&own.accounts_secret).chain(&own.mysql_ca_secret));
        Self {
            cache_secret: cache.map(|auth| auth.secret_name.clone()),
            credential_secrets: own.cloned().collect(),
            namespace: group.key.namespace.clone(),
            dns_secret: update.map(|update| update.secret_name.clone()),
            taints: group.spec.sites.iter().any(SiteSpec::has_tainted_nodes),
        }
    }

    /// The objects on which the group needs a feature's permissions. `None` stands for all objects.
    fn objects_for(&self, feature: Option<Feature>) -> Vec<Option<String>> {
        let names = match feature {
            Some(Feature::DnsUpdates) => self.dns_secret.as_slice(),
            Some(Feature::CachePassword) => self.cache_secret.as_slice(),
            Some(Feature::OwnCredentials) => &self.credential_secrets,
            Some(Feature::ExternalDns) if self.dns_secret.is_some() => &[],
            Some(Feature::NodeTaints) if !self.taints => &[],
            Some(_) | None => return vec![None],
        };
        names.iter().cloned().map(Some).collect()
    }
}

/// The permissions that a controller needs for its part of a run, from the table of components.
fn required_permissions(binary: &str, question: &Question) -> Vec<RequiredPermission> {
    let controller = CONTROLLERS.iter().filter(|controller| controller.name == binary);
    let checked = controller
        .flat_map(|controller| controller.permissions)
        .filter(|permission| permission.check != DryRunCheck::Skipped);
    let mut needed = Vec::new();
    for permission in checked {
        for name in question.objects_for(permission.feature) {
            needed.extend(permission.verbs.iter().map(|verb| RequiredPermission {
                right: Permission {
                    verb,
                    group: permission.resource.group,
                    resource: permission.resource.name,
                    subresource: permission.resource.subresource,
                },
                name: name.clone(),
                optional: permission.check == DryRunCheck::Optional,
            }));
        }
    }
    needed
}

/// The permissions that this controller lacks in a namespace, and those that it could not check.
async fn find_missing_permissions(client: &Client, binary: &str, question: &Question) -> Vec<MissingRight> {
    let mut missing = Vec::new();
    for RequiredPermission { right, name, optional } in required_permissions(binary, question) {
        let shown = name
            .as_ref()
            .map_or(right.to_string(), |name| format!("{right} {name}"));
        match has_rbac_permission(client, &question.namespace, &right, name.as_deref()).await {
            Ok(true) => {}
            Ok(false) => missing.push(MissingRight {
                right: shown,
                optional,
                error: None,
            }),
            Err(error) => missing.push(MissingRight::unchecked(&shown, optional, &error.to_string())),
        }
    }
    missing
}

/// Replies to permission checks for this controller.
pub(crate) async fn serve_permission_checks(connection: Connection, client: Client) {
    let binary = connection.name().to_owned();
    let answered = bloodraven_bus::serve_permission_inquiries(&connection, |question| {
        let (client, binary) = (client.clone(), binary.clone());
        async move {
            // An unreadable request comes from another version, which will not mistake an empty body for a valid reply.
            let Ok(question) = serde_json::from_slice(&question) else {
                return Vec::new();
            };
            let missing = find_missing_permissions(&client, &binary, &question).await;
            serde_json::to_vec(&missing).unwrap_or_default()
        }
    });
    if let Err(error) = answered.await {
        tracing::warn!(%error, "cannot reply to permission checks");
    }
}

/// Asks all of the controllers, in parallel, which permissions they lack for a group.
pub async fn request_permission_checks(connection: &Connection, binaries: &[&str], group: &Group) -> Rights {
    let question = serde_json::to_vec(&Question::of(group)).unwrap_or_default();
    let question = &question;
    let asked = binaries.iter().map(|&binary| async move {
        let answer =
            bloodraven_bus::request_permissions(connection, binary, question.clone(), PERMISSION_CHECK_TIMEOUT).await;
        let missing = answer.and_then(|bytes| serde_json::from_slice::<Vec<MissingRight>>(&bytes).ok());
        (binary.to_owned(), missing)
    });
    futures::future::join_all(asked).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cache's controller labels pods and writes the status, so a dry run must check those permissions.
    /// spec: X-DRY-01, report: B62
    #[test]
    fn the_cache_controller_reports_missing_permissions() {
        let question = Question::default();
        let needed = required_permissions(CACHE_CONTROLLER, &question);
        let needed: Vec<String> = needed.iter().map(|one| one.right.to_string()).collect();
        for right in ["patch pods", "update mysqlfailovergroups/status"] {
            assert!(needed.iter().any(|one| one.contains(right)), "{right}: {needed:?}");
        }
    }

    /// The publisher checks a feature's permissions only for a group that uses the feature, and the DNS key by name.
    #[test]
    fn features_select_the_publishers_permissions() {
        let list_optional = |dns_secret: Option<&str>, taints| {
            let question = Question {
                namespace: "default".to_owned(),
                dns_secret: dns_secret.map(str::to_owned),
                taints,
                ..Question::default()
            };
            let optional = required_permissions("publisher", &question)
                .into_iter()
                .filter(|one| one.optional);
            let mut resources: Vec<_> = optional.map(|one| (one.right.resource, one.name)).collect();
            resources.dedup();
            resources
        };
        assert_eq!(list_optional(None, false), [("pods", None), ("dnsendpoints", None)]);
        assert_eq!(
            list_optional(Some("key"), true),
            [("pods", None), ("secrets", Some("key".to_owned())), ("nodes", None)]
        );
    }
}
