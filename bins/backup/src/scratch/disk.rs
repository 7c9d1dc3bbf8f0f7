//! The scratch server's directory and its free space.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

const RESERVE_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REMOVAL_ATTEMPTS: usize = 10;

pub(crate) async fn remove(directory: &Path) -> Result<()> {
    let mut attempts = 1..REMOVAL_ATTEMPTS;
    loop {
        match tokio::fs::remove_dir_all(directory).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            // A server or a download that was just stopped may still create a file.
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && attempts.next().is_some() => {
                sleep(POLL_INTERVAL).await
            }
            removed => return removed.with_context(|| format!("cannot remove {}", directory.display())),
        }
    }
}

/// Makes the directory empty, and private because it will hold keys or data in plain text.
pub(crate) async fn recreate(directory: &Path) -> Result<()> {
    remove(directory).await?;
    let created = tokio::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .await;
    created.with_context(|| format!("cannot create {}", directory.display()))
}

/// Fails unless the file system has room for `bytes`, besides this share of its size.
pub(crate) fn require_space(directory: &Path, bytes: u64, keep_free_percent: u8) -> Result<()> {
    let volume =
        nix::sys::statvfs::statvfs(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let [free, size] = [volume.blocks_available(), volume.blocks()]
        .map(|blocks| u128::from(blocks) * u128::from(volume.fragment_size()));
    let needed = u128::from(bytes + RESERVE_BYTES) + size * u128::from(keep_free_percent) / 100;
    let fix = match keep_free_percent {
        0 => "enlarge the work volume".to_owned(),
        percent => format!(
            "backup.keep-free-percent reserves {percent} %, so use a volume of its own (in the chart: backup.jobs.storage.size)"
        ),
    };
    ensure!(
        free >= needed,
        "the disk of {} is too full: {} MiB are free, and at least {} MiB are needed; {fix}",
        directory.display(),
        free >> 20,
        needed >> 20
    );
    Ok(())
}

/// Stops the work when the disk is full. A server would wait for space, or fail with an error that hides the cause.
pub(crate) async fn guard<T>(
    directory: &Path,
    keep_free_percent: u8,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return result.or_else(|error| require_space(directory, 0, 0).and(Err(error))),
            () = sleep(POLL_INTERVAL) => require_space(directory, 0, keep_free_percent)?,
        }
    }
}

/// The size of all files below the directory.
pub(crate) fn size(directory: &Path) -> std::io::Result<u64> {
    let sizes = std::fs::read_dir(directory)?.map(|entry| {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            size(&entry.path())
        } else {
            Ok(entry.metadata()?.len())
        }
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Work stops when less than the reserved share is free, although the disk is not full.
    #[tokio::test(start_paused = true)]
    async fn the_reserved_share_stays_free() {
        let (directory, work) = (std::env::temp_dir(), async || {
            sleep(POLL_INTERVAL * 3).await;
            Ok(())
        });
        guard(&directory, 0, work()).await.unwrap();
        let error = guard(&directory, 100, work()).await.unwrap_err();
        assert!(error.to_string().contains("reserves 100 %"), "{error}");
    }
}
