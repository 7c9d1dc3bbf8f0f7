//! Backups and the archive survive interruptions, and do not get in the way of a failover.

use std::time::Duration;

use bloodraven_lab::ProcessName;
use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::{Operation, OperationKind};
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::{Group, annotation};

use super::checks::{Contents, PADDING, THROTTLE, assert_refused, assert_restores, commit, start};
use crate::fleet::fixture::{
    IAD, ORD, PDX, SCENARIO_TIMEOUT, TestResult, as_root, eventually, fail_over_to, insert, options, run,
};

/// A backup and a verification that are killed at each step, together with the archiver, finish, and no transaction is
/// lost or repeated.
#[tokio::test(flavor = "multi_thread")]
async fn operations_are_killed_at_each_step() -> TestResult {
    let stack = start(options("backup-kills").with_backup(Storage::S3)).await?;
    let verification = [
        "Planning",
        "Downloading",
        "Recovering",
        "Replaying",
        "Checking",
        "Auditing",
    ];
    let first_backup = kill_at_each(&stack, OperationKind::Verification, &verification)
        .await?
        .plan
        .ok_or("no plan")?
        .backup;
    kill_at_each(
        &stack,
        OperationKind::Backup,
        &["Preparing", "Cloning", "Recovering", "Checking", "Uploading", "Pruning"],
    )
    .await?;
    let (time, contents) = (
        stack.wait_until_archived().await?.to_string(),
        Contents::of(&stack, IAD).await?,
    );
    assert_restores(&stack, &[], &contents).await?;
    assert_restores(&stack, &["--backup", &first_backup, "--time", &time], &contents).await?;
    Ok(stack.down().await?)
}

async fn kill_at_each(stack: &Stack, kind: OperationKind, steps: &[&str]) -> TestResult<Operation> {
    insert(stack, IAD, 5).await?;
    let mut seen = stack.logs(Component::Backup).len();
    let id = stack.request_operation(kind).await?;
    for step in steps {
        stack.wait_for_step(seen, step).await?;
        stack.kill(Component::Backup).await?;
        insert(stack, IAD, 5).await?;
        seen = stack.logs(Component::Backup).len();
        stack.start(Component::Backup).await?;
    }
    Ok(stack.wait_for_success(&id).await?)
}

/// The archive catches up after the bucket was down during a failover, and after the archiver was killed during an upload.
#[tokio::test(flavor = "multi_thread")]
async fn the_archive_outlasts_an_unreachable_bucket() -> TestResult {
    let stack = start(options("no-bucket").with_backup(Storage::S3)).await?;
    stack.lab().pause(&ProcessName::S3).await?;
    insert(&stack, IAD, 5).await?;
    eventually("a reported lag", SCENARIO_TIMEOUT, async || {
        Ok((stack.backup_metric("archive_lag_seconds").await > Some(12.0)).then_some(()))
    })
    .await?;
    stack.kill(Component::Backup).await?;
    stack.lab().kill(&ProcessName::S3).await?;
    stack.start(Component::Backup).await?;
    fail_over_to(&stack, PDX).await?;
    insert(&stack, PDX, 5).await?;
    assert_refused(&stack, &[], "cannot access s3://").await?;
    let names_bucket = |group: &Group| {
        let mut problems = group.status.backup.iter().flat_map(|backup| &backup.archive.problems);
        problems.any(|problem| problem.contains("cannot access s3://"))
    };
    stack
        .wait_until("the problem", Duration::from_secs(180), names_bucket)
        .await?;

    stack.lab().start(&ProcessName::S3).await?;
    stack.wait_until_archived().await?;
    assert_eq!(stack.backup_metric("last_gap_timestamp_seconds").await, Some(0.0));
    assert_restores(&stack, &[], &Contents::of(&stack, PDX).await?).await?;
    Ok(stack.down().await?)
}

/// A site is promoted and demoted while a backup clones it, and the backup can be cancelled.
#[tokio::test(flavor = "multi_thread")]
async fn no_failover_waits_for_a_backup() -> TestResult {
    let stack = start(options("busy-donor").with_backup(Storage::Directory)).await?;
    commit(&stack, IAD, PADDING).await?;
    run(&stack, &format!("pause orders {ORD}")).await?;
    stack.configure_archiver("backup.mysqld-options", r#"["--loose-clone-max-data-bandwidth=1"]"#);
    stack.restart(Component::Backup).await?;
    let id = stack.request_operation(OperationKind::Backup).await?;
    let is_cloning = |group: &Group| {
        let backup = group.latest_operation(OperationKind::Backup);
        backup.is_some_and(|backup| backup.id == id && backup.step == "Cloning" && backup.warnings.is_empty())
    };
    stack.wait_until("the clone", SCENARIO_TIMEOUT * 2, is_cloning).await?;
    for site in [PDX, IAD] {
        fail_over_to(&stack, site).await?;
    }
    assert!(is_cloning(&stack.read_group().await?));
    run(&stack, "backup orders --cancel").await?;
    let work = stack.backup_work_dir().join("backup");
    eventually("the removal of the copy", SCENARIO_TIMEOUT, async || {
        Ok((!work.exists()).then_some(()))
    })
    .await?;
    Ok(stack.down().await?)
}

/// A backup waits for a reclone that occupies its only donor, and then succeeds without a warning.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_a_reclone() -> TestResult {
    let stack = start(options("awaits-reclone").with_backup(Storage::Directory)).await?;
    commit(&stack, IAD, PADDING).await?;
    run(&stack, &format!("pause orders {ORD}")).await?;
    as_root(&stack, PDX, &[THROTTLE]).await?;
    let request = format!("{}={PDX}:confirm=orders", annotation::RECLONE_SITE);
    let annotated = stack
        .kubectl(["annotate", "mysqlfailovergroup", "orders", &request])
        .await?;
    assert!(annotated.status.success());
    let is_cloning = |group: &Group| {
        group
            .status
            .reclone
            .as_ref()
            .is_some_and(|reclone| reclone.phase == ReclonePhase::Cloning)
    };
    stack.wait_until("the reclone", SCENARIO_TIMEOUT, is_cloning).await?;

    let id = stack.request_operation(OperationKind::Backup).await?;
    let is_waiting = |group: &Group| {
        let backup = group.latest_operation(OperationKind::Backup);
        backup.is_some_and(|backup| backup.id == id && backup.message.contains("the reclone of \"pdx\""))
    };
    stack
        .wait_until("the waiting backup", SCENARIO_TIMEOUT, is_waiting)
        .await?;
    as_root(&stack, PDX, &["SET GLOBAL clone_max_data_bandwidth = 0"]).await?;
    assert_eq!(stack.wait_for_success(&id).await?.warnings, [""; 0]);
    Ok(stack.down().await?)
}
