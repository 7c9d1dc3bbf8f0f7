//! Connection options and per-group credentials.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, Leadership};
use bloodraven_types::GroupKey;
use secrecy::{ExposeSecret, SecretString};

/// Connection options for cache servers.
#[derive(Clone, Debug)]
pub struct CacheOptions {
    /// The timeout for connecting and authenticating.
    pub connect_timeout: Duration,
    /// The timeout for one command. A takeover has its own timeout.
    pub command_timeout: Duration,
    /// How often the progress of a `FAILOVER` is polled.
    pub poll_interval: Duration,
    /// The TLS settings.
    pub tls: CacheTls,
    /// The hosts that may be connected to, and that replicas may be pointed at.
    pub allowed_hosts: AllowedHosts,
    /// Whether this process may still send commands. After it loses leadership, commands are not sent and never
    /// complete.
    pub leadership: Leadership,
}

/// The TLS settings for cache connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CacheTls {
    /// No TLS.
    #[default]
    Disabled,
    /// TLS. The server's certificate must match the host and be signed by a trusted CA.
    Verified {
        /// The CA bundle (PEM). The system's CAs are used if absent.
        certificate_authority: Option<PathBuf>,
        /// The client certificate, for servers that require one.
        identity: Option<ClientIdentity>,
    },
}

/// A client certificate and its key, as PEM files. They are read for each connection, so a renewal needs no restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The certificate chain.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The credentials of a group's caches.
#[derive(Clone, Debug)]
pub struct CacheCredentials {
    /// The ACL user; the server's `default` user when absent.
    pub username: Option<String>,
    /// Its password.
    pub password: SecretString,
    /// The password of the user that is maintained for applications, if the group has one.
    pub app_password: Option<SecretString>,
}

/// The passwords of the groups' caches. Clones share them, so that a changed Secret is used by the next connection.
#[derive(Clone, Debug, Default)]
pub struct CachePasswords(Arc<RwLock<BTreeMap<GroupKey, CacheCredentials>>>);

impl Default for CacheOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(2),
            poll_interval: Duration::from_millis(5),
            tls: CacheTls::Disabled,
            allowed_hosts: AllowedHosts::default(),
            leadership: Leadership::default(),
        }
    }
}

impl CachePasswords {
    /// Sets or removes a group's credentials. Returns whether they differ from the previous ones.
    pub fn set(&self, group: &GroupKey, login: Option<CacheCredentials>) -> bool {
        fn expose_credentials(login: &CacheCredentials) -> (Option<&str>, &str, Option<&str>) {
            let app = login.app_password.as_ref().map(ExposeSecret::expose_secret);
            (login.username.as_deref(), login.password.expose_secret(), app)
        }
        let mut logins = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let changed = logins.get(group).map(expose_credentials) != login.as_ref().map(expose_credentials);
        match login {
            Some(login) => logins.insert(group.clone(), login),
            None => logins.remove(group),
        };
        changed
    }

    pub(crate) fn get(&self, group: &GroupKey) -> Option<CacheCredentials> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(group)
            .cloned()
    }
}
