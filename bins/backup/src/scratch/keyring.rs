//! The keyring of one operation's scratch servers.
//!
//! A clone encrypts the tablespaces' keys with the recipient's master key. A backup therefore needs no key of any site, only this
//! keyring, which it stores inside its own encryption.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use bloodraven_mysql::keyring::{Component, KEYRING_FILE, Keyring, MasterKey};
use uuid::Uuid;

use super::disk;
use crate::config::BackupSection;

const RELAY_LOG_KEY: &str = "BloodravenRelayLogKey";
pub(crate) const ADVICE: &str =
    "set backup.keyring-dir to a directory in memory, as the chart does with encryption.keySecret";

/// The directory of the keyring and its component.
#[derive(Clone, Debug)]
pub(crate) struct ScratchKeyring(PathBuf);

impl ScratchKeyring {
    /// The keyring of the data directories in `work`, if one is configured.
    pub(crate) fn of(config: &BackupSection, work: &Path) -> Option<Self> {
        let id = Uuid::new_v5(&Uuid::NAMESPACE_URL, work.as_os_str().as_encoded_bytes());
        Some(Self(config.keyring_dir.as_ref()?.join(id.to_string())))
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.0.join(KEYRING_FILE)
    }

    pub(crate) fn install(&self, mysqld: &Path) -> Result<Component> {
        Component::install(mysqld, &self.0).context("cannot give the scratch server a keyring")
    }

    pub(crate) fn relay_log_key(&self) -> io::Result<MasterKey> {
        Keyring::read(&self.file())?.get(RELAY_LOG_KEY)
    }
}

/// Makes `work` empty, and gives it a new keyring.
pub(crate) async fn recreate_with(config: &BackupSection, work: &Path) -> Result<()> {
    disk::recreate(work).await?;
    if let Some(own) = ScratchKeyring::of(config, work) {
        disk::recreate(&own.0).await?;
        let mut keyring = Keyring::default();
        keyring.insert(MasterKey::generate(RELAY_LOG_KEY)?);
        keyring
            .write(&own.file(), 0o600)
            .context("cannot write to backup.keyring-dir")?;
    }
    Ok(())
}

/// Removes `work` and its keyring.
pub(crate) async fn remove_with(config: &BackupSection, work: &Path) -> Result<()> {
    if let Some(own) = ScratchKeyring::of(config, work) {
        disk::remove(&own.0).await?;
    }
    disk::remove(work).await
}
