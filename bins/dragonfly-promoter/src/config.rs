//! What the dragonfly promoter is configured with beyond what all programs are.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_cache::{CacheOptions, CacheTls, ClientIdentity};
use bloodraven_service::config::{CommonConfig, Config, Problems, duration};
use serde::{Deserialize, Serialize};

/// The configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct PromoterConfig {
    #[serde(flatten)]
    common: CommonConfig,
    /// How caches are reached. Their passwords are in the Secrets that the groups name.
    cache: CacheConfig,
}

/// `cache`: bounds and encryption of the connections to all caches of all groups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct CacheConfig {
    /// Bound on opening and authenticating a connection.
    #[serde(with = "duration")]
    connect_timeout: Duration,
    /// Bound on one command. A takeover has a timeout of its own.
    #[serde(with = "duration")]
    command_timeout: Duration,
    /// Encryption of the connections.
    tls: CacheTlsConfig,
}

/// `cache.tls`: encryption of the connections.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct CacheTlsConfig {
    /// How much is asked of the server.
    mode: CacheTlsMode,
    /// Certificates (PEM) to trust. Default: those of the system.
    ca_file: Option<PathBuf>,
    /// The client certificate (PEM), for servers that require one.
    cert_file: Option<PathBuf>,
    /// The private key (PEM) of that certificate.
    key_file: Option<PathBuf>,
}

/// The names are those of `mysql.tls.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CacheTlsMode {
    /// Plain text.
    #[default]
    Disabled,
    /// Encrypted; the certificate must be signed by a trusted one and name the host.
    VerifyIdentity,
}

impl Default for CacheConfig {
    fn default() -> Self {
        let CacheOptions {
            connect_timeout,
            command_timeout,
            ..
        } = CacheOptions::default();
        Self {
            connect_timeout,
            command_timeout,
            tls: CacheTlsConfig::default(),
        }
    }
}

impl PromoterConfig {
    /// How the adapter reaches caches.
    pub(crate) fn cache_options(&self) -> CacheOptions {
        let CacheConfig {
            connect_timeout,
            command_timeout,
            tls,
        } = self.cache.clone();
        CacheOptions {
            connect_timeout,
            command_timeout,
            tls: match tls.mode {
                CacheTlsMode::Disabled => CacheTls::Disabled,
                CacheTlsMode::VerifyIdentity => CacheTls::Verified {
                    certificate_authority: tls.ca_file,
                    identity: tls
                        .cert_file
                        .zip(tls.key_file)
                        .map(|(certificate, key)| ClientIdentity { certificate, key }),
                },
            },
            ..CacheOptions::default()
        }
    }
}

impl Config for PromoterConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        self.common.mysql.require_admin(problems);
        let bounds = [Duration::from_millis(1), Duration::from_secs(60)];
        for (key, value) in [
            ("cache.connect-timeout", self.cache.connect_timeout),
            ("cache.command-timeout", self.cache.command_timeout),
        ] {
            problems.duration_within(key, value, bounds[0], bounds[1]);
        }
        let tls = &self.cache.tls;
        for (key, file) in [
            ("cache.tls.ca-file", &tls.ca_file),
            ("cache.tls.cert-file", &tls.cert_file),
            ("cache.tls.key-file", &tls.key_file),
        ] {
            if tls.mode == CacheTlsMode::Disabled && file.is_some() {
                problems.add(
                    key,
                    "is given but nothing is verified",
                    "set cache.tls.mode = \"verify-identity\"",
                );
            }
            if file.as_deref().is_some_and(|path| !path.is_file()) {
                problems.add(key, "there is no such file", "give the path of a PEM file");
            }
        }
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            problems.add(
                "cache.tls.cert-file",
                "and cache.tls.key-file belong together",
                "set both or neither",
            );
        }
    }
}
