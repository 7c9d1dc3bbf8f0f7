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

/// A server that is too busy for logins must not block the failover that replaces it.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The server's response to a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Pending,
    /// Also for an error that says nothing about the account.
    Accepted,
    /// The account has reached its connection limit. A session can still move, since it closes its own connection first.
    AtLimit,
    /// The account is locked, has expired, or no longer admits such a connection.
    Unusable,
    /// The server has counted a failed login.
    Denied,
}

impl Verdict {
    const fn of_error(code: u16) -> Self {
        match code {
            1045 => Self::Denied,
            1130 | 1862 | 3118 | 3159 | 3955 => Self::Unusable,
            1203 | 1226 => Self::AtLimit,
            _ => Self::Accepted,
        }
    }
}

/// The logins of the current hold, by a digest of their credentials. Sessions share them, because repeated failures can lock
/// an account.
#[derive(Default)]
pub(crate) struct LoginChecks(Mutex<HashMap<Vec<u8>, watch::Receiver<Verdict>>>);

impl LoginChecks {
    /// Prepares for another hold. A password that was denied is not tried again.
    pub(crate) fn reset(&self) {
        lock(&self.0).retain(|_, verdict| *verdict.borrow() == Verdict::Denied);
    }

    /// Records that a client has logged in with these credentials.
    pub(crate) fn record_login(&self, credentials: &Credentials) {
        let mut all = lock(&self.0);
        if !all.is_empty() {
            all.entry(digest(credentials))
                .and_modify(|verdict| *verdict = watch::channel(Verdict::Accepted).1);
        }
    }

    /// Starts `log_in` in the background, unless these credentials have been tried already.
    pub(crate) fn start<F>(
        &self,
        credentials: &Credentials,
        log_in: impl FnOnce(Credentials) -> F,
    ) -> watch::Receiver<Verdict>
    where
        F: Future<Output = Result<Upstream, Error>> + Send + 'static,
    {
        let spawn = || {
            let mut credentials = credentials.clone();
            // With the session's attributes, a `KILL` of the session would find this connection too.
            credentials.login.attributes.clear();
            credentials.login.capabilities -= CapabilityFlags::CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS;
            let ((sender, verdict), login) = (watch::channel(Verdict::Pending), log_in(credentials));
            tokio::spawn(async move {
                sender.send_replace(match timeout(TIMEOUT, login).await {
                    Ok(Ok(server)) => {
                        server.quit().await;
                        Verdict::Accepted
                    }
                    Ok(Err(Error::Refused(error))) => Verdict::of_error(error.code),
                    Ok(Err(_)) | Err(_) => Verdict::Accepted,
                });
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
