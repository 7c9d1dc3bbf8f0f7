//! The keys in a group's Secret, from which its servers' master keys are derived.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use bloodraven_types::encryption::{KeyNumber, NeededKey};
use data_encoding::HEXLOWER;

use super::{KeyKind, KeyName, MasterKey};

const MIN_BYTES: usize = 32;

/// One entry of the Secret. The derivations below must never change, because stored data depends on them.
#[derive(Clone)]
pub struct SecretKey(Vec<u8>);

impl SecretKey {
    /// Identifies the value without revealing it.
    pub fn fingerprint(&self) -> String {
        HEXLOWER.encode(self.derive("fingerprint").split_at(8).0)
    }

    /// The master key to store under this name.
    pub fn master_key(&self, name: &KeyName) -> MasterKey {
        let purpose = match name.kind {
            KeyKind::InnoDb => "innodb",
            KeyKind::Log => "binlog",
        };
        MasterKey {
            name: name.to_string(),
            value: self.derive(purpose),
        }
    }

    /// Encrypts an earlier key with this one. `None` if the system has no random numbers.
    pub fn seal(&self, earlier: &Self) -> Option<String> {
        let mut bytes = earlier.0.clone();
        let nonce = self
            .sealing_key()?
            .seal_in_place_append_tag(Aad::empty(), &mut bytes)
            .ok()?;
        Some(HEXLOWER.encode(nonce.as_ref()) + &HEXLOWER.encode(&bytes))
    }

    /// Reverses [`Self::seal`]. `None` if the text is damaged, or was sealed with another key.
    pub fn unseal(&self, sealed: &str) -> Option<Self> {
        let mut bytes = HEXLOWER.decode(sealed.as_bytes()).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        let opened = self
            .sealing_key()?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest);
        Some(Self(opened.ok()?.to_vec()))
    }

    fn sealing_key(&self) -> Option<RandomizedNonceKey> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.derive("earlier keys")).ok()
    }

    /// Tools add or drop a final line break when a key is copied, which must not change it.
    fn derive(&self, purpose: &str) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.0.trim_ascii());
        hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec()
    }
}

/// White space around a text does not count. A binary key can begin or end with such a byte by chance.
fn length(value: &[u8]) -> usize {
    if value.is_ascii() { value.trim_ascii() } else { value }.len()
}

/// The content of the Secret.
#[derive(Clone, Default)]
pub struct SecretKeys {
    /// The valid entries.
    pub keys: BTreeMap<KeyNumber, SecretKey>,
    /// Why the other entries are ignored.
    pub problems: Vec<String>,
}

impl SecretKeys {
    /// Takes the entries' names and values.
    pub fn parse(entries: impl IntoIterator<Item = (String, Vec<u8>)>) -> Self {
        let mut secret = Self::default();
        for (name, value) in entries {
            match KeyNumber::from_name(&name) {
                None => secret
                    .problems
                    .push(format!("the entry {name:?} is not named key-1, key-2 and so on")),
                Some(_) if length(&value) < MIN_BYTES => secret.problems.push(format!(
                    "{name} has fewer than {MIN_BYTES} bytes; generate one with: openssl rand -hex 32"
                )),
                Some(number) => drop(secret.keys.insert(number, SecretKey(value))),
            }
        }
        secret
    }

    /// Reads a mounted Secret.
    ///
    /// # Errors
    /// If the directory or an entry cannot be read.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            // The kubelet keeps each version of the Secret in a subdirectory.
            if entry.path().is_file() {
                entries.push((
                    entry.file_name().to_string_lossy().into_owned(),
                    fs::read(entry.path())?,
                ));
            }
        }
        Ok(Self::parse(entries))
    }

    /// Writes the valid entries into a directory.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        self.keys
            .iter()
            .try_for_each(|(number, key)| fs::write(directory.join(number.to_string()), &key.0))
    }

    /// The key to encrypt with.
    pub fn newest(&self) -> Option<(KeyNumber, &SecretKey)> {
        self.keys.last_key_value().map(|(number, key)| (*number, key))
    }

    /// The key that a volume needs.
    ///
    /// # Errors
    /// If it was removed or changed.
    pub fn find(&self, needed: &NeededKey) -> Result<&SecretKey, MissingKey> {
        let found = self.keys.get(&needed.key).ok_or(MissingKey::Removed(needed.key))?;
        (found.fingerprint() == needed.fingerprint)
            .then_some(found)
            .ok_or(MissingKey::Changed(needed.key))
    }
}

/// Why a Secret does not open a volume.
#[derive(Debug, thiserror::Error)]
pub enum MissingKey {
    /// It has no such entry.
    #[error("the Secret lacks {0}, which is still needed; put that key back")]
    Removed(KeyNumber),
    /// The entry has another value.
    #[error(
        "the Secret has another value for {0}, which is still needed; put the original back, and give a new key a higher number"
    )]
    Changed(KeyNumber),
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    fn parse(entries: &[(&str, &str)]) -> SecretKeys {
        SecretKeys::parse(
            entries
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).into())),
        )
    }

    /// The derived values are HMAC-SHA-256 of fixed words, with or without a line break after the key.
    #[test]
    fn derived_keys_never_change() {
        for ending in ["", "\n", "\r\n"] {
            let key = SecretKey([KEY, ending].concat().into());
            assert_eq!(key.fingerprint(), "1fb06d8549a291a0");
            for (kind, expected) in [
                (
                    KeyKind::InnoDb,
                    "c92fa9a4a964c7650c403c02be32b4074bf64abc643d93df4c30f9c93630c4d3",
                ),
                (
                    KeyKind::Log,
                    "7b2ecd593fbaa48dde086398f21c1ebda061b54f14d14a68d63dd4cba165d23d",
                ),
            ] {
                let name = KeyName {
                    kind,
                    server_uuid: String::new(),
                    number: 1,
                };
                assert_eq!(HEXLOWER.encode(&key.master_key(&name).value), expected);
            }
        }
    }

    /// The newest key has the highest number, and a short key or another name is reported instead of used.
    #[test]
    fn only_valid_entries_are_keys() {
        for (name, value) in [
            ("key-11", "short"),
            ("key-11", "0123456789abcdef0123456789abcde\n"),
            ("key11", KEY),
            ("key-011", KEY),
            ("key-0", KEY),
            ("key-2147483647", KEY),
        ] {
            let secret = parse(&[("key-9", KEY), ("key-10", KEY), (name, value)]);
            assert_eq!(secret.newest().unwrap().0, KeyNumber(10));
            assert!(secret.problems.concat().contains(name), "{name}");
        }
    }
}
