//! The directory of saved tails: one binary log for each emergency failover, and a description of the latest.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use bloodraven_mysql::binlog::Tail;
use bloodraven_mysql::keyring::{KEYRING_FILE, Keyring, LogFile, MasterKey, unless_missing};
use bloodraven_types::RunId;
use bloodraven_types::rejoin::SavedTail;

use crate::shutdown::FenceMark;

/// The tails usually share a volume with the server's data.
const MAX_TOTAL_MIB: u64 = 256;
const LATEST: &str = "latest.json";
const EXTENSION: &str = "binlog";

#[derive(Clone)]
pub(crate) struct SavedTails {
    directory: PathBuf,
    keyring: Option<PathBuf>,
}

impl SavedTails {
    pub(crate) fn new(state_dir: &Path, keyring: Option<PathBuf>) -> Self {
        Self {
            directory: state_dir.join("tails"),
            keyring,
        }
    }

    /// `None` also if the description is unreadable, in which case a tail that is still needed is saved again.
    pub(crate) fn read_latest(&self) -> Option<SavedTail> {
        let saved: SavedTail = serde_json::from_slice(&fs::read(self.directory.join(LATEST)).ok()?).ok()?;
        Path::new(&saved.path).exists().then_some(saved)
    }

    /// Returns once the tail is on disk.
    pub(crate) fn save(&self, run_id: RunId, tail: &Tail, fence: &FenceMark) -> io::Result<SavedTail> {
        let room = (MAX_TOTAL_MIB << 20).checked_sub(tail.size());
        let room = room.ok_or_else(|| io::Error::other(format!("it is larger than {MAX_TOTAL_MIB} MiB")))?;
        let keyring = self.keyring.as_deref().filter(|_| tail.is_encrypted);
        let key = keyring
            .map(|keyring| Keyring::read(keyring)?.permanent_key())
            .transpose()?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        File::open(self.directory.join(".."))?.sync_all()?;
        self.prune(room)?;
        let path = self.directory.join(format!("{run_id}.{EXTENSION}"));
        self.link_keyring()?;
        self.write(&path, key.as_ref(), |file| tail.write_to(file))?;
        let mut saved = SavedTail::new(run_id, tail.gtids.to_string(), path.display().to_string());
        saved.server_start_time = tail.last_start;
        saved.unfenced_shutdown_time = tail.shutdown.filter(|_| fence.was_stopped_unfenced(tail));
        self.write(&self.directory.join(LATEST), None, |file| {
            file.write_all(&serde_json::to_vec(&saved)?)
        })?;
        Ok(saved)
    }

    /// `errant` finds the keys by this link.
    fn link_keyring(&self) -> io::Result<()> {
        let Some(keyring) = &self.keyring else { return Ok(()) };
        let link = self.directory.join(KEYRING_FILE);
        unless_missing(fs::remove_file(&link))?;
        symlink(std::path::absolute(keyring)?, link)
    }

    /// Keeps the newest tails that fit into `room` bytes. Run IDs sort by time.
    fn prune(&self, room: u64) -> io::Result<()> {
        let mut paths = fs::read_dir(&self.directory)?
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == EXTENSION));
        paths.sort();
        let mut total = 0;
        for path in paths.iter().rev() {
            total += path.metadata()?.len();
            if total > room {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn write(
        &self,
        path: &Path,
        key: Option<&MasterKey>,
        fill: impl FnOnce(&mut LogFile) -> io::Result<()>,
    ) -> io::Result<()> {
        let partial = self.directory.join("partial");
        let file = File::create(&partial)?;
        let filled = LogFile::create(file.try_clone()?, key).and_then(|mut content| fill(&mut content));
        if let Err(error) = filled.and_then(|()| file.sync_all()) {
            // The server may need the space to start.
            return fs::remove_file(&partial).and(Err(error));
        }
        fs::rename(partial, path)?;
        File::open(&self.directory)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pruning removes the oldest tails and no other file.
    #[test]
    fn the_newest_tails_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["1.binlog", "2.binlog", "3.binlog", LATEST].map(|name| dir.path().join(name));
        names.iter().for_each(|path| fs::write(path, [0; 10]).unwrap());
        let tails = SavedTails {
            directory: dir.path().to_owned(),
            keyring: None,
        };
        tails.prune(25).unwrap();
        assert_eq!(names.map(|path| path.exists()), [false, true, true, true]);
    }
}
