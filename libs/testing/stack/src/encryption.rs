//! The keys of a stack whose servers are encrypted.

use std::fs;
use std::path::PathBuf;

use bloodraven_lab::{MysqlNode, random_hex};

use crate::error::StackError;
use crate::options::StackOptions;
use crate::stack::Stack;

impl StackOptions {
    /// Encrypts the servers with `key-1` of [`Stack::key_secret`].
    #[must_use]
    pub const fn with_encryption(mut self) -> Self {
        self.encrypted = true;
        self
    }
}

impl Stack {
    /// Whether the stack was created with [`StackOptions::with_encryption`].
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.key_secret().exists()
    }

    /// The directory that stands in for the Secret.
    #[must_use]
    pub fn key_secret(&self) -> PathBuf {
        self.lab.dir().join("key-secret")
    }

    /// Adds the next key to a Secret that still has all earlier ones.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn add_key(&self) -> Result<(), StackError> {
        let mut entries = (1..u32::MAX).map(|number| self.key_secret().join(format!("key-{number}")));
        crate::files::write_private(
            &entries.find(|entry| !entry.exists()).unwrap_or_default(),
            &random_hex(32)?,
        )
    }

    /// Makes a stopped server read the Secret at its next start, as a new pod does.
    ///
    /// # Errors
    /// If the server has no keys.
    pub fn discard_staged_keys(&self, site: &str) -> Result<(), StackError> {
        let staged = self.lab.site(site)?.config_file.with_file_name("memory/keys");
        fs::remove_dir_all(&staged).map_err(|source| StackError::io("remove", &staged, source))
    }

    pub(crate) fn keyring_arguments(&self, node: &MysqlNode) -> [String; 2] {
        [
            format!(
                "--set=sidecar.keyring-file={}",
                node.config_file.with_file_name("memory/keyring").display()
            ),
            format!("--set=sidecar.key-secret-dir={}", self.key_secret().display()),
        ]
    }
}
