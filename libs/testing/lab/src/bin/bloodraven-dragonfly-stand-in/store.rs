//! The sixteen databases, and the form in which their contents are replicated and saved.

use std::collections::BTreeMap;
use std::time::SystemTime;

use crate::resp::{Parts, parse};

/// The real server's default `--dbnum`.
pub(crate) const DATABASES: usize = 16;

/// A value and its expiry time in milliseconds since the Unix epoch.
pub(crate) struct Entry {
    pub(crate) value: Vec<u8>,
    pub(crate) expires_at: Option<i64>,
}

/// One journal record.
pub(crate) enum Change {
    Set {
        db: usize,
        key: Vec<u8>,
        entry: Entry,
    },
    Delete {
        db: usize,
        keys: Vec<Vec<u8>>,
    },
    Flush,
    /// Changes no data; a takeover waits for the replica to acknowledge it.
    Ping,
}

/// All data.
#[derive(Default)]
pub(crate) struct Store {
    databases: BTreeMap<usize, BTreeMap<Vec<u8>, Entry>>,
}

impl Entry {
    pub(crate) fn is_expired(&self, now: i64) -> bool {
        self.expires_at.is_some_and(|time| time <= now)
    }
}

impl Change {
    pub(crate) fn encode(&self) -> Parts {
        match self {
            Self::Set { db, key, entry } => encode_set(*db, key, entry),
            Self::Delete { db, keys } => [&[b"DEL".to_vec(), db.to_string().into_bytes()], keys.as_slice()].concat(),
            Self::Flush => vec![b"FLUSHALL".to_vec()],
            Self::Ping => vec![b"PING".to_vec()],
        }
    }

    pub(crate) fn decode(parts: &[Vec<u8>]) -> Option<Self> {
        match parts {
            [name, db, key, value, expires_at] if name == b"SET" => Some(Self::Set {
                db: parse(db)?,
                key: key.clone(),
                entry: Entry {
                    value: value.clone(),
                    expires_at: parse(expires_at),
                },
            }),
            [name, db, keys @ ..] if name == b"DEL" => Some(Self::Delete {
                db: parse(db)?,
                keys: keys.to_vec(),
            }),
            [name] if name == b"FLUSHALL" => Some(Self::Flush),
            [name] if name == b"PING" => Some(Self::Ping),
            _ => None,
        }
    }
}

impl Store {
    pub(crate) fn get(&self, db: usize, key: &[u8]) -> Option<&Entry> {
        let entry = self.databases.get(&db)?.get(key)?;
        (!entry.is_expired(now())).then_some(entry)
    }

    /// Includes expired keys that have not been deleted yet, as the real server's key counts do.
    pub(crate) fn entries(&self, db: usize) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        self.databases.get(&db).into_iter().flatten()
    }

    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Set { db, key, entry } => {
                self.databases.entry(db).or_default().insert(key, entry);
            }
            Change::Delete { db, keys } => {
                let database = self.databases.entry(db).or_default();
                for key in keys {
                    database.remove(&key);
                }
            }
            Change::Flush => self.databases.clear(),
            Change::Ping => {}
        }
    }

    /// The encoded changes that rebuild this store.
    pub(crate) fn dump(&self) -> Vec<Parts> {
        let database = |db| self.entries(db).map(move |(key, entry)| encode_set(db, key, entry));
        (0..DATABASES).flat_map(database).collect()
    }
}

/// Milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "expiry times are shared with other processes")]
pub(crate) fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    i64::try_from(elapsed.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

fn encode_set(db: usize, key: &[u8], entry: &Entry) -> Parts {
    let expires_at = entry.expires_at.map(|time| time.to_string()).unwrap_or_default();
    vec![
        b"SET".to_vec(),
        db.to_string().into_bytes(),
        key.to_vec(),
        entry.value.clone(),
        expires_at.into_bytes(),
    ]
}
