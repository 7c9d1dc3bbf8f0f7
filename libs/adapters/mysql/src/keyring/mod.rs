//! Encryption at rest: the file of `component_keyring_file`, the files that its keys protect, and a group's Secret.

mod component;
mod log_file;
mod secret;
mod usage;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use data_encoding::HEXUPPER_PERMISSIVE;
use serde_json::{Value, json};

pub use component::{Component, KEYRING_FILE};
pub use log_file::LogFile;
pub use secret::{MissingKey, SecretKey, SecretKeys};
pub use usage::{KeyKind, KeyName, find_key_users, read_key_name};

/// A named key, which encrypts the keys of individual files.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKey {
    name: String,
    value: Vec<u8>,
}

impl MasterKey {
    /// A new key for AES-256.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate(name: &str) -> io::Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            value: random::<32>()?.to_vec(),
        })
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// A server's own keys.
#[derive(Debug, Default)]
pub struct Keyring(BTreeMap<String, MasterKey>);

impl Keyring {
    /// Reads the component's file.
    ///
    /// # Errors
    /// If it is unreadable or has another format. The error names the file, and quotes none of it.
    pub fn read(path: &Path) -> io::Result<Self> {
        let failure = |cause: &dyn fmt::Display| io::Error::other(format!("the keyring {}: {cause}", path.display()));
        let content: Value =
            serde_json::from_slice(&fs::read(path).map_err(|error| failure(&error))?).unwrap_or_default();
        let elements = content.get("elements").and_then(Value::as_array);
        let mut keyring = Self::default();
        for element in elements.ok_or_else(|| failure(&"not a file of component_keyring_file"))? {
            let text = |field| element.get(field).and_then(Value::as_str).unwrap_or_default();
            // Accounts can store keys of any name under their own.
            if let ("", Ok(value)) = (text("user"), HEXUPPER_PERMISSIVE.decode(text("data").as_bytes())) {
                keyring.insert(MasterKey {
                    name: text("data_id").to_owned(),
                    value,
                });
            }
        }
        Ok(keyring)
    }

    /// Replaces the component's file with one that has these permissions.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, path: &Path, mode: u32) -> io::Result<()> {
        let elements = Vec::from_iter(self.0.values().map(|MasterKey { name, value }| {
            json!({ "user": "", "data_id": name, "data_type": "AES", "data": HEXUPPER_PERMISSIVE.encode(value), "extension": [] })
        }));
        let partial = path.with_added_extension("partial");
        unless_missing(fs::remove_file(&partial))?;
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&partial)?;
        file.write_all(json!({ "version": "1.0", "elements": elements }).to_string().as_bytes())?;
        fs::rename(partial, path)
    }

    /// The key with this name.
    ///
    /// # Errors
    /// If there is none.
    pub fn get(&self, name: &str) -> io::Result<MasterKey> {
        let key = self.0.get(name).cloned();
        key.ok_or_else(|| io::Error::other(format!("the keyring lacks the key {name:?}")))
    }

    /// The key for a file that must outlast a rotation. MySQL deletes a binary log key when it is replaced, but never one of
    /// InnoDB's.
    ///
    /// # Errors
    /// If InnoDB has no key yet.
    pub fn permanent_key(&self) -> io::Result<MasterKey> {
        let number = |key: &MasterKey| {
            key.name
                .strip_prefix(usage::INNODB_KEY_PREFIX)?
                .rsplit('-')
                .next()?
                .parse::<u32>()
                .ok()
        };
        let newest = self
            .0
            .values()
            .filter(|key| number(key).is_some())
            .max_by_key(|key| number(key));
        newest.cloned().ok_or_else(|| {
            io::Error::other(
                "the keyring has only binary log keys, which a rotation deletes; for later tails to be saved, run ALTER \
                 INSTANCE ROTATE INNODB MASTER KEY on the primary once every site has a keyring and replicates",
            )
        })
    }

    /// Adds or replaces a key.
    pub fn insert(&mut self, key: MasterKey) {
        self.0.insert(key.name.clone(), key);
    }

    /// Chooses the key of the binary logs that the server creates after its next start.
    pub fn select_log_key(&mut self, server_uuid: &str, number: u32) {
        self.insert(MasterKey {
            name: format!("{}{server_uuid}", usage::LOG_KEY_PREFIX),
            value: u128::from(number).to_le_bytes().to_vec(),
        });
    }
}

/// `None` for a file that does not exist.
///
/// # Errors
/// Any other error.
pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| io::Error::other("cannot get a random number"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file that must outlast rotations gets InnoDB's newest key, and never a binary log key.
    #[test]
    fn only_innodb_keys_are_permanent() {
        let mut keyring = Keyring::default();
        keyring.insert(MasterKey::generate("MySQLReplicationKey_a-1_30").unwrap());
        assert!(
            keyring
                .permanent_key()
                .is_err_and(|error| error.to_string().contains("ROTATE INNODB"))
        );
        for name in ["INNODBKey-a-1-10", "INNODBKey-a-1-9"] {
            keyring.insert(MasterKey::generate(name).unwrap());
        }
        assert_eq!(keyring.permanent_key().unwrap().name, "INNODBKey-a-1-10");
    }
}
