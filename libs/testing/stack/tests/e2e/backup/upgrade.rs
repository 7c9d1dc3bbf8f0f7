//! Archives that an earlier release has written, or reads.

use std::path::PathBuf;

use bloodraven_stack::{Component, Storage};
use bloodraven_types::backup::OperationKind;

use super::buckets::enable_versioning;
use super::checks::{Contents, assert_restores, start};
use super::in_place::{ALL_SITES, assert_restored, make_mistake, restore};
use crate::fleet::fixture::{IAD, PDX, TestResult, fail_over_to, insert, options};

/// This release continues and restores an earlier one's archive, and that one can still follow it while the group is idle.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bloodraven-backup of an earlier release: set BLOODRAVEN_EARLIER_ARCHIVER to its path"]
async fn earlier_release_shares_the_archive() -> TestResult {
    let earlier = PathBuf::from(std::env::var("BLOODRAVEN_EARLIER_ARCHIVER")?);
    let stack = start(options("backup-upgrade").with_backup(Storage::S3)).await?;
    enable_versioning(&stack).await?;
    stack.configure_archiver("backup.url", &format!("{}-earlier", stack.archive()?.url));
    stack.replace_program(Component::Backup, Some(&earlier));
    stack.restart(Component::Backup).await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 3).await?;
    fail_over_to(&stack, PDX).await?;
    insert(&stack, PDX, 2).await?;
    let before = Contents::of(&stack, PDX).await?;
    let request = make_mistake(&stack, PDX, "DELETE FROM app.orders").await?;
    stack.wait_until_archived().await?;

    stack.replace_program(Component::Backup, None);
    stack.restart(Component::Backup).await?;
    insert(&stack, PDX, 1).await?;
    stack.wait_until_archived().await?;
    let latest = Contents::of(&stack, PDX).await?;
    assert_restores(&stack, &[], &latest).await?;
    let mistake = request.before_gtid.as_deref().ok_or("no GTID")?;
    assert_restores(&stack, &["--before", mistake], &before).await?;
    let verification = stack.request_operation(OperationKind::Verification).await?;
    stack.wait_for_success(&verification).await?;
    let list = String::from_utf8(stack.backup_command()?.arg("list").output().await?.stdout)?;
    // A gap would have led to a second base backup.
    assert!(
        list.contains(": restorable from ") && list.lines().count() == 3,
        "{list}"
    );

    // The earlier release also relies on this to see that an archive is not abandoned.
    let idle = stack.wait_until_archived().await?;
    stack.replace_program(Component::Backup, Some(&earlier));
    assert_restores(&stack, &["--time", &idle.to_string()], &latest).await?;

    stack.replace_program(Component::Backup, None);
    restore(&stack, request).await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;
    Ok(stack.down().await?)
}
