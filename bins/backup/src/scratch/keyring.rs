//! The keyring of one operation's scratch servers.
//!
//! A clone encrypts the tablespaces' keys with the recipient's master key. A backup therefore needs no key of any site, only this
//! keyring, which it stores inside its own encryption.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use bloodraven_mysql::keyring::{Component, KEYRING_FILE, Keyring, MasterKey};
use uuid::Uuid;

use super::disk;
use crate::config::BackupSection;

/// The keyring's name in a backup. No schema's directory has a dot in its name.
const TAR_ENTRY: &str = "bloodraven.keyring";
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

/// Writes a backup's tar file. The keyring comes first, so that a restore without one fails before the download.
pub(crate) fn pack(output: impl Write, data: &Path, keyring: Option<&ScratchKeyring>) -> io::Result<()> {
    let mut tar = tar::Builder::new(output);
    if let Some(keyring) = keyring {
        tar.append_path_with_name(keyring.file(), TAR_ENTRY)?;
    }
    tar.append_dir_all(".", data)?;
    tar.finish()
}

/// Reverses [`pack`], and returns whether the backup has a keyring.
pub(crate) fn unpack(input: impl Read, data: &Path, keyring: Option<&ScratchKeyring>) -> io::Result<bool> {
    let mut has_keyring = false;
    std::fs::create_dir_all(data)?;
    for entry in tar::Archive::new(input).entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new(TAR_ENTRY) {
            let keyring = keyring.ok_or_else(|| io::Error::other(format!("its tables are encrypted; {ADVICE}")))?;
            io::copy(&mut entry, &mut File::create(keyring.file())?)?;
            has_keyring = true;
        } else {
            entry.unpack_in(data)?;
        }
    }
    Ok(has_keyring)
}
