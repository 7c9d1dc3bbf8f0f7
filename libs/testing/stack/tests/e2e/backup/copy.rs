//! Restores from another group's archive.

use bloodraven_stack::{Component, Stack, Storage};

use super::checks::{Contents, assert_restores, start};
use crate::fleet::fixture::{IAD, ORD, PDX, TestResult, count_rows, insert, options, run, wait_for_commit};

/// After `restore --from` copies a running group into a new one, each archive restores its own group's data.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_group_has_its_own_archive() -> TestResult {
    let source = start(options("copy-source").with_backup(Storage::S3)).await?;
    insert(&source, IAD, 5).await?;
    let mut archive = source.archive()?.clone();
    let command = format!("restore orders --confirm orders --from {}", archive.url);
    // One prefix begins with the other, which must not mix their objects.
    archive.url.push_str("-copy");
    let copy = Box::pin(Stack::up(options("copy").with_backup(Storage::Existing(archive)))).await?;
    copy.wait_until_settled().await?;
    source.wait_until_archived().await?;

    run(&copy, &command).await?;
    for site in [IAD, PDX, ORD] {
        assert_eq!(count_rows(&copy, site).await?, 5, "{site}");
    }
    wait_for_commit(&copy, IAD).await?;
    insert(&source, IAD, 1).await?;
    insert(&copy, IAD, 2).await?;
    for (stack, rows) in [(&source, 6), (&copy, 7)] {
        stack.wait_until_archived().await?;
        assert_eq!(count_rows(stack, IAD).await?, rows);
        assert_restores(stack, &[], &Contents::of(stack, IAD).await?).await?;
    }
    copy.down().await?;

    // The source's former prefix never gets this row.
    source.configure_archiver("backup.url", &format!("{}-new", source.archive()?.url));
    source.restart(Component::Backup).await?;
    insert(&source, IAD, 1).await?;
    run(&source, &format!("{command} --dry-run")).await?;
    Ok(source.down().await?)
}
