//! Finds the master keys that the headers of a server's files name.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::log_file::{HEADER_BYTES, Header};
use super::unless_missing;

pub(super) const INNODB_KEY_PREFIX: &str = "INNODBKey-";
pub(super) const LOG_KEY_PREFIX: &str = "MySQLReplicationKey_";
/// Precedes the key's number and the server's UUID in the first page of an InnoDB file.
const INNODB_MAGIC: &[u8] = b"lCC";
/// Their position depends on the page size. This covers the largest.
const INNODB_HEADER_BYTES: u64 = 41 << 10;

/// What a master key encrypts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    /// Tablespaces, and the redo and undo logs.
    InnoDb,
    /// Binary and relay logs.
    Log,
}

/// The name of a master key in the keyring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyName {
    /// Each kind has its own numbers.
    pub kind: KeyKind,
    /// The server's UUID when it first used the key.
    pub server_uuid: String,
    /// Counted from 1.
    pub number: u32,
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            KeyKind::InnoDb => write!(f, "{INNODB_KEY_PREFIX}{}-{}", self.server_uuid, self.number),
            KeyKind::Log => write!(f, "{LOG_KEY_PREFIX}{}_{}", self.server_uuid, self.number),
        }
    }
}

/// One file for each key that is used in a directory or its subdirectories.
///
/// # Errors
/// If a file cannot be read.
pub fn find_key_users(directory: &Path) -> io::Result<BTreeMap<KeyName, PathBuf>> {
    let mut users = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if entry.file_type()?.is_dir() {
            // These belong to the file system, such as its snapshots.
            if name != "lost+found" && !name.starts_with('.') {
                users.extend(find_key_users(&path)?);
            }
        } else if let Some(kind) = classify(&name) {
            users.extend(read_key_name(&path, kind)?.map(|key| (key, path)));
        }
    }
    Ok(users)
}

/// The key in a file's header, or `None` if the file is plain or does not exist.
///
/// # Errors
/// If the file cannot be read.
pub fn read_key_name(path: &Path, kind: KeyKind) -> io::Result<Option<KeyName>> {
    let read = |length: u64| {
        let mut start = Vec::with_capacity(length as usize);
        unless_missing(File::open(path).and_then(|file| file.take(length).read_to_end(&mut start))).map(|_| start)
    };
    Ok(match kind {
        KeyKind::InnoDb => innodb_key(&read(INNODB_HEADER_BYTES)?),
        KeyKind::Log => log_key(&read(HEADER_BYTES)?),
    })
}

/// Spare redo logs and the doublewrite files keep headers that the server no longer needs.
fn classify(name: &str) -> Option<KeyKind> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    match name.rsplit_once('.') {
        Some((_, "ibd" | "ibu")) => Some(KeyKind::InnoDb),
        Some((_, extension)) => is_number(extension).then_some(KeyKind::Log),
        None => {
            let mut numbers = ["undo_", "#ib_redo", "ib_logfile"]
                .into_iter()
                .filter_map(|prefix| name.strip_prefix(prefix));
            numbers.any(is_number).then_some(KeyKind::InnoDb)
        }
    }
}

fn innodb_key(page: &[u8]) -> Option<KeyName> {
    memchr::memmem::find_iter(page, INNODB_MAGIC).find_map(|position| {
        let (number, rest) = page.get(position + INNODB_MAGIC.len()..)?.split_first_chunk()?;
        let server_uuid = str::from_utf8(rest.first_chunk::<36>()?).ok()?;
        uuid::Uuid::try_parse(server_uuid).ok().map(|_| KeyName {
            kind: KeyKind::InnoDb,
            server_uuid: server_uuid.to_owned(),
            number: u32::from_be_bytes(*number),
        })
    })
}

fn log_key(header: &[u8]) -> Option<KeyName> {
    let (server_uuid, number) = Header::parse(header)?
        .key_name
        .strip_prefix(LOG_KEY_PREFIX)?
        .split_once('_')?;
    Some(KeyName {
        kind: KeyKind::Log,
        server_uuid: server_uuid.to_owned(),
        number: number.parse().ok()?,
    })
}
