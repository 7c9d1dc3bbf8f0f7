//! The caches' passwords: read from the groups' Secrets, kept in memory only.

use bloodraven_cache::{CacheCredentials, CachePasswords};
use bloodraven_kubernetes::KubernetesCaches;
use bloodraven_types::Group;

/// Loads the cache adapter's credentials from Secrets.
#[derive(Clone)]
pub(crate) struct Passwords {
    caches: KubernetesCaches,
    known: CachePasswords,
}

impl Passwords {
    pub(crate) const fn new(caches: KubernetesCaches, known: CachePasswords) -> Self {
        Self { caches, known }
    }

    /// Reloads the group's Secret. On failure the previous password is kept; at worst, the cache rejects it.
    pub(crate) async fn refresh(&self, group: &Group) {
        match futures::future::try_join(self.caches.password(group), self.caches.app_password(group)).await {
            Ok((password, app_password)) => {
                let auth = group.spec.dragonfly.as_ref().and_then(|cache| cache.auth.as_ref());
                let username = auth.and_then(|auth| auth.username.clone());
                if self.known.set(
                    &group.key,
                    password.map(|password| CacheCredentials {
                        username,
                        password,
                        app_password,
                    }),
                ) {
                    tracing::info!(group = %group.key, "loaded the cache password");
                }
            }
            Err(error) => {
                tracing::warn!(group = %group.key, %error, "cannot read the cache password; keeping the previous one")
            }
        }
    }
}
