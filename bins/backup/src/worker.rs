//! Runs one operation to its end, and records its progress and result.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::{can_cancel, must_finish, operation_uuid};
use bloodraven_ports::Clock as _;
use bloodraven_types::backup::OperationKind;
use bloodraven_types::text::escape_controls;
use bloodraven_types::{Group, GroupStatus};
use futures::FutureExt as _;
use tokio::time::sleep;

use crate::clients::Clients;
use crate::progress::Progress;
use crate::scratch::{disk, keyring};
use crate::task::{Task, find_running};
use crate::{base_backup, outage, restore};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// An operation that is interrupted more often probably causes that itself.
const MAX_ATTEMPTS: u32 = 12;
/// A hung scratch server would block all later operations of its kind. Checking one very large table takes hours.
const STALL_HOURS: u64 = 12;
const MAX_MESSAGE_CHARS: usize = 2000;

/// An error means that no result was recorded.
pub(crate) async fn run(mut clients: Clients, kind: OperationKind, fingerprint: String) -> Result<()> {
    let directory = std::path::absolute(clients.config.backup.work_dir.join(kind.label()))?;
    let lock = std::fs::File::create(directory.with_extension("lock")).context("cannot write to backup.work-dir")?;
    lock.try_lock().context("another process uses backup.work-dir")?;
    let count_attempt = |group: &Group, status: &mut GroupStatus| {
        if let Some(mut operation) = find_running(group, kind, &fingerprint).cloned() {
            operation.attempts += 1;
            status.backup.get_or_insert_default().record(operation);
        }
        Ok(())
    };
    let group = clients.update_status(count_attempt).await?;
    let Some(operation) = find_running(&group, kind, &fingerprint) else {
        return Ok(());
    };
    tracing::info!(%kind, id = operation.id, attempt = operation.attempts, "began an operation");
    let progress = Progress::default();
    clients.bucket = outage::tolerate(&clients.bucket, &progress);
    let task = Task {
        clients,
        operation: operation.clone(),
        uuid: operation_uuid(&group, operation),
        directory,
        progress,
    };
    tokio::select! {
        result = finish(&task) => result?,
        () = publish_progress(&task) => {}
    }
    keyring::remove_with(&task.clients.config.backup, &task.directory).await
}

/// Whether no number of interruptions may end the operation. A failure would suggest that the group is unchanged.
pub(crate) fn must_resume(group: &Group, kind: OperationKind) -> bool {
    must_finish(group, kind) || !can_cancel(group, kind)
}

async fn finish(task: &Task) -> Result<()> {
    let kind = task.operation.kind;
    loop {
        let result = attempt(task).await;
        let result = result.map_err(|error| {
            escape_controls(&format!("{error:#}"))
                .chars()
                .take(MAX_MESSAGE_CHARS)
                .collect::<String>()
        });
        match &result {
            Ok(detail) => tracing::info!(%kind, detail, "the operation has succeeded"),
            Err(error) => tracing::warn!(%kind, error, "the operation has failed"),
        }
        let end = task.update(|group, _, operation| {
            match &result {
                Err(error) if must_finish(group, kind) => {
                    operation.message = format!("trying again after an error: {error}")
                }
                Ok(_) | Err(_) => operation.end(result.clone(), task.clients.clock.now()),
            }
            Ok(())
        });
        match task.current(&end.await?) {
            Ok(operation) => task.progress.report(operation.message.clone()),
            Err(_) => return Ok(()),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn attempt(task: &Task) -> Result<String> {
    let kind = task.operation.kind;
    let (config, is_essential) = (
        &task.clients.config.backup,
        must_resume(&task.clients.group().await?, kind),
    );
    // A group without a writer comes before the node's other pods.
    let keep_free_percent = if is_essential { 0 } else { config.keep_free_percent };
    ensure!(
        task.operation.attempts <= MAX_ATTEMPTS || is_essential,
        "the operation was interrupted {MAX_ATTEMPTS} times; check the memory limit and the volume of its pod"
    );
    let work = match kind {
        OperationKind::Backup => base_backup::take(task).boxed(),
        OperationKind::Verification => restore::verify(task).boxed(),
        OperationKind::Restore => restore::restore(task).boxed(),
        OperationKind::TableRestore => restore::restore_tables(task).boxed(),
        OperationKind::DryRun => return restore::dry_run(task).boxed().await,
    };
    tokio::select! {
        result = disk::guard(&config.work_dir, keep_free_percent, work) => result,
        last = task.progress.stalled(Duration::from_hours(STALL_HOURS)) => {
            bail!("no progress in {STALL_HOURS} hours ({}); check the work volume and the pod's limits", last.message)
        }
    }
}

/// Returns when the attempt is over. The work goes on while the API server is unreachable.
async fn publish_progress(task: &Task) {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        if task.update(|_, _, _| Ok(())).await.is_err()
            && task
                .clients
                .group()
                .await
                .is_ok_and(|group| task.current(&group).is_err())
        {
            return;
        }
    }
}
