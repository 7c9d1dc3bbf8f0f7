//! The definition of each component: its name, connections and Kubernetes permissions.
//!
//! `cargo xtask schema` generates the RBAC manifests, the chart's list of controllers, the scrape targets and the
//! tools' lists of binaries from [`Component::all`]. A dry run checks the permissions listed here.

mod table;

pub use table::{BACKUP, CONTROLLERS, LEADER_ELECTION, PROXY, SIDECAR};

/// A controller, the sidecar, the proxy or the archiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Component {
    /// The short name, such as `lag-watcher`.
    pub name: &'static str,
    /// One sentence that states the component's purpose.
    pub purpose: &'static str,
    /// The credentials that the component needs, other than those for the API server and the bus.
    pub credentials: &'static [Credential],
    /// The component's permissions in the groups' namespaces.
    pub permissions: &'static [Permission],
}

impl Component {
    /// All controllers, followed by the sidecar, the proxy and the archiver.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        CONTROLLERS.iter().chain([&SIDECAR, &PROXY, &BACKUP])
    }

    /// The name of the component's package, executable and ServiceAccount.
    pub fn full_name(&self) -> String {
        format!("bloodraven-{}", self.name)
    }

    /// The permissions that the component's manifest in `k8s/rbac` grants.
    pub fn default_permissions(&self) -> impl Iterator<Item = &'static Permission> + use<> {
        let permissions = self.permissions.iter();
        permissions.filter(|permission| !permission.feature.is_some_and(Feature::is_granted_separately))
    }
}

/// A credential that the chart mounts into a controller's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// The controllers' MySQL account.
    Mysql,
    /// The MySQL account with which replicas connect to their source.
    Replication,
    /// The client certificate for the sidecars' API.
    Sidecars,
}

impl Credential {
    /// The key by which the chart's templates refer to the credential.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Mysql => "mysql",
            Self::Replication => "replication",
            Self::Sidecars => "sidecars",
        }
    }
}

/// RBAC verbs on one resource, and the reason for granting them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The resource.
    pub resource: Resource,
    /// `get`, `patch`, …
    pub verbs: &'static [&'static str],
    /// Why the component needs the permission. It becomes a comment in the manifest.
    pub reason: &'static str,
    /// How a dry run reports the permission if it is missing.
    pub check: DryRunCheck,
    /// The feature that needs the permission. `None` if every group needs it.
    pub feature: Option<Feature>,
}

/// How a dry run reports a missing permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DryRunCheck {
    /// As a problem that prevents the run.
    Required,
    /// As a warning, because the run can complete without the permission.
    Optional,
    /// The controller's permission check leaves it out.
    Skipped,
}

/// A feature of a group that needs additional permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// DNS records through external-dns, which is the default.
    ExternalDns,
    /// DNS records through RFC 2136 updates. The permission is needed only on the Secret that holds the key.
    DnsUpdates,
    /// Taints on the nodes of read-only sites.
    NodeTaints,
    /// A cache with a password. The permission is needed only on the Secret that holds it.
    CachePassword,
    /// `spec.credentials`. The permission is needed only on the Secrets that it names.
    OwnCredentials,
}

impl Feature {
    /// Whether the feature's permissions are in `k8s/optional`, which users apply only if they need them.
    pub const fn is_granted_separately(self) -> bool {
        match self {
            Self::ExternalDns => false,
            Self::DnsUpdates | Self::NodeTaints | Self::CachePassword | Self::OwnCredentials => true,
        }
    }
}

/// A Kubernetes resource or subresource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The API group; empty for the core group.
    pub group: &'static str,
    /// The plural resource name.
    pub name: &'static str,
    /// The subresource; empty for none.
    pub subresource: &'static str,
}

/// Formats the resource as in an RBAC rule, such as `mysqlfailovergroups/status`.
impl std::fmt::Display for Resource {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.subresource {
            "" => formatter.write_str(self.name),
            subresource => write!(formatter, "{}/{subresource}", self.name),
        }
    }
}
