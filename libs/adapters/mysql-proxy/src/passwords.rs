//! Remembers the passwords that the server has recently accepted. A client that proves one with its scramble need not send it
//! again, which saves a round trip and, without TLS, an RSA operation. The server still judges that login.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use bloodraven_mysql_protocol::login::Nonce;
use mysql_common::scramble::scramble_sha256;
use tokio::time::Instant;

use crate::mutex::lock;
use crate::rsa::Secret;

/// How long a password is kept after its last accepted login.
const RETENTION: Duration = Duration::from_secs(600);
/// A client could try passwords against the remembered one and disconnect, unseen by the server's `FAILED_LOGIN_ATTEMPTS`.
/// After a mismatch nothing is compared for this long, unless the server accepts that same login.
const SUSPENSION: Duration = Duration::from_secs(60);
const MAX_USERS: usize = 1_000;
/// An account has two passwords during a rotation.
const PASSWORDS_PER_USER: usize = 2;

/// The remembered passwords, by user name.
#[derive(Default)]
pub(crate) struct KnownPasswords(Mutex<HashMap<Vec<u8>, User>>);

#[derive(Default)]
struct User {
    /// With the time of the last accepted login, oldest first.
    passwords: Vec<(Secret, Instant)>,
    /// The time of the mismatch that suspends comparisons.
    mismatch: Option<Instant>,
}

/// The result of comparing a scramble with the remembered passwords.
pub(crate) enum Recall {
    /// The client knows this password.
    Proven(Secret),
    /// The client must send its password. Has the time of the mismatch, if there was one.
    Unknown(Option<Instant>),
}

impl KnownPasswords {
    pub(crate) fn recall(&self, user: &[u8], nonce: &Nonce, scramble: &[u8], now: Instant) -> Recall {
        let mut users = lock(&self.0);
        let is_open = |user: &&mut User| user.mismatch.is_none_or(|at| now >= at + SUSPENSION);
        let Some(user) = users.get_mut(user).filter(is_open) else {
            return Recall::Unknown(None);
        };
        let is_proven = |password: &Secret| {
            scramble_sha256(nonce, password)
                .is_some_and(|expected| verify_slices_are_equal(&expected, scramble).is_ok())
        };
        match user.passwords.iter().find(|(password, _)| is_proven(password)) {
            Some((password, _)) => Recall::Proven(password.clone()),
            None => {
                user.mismatch = Some(now);
                Recall::Unknown(Some(now))
            }
        }
    }

    /// Records a login that the server has accepted. `mismatch` is from that login's [`Recall::Unknown`].
    pub(crate) fn record_login(&self, user: &[u8], password: &Secret, mismatch: Option<Instant>, now: Instant) {
        let mut users = lock(&self.0);
        if password.is_empty() || (users.len() >= MAX_USERS && !users.contains_key(user)) {
            return;
        }
        let user = users.entry(user.to_vec()).or_default();
        user.mismatch.take_if(|at| Some(*at) == mismatch);
        user.passwords.retain(|(known, _)| known != password);
        if user.passwords.len() >= PASSWORDS_PER_USER {
            user.passwords.remove(0);
        }
        user.passwords.push((password.clone(), now));
    }

    /// Overwrites the passwords that have not been used for long.
    pub(crate) fn forget_unused(&self, now: Instant) {
        lock(&self.0).retain(|_, user| {
            user.passwords.retain(|(_, used)| now < *used + RETENTION);
            !user.passwords.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: Nonce = [b'7'; 20];

    /// Logs in as `app`, and returns whether the password was remembered.
    fn log_in(known: &KnownPasswords, password: &str, is_accepted: bool, now: Instant) -> bool {
        let password = Secret::new(password.into());
        let recall = known.recall(b"app", &NONCE, &scramble_sha256(&NONCE, &password).unwrap(), now);
        let (is_proven, mismatch) = match recall {
            Recall::Proven(proven) => (proven == password, None),
            Recall::Unknown(mismatch) => (false, mismatch),
        };
        if is_accepted {
            known.record_login(b"app", &password, mismatch, now);
        }
        is_proven
    }

    /// The two latest passwords that the server has accepted are remembered, until they have been unused for ten minutes.
    #[test]
    fn only_recently_accepted_passwords_are_remembered() {
        let (known, now) = (KnownPasswords::default(), Instant::now());
        assert!(!log_in(&known, "first", false, now) && !log_in(&known, "first", true, now));
        assert!(!log_in(&known, "second", true, now));
        assert!(log_in(&known, "first", true, now) && log_in(&known, "second", true, now));
        assert!(!log_in(&known, "third", true, now) && !log_in(&known, "first", true, now));
        known.forget_unused(now + RETENTION / 2);
        assert!(log_in(&known, "first", false, now));
        known.forget_unused(now + RETENTION);
        assert!(!log_in(&known, "first", false, now));
    }

    /// After a wrong guess, the right password looks like any other for a minute, even while other clients log in.
    #[test]
    fn a_wrong_guess_suspends_the_comparison() {
        let (known, now) = (KnownPasswords::default(), Instant::now());
        log_in(&known, "right", true, now);
        assert!(!log_in(&known, "guess", false, now));
        assert!(!log_in(&known, "right", true, now) && !log_in(&known, "right", true, now + SUSPENSION / 2));
        assert!(log_in(&known, "right", true, now + SUSPENSION));
    }
}
