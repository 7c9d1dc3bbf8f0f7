//! A password that can be rotated while the process runs.

use std::fmt;
use std::sync::Arc;

use secrecy::SecretString;

/// A source of the current password. Adapters read it at each login, so rotation needs no restart. Cheap to clone.
#[derive(Clone)]
pub struct Password(Arc<dyn Fn() -> SecretString + Send + Sync>);

impl Password {
    /// A password supplied by `read`. The function is called before connecting to a server that may need fencing, so it
    /// must not block.
    pub fn new(read: impl Fn() -> SecretString + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// The current password.
    pub fn current(&self) -> SecretString {
        (self.0)()
    }
}

/// A fixed password.
impl From<SecretString> for Password {
    fn from(secret: SecretString) -> Self {
        Self::new(move || secret.clone())
    }
}

impl From<String> for Password {
    fn from(text: String) -> Self {
        SecretString::from(text).into()
    }
}

impl From<&str> for Password {
    fn from(text: &str) -> Self {
        SecretString::from(text).into()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password([redacted])")
    }
}
