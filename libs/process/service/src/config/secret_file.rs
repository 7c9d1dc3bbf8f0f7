//! A password that is reloaded from its file, so that rotating it needs no restart.
//!
//! The file is read in the background and not when connecting, because a hung disk must not delay a fence.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use bloodraven_ports::Password;
use secrecy::{ExposeSecret as _, SecretString};

use super::Secret;

/// How often the file is read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

struct SecretFile {
    /// The configuration key, for messages.
    key: &'static str,
    path: PathBuf,
    current: RwLock<SecretString>,
}

/// Returns the configured password. If it came from a file, changes to the file take effect within seconds. Requires a
/// running tokio runtime.
pub(super) fn watch_password(key: &'static str, secret: &Secret, path: Option<&Path>) -> Password {
    let secret = SecretString::from(secret.clone());
    let Some(path) = path else {
        return secret.into();
    };
    let file = Arc::new(SecretFile {
        key,
        path: path.to_owned(),
        current: RwLock::new(secret),
    });
    tokio::spawn(poll_file(Arc::downgrade(&file)));
    Password::new(move || file.current())
}

/// Reads a secret from its file and strips trailing newlines.
///
/// # Errors
/// Fails if the file is unreadable, empty or not plain UTF-8. The error never includes the content.
pub(super) fn read(path: &Path) -> Result<Secret, SecretFileError> {
    let bytes = std::fs::read(path).map_err(SecretFileError::Unreadable)?;
    let text = decode_utf8(&bytes).map_err(SecretFileError::NotPlainUtf8)?;
    let secret = Secret::new(text.trim_end_matches(['\r', '\n']));
    if secret.is_set() {
        Ok(secret)
    } else {
        Err(SecretFileError::Empty)
    }
}

/// Decodes plain UTF-8, or names the encoding that PowerShell's `>` or Notepad produced. Otherwise their extra bytes
/// would be sent to the server as part of the password. kubectl-bloodraven applies the same check to its files.
fn decode_utf8(bytes: &[u8]) -> Result<&str, EncodingError> {
    match (bytes, std::str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..] | [0xfe, 0xff, ..], _) => Err(EncodingError::Utf16),
        (_, Err(_)) => Err(EncodingError::NotUtf8),
        (_, Ok(text)) if text.contains('\0') => Err(EncodingError::Utf16),
        (_, Ok(text)) if text.starts_with('\u{feff}') => Err(EncodingError::ByteOrderMark),
        (_, Ok(text)) => Ok(text),
    }
}

/// How a file differs from plain UTF-8.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncodingError {
    #[error("is UTF-16 text")]
    Utf16,
    #[error("is not UTF-8 text")]
    NotUtf8,
    #[error("begins with a byte order mark")]
    ByteOrderMark,
}

/// Why a secret file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileError {
    /// Reading the file failed.
    #[error("cannot read the file: {0}")]
    Unreadable(std::io::Error),
    /// The file is not plain UTF-8.
    #[error("the file {0}")]
    NotPlainUtf8(EncodingError),
    /// The file is empty.
    #[error("the file is empty")]
    Empty,
}

impl SecretFileError {
    /// How to fix the problem.
    pub(super) const fn suggested_fix(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "mount the file or correct the path",
            Self::NotPlainUtf8(_) => "save it as UTF-8 without a byte order mark",
            Self::Empty => "write the secret into it",
        }
    }
}

impl SecretFile {
    fn current(&self) -> SecretString {
        // The value is replaced as a whole, so a poisoned lock cannot hold a partial update.
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reloads the password from the file and returns whether it changed.
    fn reload(&self) -> Result<bool, SecretFileError> {
        let found = SecretString::from(read(&self.path)?);
        if found.expose_secret() == self.current().expose_secret() {
            return Ok(false);
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = found;
        Ok(true)
    }
}

/// Polls the file until the last client drops the password.
async fn poll_file(file: Weak<SecretFile>) {
    let mut last_warning = None;
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(file) = file.upgrade() else { return };
        let (key, path) = (file.key, file.path.display().to_string());
        let reloaded = tokio::task::spawn_blocking(move || file.reload()).await;
        match reloaded {
            Ok(Ok(has_changed)) => {
                last_warning = None;
                if has_changed {
                    tracing::info!(
                        key,
                        path,
                        "a password was replaced; new connections use the new password"
                    );
                }
            }
            Ok(Err(error)) => {
                let text = format!("{error}; {}", error.suggested_fix());
                if last_warning.as_ref() != Some(&text) {
                    tracing::warn!(
                        key,
                        path,
                        error = text,
                        "cannot use the password file; keeping the previous password"
                    );
                    last_warning = Some(text);
                }
            }
            Err(error) => tracing::warn!(key, path, %error, "failed to check the password file"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    async fn wait_for_password(password: &Password, expected: &str) {
        let waited = tokio::time::timeout(RELOAD_INTERVAL * 10, async {
            while password.current().expose_secret() != expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        assert!(waited.await.is_ok(), "the password did not become {expected:?}");
    }

    /// Replacing the file changes the password, including by rename. A missing or empty file keeps the previous
    /// password.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_password_follows_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        std::fs::write(&path, "first\n").unwrap();
        let password = watch_password("mysql.password", &read(&path).unwrap(), Some(&path));
        assert_eq!(password.current().expose_secret(), "first");
        std::fs::write(directory.path().join("next"), "second\r\n").unwrap();
        std::fs::rename(directory.path().join("next"), &path).unwrap();
        wait_for_password(&password, "second").await;
        let file = SecretFile {
            key: "mysql.password",
            path: path.clone(),
            current: RwLock::new("second".into()),
        };
        std::fs::write(&path, "\n").unwrap();
        assert_matches!(file.reload(), Err(SecretFileError::Empty));
        std::fs::remove_file(&path).unwrap();
        assert_matches!(file.reload(), Err(SecretFileError::Unreadable(_)));
        assert_eq!(file.current().expose_secret(), "second");
        std::fs::write(&path, "third").unwrap();
        wait_for_password(&password, "third").await;
    }

    /// A password in another encoding is rejected with the encoding's name and a fix, so no byte order mark reaches a
    /// server.
    #[test]
    fn a_password_in_another_encoding_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        for (bytes, expected) in [
            (&b"\xef\xbb\xbfsecret"[..], "the file begins with a byte order mark"),
            (b"\xff\xfes\0e\0c\0", "the file is UTF-16 text"),
            (b"s\0e\0c\0", "the file is UTF-16 text"),
            (b"caf\xe9", "the file is not UTF-8 text"),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let error = read(&path).unwrap_err();
            assert_eq!(error.to_string(), expected);
            assert!(error.suggested_fix().contains("UTF-8"), "{}", error.suggested_fix());
        }
        std::fs::write(&path, "caf\u{e9}").unwrap();
        assert_eq!(read(&path).unwrap().expose(), "caf\u{e9}");
    }
}
