//! The lab's state in `lab.json`, which lets other processes inspect, use and tear down the lab. The file contains
//! passwords and is readable only by its owner.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::LabError;
use crate::files::{self, cache_dir};
use crate::process::{ProcessId, ProcessSpec};

/// Name of the state file in a lab's directory.
pub(crate) const STATE_FILE: &str = "lab.json";
/// The number of random bytes in a password.
const PASSWORD_BYTES: usize = 16;
/// Name prefix of a lab's directory.
const DIR_PREFIX: &str = "bloodraven-lab-";

/// A site's role, as in `spec.sites[].role`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteRole {
    /// The site can be promoted to primary.
    PrimaryCandidate,
    /// The site is only ever a replica.
    DisasterRecovery,
}

/// The MySQL server of one site.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MysqlNode {
    /// Site name, e.g. `iad`.
    pub site: String,
    /// The site's role.
    pub role: SiteRole,
    /// Listen address for both ports.
    pub host: IpAddr,
    /// Port for applications and replication.
    pub port: u16,
    /// Port for administrative connections (`admin_port`).
    pub admin_port: u16,
    /// Port reserved for the server's sidecar.
    pub sidecar_port: u16,
    /// The server's `@@server_uuid`.
    pub server_uuid: String,
    /// The server's `@@server_id`.
    pub server_id: u32,
    /// Unix socket. `root` needs no password here, and network partitions do not affect it.
    pub socket: PathBuf,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Configuration file, which is reread on restart.
    pub config_file: PathBuf,
    /// Error log.
    pub log: PathBuf,
}

/// One NATS server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NatsNode {
    /// The server's number, starting at 1. Its name is `n<number>`.
    pub number: u8,
    /// Listen address.
    pub host: IpAddr,
    /// Client port.
    pub port: u16,
    /// Port of the cluster routes.
    pub cluster_port: u16,
    /// Port of the HTTP monitoring endpoints (`/healthz`, `/jsz`, `/varz`).
    pub monitoring_port: u16,
    /// Log file.
    pub log: PathBuf,
}

/// One Valkey server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValkeyNode {
    /// Site name.
    pub site: String,
    /// Listen address.
    pub host: IpAddr,
    /// Port.
    pub port: u16,
    /// Log file.
    pub log: PathBuf,
}

/// The name server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KnotNode {
    /// Listen address.
    pub host: IpAddr,
    /// Port, for UDP and TCP.
    pub port: u16,
    /// Control socket for `knotc`.
    pub socket: PathBuf,
    /// Log file.
    pub log: PathBuf,
}

/// The S3 server, which speaks plain HTTP.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct S3Node {
    /// Listen address.
    pub address: SocketAddr,
    /// The name of its only bucket.
    pub bucket: String,
    /// The access key ID and the secret access key.
    pub keys: Account,
    /// The address of the file system behind [`crate::S3Server::Seaweedfs`].
    pub(crate) filer: Option<SocketAddr>,
}

/// The Kubernetes API server and its etcd.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KubeNode {
    /// Base address, e.g. `https://127.0.0.1:20011`.
    pub server: String,
    /// Address of the API server.
    pub address: SocketAddr,
    /// Client address of etcd.
    pub etcd: SocketAddr,
    /// Directory with one kubeconfig file per identity, `<name>.json`.
    pub kubeconfig_dir: PathBuf,
    /// The server's certificate chain in PEM form.
    pub ca_file: PathBuf,
    /// Token of an identity in `system:masters`.
    pub admin_token: String,
}

/// A user name and its password.
#[derive(Clone, Serialize, Deserialize)]
pub struct Account {
    /// User name.
    pub user: String,
    /// Password, random for each lab.
    pub password: String,
}

/// The accounts of a lab's servers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Credentials {
    /// MySQL account of the controllers. It can change roles, fence and probe, but cannot read application data.
    pub bloodraven: Account,
    /// MySQL account of the replication channels.
    pub replication: Account,
    /// MySQL account of the application, with all privileges on the schema `app`.
    pub app: Account,
    /// MySQL account of the sidecars. It can fence, but cannot read application data.
    pub fence: Account,
    /// MySQL account of the proxies. It can read the Performance Schema, but no application data.
    #[serde(default = "missing_proxy_account")]
    pub proxy: Account,
    /// NATS account of the controllers.
    pub nats: Account,
    /// Passwords of the users in [`crate::LabOptions::nats_authorization`], keyed by variable name.
    #[serde(default)]
    pub nats_users: BTreeMap<String, String>,
    /// NATS system account, for monitoring and for disconnecting clients.
    pub nats_system: Account,
    /// Password of the Valkey servers.
    pub valkey: Account,
    /// Name and secret (base64) of the key that signs DNS updates.
    pub knot: Account,
}

/// For state from before the proxy existed, whose servers do not have the account.
fn missing_proxy_account() -> Account {
    Account {
        user: "bloodraven_proxy".to_owned(),
        password: files::random_hex(PASSWORD_BYTES).unwrap_or_default(),
    }
}

/// The whole state of a lab.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LabState {
    pub(crate) name: String,
    /// The process that owns the lab, or `None` once the lab is detached. The lab is torn down when its owner exits.
    pub(crate) owner: Option<ProcessId>,
    pub(crate) mysql: Vec<MysqlNode>,
    pub(crate) nats: Vec<NatsNode>,
    pub(crate) valkey: Vec<ValkeyNode>,
    pub(crate) knot: Option<KnotNode>,
    pub(crate) s3: Option<S3Node>,
    #[serde(default)]
    pub(crate) spare_port: u16,
    pub(crate) kube: Option<KubeNode>,
    pub(crate) credentials: Credentials,
    pub(crate) processes: Vec<ProcessSpec>,
}

impl MysqlNode {
    /// Address for applications and replication.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }

    /// Address for administrative connections.
    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.admin_port)
    }

    /// The server's keys, with [`crate::LabOptions::keyrings`].
    #[must_use]
    pub fn keyring_file(&self) -> PathBuf {
        self.config_file.with_file_name("keyring")
    }
}

impl NatsNode {
    /// Client address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }

    /// Address of the monitoring endpoints.
    #[must_use]
    pub fn monitoring_address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.monitoring_port)
    }
}

impl ValkeyNode {
    /// Client address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }
}

impl KnotNode {
    /// DNS address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.port)
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Account")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// Generates random passwords for all accounts.
    ///
    /// # Errors
    /// `Io` if `/dev/urandom` cannot be read.
    pub fn random() -> Result<Self, LabError> {
        let account = |user: &str| -> Result<Account, LabError> {
            Ok(Account {
                user: user.to_owned(),
                password: files::random_hex(PASSWORD_BYTES)?,
            })
        };
        Ok(Self {
            bloodraven: account("bloodraven")?,
            replication: account("replication")?,
            app: account("app")?,
            proxy: account("bloodraven_proxy")?,
            fence: account("fence")?,
            nats: account("bloodraven")?,
            nats_users: BTreeMap::new(),
            nats_system: account("system")?,
            valkey: account("default")?,
            // A hexadecimal string whose length is a multiple of four is also valid base64.
            knot: account("bloodraven")?,
        })
    }

    /// See [`crate::LabOptions::beside`].
    pub(crate) fn beside(mut self, other: Option<&Self>) -> Self {
        if let Some(other) = other {
            self.app = other.app.clone();
            self.bloodraven.user.push_str("_2");
            self.replication.user.push_str("_2");
        }
        self
    }
}

impl LabState {
    /// Gives every user of an `authorization` block a random password.
    pub(crate) fn make_nats_users(&mut self, authorization: &str) -> Result<(), LabError> {
        let variables = authorization.split('$').skip(1).map(|rest| {
            let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
            rest.get(..end.unwrap_or(rest.len())).unwrap_or_default()
        });
        for variable in variables.filter(|variable| variable.ends_with("_PASSWORD")) {
            let password = files::random_hex(PASSWORD_BYTES)?;
            self.credentials.nats_users.insert(variable.to_owned(), password);
        }
        Ok(())
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), LabError> {
        let path = dir.join(STATE_FILE);
        let json = serde_json::to_vec_pretty(self).map_err(|source| LabError::State {
            path: path.clone(),
            source,
        })?;
        Ok(files::write_private(&path, &json)?)
    }

    pub(crate) fn read(dir: &Path) -> Result<Self, LabError> {
        let path = dir.join(STATE_FILE);
        let text = files::read_text(&path)?;
        serde_json::from_str(&text).map_err(|source| LabError::State { path, source })
    }
}

/// The directories that hold labs, in order of preference: tmpfs if available, then the cache directory.
pub(crate) fn base_dirs() -> Vec<PathBuf> {
    let memory = PathBuf::from("/dev/shm");
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let is_tmpfs = mounts.lines().any(|line| {
        let mut words = line.split_whitespace().skip(1);
        words.next() == Some("/dev/shm") && words.next() == Some("tmpfs")
    });
    let cache = cache_dir().join("labs");
    if is_tmpfs { vec![memory, cache] } else { vec![cache] }
}

/// The directory of the lab `name` under `base`.
pub(crate) fn lab_dir(base: &Path, name: &str) -> PathBuf {
    base.join(format!("{DIR_PREFIX}{name}"))
}

/// Names and directories of all labs that have state in one of the base directories.
pub(crate) fn known_labs() -> Vec<(String, PathBuf)> {
    let mut labs = Vec::new();
    for base in base_dirs() {
        for entry in std::fs::read_dir(base).into_iter().flatten().flatten() {
            let file_name = entry.file_name();
            if let Some(name) = file_name.to_str().and_then(|text| text.strip_prefix(DIR_PREFIX))
                && entry.path().join(STATE_FILE).exists()
            {
                labs.push((name.to_owned(), entry.path()));
            }
        }
    }
    labs.sort();
    labs
}
