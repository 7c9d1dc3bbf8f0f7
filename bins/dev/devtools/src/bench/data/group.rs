//! Backs up, restores, compares and reclones a group of two sites.

use std::cell::RefCell;
use std::fs::DirEntry;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::Wait;
use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::Group;
use bloodraven_types::backup::{OperationKind, OperationPhase, RestoreRequest};
use bloodraven_types::enums::ReclonePhase;

use super::{Case, TIMEOUT, run_verb, stack_options};
use crate::bench::memory::{peak_mebibytes, reset_peak};
use crate::bench::peers::{self, BUFFER_POOL};
use crate::bench::switchover::REMOTE;

impl Case<'_> {
    pub(super) async fn measure_group(&mut self) -> Result<()> {
        let options = stack_options(self.release, 2).with_backup(Storage::S3);
        let options = options.with_setting(
            Component::Backup,
            "backup.mysqld-options",
            &format!("[{BUFFER_POOL:?}]"),
        );
        let stack = Box::pin(Stack::provision(options)).await?;
        stack.add_administrator().await?;
        self.orders.load(stack.lab()).await?;
        self.orders.remove_templates()?;
        stack.start_components_except(&[Component::Backup]).await?;
        stack.wait_until_settled().await?;
        self.record("bare clone", peers::measure_clone(&stack, REMOTE).await?, None);
        let (time, peak) = run_verb(&stack, "verify").await?;
        self.record("verify", time, peak);
        Box::pin(self.measure_reclone(&stack)).await?;

        // A new archive begins with a base backup.
        stack.start(Component::Backup).await?;
        self.follow(&stack, "base backup", OperationKind::Backup).await?;
        wait_for_removal(&stack, OperationKind::Backup).await?;
        stack.wait_until_archived().await?;
        stack.request_operation(OperationKind::Verification).await?;
        self.follow(&stack, "verification of the backup", OperationKind::Verification)
            .await?;
        wait_for_removal(&stack, OperationKind::Verification).await?;
        let small = RestoreRequest {
            tables: self.orders.tables().last().map(|(name, _)| name).into_iter().collect(),
            ..RestoreRequest::default()
        };
        stack.request_restore(OperationKind::TableRestore, small).await?;
        self.follow(&stack, "restore of a small table", OperationKind::TableRestore)
            .await?;
        wait_for_removal(&stack, OperationKind::TableRestore).await?;
        stack.wait_until_archived().await?;
        stack.request_operation(OperationKind::Restore).await?;
        let restore = self.follow(&stack, "restore in place", OperationKind::Restore);
        stack.with_server_supervisor(restore).await??;
        // It would begin another backup.
        stack.kill(Component::Backup).await?;
        self.orders.check(stack.lab().mysql(REMOTE).await?).await?;
        self.orders.recover_templates(stack.lab(), REMOTE).await?;
        Ok(stack.down().await?)
    }

    async fn measure_reclone(&mut self, stack: &Stack) -> Result<()> {
        let started = Instant::now();
        stack.run_verb("reclone", &[REMOTE, "--cold"]).await?;
        let has_ended =
            |group: &Group| (group.status.reclone.as_ref()).is_some_and(|reclone| reclone.phase.is_terminal());
        let group = stack.with_server_supervisor(stack.wait_until("the reclone", TIMEOUT, has_ended));
        let reclone = group.await??.status.reclone.context("the status has no reclone")?;
        ensure!(reclone.phase == ReclonePhase::Succeeded, "{}", reclone.message);
        self.record("reclone", started.elapsed(), None);
        Ok(stack.wait_until_settled().await.map(drop)?)
    }

    /// Times the first operation of a kind, which has just been requested, and prints its progress.
    async fn follow(&mut self, stack: &Stack, path: &'static str, kind: OperationKind) -> Result<()> {
        let archiver = *stack
            .pids(Component::Backup)
            .first()
            .context("the archiver is not running")?;
        reset_peak(archiver)?;
        let (started, shown) = (Instant::now(), RefCell::new(String::new()));
        let has_ended = |group: &Group| {
            group.latest_operation(kind).is_some_and(|operation| {
                let line = format!("{}: {}", operation.step, operation.message);
                if shown.replace(line.clone()) != line {
                    eprintln!("{:>7.1} s  {line}", started.elapsed().as_secs_f64());
                }
                !operation.is_running()
            })
        };
        let group = stack.wait_until(path, TIMEOUT, has_ended).await?;
        let has_succeeded =
            (group.latest_operation(kind)).is_some_and(|operation| operation.phase == OperationPhase::Succeeded);
        ensure!(has_succeeded, "the {path} has failed");
        self.record(path, started.elapsed(), peak_mebibytes(archiver));
        Ok(())
    }
}

/// An operation's files are removed after its result, which would add to the time of the next one.
async fn wait_for_removal(stack: &Stack, kind: OperationKind) -> Result<()> {
    let directory = stack.backup_work_dir().join(kind.label());
    let wait = Wait::new(format!("the removal of {}", directory.display()), TIMEOUT);
    while directory.exists() {
        wait.retry().await?;
    }
    // A scratch server that is still exiting holds the space of its files.
    for pid in stack.pids(Component::Backup) {
        let has_children =
            |task: DirEntry| std::fs::read(task.path().join("children")).is_ok_and(|pids| !pids.is_empty());
        while std::fs::read_dir(format!("/proc/{pid}/task"))?
            .flatten()
            .any(has_children)
        {
            wait.retry().await?;
        }
    }
    Ok(())
}
