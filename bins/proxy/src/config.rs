//! The proxy's configuration keys, in addition to the common ones. It uses neither the bus nor the replication account.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bloodraven_mysql_proxy::{KeyPair, Options, TlsOptions};
use bloodraven_ports::InvalidPattern;
use bloodraven_service::config::{CommonConfig, Config, Problems, duration};
use bloodraven_service::wildcard_address;
use serde::{Deserialize, Serialize};

/// The proxy's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct ProxyConfig {
    #[serde(flatten)]
    common: CommonConfig,
    /// Settings for the proxy's clients.
    pub(crate) proxy: ProxySection,
}

/// `proxy`: the group, the listener and the limits.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct ProxySection {
    /// The group's name, in `kubernetes.namespace`.
    pub(crate) group: String,
    /// The address on which the proxy accepts MySQL clients.
    pub(crate) listen: SocketAddr,
    /// The certificate chain (PEM) that clients see. Default: a self-signed certificate.
    cert_file: Option<PathBuf>,
    /// The certificate's private key (PEM).
    key_file: Option<PathBuf>,
    /// Accept clients without TLS even if `mysql.tls.mode` is set. The servers then cannot enforce `REQUIRE SSL`.
    allow_unencrypted_clients: bool,
    /// The limit on client connections.
    max_connections: usize,
    /// The limit on the size of a client's statement, in bytes, like `max_allowed_packet`.
    max_packet_bytes: usize,
    /// How long a client may take to send its credentials.
    #[serde(with = "duration")]
    login_timeout: Duration,
    /// How long a login or a statement may wait for a writable primary.
    #[serde(with = "duration")]
    hold_timeout: Duration,
    /// A planned failover closes the pinned sessions that have been idle for this long. With `0s`, it waits for them.
    #[serde(with = "duration")]
    close_pinned_after: Duration,
}

impl Default for ProxySection {
    fn default() -> Self {
        Self {
            group: String::new(),
            listen: wildcard_address(3306),
            cert_file: None,
            key_file: None,
            allow_unencrypted_clients: false,
            max_connections: 10_000,
            max_packet_bytes: 64 << 20,
            login_timeout: Duration::from_secs(10),
            hold_timeout: Duration::from_secs(30),
            close_pinned_after: Duration::ZERO,
        }
    }
}

impl ProxyConfig {
    pub(crate) fn options(&self) -> Result<Options, InvalidPattern> {
        let (mysql, own) = (&self.common.mysql, &self.proxy);
        let grace = self.common.shutdown_grace;
        let files = own.cert_file.clone().zip(own.key_file.clone());
        Ok(Options {
            user: mysql.user.clone(),
            password: mysql.admin_password(),
            allowed_hosts: mysql.allowed_hosts()?,
            tls: TlsOptions {
                certificate: files.map(|(certificate, key)| KeyPair { certificate, key }),
                server_mode: mysql.tls.mode,
                server_ca_file: mysql.tls.ca_file.clone(),
                allow_unencrypted_clients: own.allow_unencrypted_clients,
            },
            max_connections: own.max_connections,
            max_packet_bytes: own.max_packet_bytes,
            login_timeout: own.login_timeout,
            hold_timeout: own.hold_timeout,
            close_pinned_after: Some(own.close_pinned_after).filter(|time| !time.is_zero()),
            connect_timeout: mysql.connect_timeout,
            statement_timeout: mysql.statement_timeout,
            // The process fails if a task outlasts the grace period.
            drain_timeout: grace - Duration::from_secs(1).min(grace / 10),
        })
    }
}

impl Config for ProxyConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        let (mysql, own) = (&self.common.mysql, &self.proxy);
        mysql.require_admin(problems);
        problems.require("kubernetes.namespace", self.common.kubernetes.namespace.is_some());
        problems.require("proxy.group", !own.group.is_empty());
        for (key, value) in [
            ("proxy.login-timeout", own.login_timeout),
            ("proxy.hold-timeout", own.hold_timeout),
        ] {
            problems.check_duration_range(key, value, Duration::from_secs(1), Duration::from_secs(3600));
        }
        if !own.close_pinned_after.is_zero() {
            let (min, max) = (Duration::from_secs(1), Duration::from_secs(86_400));
            problems.check_duration_range("proxy.close-pinned-after", own.close_pinned_after, min, max);
        }
        for (key, value, min, max) in [
            ("proxy.max-connections", own.max_connections, 1, 100_000),
            ("proxy.max-packet-bytes", own.max_packet_bytes, 1024, 1 << 30),
        ] {
            if !(min..=max).contains(&value) {
                problems.add(key, "is out of range", format!("use a value from {min} to {max}"));
            }
        }
        if own.cert_file.is_some() != own.key_file.is_some() {
            problems.add(
                "proxy.cert-file",
                "certificate and key must be set together",
                "set both proxy.cert-file and proxy.key-file, or neither",
            );
        }
        if mysql.tls.cert_file.is_some() {
            problems.add(
                "mysql.tls.cert-file",
                "would let every client of the proxy satisfy REQUIRE X509",
                "remove it, and give the proxy an account that needs no certificate",
            );
        }
    }
}
