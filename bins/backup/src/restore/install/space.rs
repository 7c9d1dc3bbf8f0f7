//! Checks that the restored data fits into the sites' volumes. MySQL checks that only after it has dropped a site's data.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow, ensure};
use bloodraven_mysql::{Administrator, FreeSpace};
use tokio::time::{Instant, sleep, timeout};

use super::attempt::STATEMENT_TIMEOUT;
use super::clone_size::{CloneSize, read_redo_bytes};
use super::site::{self, Site};
use crate::sql;
use crate::task::Task;

/// A site keeps its system tablespaces and its undo logs until it restarts with the clone.
const SYSTEM_FILE_BYTES: u64 = 160 << 20;
/// Enough for a sidecar to reconnect.
const REPORT_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The size of the users' tablespaces in the data directory, which have relative paths.
const TABLESPACE_BYTES: &str = "SELECT COALESCE(SUM(t.allocated_size), 0) FROM information_schema.innodb_tablespaces t \
     JOIN (SELECT DISTINCT space FROM information_schema.innodb_datafiles WHERE path NOT LIKE '/%') f USING (space) \
     WHERE t.space_type IN ('Single', 'General') AND t.name <> 'mysql' AND t.name NOT LIKE 'mysql/%'";

/// The sites on one file system.
#[derive(Default)]
struct Volume {
    sites: Vec<String>,
    free_bytes: u64,
    needed_bytes: u64,
}

/// Makes the refusal that does not depend on the data's size, which is known only after the rebuild.
pub(super) async fn require_known(task: &Task, sites: &[Site<'_>]) -> Result<()> {
    if task.clients.config.backup.site_volume_bytes.is_none() {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        for site in sites {
            measure(site, deadline)
                .await
                .map_err(|unknown| with_size_advice(&unknown))?;
        }
    }
    Ok(())
}

/// Refuses the restore unless each site has room for a clone of this size.
pub(super) async fn require_room(task: &Task, size: CloneSize) -> Result<()> {
    let sites = Site::open_all(task, &task.clients.group().await?).await?;
    let (mut volumes, deadline) = (BTreeMap::<_, Volume>::new(), Instant::now() + REPORT_TIMEOUT);
    for site in &sites {
        let read = async { read_redo_bytes(&mut site::connect(site).await?).await };
        let redo_bytes = timeout(STATEMENT_TIMEOUT, read)
            .await
            .with_context(|| format!("\"{}\" does not respond", site.name()))??;
        let clone_bytes = size.bytes_on_site(redo_bytes);
        match measure(site, deadline).await {
            Ok((free, dropped_bytes)) => {
                let volume = volumes.entry(free.volume).or_default();
                volume.sites.push(format!("\"{}\"", site.name()));
                volume.free_bytes = free.bytes;
                volume.needed_bytes += clone_bytes.saturating_sub(dropped_bytes);
            }
            Err(unknown) => check_declared_size(task, &unknown, clone_bytes + redo_bytes + SYSTEM_FILE_BYTES)?,
        }
    }
    for volume in volumes.values() {
        ensure!(
            volume.free_bytes >= volume.needed_bytes,
            "the volume of {} needs {} MiB of free space for the restored data and a new redo log, and has {} MiB; enlarge it, delete other \
             files from it, or leave a site out with `kubectl bloodraven pause`",
            volume.sites.join(" and "),
            volume.needed_bytes.div_ceil(1 << 20),
            volume.free_bytes >> 20
        );
    }
    Ok(())
}

/// The free space, and the bytes that a clone frees before it copies anything.
async fn measure(site: &Site<'_>, deadline: Instant) -> Result<(FreeSpace, u64)> {
    let read = async {
        let mut session = site::connect(site).await?;
        // In this order, what the server writes meanwhile is not counted twice.
        let dropped_bytes = read_dropped_bytes(&mut session).await?;
        loop {
            if let Some(free) = FreeSpace::read(&mut session).await? {
                return Ok((free, dropped_bytes));
            }
            ensure!(Instant::now() < deadline, "no sidecar reports it");
            sleep(POLL_INTERVAL).await;
        }
    };
    let measured = timeout(STATEMENT_TIMEOUT, read)
        .await
        .context("the server does not respond")
        .flatten();
    measured.with_context(|| format!("the free space of \"{}\" is unknown", site.name()))
}

async fn read_dropped_bytes(session: &mut Administrator) -> Result<u64> {
    let mut bytes: u64 = sql::value(session, TABLESPACE_BYTES).await?;
    if sql::value::<u8>(session, "LOCATE(@@datadir, @@log_bin_basename) <=> 1").await? == 1 {
        for log in sql::rows(session, "SHOW BINARY LOGS").await? {
            bytes += log.get::<u64>("file_size")?;
        }
    }
    Ok(bytes)
}

fn with_size_advice(unknown: &Error) -> Error {
    anyhow!(
        "{unknown:#}; set backup.site-volume-bytes to the space that each server can use, or run this release's sidecar with \
         sidecar.pid-file, as mysqld's user and group"
    )
}

fn check_declared_size(task: &Task, unknown: &Error, file_bytes: u64) -> Result<()> {
    let size = task.clients.config.backup.site_volume_bytes;
    let size = size.ok_or_else(|| with_size_advice(unknown))?;
    // A file system uses about 5% of its volume itself.
    let needed = file_bytes + file_bytes / 20;
    ensure!(
        size >= needed,
        "{unknown:#}; the restored data needs {} MiB, but backup.site-volume-bytes is {} MiB; enlarge the volume, and raise that \
         setting",
        needed.div_ceil(1 << 20),
        size >> 20
    );
    task.progress
        .warn(format!("{unknown:#}; relying on backup.site-volume-bytes"));
    Ok(())
}
