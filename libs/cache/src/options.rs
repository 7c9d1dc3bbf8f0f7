//! How cache servers are reached, and the passwords of the groups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, Leadership};
use bloodraven_types::GroupKey;
use secrecy::{ExposeSecret, SecretString};

/// How cache servers are reached.
#[derive(Clone, Debug)]
pub struct CacheOptions {
    /// Bound on connecting and authenticating.
    pub connect_timeout: Duration,
    /// Bound on one command. A takeover has its own.
    pub command_timeout: Duration,
    /// How often a server is asked how far a handover is.
    pub poll_interval: Duration,
    /// Encryption.
    pub tls: CacheTls,
    /// The hosts that may be connected to, and that replicas may be pointed at.
    pub allowed_hosts: AllowedHosts,
    /// Whether commands may still be sent. One that may not be is not sent and has no answer.
    pub leadership: Leadership,
}

/// Encryption of the connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CacheTls {
    /// Plain text.
    #[default]
    Disabled,
    /// Encrypted; the certificate must name the host and be signed by one of these (PEM), or of the system's.
    Verified {
        /// The file with the certificates to trust.
        certificate_authority: Option<PathBuf>,
        /// What this client presents to servers that require a certificate.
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
pub struct CacheLogin {
    /// The ACL user; the server's `default` user when absent.
    pub username: Option<String>,
    /// Its password.
    pub password: SecretString,
}

/// The passwords of the groups' caches. Clones share them, so that a changed Secret is used by the next connection.
#[derive(Clone, Debug, Default)]
pub struct CachePasswords(Arc<RwLock<BTreeMap<GroupKey, CacheLogin>>>);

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
    pub fn set(&self, group: &GroupKey, login: Option<CacheLogin>) -> bool {
        fn exposed(login: &CacheLogin) -> (Option<&str>, &str) {
            (login.username.as_deref(), login.password.expose_secret())
        }
        let mut logins = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let changed = logins.get(group).map(exposed) != login.as_ref().map(exposed);
        match login {
            Some(login) => logins.insert(group.clone(), login),
            None => logins.remove(group),
        };
        changed
    }

    pub(crate) fn get(&self, group: &GroupKey) -> Option<CacheLogin> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(group)
            .cloned()
    }
}
