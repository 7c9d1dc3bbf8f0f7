//! Configuration sections shared by all components. Each embeds them with `#[serde(flatten)]` next to its own keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_ports::Password;
use serde::{Deserialize, Serialize};

use super::mysql::{MYSQL_PASSWORD_KEY, MysqlConfig, REPLICATION_PASSWORD_KEY};
use super::policy::PolicyConfig;
use super::{Problems, Secret, duration, secret_file};
use crate::wildcard_address;

const BUS_PASSWORD_KEY: &str = "bus.password";

/// Keys shared by all components.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct CommonConfig {
    /// Name of this instance in logs, messages and claims. Default: the host name, which is the pod name in Kubernetes.
    pub instance: String,
    /// The message bus.
    pub bus: BusConfig,
    /// The API server.
    pub kubernetes: KubernetesConfig,
    /// Leader election among a controller's pods.
    pub leader: LeaderConfig,
    /// The endpoints for probes and metrics.
    pub admin: AdminConfig,
    /// Log format and filter.
    pub log: LogConfig,
    /// MySQL connection settings.
    pub mysql: MysqlConfig,
    /// What groups may publish.
    pub policy: PolicyConfig,
    /// How long tasks may keep running after shutdown is requested.
    #[serde(with = "duration")]
    pub shutdown_grace: Duration,
}

/// `bus`: the NATS servers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct BusConfig {
    /// Servers of one NATS cluster, as `nats://host:4222` or `tls://host:4222`. Must not contain credentials.
    pub urls: Vec<String>,
    /// User name, if the servers require authentication.
    pub user: Option<String>,
    /// Password of the NATS user.
    pub password: Secret,
    /// File containing the password of the NATS user.
    pub password_file: Option<PathBuf>,
    /// CA certificates (PEM) of the servers. If set, TLS is required. Default: the system trust store, for `tls://` servers.
    pub ca_file: Option<PathBuf>,
}

/// `kubernetes`: the API server and the namespace to manage.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct KubernetesConfig {
    /// Kubeconfig file. Default: the pod's service account, or else the standard kubeconfig locations.
    pub kubeconfig: Option<PathBuf>,
    /// Manage groups in this namespace only. Default: all namespaces.
    pub namespace: Option<String>,
}

/// `leader`: the Lease used for leader election. Not used by the sidecar.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LeaderConfig {
    /// Namespace of the Lease. Default: the pod's namespace.
    pub namespace: Option<String>,
    /// How long standby pods wait before replacing a leader that has crashed, is paused or cannot reach the API server.
    /// Must be a whole number of seconds.
    #[serde(with = "duration")]
    pub lease_duration: Duration,
}

/// `admin`: probes and metrics.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct AdminConfig {
    /// Address to listen on. Port 0 selects a free port, which is logged.
    pub address: SocketAddr,
}

/// `log`: format and filter.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LogConfig {
    /// Log format: JSON or plain text.
    pub format: LogFormat,
    /// Filter directives, such as `info,bloodraven_fencer=debug`.
    pub filter: String,
    /// Extra fields to add to every log line, such as `pod`.
    pub fields: BTreeMap<String, String>,
}

/// How a log line is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

impl Default for CommonConfig {
    fn default() -> Self {
        Self {
            instance: String::new(),
            bus: BusConfig::default(),
            kubernetes: KubernetesConfig::default(),
            leader: LeaderConfig::default(),
            admin: AdminConfig::default(),
            log: LogConfig::default(),
            mysql: MysqlConfig::default(),
            policy: PolicyConfig::default(),
            // Shorter than a pod's default grace period of 30 s, so that slow tasks are logged before Kubernetes kills
            // the process.
            shutdown_grace: Duration::from_secs(25),
        }
    }
}

impl Default for BusConfig {
    fn default() -> Self {
        Self {
            urls: vec!["nats://127.0.0.1:4222".to_owned()],
            user: None,
            password: Secret::default(),
            password_file: None,
            ca_file: None,
        }
    }
}

impl Default for LeaderConfig {
    fn default() -> Self {
        Self {
            namespace: None,
            // If the leader dies during a write outage, the outage grows by this much. It is long enough to survive a
            // leader election in the API server's storage, which takes one to two seconds.
            lease_duration: Duration::from_secs(5),
        }
    }
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            address: wildcard_address(8080),
        }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            format: LogFormat::Json,
            filter: "info".to_owned(),
            fields: BTreeMap::new(),
        }
    }
}

impl CommonConfig {
    /// Fills in derived values by reading the secrets that are configured as files.
    pub(super) fn derive(&mut self, problems: &mut Problems) {
        let (bus, mysql) = (&mut self.bus, &mut self.mysql);
        for (key, file, secret) in [
            (BUS_PASSWORD_KEY, &bus.password_file, &mut bus.password),
            (MYSQL_PASSWORD_KEY, &mysql.password_file, &mut mysql.password),
            (
                REPLICATION_PASSWORD_KEY,
                &mysql.replication_password_file,
                &mut mysql.replication_password,
            ),
        ] {
            read_secret(key, file.as_deref(), secret, problems);
        }
    }

    /// The key and path of each secret that is read from a file, for reporting its origin.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let files = [
            (BUS_PASSWORD_KEY, &self.bus.password_file),
            (MYSQL_PASSWORD_KEY, &self.mysql.password_file),
            (REPLICATION_PASSWORD_KEY, &self.mysql.replication_password_file),
        ];
        files
            .into_iter()
            .filter_map(|(key, file)| Some((key, file.as_deref()?)))
    }

    /// Validates the keys shared by all components.
    pub(super) fn validate(&self, problems: &mut Problems) {
        self.validate_bus(problems);
        if let Err(error) = tracing_subscriber::EnvFilter::builder().parse(&self.log.filter) {
            problems.add(
                "log.filter",
                error.to_string(),
                "use directives such as info,bloodraven_fencer=debug",
            );
        }
        self.validate_leader(problems);
        problems.check_namespace(
            "kubernetes.namespace",
            self.kubernetes.namespace.as_deref(),
            "set a namespace, or remove the key to manage all namespaces",
        );
        if let Some(path) = self.kubernetes.kubeconfig.as_deref()
            && !path.is_file()
        {
            problems.add(
                "kubernetes.kubeconfig",
                "file not found",
                "give the path of a kubeconfig file",
            );
        }
        let [shortest, longest] = [Duration::from_millis(1), Duration::from_secs(3600)];
        problems.check_duration_range("shutdown-grace", self.shutdown_grace, shortest, longest);
        self.mysql.validate(problems);
        self.policy.validate(problems);
    }

    fn validate_leader(&self, problems: &mut Problems) {
        let duration = self.leader.lease_duration;
        let [shortest, longest] = [Duration::from_secs(3), Duration::from_secs(60)];
        problems.check_duration_range("leader.lease-duration", duration, shortest, longest);
        if duration.subsec_nanos() != 0 {
            problems.add(
                "leader.lease-duration",
                "must be a whole number of seconds",
                "use a duration such as 5s",
            );
        }
        problems.check_namespace(
            "leader.namespace",
            self.leader.namespace.as_deref(),
            "set a namespace, or remove the key to use the pod's namespace",
        );
    }

    fn validate_bus(&self, problems: &mut Problems) {
        let bus = &self.bus;
        if bus.urls.is_empty() {
            problems.add(
                "bus.urls",
                "is empty",
                "list at least one server, such as nats://nats:4222",
            );
        }
        for url in &bus.urls {
            let rest = url.strip_prefix("nats://").or_else(|| url.strip_prefix("tls://"));
            match rest {
                None => problems.add(
                    "bus.urls",
                    "an entry has a missing or unsupported scheme",
                    "begin each with nats:// or tls://",
                ),
                Some(rest) if rest.contains('@') => problems.add(
                    "bus.urls",
                    "an entry contains credentials, which would be logged",
                    "move user and password to bus.user and bus.password-file",
                ),
                Some("") => problems.add("bus.urls", "an entry has no host", "give nats://host:port"),
                Some(_) => {}
            }
        }
        if bus.user.is_some() != bus.password.is_set() {
            problems.add(
                "bus.user",
                "user and password must be set together",
                "set both bus.user and bus.password-file, or neither",
            );
        }
    }
}

impl BusConfig {
    /// The current password of [`BusConfig::user`], reloaded when its file changes. Requires a running tokio runtime.
    pub fn login_password(&self) -> Password {
        secret_file::watch_password(BUS_PASSWORD_KEY, &self.password, self.password_file.as_deref())
    }
}

/// Reads `<key>-file` into the secret at `key`.
fn read_secret(key: &str, path: Option<&Path>, secret: &mut Secret, problems: &mut Problems) {
    let Some(path) = path else { return };
    let file_key = format!("{key}-file");
    if secret.is_set() {
        problems.add(&file_key, format!("{key} is also set"), "set only one of the two");
        return;
    }
    match secret_file::read(path) {
        Ok(found) => *secret = found,
        Err(error) => problems.add(&file_key, error.to_string(), error.suggested_fix()),
    }
}
