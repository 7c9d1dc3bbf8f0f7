//! TLS credentials that are reloaded from their files, so that certificates can be rotated without a restart.
//!
//! Kubernetes updates a mounted Secret by swapping a symlink, while other tools write the files one at a time. Changes
//! are therefore detected by content, not by modification time. If the certificate and key do not match, the previous
//! pair stays in use until the next poll.

use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use bloodraven_ports::CERTIFICATE_EXPIRY_WARNING_PERIOD;
use bloodraven_ports::Clock;
use bloodraven_types::Timestamp;
use rustls::{ClientConfig, ServerConfig};

use crate::identity::{Files, Identity, IdentityError};

/// Interval between checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between warnings about a certificate that is about to expire or has expired.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// A day in seconds.
const SECONDS_PER_DAY: f64 = 86_400.0;

const DAYS_LEFT: &str = "bloodraven_sidecar_certificate_days_left";

/// TLS credentials for connections to and from sidecars. Clones share state; polling stops when the last is dropped.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    identity: Identity,
    current: RwLock<Current>,
}

struct Current {
    files: Files,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    expiry: Option<Timestamp>,
}

impl Current {
    fn of(identity: &Identity, files: Files) -> Result<Self, IdentityError> {
        Ok(Self {
            client: identity.client_config(&files)?,
            server: identity.server_config(&files)?,
            expiry: files.earliest_expiry(),
            files,
        })
    }
}

impl Credentials {
    /// Loads the files and polls them for changes until the credentials are dropped. Requires a running Tokio runtime.
    ///
    /// # Errors
    /// Fails if the initial load fails. Later failures are logged, and the previous credentials stay in use.
    pub fn load_and_watch(identity: &Identity, clock: impl Clock) -> Result<Self, IdentityError> {
        metrics::describe_gauge!(
            DAYS_LEFT,
            "Days until the earliest expiry among the mutual TLS certificates of sidecars and controllers."
        );
        let shared = Arc::new(Shared {
            current: RwLock::new(Current::of(identity, identity.read()?)?),
            identity: identity.clone(),
        });
        tokio::spawn(poll_files(Arc::downgrade(&shared), clock));
        Ok(Self(shared))
    }

    /// Returns the earliest expiry time of the certificates, including those of the CA.
    pub fn earliest_expiry(&self) -> Option<Timestamp> {
        self.0.read().expiry
    }

    /// Reloads the files now if they have changed. Returns whether they had changed.
    ///
    /// # Errors
    /// Fails if the files cannot be loaded. The previous credentials stay in use.
    pub fn reload(&self) -> Result<bool, IdentityError> {
        self.0.reload()
    }

    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.read().client)
    }

    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.read().server)
    }
}

impl Shared {
    fn read(&self) -> std::sync::RwLockReadGuard<'_, Current> {
        // The value is replaced as a whole, so a panicking thread cannot leave it half updated.
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn reload(&self) -> Result<bool, IdentityError> {
        let files = self.identity.read()?;
        // If the files are replaced between the reads, the old certificate and key could be paired with the new CA.
        if files == self.read().files || files != self.identity.read()? {
            return Ok(false);
        }
        let current = Current::of(&self.identity, files)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = current;
        Ok(true)
    }
}

async fn poll_files(shared: Weak<Shared>, clock: impl Clock) {
    let mut last_error = None;
    let mut warned_at: Option<tokio::time::Instant> = None;
    while let Some(shared) = shared.upgrade() {
        // Read on a blocking thread, so that a hung disk stalls only this task.
        let reloader = Arc::clone(&shared);
        let reloaded = tokio::task::spawn_blocking(move || reloader.reload()).await;
        match reloaded {
            Ok(Ok(changed)) => {
                last_error = None;
                if changed {
                    warned_at = None;
                    tracing::info!(certificate = %shared.identity.certificate.display(), "reloaded the sidecar TLS certificate");
                }
            }
            Ok(Err(error)) => {
                let text = error.to_string();
                if last_error.as_ref() != Some(&text) {
                    tracing::warn!(
                        error = text,
                        "the sidecar TLS files changed but cannot be loaded; keeping the previous certificates"
                    );
                    last_error = Some(text);
                }
            }
            Err(error) => tracing::warn!(%error, "failed to check the sidecar TLS files for changes"),
        }
        let expiry = shared.read().expiry;
        if let Some(end) = expiry {
            let days = days_until(end, clock.now());
            metrics::gauge!(DAYS_LEFT).set(days);
            if days * SECONDS_PER_DAY < CERTIFICATE_EXPIRY_WARNING_PERIOD.as_secs_f64()
                && warned_at.is_none_or(|warned_at| warned_at.elapsed() >= EXPIRY_WARNING_INTERVAL)
            {
                warned_at = Some(tokio::time::Instant::now());
                tracing::warn!(%end, certificate = %shared.identity.certificate.display(), authority = %shared.identity.ca_file.display(), "{}", expiry_warning(days));
            }
        }
        drop(shared);
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
}

fn expiry_warning(days: f64) -> &'static str {
    if days > 0.0 {
        "a sidecar TLS certificate expires soon; after it expires, emergency failover cannot promote a site"
    } else {
        "a sidecar TLS certificate has expired; emergency failover cannot promote a site until it is replaced"
    }
}

/// Returns the days from `now` until `end`, negative once `end` has passed.
fn days_until(end: Timestamp, now: Timestamp) -> f64 {
    // `since` saturates at zero, so at most one of the two terms is nonzero.
    (end.since(now).as_secs_f64() - now.since(end).as_secs_f64()) / SECONDS_PER_DAY
}
