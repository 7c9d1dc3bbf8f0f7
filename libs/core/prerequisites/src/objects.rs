//! The API server's objects that the checks of a group read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bloodraven_types::preflight::DryRun;
use bloodraven_types::{SiteName, kubectl};

use crate::external_dns::ExternalDns;
use crate::taints::PodTolerations;

/// The objects related to the group. A missing value was not checked, and `unseen` gives the reason.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The pods of each site.
    pub pods: Option<BTreeMap<SiteName, Pods>>,
    /// For each site whose cache flags are visible in its pod, whether they protect Dragonfly from a restarted master.
    pub protected_caches: BTreeMap<SiteName, bool>,
    /// The tolerations of the sites' MySQL and cache pods.
    pub tolerations: Vec<PodTolerations>,
    /// The visible external-dns Deployments, if the group uses a `DNSEndpoint`.
    pub external_dns: Option<Vec<ExternalDns>>,
    /// The targets of the `DNSEndpoint`. `Some(None)` if it does not exist.
    pub dns: Option<Option<Vec<String>>>,
    /// This machine's lookup of a record that the controllers update directly (RFC 2136), or the lookup error.
    pub resolved: Option<Result<Vec<IpAddr>, LookupError>>,
    /// The namespace in which the controllers were found.
    pub controllers: Option<String>,
    /// The name and key of each Secret entry that the spec references but that does not exist.
    pub missing_secrets: Vec<(String, String)>,
    /// The result of the controllers' dry run.
    pub dry_run: Option<DryRun>,
    /// Whether a dry run was requested and the controllers did not respond.
    pub dry_run_timed_out: bool,
    /// The checks that were skipped, each with its reason.
    pub skipped: Vec<String>,
}

impl Objects {
    /// The command that lists objects in the controllers' namespace, with a placeholder if that is unknown.
    pub fn list_command(&self, kinds: &str) -> String {
        match &self.controllers {
            Some(namespace) => kubectl!(namespace, "get", kinds),
            None => kubectl!("NAMESPACE", "get", kinds) + ", with the namespace of the controllers",
        }
    }
}

/// Why this machine could not resolve a host name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The resolver returned this error.
    #[error("{0}")]
    Failed(String),
    /// The resolver did not respond in time.
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// The pods of a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pods {
    /// The number of pods.
    pub count: usize,
    /// The number of pods with the role label `primary`.
    pub primary: usize,
}
