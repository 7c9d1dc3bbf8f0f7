//! Keeps a shutdown from confirming commits that no replica has received.
//!
//! When mysqld shuts down, it stops waiting for semi-sync acknowledgements, and tells the waiting clients that they have
//! committed. So those clients must be gone by then. The time at which they were is stored, because it decides whether the
//! server's tail was never acknowledged.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bloodraven_mysql::LocalServer;
use bloodraven_mysql::binlog::Tail;
use bloodraven_ports::{LocalDatabase as _, LocalError};
use bloodraven_types::Timestamp;
use tokio::task::spawn_blocking;

/// A file that was last modified when the server was closed to applications. If it is lost, a tail only needs an administrator.
#[derive(Clone)]
pub(crate) struct FenceMark(PathBuf);

impl FenceMark {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("fenced"))
    }

    /// Does not wait for the disk, which may hang.
    pub(crate) fn record(&self) {
        let path = self.0.clone();
        spawn_blocking(move || File::create(path).and_then(|file| file.sync_all()));
    }

    /// Whether the server was shut down while clients may still have waited for the commits of this tail.
    pub(crate) fn was_stopped_unfenced(&self, tail: &Tail) -> bool {
        let is_protected = |stop| {
            self.read()
                .is_some_and(|fence| tail.last_commit <= Some(fence) && fence < stop)
        };
        tail.shutdown.is_some_and(|stop| !is_protected(stop))
    }

    fn read(&self) -> Option<Timestamp> {
        let since = fs::metadata(&self.0)
            .ok()?
            .modified()
            .ok()?
            .duration_since(UNIX_EPOCH)
            .ok()?;
        Some(Timestamp::from_unix_seconds(since.as_secs().cast_signed()))
    }
}

/// Closes a server that is about to be stopped.
#[derive(Clone)]
pub(crate) struct ShutdownFence {
    pub(crate) server: Arc<LocalServer>,
    pub(crate) mark: FenceMark,
}

impl ShutdownFence {
    pub(crate) async fn apply(&self) {
        if let Err(error) = self.close_if_writable().await {
            tracing::warn!(%error, "could not fence the server before its shutdown");
        }
    }

    async fn close_if_writable(&self) -> Result<(), LocalError> {
        if self.server.probe().await.is_ok_and(|probe| !probe.writable) {
            return Ok(());
        }
        // This lets the commits in progress reach the replicas. Offline mode disconnects those too.
        if self.server.fence().await.is_err() {
            self.server.enable_offline_mode().await?;
        }
        self.mark.record();
        Ok(())
    }
}
