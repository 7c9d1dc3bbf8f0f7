//! The `mysql` section: accounts, timeouts and TLS for MySQL connections.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, InvalidPattern, Password};
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};
use serde::{Deserialize, Serialize};

use super::{Problems, Secret, duration, secret_file};

pub(super) const MYSQL_PASSWORD_KEY: &str = "mysql.password";
pub(super) const REPLICATION_PASSWORD_KEY: &str = "mysql.replication-password";

/// `mysql`: accounts and timeouts for connections to all servers of all groups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct MysqlConfig {
    /// Administrative account. A group with `spec.credentials` has its own accounts instead.
    pub user: String,
    /// Password of the administrative account.
    pub password: Secret,
    /// File containing the password of the administrative account.
    pub password_file: Option<PathBuf>,
    /// Account that replicas use to connect to their source.
    pub replication_user: String,
    /// Password of the replication account.
    pub replication_password: Secret,
    /// File containing the password of the replication account.
    pub replication_password_file: Option<PathBuf>,
    /// Timeout for connecting and authenticating.
    #[serde(with = "duration")]
    pub connect_timeout: Duration,
    /// Timeout for one statement, unless the step has a shorter one.
    #[serde(with = "duration")]
    pub statement_timeout: Duration,
    /// TLS for connections to MySQL.
    pub tls: MysqlTlsConfig,
    /// TLS between replicas and their source.
    pub replication_tls: ReplicationTlsConfig,
    /// Hosts in a group's spec that the components may connect to (MySQL servers, caches, sidecars and name servers):
    /// names, patterns such as `*.db.example.com`, addresses and networks. Default: all hosts.
    pub allowed_hosts: Vec<String>,
    /// Refuse a server that has no group mark. A server with another group's mark is always refused.
    pub require_group_mark: bool,
}

/// `mysql.tls`: TLS for connections to MySQL. The files are on this component's host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct MysqlTlsConfig {
    /// Whether TLS is required and how the server certificate is verified.
    pub mode: TlsMode,
    /// CA certificates (PEM) to trust in the `verify-ca` and `verify-identity` modes.
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM), for accounts with `REQUIRE X509`.
    pub cert_file: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    pub key_file: Option<PathBuf>,
}

/// `mysql.replication-tls`: TLS between replicas and their source. The files are on the MySQL hosts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct ReplicationTlsConfig {
    /// Whether TLS is required and how the source's certificate is verified. Default: `mysql.tls.mode`, or `required`
    /// if that is `disabled`.
    pub mode: Option<TlsMode>,
    /// CA certificates (PEM) that replicas trust in the `verify-ca` and `verify-identity` modes. Default: the path in
    /// `mysql.tls.ca-file`.
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM) for replicas, if the replication account has `REQUIRE X509`.
    pub cert_file: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    pub key_file: Option<PathBuf>,
}

impl Default for MysqlConfig {
    fn default() -> Self {
        Self {
            user: "bloodraven".to_owned(),
            password: Secret::default(),
            password_file: None,
            replication_user: "replication".to_owned(),
            replication_password: Secret::default(),
            replication_password_file: None,
            connect_timeout: Duration::from_secs(3),
            statement_timeout: Duration::from_secs(5),
            tls: MysqlTlsConfig::default(),
            replication_tls: ReplicationTlsConfig::default(),
            allowed_hosts: Vec::new(),
            require_group_mark: false,
        }
    }
}

impl MysqlConfig {
    /// The TLS settings for the replication channel.
    pub fn channel_tls(&self) -> ChannelTls {
        let own = &self.replication_tls;
        let mode = own.mode.unwrap_or(self.tls.mode.max(TlsMode::Required));
        let text = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
        let authority = text(&own.ca_file).or_else(|| text(&self.tls.ca_file));
        let certificate = text(&own.cert_file).zip(text(&own.key_file));
        ChannelTls {
            mode,
            authority: authority.filter(|_| mode.verifies()),
            certificate: certificate.map(|(file, key)| ChannelCertificate { file, key }),
        }
    }

    /// The administrative account's current password, reloaded when its file changes. Requires a running tokio runtime.
    pub fn admin_password(&self) -> Password {
        secret_file::watch_password(MYSQL_PASSWORD_KEY, &self.password, self.password_file.as_deref())
    }

    /// The replication account's current password, reloaded when its file changes. Requires a running tokio runtime.
    pub fn current_replication_password(&self) -> Password {
        let file = self.replication_password_file.as_deref();
        secret_file::watch_password(REPLICATION_PASSWORD_KEY, &self.replication_password, file)
    }

    /// The hosts in a spec that may be connected to.
    ///
    /// # Errors
    /// Fails if an entry is not a valid pattern. Validation rejects such entries.
    pub fn allowed_hosts(&self) -> Result<AllowedHosts, InvalidPattern> {
        AllowedHosts::parse(&self.allowed_hosts)
    }

    /// Runs the checks that apply to every component, including those that never connect to MySQL.
    pub(super) fn validate(&self, problems: &mut Problems) {
        let [shortest, longest] = [Duration::from_millis(1), Duration::from_secs(300)];
        problems.check_duration_range("mysql.connect-timeout", self.connect_timeout, shortest, longest);
        problems.check_duration_range("mysql.statement-timeout", self.statement_timeout, shortest, longest);
        if !self.tls.mode.verifies() && self.tls.ca_file.is_some() {
            problems.add(
                "mysql.tls.ca-file",
                "is set, but the TLS mode does not verify certificates",
                "set mysql.tls.mode = \"verify-identity\"",
            );
        }
        if let Err(error) = self.allowed_hosts() {
            problems.add(
                "mysql.allowed-hosts",
                error.to_string(),
                "correct the entry, or remove the key to allow every host",
            );
        }
    }

    /// Requires a complete administrative account and valid TLS settings, for components that connect to MySQL.
    pub fn require_admin(&self, problems: &mut Problems) {
        problems.require("mysql.user", !self.user.is_empty());
        problems.require(MYSQL_PASSWORD_KEY, self.password.is_set());
        self.tls.validate("mysql.tls", problems);
        self.replication_tls.validate(self.channel_tls(), problems);
    }

    /// Requires a complete replication account, for components that configure replication.
    pub fn require_replication(&self, problems: &mut Problems) {
        problems.require("mysql.replication-user", !self.replication_user.is_empty());
        problems.require(REPLICATION_PASSWORD_KEY, self.replication_password.is_set());
    }
}

impl MysqlTlsConfig {
    /// Checks that the files needed by the mode are configured and exist. `section` is the key prefix for messages.
    pub fn validate(&self, section: &str, problems: &mut Problems) {
        if self.mode.verifies() && self.ca_file.is_none() {
            report_missing_ca(section, self.mode, problems);
        }
        validate_certificate(section, self.mode, &self.cert_file, &self.key_file, problems);
        for (name, file) in [
            ("ca-file", &self.ca_file),
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
        ] {
            if file.as_ref().is_some_and(|file| !file.is_file()) {
                let key = format!("{section}.{name}");
                problems.add(&key, "file not found", "mount the file or correct the path");
            }
        }
    }
}

impl ReplicationTlsConfig {
    /// `channel` is the effective configuration from this section and `mysql.tls`.
    fn validate(&self, channel: ChannelTls, problems: &mut Problems) {
        const SECTION: &str = "mysql.replication-tls";
        // If the mode is inherited, the problem is reported for `mysql.tls` instead.
        if channel.mode.verifies() && channel.authority.is_none() && self.mode.is_some() {
            report_missing_ca(SECTION, channel.mode, problems);
        }
        if !channel.mode.verifies() && self.ca_file.is_some() {
            problems.add(
                "mysql.replication-tls.ca-file",
                "is set, but the TLS mode does not verify certificates",
                "set mysql.replication-tls.mode = \"verify-identity\"",
            );
        }
        validate_certificate(SECTION, channel.mode, &self.cert_file, &self.key_file, problems);
        for (name, file) in [
            ("ca-file", &self.ca_file),
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
        ] {
            if file.as_ref().is_some_and(|file| !file.is_absolute()) {
                problems.add(
                    &format!("{SECTION}.{name}"),
                    "must be an absolute path",
                    "give the file's full path on the MySQL hosts",
                );
            }
        }
    }
}

fn report_missing_ca(section: &str, mode: TlsMode, problems: &mut Problems) {
    problems.add(
        &format!("{section}.ca-file"),
        format!("is not set, but {mode} needs it to verify certificates"),
        "give the path of the CA certificate (PEM) that signs the server certificates",
    );
}

fn validate_certificate(
    section: &str,
    mode: TlsMode,
    file: &Option<PathBuf>,
    key: &Option<PathBuf>,
    problems: &mut Problems,
) {
    let name = format!("{section}.cert-file");
    if file.is_some() != key.is_some() {
        let fix = format!("set both {section}.cert-file and {section}.key-file, or neither");
        problems.add(&name, "certificate and key must be set together", fix);
    }
    if mode == TlsMode::Disabled && file.is_some() {
        let fix = format!("set {section}.mode = \"verify-identity\"");
        problems.add(&name, "is set, but TLS is disabled", fix);
    }
}
