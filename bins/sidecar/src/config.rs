//! The sidecar's configuration keys, in addition to the common ones. The sidecar uses neither the bus nor the
//! replication account.

use std::net::SocketAddr;
use std::path::PathBuf;

use bloodraven_mysql::binlog::LogFiles;
use bloodraven_service::config::{CommonConfig, Config, MysqlTlsConfig, Problems};
use bloodraven_service::wildcard_address;
use bloodraven_sidecar_api::Identity;
use bloodraven_types::tls::TlsMode;
use serde::{Deserialize, Serialize};

/// The sidecar's configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct SidecarConfig {
    #[serde(flatten)]
    common: CommonConfig,
    /// Settings for the sidecar and its local MySQL server.
    pub(crate) sidecar: SidecarSection,
}

/// `sidecar`: the local MySQL server, the listener for peers, and the state that must survive a restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct SidecarSection {
    /// The group's name, in `kubernetes.namespace`.
    pub(crate) group: String,
    /// The site's name in the group.
    pub(crate) site: String,
    /// The server's Unix socket. Default: `host` and `port`.
    pub(crate) socket: Option<PathBuf>,
    /// The server's host, which must be on this machine or in this pod.
    pub(crate) host: String,
    /// The server's port. Use the administrative port if the server has one.
    pub(crate) port: u16,
    /// TLS for the connection to `host` and `port`. Not needed for a socket.
    pub(crate) tls: MysqlTlsConfig,
    /// The path of mysqld's PID file. Without it, the sidecar never kills mysqld and cannot confirm that mysqld has
    /// exited.
    pub(crate) pid_file: Option<PathBuf>,
    /// The path of mysqld's binary log index, with the logs next to it. Without it, a former primary never rejoins automatically,
    /// and a failover under `SemiSync` waits for a primary that was shut down without a fence.
    pub(crate) binlog_index: Option<PathBuf>,
    /// The path of the server's keyring, in the format of `component_keyring_file`. Without it, encrypted binary logs cannot be read.
    pub(crate) keyring_file: Option<PathBuf>,
    /// The mounted Secret from which the chart builds that keyring. The sidecar then reports the key that the server needs.
    pub(crate) key_secret_dir: Option<PathBuf>,
    /// The address on which the sidecar serves requests from peers and controllers.
    pub(crate) listen: SocketAddr,
    /// The certificate (PEM), issued for `<site>.<group>.<namespace>.sidecar.bloodraven`.
    pub(crate) certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub(crate) key: PathBuf,
    /// The CA certificate (PEM) for all sidecars and controllers.
    pub(crate) authority: PathBuf,
    /// The directory in which promises and saved tails are stored. It must survive a restart of the process.
    pub(crate) state_dir: PathBuf,
}

impl Default for SidecarSection {
    fn default() -> Self {
        Self {
            group: String::new(),
            site: String::new(),
            socket: None,
            host: "127.0.0.1".to_owned(),
            port: 3306,
            tls: MysqlTlsConfig::default(),
            pid_file: None,
            binlog_index: None,
            keyring_file: None,
            key_secret_dir: None,
            listen: wildcard_address(8443),
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            authority: PathBuf::new(),
            state_dir: PathBuf::new(),
        }
    }
}

impl SidecarSection {
    /// The server's binary logs, if the sidecar can read them.
    pub(crate) fn log_files(&self) -> Option<LogFiles> {
        Some(LogFiles {
            index: self.binlog_index.clone()?,
            keyring: self.keyring_file.clone(),
        })
    }

    /// The TLS identity that the sidecar presents to peers and controllers.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            certificate: self.certificate.clone(),
            key: self.key.clone(),
            ca_file: self.authority.clone(),
        }
    }
}

impl Config for SidecarConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        problems.require("mysql.user", !self.common.mysql.user.is_empty());
        problems.require("kubernetes.namespace", self.common.kubernetes.namespace.is_some());
        let own = &self.sidecar;
        problems.require("sidecar.group", !own.group.is_empty());
        problems.require("sidecar.site", !own.site.is_empty());
        for (key, path) in [
            ("sidecar.certificate", &own.certificate),
            ("sidecar.key", &own.key),
            ("sidecar.authority", &own.authority),
            ("sidecar.state-dir", &own.state_dir),
        ] {
            problems.require(key, !path.as_os_str().is_empty());
        }
        if own.binlog_index.is_some() && own.pid_file.is_none() {
            problems.add(
                "sidecar.binlog-index",
                "is set without sidecar.pid-file",
                "set both, so that a running server is never rewound",
            );
        }
        problems.require(
            "sidecar.binlog-index",
            own.binlog_index.is_some() || own.key_secret_dir.is_none(),
        );
        own.tls.validate("sidecar.tls", problems);
        if own.socket.is_some() && own.tls.mode != TlsMode::Disabled {
            problems.add(
                "sidecar.tls.mode",
                "is set together with a Unix socket, which does not use TLS",
                "remove either sidecar.socket or sidecar.tls",
            );
        }
    }
}
