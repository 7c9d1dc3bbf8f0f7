//! The scratch server's directory and its free space.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

const RESERVE_BYTES: u64 = 16 << 20;
/// For the scratch server's redo log and temporary files.
const SERVER_BYTES: u64 = 1 << 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REMOVAL_ATTEMPTS: usize = 10;
/// A removal has ended if the free space has not grown for this many polls.
const IDLE_POLLS: usize = 20;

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

/// Waits for room for `bytes` of data and their server, as long as the free space grows. Fails if not even the data fits.
///
/// An operation has its result before its files are removed, and their space is free only when its server has exited.
pub(crate) async fn wait_for_space(directory: &Path, bytes: u64, keep_free_percent: u8) -> Result<()> {
    let [_, size] = read_volume(directory)?;
    let read_free = || read_volume(directory).map(|[free, _]| free);
    wait_while_growing(needed_bytes(bytes + SERVER_BYTES, size, keep_free_percent), read_free).await?;
    require_space(directory, bytes, 0)
}

fn needed_bytes(bytes: u64, volume_size: u128, keep_free_percent: u8) -> u128 {
    u128::from(bytes + RESERVE_BYTES) + volume_size * u128::from(keep_free_percent) / 100
}

async fn wait_while_growing(needed: u128, read_free: impl Fn() -> Result<u128>) -> Result<()> {
    let (mut most, mut idle_polls) = (0, 0);
    loop {
        let free = read_free()?;
        // Other programs free a little space all the time.
        if free > most + u128::from(RESERVE_BYTES) {
            (most, idle_polls) = (free, 0);
        }
        if free >= needed || idle_polls == IDLE_POLLS {
            return Ok(());
        }
        idle_polls += 1;
        sleep(POLL_INTERVAL).await;
    }
}

/// The free and the total bytes of the directory's file system.
fn read_volume(directory: &Path) -> Result<[u128; 2]> {
    let volume =
        nix::sys::statvfs::statvfs(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    Ok([volume.blocks_available(), volume.blocks()]
        .map(|blocks| u128::from(blocks) * u128::from(volume.fragment_size())))
}

/// Fails unless the file system has room for `bytes`, besides this share of its size.
fn require_space(directory: &Path, bytes: u64, keep_free_percent: u8) -> Result<()> {
    let [free, size] = read_volume(directory)?;
    let needed = needed_bytes(bytes, size, keep_free_percent);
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

    /// The wait lasts as long as a slow removal, until there is room, and ends ten seconds after the space stops growing.
    #[tokio::test(start_paused = true)]
    async fn the_wait_for_space_follows_a_removal() {
        for (needed_gib, expected_seconds) in [(1, 0), (21, 100), (40, 160)] {
            let start = tokio::time::Instant::now();
            // One of 30 files is removed every 5 s.
            let read_free = || Ok(u128::from(1 + (start.elapsed().as_secs() / 5).min(30)) << 30);
            wait_while_growing(needed_gib << 30, read_free).await.unwrap();
            assert_eq!(start.elapsed().as_secs(), expected_seconds);
        }
    }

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
