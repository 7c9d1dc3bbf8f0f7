//! Carries out a plan on a scratch server, and proves the result.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use bloodraven_archive::Plan;
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_types::text::counted;

use super::replay;
use crate::config::BackupSection;
use crate::progress::{Metered, Progress};
use crate::scratch::{Launcher, Scratch, check, disk};
use crate::sql;

/// How to start the copy that [`rebuild`] leaves in `directory`.
pub(super) fn launcher(config: &BackupSection, plan: &Plan, directory: &Path) -> Result<Launcher> {
    let mut launcher = Launcher::new(config, directory.join("data"), &plan.backup.settings)?;
    launcher.uses_utc = plan.backup.time_zone_offsets == Some([0, 0]);
    Ok(launcher)
}

/// Replaces the contents of `directory`. The returned server has exactly the expected transactions, and no damaged table.
pub(crate) async fn rebuild(
    config: &BackupSection,
    bucket: &Bucket,
    plan: &Plan,
    directory: &Path,
    progress: &Progress,
) -> Result<Scratch> {
    let (backup, launcher) = (&plan.backup, launcher(config, plan, directory)?);
    launcher.check_program().await?;
    progress.begin("Downloading", format!("downloading backup {}", backup.id));
    disk::recreate(directory).await?;
    disk::require_space(directory, backup.bytes)?;
    let (data, meter, bytes) = (launcher.data.clone(), progress.clone(), backup.bytes);
    let download = bucket.download_backup(&backup.id, move |file| {
        tar::Archive::new(Metered::new(file, meter, bytes)).unpack(data)
    });
    download.await.with_context(|| {
        format!(
            "cannot download backup {} (--backup with --time begins with an earlier one)",
            backup.id
        )
    })?;
    progress.begin("Recovering", "starting the copy");
    let started = launcher.start().await;
    let mut scratch =
        started.with_context(|| format!("cannot open the backup, which is from MySQL {}", backup.server_version))?;
    require_exactly(&mut scratch, &backup.gtid_set).await?;
    if let Some(offsets @ [january, july]) = backup.time_zone_offsets {
        // The binary log only says "SYSTEM", so DDL that converts times would silently give other values.
        ensure!(
            sql::time_zone_offsets(&mut scratch.session).await? == offsets,
            "the servers' time zone is {january:+} minutes from UTC in January and {july:+} in July, but that of the scratch \
             server is not; set the environment variable TZ of bloodraven-backup"
        );
    }
    replay::replay(&mut scratch, bucket, plan, progress).await?;
    if !plan.markers.is_empty() {
        scratch
            .session
            .query(&format!("SET GLOBAL gtid_purged = '+{}'", plan.markers))
            .await?;
    }
    require_exactly(&mut scratch, &plan.expected).await?;
    check::read_all_tables(&mut scratch, progress).await?;
    let prepared = sql::rows(&mut scratch.session, "XA RECOVER").await?;
    if !prepared.is_empty() {
        let count = counted(prepared.len(), "prepared XA transaction");
        progress.warn(format!(
            "the restored data has {count}; list them with XA RECOVER, and commit or roll back each"
        ));
    }
    Ok(scratch)
}

async fn require_exactly(scratch: &mut Scratch, expected: &GtidSet) -> Result<()> {
    let executed = scratch.executed().await?;
    ensure!(
        executed == *expected,
        "the copy does not have the expected transactions; missing: \"{}\", unexpected: \"{}\"",
        expected.subtract(&executed),
        executed.subtract(expected)
    );
    Ok(())
}
