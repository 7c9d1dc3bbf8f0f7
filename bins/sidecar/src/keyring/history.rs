//! The keys that a server's volume has had. It is stored with the data.
//!
//! Old binary logs, saved tails and even redo records need earlier keys long after a rotation, and no header shows the last of
//! these. So the volume keeps the earlier keys, encrypted with the current one, and only that one must be in the Secret.
//!
//! A binary log's key has the number of its entry in the Secret. InnoDB instead counts its own rotations.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use bloodraven_mysql::keyring::{KeyKind, KeyName, Keyring, SecretKey, SecretKeys, unless_missing};
use bloodraven_types::encryption::{KeyNumber, NeededKey};
use serde::{Deserialize, Serialize};

/// A clone keeps this file, and `mysqld --initialize` ignores it.
const FILE: &str = ".bloodraven-keys.json";

/// A file for each master key in use.
pub(super) type KeyUsers = BTreeMap<KeyName, PathBuf>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KeyHistory {
    pub(super) current: NeededKey,
    /// Sealed with the current key.
    earlier: BTreeMap<KeyNumber, String>,
    /// For InnoDB's keys 1, 2 and so on.
    innodb_keys: Vec<KeyNumber>,
    /// Keys are named after the server's UUID, which each rewind changes.
    server_uuids: BTreeSet<String>,
}

impl KeyHistory {
    pub(super) fn read(data_dir: &Path) -> Result<Option<Self>> {
        let read = || match unless_missing(fs::read(data_dir.join(FILE)))? {
            Some(bytes) => anyhow::Ok(Some(serde_json::from_slice(&bytes)?)),
            None => Ok(None),
        };
        read().with_context(|| format!("cannot read {FILE} in {}", data_dir.display()))
    }

    /// Returns once the history is on disk. An unchanged one needs no free space.
    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        if Self::read(data_dir).ok().flatten().as_ref() != Some(self) {
            let partial = data_dir.join(FILE).with_extension("partial");
            let mut file = File::create(&partial)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_all()?;
            fs::rename(partial, data_dir.join(FILE))?;
        }
        File::open(data_dir)?.sync_all()
    }

    /// Makes the Secret's newest key the current one, unless a file could then not be read.
    pub(super) fn advance(
        stored: Option<Self>,
        secret: &SecretKeys,
        users: &KeyUsers,
        server_uuid: String,
    ) -> Result<Self> {
        // A data directory without encrypted files needs no key, but its saved tails may.
        let stored = stored.filter(|stored| !users.is_empty() || stored.open(secret).is_ok());
        if let (None, Some(file)) = (&stored, users.values().next()) {
            bail!(
                "{} is encrypted with another keyring, or {FILE} is lost; replace this site's volume, and reclone it",
                file.display()
            );
        }
        let known = stored.as_ref().map(|stored| stored.open(secret)).transpose()?;
        let (number, newest) = secret.newest().context("the Secret has no valid entry such as key-1")?;
        let current = NeededKey::new(number, newest.fingerprint());
        let mut history = stored.unwrap_or_else(|| Self {
            current: current.clone(),
            earlier: BTreeMap::new(),
            innodb_keys: vec![number],
            server_uuids: BTreeSet::new(),
        });
        if history.current != current {
            let sealed = known
                .into_iter()
                .flatten()
                .map(|(number, key)| Some((number, newest.seal(&key)?)));
            history.earlier = sealed
                .collect::<Option<_>>()
                .context("cannot encrypt the earlier keys")?;
            history.current = current;
        }
        history.server_uuids.insert(server_uuid);
        Ok(history)
    }

    /// Adds the InnoDB key that moves every tablespace to the current key, and returns the most rotations that reach it.
    pub(super) fn plan_rotations(&mut self, users: &KeyUsers) -> usize {
        // Other servers' files, such as a tablespace that waits for its import, do not count.
        let own = users
            .keys()
            .filter(|name| name.kind == KeyKind::InnoDb && self.server_uuids.contains(&name.server_uuid));
        let numbers = own.map(|name| name.number.max(1) as usize);
        let (oldest, newest) = (numbers.clone().min().unwrap_or(1), numbers.max().unwrap_or(1));
        let is_complete = self
            .innodb_keys
            .iter()
            .skip(oldest - 1)
            .all(|key| *key == self.current.key);
        // After a crash InnoDB continues from the last key in its redo log, even if only some tablespaces have that key. So a second
        // attempt needs another key. A third does not, unless the second has reached the disk.
        let is_interrupted = !is_complete && self.innodb_keys.len() < newest + 2;
        if self.innodb_keys.last() != Some(&self.current.key) || is_interrupted {
            self.innodb_keys.push(self.current.key);
        }
        self.innodb_keys.len().saturating_sub(newest)
    }

    /// Whether InnoDB's key with this number is derived from the current key.
    pub(super) fn is_current(&self, number: u32) -> bool {
        self.innodb_keys.get(number.saturating_sub(1) as usize) == Some(&self.current.key)
    }

    /// It has no key beyond the planned ones, so an application's own rotation fails on the primary and cannot stop a replica.
    pub(super) fn keyring(&self, secret: &SecretKeys) -> Result<Keyring> {
        let (mut keyring, keys) = (Keyring::default(), self.open(secret)?);
        for server_uuid in &self.server_uuids {
            let innodb = (1..)
                .zip(&self.innodb_keys)
                .map(|(number, entry)| (KeyKind::InnoDb, number, entry));
            for (kind, number, entry) in innodb.chain(keys.keys().map(|entry| (KeyKind::Log, entry.0, entry))) {
                let key = keys.get(entry).with_context(|| format!("{FILE} lacks {entry}"))?;
                keyring.insert(key.master_key(&KeyName {
                    kind,
                    server_uuid: server_uuid.clone(),
                    number,
                }));
            }
            keyring.select_log_key(server_uuid, self.current.key.0);
        }
        Ok(keyring)
    }

    /// The current key and the earlier ones.
    fn open(&self, secret: &SecretKeys) -> Result<BTreeMap<KeyNumber, SecretKey>> {
        let current = secret.find(&self.current)?;
        let earlier = self
            .earlier
            .iter()
            .map(|(number, sealed)| Some((*number, current.unseal(sealed)?)));
        let keys: Option<_> = earlier.chain([Some((self.current.key, current.clone()))]).collect();
        keys.with_context(|| format!("{FILE} is damaged; replace this site's volume, and reclone it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(numbers: &[u8]) -> SecretKeys {
        SecretKeys::parse(
            numbers
                .iter()
                .map(|number| (format!("key-{number}"), vec![b'a' + number; 32])),
        )
    }

    fn name(number: u32) -> KeyName {
        KeyName {
            kind: KeyKind::InnoDb,
            server_uuid: "own".to_owned(),
            number,
        }
    }

    /// The number of rotations of a start with this Secret, and these InnoDB keys in the headers.
    fn start(history: &mut Option<KeyHistory>, secret: &SecretKeys, headers: &[u32]) -> Result<usize, String> {
        let users = headers
            .iter()
            .map(|number| (name(*number), PathBuf::from("file")))
            .collect();
        let next = KeyHistory::advance(history.clone(), secret, &users, "own".to_owned());
        Ok(history
            .insert(next.map_err(|error| error.to_string())?)
            .plan_rotations(&users))
    }

    /// A rotation is repeated until every header has the new key, and a crash loop adds no keys without end.
    #[test]
    fn an_interrupted_rotation_is_completed() {
        let mut history = None;
        for (entries, headers, rotations) in [
            (&[4, 5][..], &[][..], 0),
            (&[5], &[1], 0),
            (&[5, 7], &[1], 1),
            (&[7], &[1], 2),
            (&[7], &[1], 2),
            (&[7], &[1, 3], 1),
            (&[7], &[4], 0),
            (&[7, 8], &[4], 1),
            // Data files that were only moved away must still open when they are back.
            (&[8], &[], 4),
        ] {
            assert_eq!(
                start(&mut history, &secret(entries), headers),
                Ok(rotations),
                "{entries:?} {headers:?}"
            );
        }
        let keyring = history.unwrap().keyring(&secret(&[8])).unwrap();
        for (number, entry) in (1..).zip([5, 7, 7, 7, 8]) {
            let expected = secret(&[entry]).newest().unwrap().1.master_key(&name(number));
            assert_eq!(keyring.get(&name(number).to_string()).unwrap(), expected);
        }
        assert!(keyring.get(&name(6).to_string()).is_err());
    }

    /// A missing or changed key, and the files of another keyring, are refused by name. An empty data directory needs no key.
    #[test]
    fn unreadable_files_are_refused() {
        let history = &mut None;
        assert!(
            start(history, &secret(&[1]), &[1])
                .unwrap_err()
                .contains("another keyring")
        );
        start(history, &secret(&[2]), &[]).unwrap();
        let changed = SecretKeys::parse([("key-2".to_owned(), vec![b'x'; 32])]);
        assert!(
            start(history, &secret(&[1, 3]), &[1])
                .unwrap_err()
                .contains("lacks key-2")
        );
        assert!(
            start(history, &changed, &[1])
                .unwrap_err()
                .contains("another value for key-2")
        );
        assert_eq!(start(history, &changed, &[]), Ok(0));
    }

    /// The stored form stays readable, with its earlier keys.
    #[test]
    fn the_stored_history_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let stored = r#"{"current":{"key":2,"fingerprint":"c5651d8c9de32b9c"},"innodbKeys":[1,2],"serverUuids":["own"],
            "earlier":{"1":"0000000000000000000000007490ec0c887beb3a80209832cb827322994b42d39bf95c9aebc1e60f0c624c10f91f1b71377d1400dc09750de8f3b501"}}"#;
        fs::write(dir.path().join(FILE), stored).unwrap();
        let keys = KeyHistory::read(dir.path())
            .unwrap()
            .unwrap()
            .open(&secret(&[2]))
            .unwrap();
        assert_eq!(
            keys[&KeyNumber(1)].fingerprint(),
            secret(&[1]).newest().unwrap().1.fingerprint()
        );
    }
}
