//! State that must survive a restart: promises, consents, whether a fence blocked application connections, and which
//! settings to restore when they are unblocked. The state is written to disk before the sidecar replies to a peer or
//! controller.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_controllers::sidecar::StateStore;
use bloodraven_lease::PromiseRecord;
use bloodraven_types::{LeaseDuration, LeaseEpoch};
use serde::{Deserialize, Serialize};

const FILE_NAME: &str = "promises.json";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OnDisk {
    consented: LeaseEpoch,
    longest_promise_seconds: Option<LeaseDuration>,
    closed_to_applications: bool,
    semi_sync_was_on: bool,
    /// The file was missing, so the promises of earlier processes are unknown. A file from an older release lacks this
    /// field and is complete.
    incomplete: bool,
    /// Orders only the writes of one process.
    #[serde(skip)]
    revision: u64,
}

impl OnDisk {
    const fn record(&self) -> PromiseRecord {
        PromiseRecord {
            consented: self.consented,
            longest: self.longest_promise_seconds,
            revision: self.revision,
            incomplete: self.incomplete,
        }
    }
}

/// The promise file. Clones share the same file. Its content does not depend on the order of the writers.
#[derive(Clone, Debug)]
pub(crate) struct PromiseFile {
    dir: PathBuf,
    written: Arc<Mutex<OnDisk>>,
}

impl PromiseFile {
    /// Opens the directory and reads the state left by an earlier process.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let path = dir.join(FILE_NAME);
        let written = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                // Forgetting a promise could leave two sites writable, so an administrator must inspect the file.
                let detail = format!("{} is not a valid promise file: {error}", path.display());
                io::Error::new(io::ErrorKind::InvalidData, detail)
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => OnDisk {
                incomplete: true,
                ..OnDisk::default()
            },
            Err(error) => return Err(error),
        };
        Ok(Self {
            dir: dir.to_owned(),
            written: Arc::new(Mutex::new(written)),
        })
    }

    /// The promises and consents on disk.
    pub(crate) fn record(&self) -> PromiseRecord {
        self.written.lock().unwrap_or_else(PoisonError::into_inner).record()
    }

    /// Whether a fence blocked application connections and they have not been unblocked since.
    pub(crate) fn is_closed(&self) -> bool {
        self.written
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .closed_to_applications
    }

    /// Persists promises and consents. Blocks until they are on disk.
    pub(crate) fn persist(&self, record: PromiseRecord) -> io::Result<()> {
        self.update(|on_disk| {
            let merged = on_disk.record().merge(record);
            on_disk.consented = merged.consented;
            on_disk.longest_promise_seconds = merged.longest;
            on_disk.revision = merged.revision;
            on_disk.incomplete = merged.incomplete;
        })
    }

    /// Whether commits waited for semi-sync acknowledgements when application connections were blocked.
    pub(crate) fn semi_sync_was_on(&self) -> bool {
        self.written
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .semi_sync_was_on
    }

    /// Records whether application connections are blocked. Blocks until the change is on disk.
    pub(crate) fn set_connections_blocked(&self, closed: bool) -> io::Result<()> {
        self.update(|on_disk| {
            on_disk.closed_to_applications = closed;
            on_disk.semi_sync_was_on &= closed;
        })
    }

    /// Records that semi-sync must be enabled again when application connections are unblocked. Blocks until the change
    /// is on disk.
    pub(crate) fn record_semi_sync(&self) -> io::Result<()> {
        self.update(|on_disk| on_disk.semi_sync_was_on = on_disk.closed_to_applications)
    }

    /// Checks that the state directory is writable.
    pub(crate) fn check_writable(&self) -> io::Result<()> {
        let path = self.dir.join(format!("{FILE_NAME}.test"));
        let tested = fs::write(&path, "{}").and_then(|()| fs::remove_file(&path));
        tested.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.dir.display())))
    }

    /// Runs disk I/O on a blocking thread, so that it cannot delay the loop, which must fence on time.
    async fn run_blocking(&self, work: impl FnOnce(&Self) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let file = self.clone();
        tokio::task::spawn_blocking(move || work(&file))
            .await
            .map_err(io::Error::other)?
    }

    fn update(&self, change: impl FnOnce(&mut OnDisk)) -> io::Result<()> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        let mut wanted = *written;
        change(&mut wanted);
        if wanted == *written {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&wanted)?;
        let (path, new) = (self.dir.join(FILE_NAME), self.dir.join(format!("{FILE_NAME}.new")));
        let mut file = File::create(&new)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        File::open(&self.dir)?.sync_all()?;
        *written = wanted;
        Ok(())
    }
}

impl StateStore for PromiseFile {
    async fn persist_promises(&self, record: PromiseRecord) -> io::Result<()> {
        self.run_blocking(move |file| file.persist(record)).await
    }

    async fn record_offline_mode(&self, closed: bool) -> io::Result<()> {
        self.run_blocking(move |file| file.set_connections_blocked(closed))
            .await
    }

    async fn record_semi_sync_enabled(&self) -> io::Result<()> {
        self.run_blocking(Self::record_semi_sync).await
    }

    async fn check_writable(&self) -> io::Result<()> {
        self.run_blocking(Self::check_writable).await
    }

    fn was_semi_sync_enabled(&self) -> bool {
        self.semi_sync_was_on()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// X-LEASE-02: promises and consents survive a restart and never decrease. An unreadable file stops the sidecar
    /// instead of being treated as empty.
    #[test]
    fn promises_survive() {
        let dir = tempfile::tempdir().unwrap();
        let file = PromiseFile::open(dir.path()).unwrap();
        let record = |consented, seconds| PromiseRecord {
            consented: LeaseEpoch::new(consented),
            longest: Some(LeaseDuration::seconds(seconds)),
            revision: 0,
            incomplete: false,
        };
        assert!(file.record().incomplete, "there was no file");
        file.set_connections_blocked(true).unwrap();
        assert!(
            PromiseFile::open(dir.path()).unwrap().record().incomplete,
            "the record is still incomplete"
        );
        file.persist(record(4, 10)).unwrap();
        file.persist(record(3, 5)).unwrap();
        file.set_connections_blocked(true).unwrap();
        let again = PromiseFile::open(dir.path()).unwrap();
        assert_eq!(again.record(), record(4, 10));
        assert!(again.is_closed() && !again.semi_sync_was_on());
        again.record_semi_sync().unwrap();
        let again = PromiseFile::open(dir.path()).unwrap();
        assert!(again.semi_sync_was_on());
        again.set_connections_blocked(false).unwrap();
        assert!(!again.is_closed() && !again.semi_sync_was_on());
        again.check_writable().unwrap();
        let gone = PromiseFile {
            dir: dir.path().join("gone"),
            ..again
        };
        assert!(
            gone.check_writable().unwrap_err().to_string().contains("gone"),
            "the error names the directory"
        );
        fs::write(dir.path().join(FILE_NAME), "{").unwrap();
        assert!(PromiseFile::open(dir.path()).is_err());
    }

    /// A file from the first release is read as complete, because that sidecar knew every promise it had made.
    /// spec: X-VER-01
    #[test]
    fn a_file_of_the_first_release_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let written = r#"{"consented":4,"longestPromiseSeconds":10,"closedToApplications":true,"semiSyncWasOn":true}"#;
        fs::write(dir.path().join(FILE_NAME), written).unwrap();
        let file = PromiseFile::open(dir.path()).unwrap();
        let kept = PromiseRecord {
            consented: LeaseEpoch::new(4),
            longest: Some(LeaseDuration::seconds(10)),
            revision: 0,
            incomplete: false,
        };
        assert_eq!(file.record(), kept);
        assert!(file.is_closed() && file.semi_sync_was_on());
    }
}
