//! Finds out at the start of a hold which sessions could log in again. A direct connection outlives a change of its password or a
//! lock of its account, so such a session is pinned instead of being lost in the move.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bloodraven_mysql_protocol::CapabilityFlags;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::Error;
use crate::mutex::lock;
use crate::upstream::{Credentials, Upstream};

/// The errors for a wrong or expired password, a dropped or locked account, and a new requirement for TLS. Limits on
/// connections do not count, since a session closes its connection before it opens the next.
const ACCOUNT_ERRORS: [u16; 6] = [1045, 1130, 1862, 3118, 3159, 3955];
/// A server that is too busy for logins must not block the failover that replaces it.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Whether the server has refused the credentials, or `None` while the login is in progress.
pub(crate) type Verdict = watch::Receiver<Option<bool>>;

/// The logins of the current hold, by a digest of their credentials. Sessions share them, because repeated failures can lock
/// an account.
#[derive(Default)]
pub(crate) struct LoginChecks(Mutex<HashMap<Vec<u8>, Verdict>>);

impl LoginChecks {
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Starts `log_in` in the background, unless these credentials have been tried already.
    pub(crate) fn start<F>(&self, credentials: &Credentials, log_in: impl FnOnce(Credentials) -> F) -> Verdict
    where
        F: Future<Output = Result<Upstream, Error>> + Send + 'static,
    {
        let spawn = || {
            let mut credentials = credentials.clone();
            // With the session's attributes, a `KILL` of the session would find this connection too.
            credentials.login.attributes.clear();
            credentials.login.capabilities -= CapabilityFlags::CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS;
            let ((sender, verdict), login) = (watch::channel(None), log_in(credentials));
            tokio::spawn(async move {
                let outcome = timeout(TIMEOUT, login).await;
                let is_refused =
                    matches!(&outcome, Ok(Err(Error::Refused(error))) if ACCOUNT_ERRORS.contains(&error.code));
                if let Ok(Ok(server)) = outcome {
                    server.quit().await;
                }
                sender.send_replace(Some(is_refused));
            });
            verdict
        };
        lock(&self.0).entry(digest(credentials)).or_insert_with(spawn).clone()
    }
}

fn digest(credentials: &Credentials) -> Vec<u8> {
    let (mut digest, login) = (Context::new(&SHA256), &credentials.login);
    digest.update(&login.user);
    digest.update(&[0, login.capabilities.contains(CapabilityFlags::CLIENT_SSL).into()]);
    digest.update(&credentials.password);
    digest.finish().as_ref().to_vec()
}
