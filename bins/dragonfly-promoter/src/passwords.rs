//! The caches' passwords: read from the groups' Secrets, kept in memory only.

use bloodraven_cache::{CacheLogin, CachePasswords};
use bloodraven_kubernetes::KubernetesCaches;
use bloodraven_types::Group;

/// Reads Secrets and keeps what the adapter logs in with.
#[derive(Clone)]
pub(crate) struct Passwords {
    caches: KubernetesCaches,
    known: CachePasswords,
}

impl Passwords {
    pub(crate) const fn new(caches: KubernetesCaches, known: CachePasswords) -> Self {
        Self { caches, known }
    }

    /// Reads the group's Secret anew. When it cannot be read, the password stays as it was: the cache refuses one that is wrong.
    pub(crate) async fn refresh(&self, group: &Group) {
        match self.caches.password(group).await {
            Ok(password) => {
                let auth = group.spec.dragonfly.as_ref().and_then(|cache| cache.auth.as_ref());
                let username = auth.and_then(|auth| auth.username.clone());
                if self
                    .known
                    .set(&group.key, password.map(|password| CacheLogin { username, password }))
                {
                    tracing::info!(group = %group.key, "the caches' password was read");
                }
            }
            Err(error) => {
                tracing::warn!(group = %group.key, %error, "the caches are reached with the password as it was")
            }
        }
    }
}
