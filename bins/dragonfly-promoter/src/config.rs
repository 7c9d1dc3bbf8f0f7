//! The configuration keys specific to the dragonfly promoter.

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
    /// Cache connection settings. Passwords come from the Secrets that the groups reference.
    cache: CacheConfig,
}

/// `cache`: timeouts and TLS for the connections to all groups' caches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct CacheConfig {
    /// Timeout for opening and authenticating a connection.
    #[serde(with = "duration")]
    connect_timeout: Duration,
    /// Timeout for one command. A takeover has its own timeout.
    #[serde(with = "duration")]
    command_timeout: Duration,
    /// TLS settings.
    tls: CacheTlsConfig,
}

/// `cache.tls`: TLS for cache connections.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct CacheTlsConfig {
    /// Whether to use TLS and verify the server.
    mode: CacheTlsMode,
    /// The CA bundle (PEM). Default: the system's CAs.
    ca_file: Option<PathBuf>,
    /// The client certificate (PEM), for servers that require one.
    cert_file: Option<PathBuf>,
    /// The private key (PEM) of that certificate.
    key_file: Option<PathBuf>,
}

/// The values match those of `mysql.tls.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CacheTlsMode {
    /// No TLS.
    #[default]
    Disabled,
    /// TLS. The server's certificate must be signed by a trusted CA and match the host.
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
    /// The cache adapter's options.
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
            problems.check_duration_range(key, value, bounds[0], bounds[1]);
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
                    "is set, but TLS is disabled",
                    "set cache.tls.mode = \"verify-identity\"",
                );
            }
            if file.as_deref().is_some_and(|path| !path.is_file()) {
                problems.add(key, "file not found", "set it to the path of a PEM file");
            }
        }
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            problems.add(
                "cache.tls.cert-file",
                "and cache.tls.key-file must be set together",
                "set both or neither",
            );
        }
    }
}
