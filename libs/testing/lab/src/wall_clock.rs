//! A private wall clock for selected lab processes, which can be stepped while they run. The monotonic clock is
//! unaffected.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::LabError;
use crate::files;
use crate::install::faketime_library;

/// The wall clock of a simulated host.
#[derive(Clone, Debug)]
pub struct WallClock {
    file: PathBuf,
    library: PathBuf,
}

impl WallClock {
    /// The clock of `host` in the lab at `dir`. It matches the machine's clock until it is stepped.
    pub(crate) fn of(dir: &Path, host: &str) -> Result<Self, LabError> {
        Ok(Self {
            file: dir.join(format!("wall-clock-{host}")),
            library: faketime_library()?,
        })
    }

    /// The environment variables that make a process use this clock.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.display().to_string();
        [
            ("LD_PRELOAD", text(&self.library)),
            ("FAKETIME_TIMESTAMP_FILE", text(&self.file)),
            // Cache the offset for a second, because reading the file costs more than reading the clock.
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .to_vec()
    }

    /// Steps the clock to `by` ahead of the machine's clock. Every process that uses it sees the step within a second.
    ///
    /// # Errors
    /// `Io` if the clock's file cannot be written.
    pub fn set_ahead(&self, by: Duration) -> Result<(), LabError> {
        Ok(files::write_private(
            &self.file,
            format!("+{}\n", by.as_secs()).as_bytes(),
        )?)
    }

    /// The shared memory files that libfaketime leaves behind when a process exits. They exist only for processes that
    /// use a private clock.
    #[must_use]
    pub fn shared_memory(pid: u32) -> [PathBuf; 2] {
        ["faketime_shm", "sem.faketime_sem"].map(|name| PathBuf::from(format!("/dev/shm/{name}_{pid}")))
    }
}
