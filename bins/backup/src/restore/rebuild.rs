//! Carries out a plan on a scratch server, and proves the result.

use std::path::Path;

use anyhow::{Context as _, Result};
use bloodraven_archive::Plan;
use bloodraven_bucket::Bucket;
use bloodraven_types::text::counted;

use super::replay;
use crate::config::BackupSection;
use crate::progress::{Metered, Progress};
use crate::scratch::check::Scope;
use crate::scratch::{Launcher, Scratch, check, disk, keyring, tar_file};
use crate::sql;

/// How to start the copy that [`rebuild`] leaves in `directory`.
pub(super) fn launcher(config: &BackupSection, plan: &Plan, directory: &Path) -> Result<Launcher> {
    Launcher::for_backup(config, directory.join("data"), &plan.backup)
}

/// Replaces the contents of `directory`. The returned server has exactly the expected transactions, and no damaged table in the scope.
pub(crate) async fn rebuild(
    config: &BackupSection,
    bucket: &Bucket,
    plan: &Plan,
    scope: &Scope,
    directory: &Path,
    progress: &Progress,
) -> Result<Scratch> {
    let (backup, launcher) = (
        &plan.backup,
        launcher(config, plan, directory)?.for_replay(config, &plan.backup.plugins)?,
    );
    launcher.check_program().await?;
    progress.report("waiting for free space".to_owned());
    keyring::recreate_with(config, directory).await?;
    disk::wait_for_space(directory, backup.bytes, config.keep_free_percent).await?;
    progress.begin("Downloading", format!("downloading backup {}", backup.id));
    let (copy, meter, bytes) = (launcher.clone(), progress.clone(), backup.bytes);
    let download = bucket.download_backup(&backup.id, move |file| {
        tar_file::unpack(Metered::new(file, meter, bytes), &copy.data, copy.keyring.as_ref())
    });
    let has_keyring = download.await.with_context(|| {
        format!(
            "cannot download backup {} (--backup with --time begins with an earlier one)",
            backup.id
        )
    })?;
    if launcher.keyring.is_some() && !has_keyring {
        progress.warn(format!(
            "backup {} predates encryption, so its tables are written in plain text",
            backup.id
        ));
    }
    progress.begin("Recovering", "starting the copy");
    let started = launcher.start().await;
    let mut scratch =
        started.with_context(|| format!("cannot open the backup, which is from MySQL {}", backup.server_version))?;
    scratch.require_exactly(&backup.gtid_set).await?;
    replay::replay(&mut scratch, bucket, backup, &plan.replays, scope, progress).await?;
    if !plan.markers.is_empty() {
        scratch
            .session
            .query(&format!("SET GLOBAL gtid_purged = '+{}'", plan.markers))
            .await?;
    }
    check::read_tables(&mut scratch, scope, progress).await?;
    scratch.require_exactly(&plan.expected).await?;
    let prepared = sql::rows(&mut scratch.session, "XA RECOVER").await?;
    if !prepared.is_empty() && scope.tables.is_none() {
        let count = counted(prepared.len(), "prepared XA transaction");
        progress.warn(format!(
            "the restored data has {count}; list them with XA RECOVER, and commit or roll back each"
        ));
    }
    Ok(scratch)
}
