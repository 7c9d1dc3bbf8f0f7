//! What a lab should consist of.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::{Deserialize, Serialize};

use crate::error::LabError;

/// Longest name of a lab; Unix socket paths are short.
const NAME_LENGTH: usize = 40;

/// What a site may become, as in `spec.sites[].role`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteRole {
    /// It may become the primary.
    PrimaryCandidate,
    /// It only holds a copy.
    DisasterRecovery,
}

/// The program of the cache servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CacheProgram {
    /// Valkey from Debian.
    #[default]
    Valkey,
    /// The stand-in for Dragonfly that comes with the lab.
    StandIn,
    /// This Dragonfly server.
    Dragonfly(PathBuf),
}

/// Names the Dragonfly server for tests on the real one.
pub const DRAGONFLY_VARIABLE: &str = "BLOODRAVEN_DRAGONFLY";

impl CacheProgram {
    /// The real Dragonfly, when the environment names one. Tests on it say so when it does not.
    #[must_use]
    pub fn real_dragonfly() -> Option<Self> {
        std::env::var_os(DRAGONFLY_VARIABLE)
            .filter(|path| !path.is_empty())
            .map(|path| Self::Dragonfly(path.into()))
    }

    /// That server, or else the stand-in.
    #[must_use]
    pub fn any_dragonfly() -> Self {
        Self::real_dragonfly().unwrap_or(Self::StandIn)
    }
}

/// One site of a lab.
#[derive(Clone, Debug)]
pub struct SiteOptions {
    /// Site name, also in process names and pod labels.
    pub name: String,
    /// What the site may become.
    pub role: SiteRole,
    /// Loopback address its servers listen on.
    pub host: IpAddr,
}

/// What a lab should consist of. [`LabOptions::default`] is everything; fields are public so that
/// `LabOptions { kube: false, ..LabOptions::default() }` works.
#[derive(Clone, Debug)]
pub struct LabOptions {
    /// Name of the lab: letters, digits, `-` and `.`, at most 40. Two labs of one name cannot be up at once.
    pub name: String,
    /// Starts a MySQL server for each site; the first site becomes the writable primary of the others.
    pub mysql: bool,
    /// Starts a three-server NATS cluster with JetStream and `sync_interval: always`.
    pub nats: bool,
    /// Starts one NATS server instead of the cluster, which saves CPU time where the bus is not under test.
    pub single_nats: bool,
    /// The users of NATS, as the `authorization` block of a server's configuration, in place of the controllers' account. Each variable that
    /// is named in it gets a random password: [`crate::Credentials::nats_users`].
    pub nats_authorization: Option<String>,
    /// Starts etcd and a Kubernetes API server.
    pub kube: bool,
    /// Starts a cache server for each site; the first one is the primary of the others.
    pub valkey: bool,
    /// Which program the cache servers are.
    pub cache: CacheProgram,
    /// Starts an authoritative name server that takes signed updates (RFC 2136) of `example.com`.
    pub knot: bool,
    /// The sites, the first primary first.
    pub sites: Vec<SiteOptions>,
    /// Switches MySQL's performance schema on (costs 150 MB for each server).
    pub performance_schema: bool,
    /// Makes the event on every server that fences it when no sidecar holds its lock. No server is opened for writes then:
    /// that is [`crate::Lab::open_first`], once the sidecars are there.
    pub guarded: bool,
    /// Leaves every MySQL server as the official image's configuration makes it: open, without GTIDs, plugins, replication and accounts but
    /// `root` with the password of [`crate::Credentials::bloodraven`], which may come from anywhere over TLS.
    pub unprepared: bool,
    /// Further lines for the `[mysqld]` section of every server.
    pub mysqld_config: Vec<String>,
    /// Folders whose `*.yaml` manifests are applied in this order, custom resource definitions before all others.
    /// Folders that do not exist are left out.
    pub manifests: Vec<PathBuf>,
    /// Kubernetes namespace of objects that name none.
    pub namespace: String,
    /// Kubernetes APIs to serve beside those that Bloodraven uses, such as `apps/v1`.
    pub apis: Vec<String>,
}

impl SiteOptions {
    /// A site on 127.0.0.1.
    #[must_use]
    pub fn new(name: &str, role: SiteRole) -> Self {
        Self {
            name: name.to_owned(),
            role,
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
        }
    }
}

impl Default for LabOptions {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            mysql: true,
            nats: true,
            single_nats: false,
            nats_authorization: None,
            kube: true,
            valkey: false,
            cache: CacheProgram::default(),
            knot: false,
            sites: vec![
                SiteOptions::new("iad", SiteRole::PrimaryCandidate),
                SiteOptions::new("pdx", SiteRole::PrimaryCandidate),
                SiteOptions::new("ord", SiteRole::DisasterRecovery),
            ],
            performance_schema: false,
            guarded: false,
            unprepared: false,
            mysqld_config: Vec::new(),
            manifests: Vec::new(),
            namespace: "default".to_owned(),
            apis: Vec::new(),
        }
    }
}

impl LabOptions {
    /// Options for a test: nothing is switched on, and the name is unique on this machine. `hint` makes the lab
    /// recognisable in `lab status`.
    #[must_use]
    pub fn for_test(hint: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("test-{}-{number}-{hint}", std::process::id());
        let name = name.chars().take(NAME_LENGTH).collect();
        Self {
            name,
            mysql: false,
            nats: false,
            kube: false,
            valkey: false,
            knot: false,
            ..Self::default()
        }
    }

    /// Switches MySQL on.
    #[must_use]
    pub fn with_mysql(self) -> Self {
        Self { mysql: true, ..self }
    }

    /// Switches NATS on.
    #[must_use]
    pub fn with_nats(self) -> Self {
        Self { nats: true, ..self }
    }

    /// Switches the Kubernetes API server on.
    #[must_use]
    pub fn with_kube(self) -> Self {
        Self { kube: true, ..self }
    }

    /// Lets the API server serve another API, such as `apps/v1`.
    #[must_use]
    pub fn with_api(mut self, api: &str) -> Self {
        self.apis.push(api.to_owned());
        self
    }

    /// Switches Valkey on.
    #[must_use]
    pub fn with_valkey(self) -> Self {
        Self { valkey: true, ..self }
    }

    /// Switches cache servers of this program on.
    #[must_use]
    pub fn with_cache(self, cache: CacheProgram) -> Self {
        Self {
            valkey: true,
            cache,
            ..self
        }
    }

    /// Switches the name server on.
    #[must_use]
    pub fn with_knot(self) -> Self {
        Self { knot: true, ..self }
    }

    /// Adds a folder of Kubernetes manifests.
    #[must_use]
    pub fn with_manifests(mut self, folder: impl Into<PathBuf>) -> Self {
        self.manifests.push(folder.into());
        self
    }

    /// Refuses names that cannot be folder, server or label names.
    pub(crate) fn check(&self) -> Result<(), LabError> {
        let fits = |name: &str| {
            !name.is_empty()
                && name.len() <= NAME_LENGTH
                && name
                    .chars()
                    .all(|letter| letter.is_ascii_alphanumeric() || letter == '-' || letter == '.')
        };
        if !fits(&self.name) {
            let reason = format!("{:?} is not 1 to {NAME_LENGTH} letters, digits, '-' or '.'", self.name);
            return Err(LabError::Option { option: "name", reason });
        }
        for (index, site) in self.sites.iter().enumerate() {
            let repeated = self.sites.iter().skip(index + 1).any(|other| other.name == site.name);
            if !fits(&site.name) || repeated {
                let reason = format!("site name {:?} is not usable or not unique", site.name);
                return Err(LabError::Option {
                    option: "sites",
                    reason,
                });
            }
            if !site.host.is_loopback() {
                let reason = format!(
                    "site {} is on {}, which is not a loopback address",
                    site.name, site.host
                );
                return Err(LabError::Option {
                    option: "sites",
                    reason,
                });
            }
        }
        if self.sites.is_empty() && (self.mysql || self.valkey) {
            return Err(LabError::Option {
                option: "sites",
                reason: "there are none".to_owned(),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::LabOptions;

    /// Names that would leave the lab's folder or break a socket path are refused before anything is started.
    #[test]
    fn unusable_names_are_refused() {
        for name in ["", "../x", "a b", &"x".repeat(41)] {
            let options = LabOptions {
                name: name.to_owned(),
                ..LabOptions::default()
            };
            assert!(options.check().is_err(), "{name:?}");
        }
        assert!(
            LabOptions::for_test("a-very-long-hint-that-would-not-fit-in-a-socket-path")
                .check()
                .is_ok()
        );
        assert_ne!(LabOptions::for_test("x").name, LabOptions::for_test("x").name);
    }
}
