//! Options that select a lab's servers and settings.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use bloodraven_server_binaries::Series;

use crate::error::LabError;
use crate::state::SiteRole;

/// Maximum length of a lab name, because Unix socket paths are limited in length.
const NAME_LENGTH: usize = 40;
/// Set by `cargo xtask test`, which removes the shared servers after the last test.
const SHARE_SERVERS_VARIABLE: &str = "BLOODRAVEN_SHARE_SERVERS";

/// The cache server implementation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CacheImplementation {
    /// Valkey from Debian.
    #[default]
    Valkey,
    /// The lab's Dragonfly stand-in.
    StandIn,
    /// The Dragonfly binary at this path.
    Dragonfly(PathBuf),
}

/// Environment variable with the path of the Dragonfly binary, for tests against the real server.
pub const DRAGONFLY_VARIABLE: &str = "BLOODRAVEN_DRAGONFLY";

impl CacheImplementation {
    /// The real Dragonfly, if [`DRAGONFLY_VARIABLE`] is set. Tests that need it report when it is not.
    #[must_use]
    pub fn real_dragonfly() -> Option<Self> {
        std::env::var_os(DRAGONFLY_VARIABLE)
            .filter(|path| !path.is_empty())
            .map(|path| Self::Dragonfly(path.into()))
    }

    /// The real Dragonfly if available, otherwise the stand-in.
    #[must_use]
    pub fn any_dragonfly() -> Self {
        Self::real_dragonfly().unwrap_or(Self::StandIn)
    }
}

/// An implementation of S3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum S3Server {
    /// `minio`.
    Minio,
    /// `weed`.
    Seaweedfs,
}

/// One site of a lab.
#[derive(Clone, Debug)]
pub struct SiteOptions {
    /// The site name, also used in process names and pod labels.
    pub name: String,
    /// The site's role.
    pub role: SiteRole,
    /// The loopback address that the site's servers listen on.
    pub host: IpAddr,
}

/// The servers and settings of a lab. [`LabOptions::default`] starts MySQL, NATS and the API server. Fields are public
/// to allow `LabOptions { kube: false, ..LabOptions::default() }`.
#[derive(Clone, Debug)]
pub struct LabOptions {
    /// The lab's name: at most 40 letters, digits, `-` and `.`. It must be unique among running labs.
    pub name: String,
    /// Starts a MySQL server for each site; the first site becomes the writable primary of the others.
    pub mysql: bool,
    /// Starts a three-server NATS cluster with JetStream and `sync_interval: always`.
    pub nats: bool,
    /// Starts one NATS server instead of the cluster, which saves CPU time where the bus is not under test.
    pub single_nats: bool,
    /// A NATS `authorization` block that replaces the controllers' account. Each password variable in the block gets a
    /// random value; see [`crate::Credentials::nats_users`].
    pub nats_authorization: Option<String>,
    /// Starts etcd and a Kubernetes API server.
    pub kube: bool,
    /// Borrows them from the process with this ID instead. They keep running until it has exited and
    /// [`crate::Lab::remove_abandoned`] is called.
    pub kube_owner: Option<i32>,
    /// Starts a cache server for each site; the first one is the primary of the others.
    pub valkey: bool,
    /// The cache server implementation.
    pub cache: CacheImplementation,
    /// Starts an authoritative name server that accepts signed updates (RFC 2136) for `example.com`.
    pub knot: bool,
    /// Starts an S3 server with one bucket.
    pub s3: Option<S3Server>,
    /// Keeps the lab's files in the cache directory instead of in memory.
    pub on_disk: bool,
    /// Gives each MySQL server a file system of its own, for [`crate::Lab::lose_power`].
    pub power_losses: bool,
    /// The sites, starting with the initial primary.
    pub sites: Vec<SiteOptions>,
    /// The release series of the servers, in place of the one that the environment selects. A replaced volume ignores it.
    pub series: Option<Series>,
    /// The accounts of a lab that this one may replicate with. This lab then has the same application account, and its own
    /// server IDs and names for the controllers' accounts.
    pub beside: Option<crate::Credentials>,
    /// Enables MySQL's Performance Schema, which costs 150 MB per server.
    pub performance_schema: bool,
    /// Installs the guard on every server: the event that fences the server when no sidecar holds its lock. All servers
    /// then stay read-only. Call [`crate::Lab::make_first_writable`] once the sidecars are running.
    pub guarded: bool,
    /// Leaves every MySQL server as the official image configures it: writable, without GTIDs, plugins or replication.
    /// The only account is `root`, which can connect from any host over TLS with the password of
    /// [`crate::Credentials::bloodraven`].
    pub unprepared: bool,
    /// Loads `component_keyring_file` in every server. The keys are in [`crate::MysqlNode::keyring_file`].
    pub keyrings: bool,
    /// A shell script that starts each server. Its arguments are the server's directory, its data directory, and its command.
    pub mysqld_wrapper: Option<String>,
    /// The contents of Bloodraven's shutdown library, which every server then loads as in the chart.
    pub shutdown_library: Option<&'static [u8]>,
    /// Additional lines for the `[mysqld]` section of every server.
    pub mysqld_config: Vec<String>,
    /// Directories whose `*.yaml` manifests are applied in this order, CRDs first. Missing directories are skipped.
    pub manifests: Vec<PathBuf>,
    /// The namespace for objects that do not specify one.
    pub namespace: String,
    /// Kubernetes APIs to serve in addition to those that Bloodraven uses, such as `apps/v1`.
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
            kube_owner: None,
            valkey: false,
            cache: CacheImplementation::default(),
            knot: false,
            s3: None,
            on_disk: false,
            power_losses: false,
            sites: vec![
                SiteOptions::new("iad", SiteRole::PrimaryCandidate),
                SiteOptions::new("pdx", SiteRole::PrimaryCandidate),
                SiteOptions::new("ord", SiteRole::DisasterRecovery),
            ],
            series: None,
            beside: None,
            performance_schema: false,
            guarded: false,
            unprepared: false,
            keyrings: false,
            mysqld_wrapper: None,
            shutdown_library: None,
            mysqld_config: Vec::new(),
            manifests: Vec::new(),
            namespace: "default".to_owned(),
            apis: Vec::new(),
        }
    }
}

impl LabOptions {
    /// Options for a test, with no servers enabled and a name that is unique on this machine. `hint` identifies the lab
    /// in `lab status`.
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

    /// Enables MySQL.
    #[must_use]
    pub fn with_mysql(self) -> Self {
        Self { mysql: true, ..self }
    }

    /// Enables NATS.
    #[must_use]
    pub fn with_nats(self) -> Self {
        Self { nats: true, ..self }
    }

    /// Enables the Kubernetes API server.
    #[must_use]
    pub fn with_kube(self) -> Self {
        Self { kube: true, ..self }
    }

    /// Enables the Kubernetes API server, and reuses that of an earlier test if the test runner has offered to clean up.
    #[must_use]
    pub fn with_shared_kube(mut self) -> Self {
        self.kube_owner = std::env::var_os(SHARE_SERVERS_VARIABLE).map(|_| nix::unistd::getppid().as_raw());
        self.with_kube()
    }

    /// Enables an additional Kubernetes API, such as `apps/v1`.
    #[must_use]
    pub fn with_api(mut self, api: &str) -> Self {
        self.apis.push(api.to_owned());
        self
    }

    /// Enables Valkey.
    #[must_use]
    pub fn with_valkey(self) -> Self {
        Self { valkey: true, ..self }
    }

    /// Enables cache servers of the given implementation.
    #[must_use]
    pub fn with_cache(self, cache: CacheImplementation) -> Self {
        Self {
            valkey: true,
            cache,
            ..self
        }
    }

    /// Enables the name server.
    #[must_use]
    pub fn with_knot(self) -> Self {
        Self { knot: true, ..self }
    }

    /// Adds a directory of Kubernetes manifests.
    #[must_use]
    pub fn with_manifests(mut self, folder: impl Into<PathBuf>) -> Self {
        self.manifests.push(folder.into());
        self
    }

    /// Validates the options. Names must be usable as directory, server and label names.
    pub(crate) fn check(&self) -> Result<(), LabError> {
        let fits = |name: &str| {
            !name.is_empty()
                && name.len() <= NAME_LENGTH
                && name
                    .chars()
                    .all(|letter| letter.is_ascii_alphanumeric() || letter == '-' || letter == '.')
        };
        if !fits(&self.name) {
            let reason = format!("{:?} must be 1 to {NAME_LENGTH} letters, digits, '-' or '.'", self.name);
            return Err(LabError::Option { option: "name", reason });
        }
        for (index, site) in self.sites.iter().enumerate() {
            let repeated = self.sites.iter().skip(index + 1).any(|other| other.name == site.name);
            if !fits(&site.name) || repeated {
                let reason = format!("site name {:?} is invalid or not unique", site.name);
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
                reason: "at least one site is required".to_owned(),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::LabOptions;

    /// Names that would escape the lab's directory or break a socket path are rejected before anything starts.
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
