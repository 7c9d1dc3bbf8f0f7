//! The credentials of one group: the Secrets that `spec.credentials` names.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bloodraven_types::group::CredentialsSpec;
use bloodraven_types::tls::TlsMode;
use bloodraven_types::{Group, GroupKey};
use futures::future::BoxFuture;
use secrecy::{ExposeSecret as _, SecretString};

/// The group on whose behalf a server or a sidecar is contacted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupAccess {
    /// The group.
    pub key: GroupKey,
    /// The group's own credentials. Without them, the controller's configured ones apply.
    pub credentials: Option<CredentialsSpec>,
}

impl From<&Group> for GroupAccess {
    fn from(group: &Group) -> Self {
        Self {
            key: group.key.clone(),
            credentials: group.spec.credentials.clone(),
        }
    }
}

/// A Secret in `spec.credentials` cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use Secret {secret}: {detail}")]
pub struct CredentialsError {
    /// The Secret's name.
    pub secret: String,
    /// The cause and its fix. It never includes a value.
    pub detail: String,
}

/// The content of a Secret.
#[derive(Debug)]
pub struct GroupSecret {
    /// The Secret's name.
    pub name: String,
    /// The values that are not empty, by key.
    pub values: BTreeMap<String, SecretString>,
}

impl GroupSecret {
    /// The value of a key.
    ///
    /// # Errors
    /// If the key is missing.
    pub fn expose(&self, key: &str) -> Result<&str, CredentialsError> {
        let value = self.values.get(key).ok_or_else(|| CredentialsError {
            secret: self.name.clone(),
            detail: format!("its key {key} is missing, empty, or not UTF-8 text without a byte order mark"),
        })?;
        Ok(value.expose_secret())
    }
}

/// How old a cached Secret may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretAge {
    /// Any age. A probe must not wait for the API server.
    Any,
    /// A few seconds, if the API server responds. For credentials that were just rejected, or that a server will store.
    Recent,
}

/// Reads groups' Secrets. The last known content stays in use while a Secret cannot be read.
pub trait GroupSecrets: fmt::Debug + Send + Sync {
    /// Returns a Secret in the group's namespace, if it is labelled for that group.
    fn read<'a>(
        &'a self,
        group: &'a GroupKey,
        name: &'a str,
        age: SecretAge,
    ) -> BoxFuture<'a, Result<Arc<GroupSecret>, CredentialsError>>;

    /// Stores a CA and the mode that it allows in such a Secret, unless that has a CA. The next read returns the result.
    fn pin<'a>(
        &'a self,
        group: &'a GroupKey,
        name: &'a str,
        authority: &'a str,
        mode: TlsMode,
    ) -> BoxFuture<'a, Result<(), CredentialsError>>;
}
