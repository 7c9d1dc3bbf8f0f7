//! A restore empties no site that lacks the space for the restored data.

use std::process::Command;

use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::{Operation, OperationKind, RestoreRequest};

use super::checks::{commit, start};
use crate::fleet::fixture::{
    IAD, ORD, PDX, SCENARIO_TIMEOUT, TestResult, as_root, catch_up, mysqld, options, prepare, wait_for_commit,
};
use crate::volume::Volume;

/// Requires that the restore ends before it takes the claim, and returns its message.
async fn refusal(stack: &Stack, request: RestoreRequest) -> TestResult<String> {
    let epoch = stack.read_group().await?.epoch();
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    let decided = stack.wait_until("a refusal or a claim", SCENARIO_TIMEOUT * 3, |group| {
        let restore = Operation::latest(group, OperationKind::Restore);
        group.epoch() != epoch || restore.is_some_and(|restore| restore.id == id && !restore.is_running())
    });
    assert_eq!(decided.await?.epoch(), epoch);
    Ok(stack.wait_for_operation(&id).await?.message)
}

/// A restore is refused by the real space of a volume that two sites share, and succeeds with the space that it asks for.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_must_fit_the_free_space() -> TestResult {
    let Some(volume) = Volume::mount(1200)? else {
        return Ok(());
    };
    let options = options("full-volume").with_backup(Storage::Directory);
    let options = options.with_setting(Component::Backup, "backup.site-volume-bytes", "1099511627776");
    let stack = Box::pin(Stack::provision(options)).await?;
    for site in [PDX, ORD] {
        let (data, moved) = (&stack.lab().site(site)?.data_dir, volume.path(site));
        stack.lab().stop(&mysqld(site)).await?;
        assert!(Command::new("mv").args([data, &moved]).status()?.success());
        std::os::unix::fs::symlink(moved, data)?;
        stack.lab().start(&mysqld(site)).await?;
    }
    stack.start_components().await?;
    prepare(&stack).await?;
    stack.wait_until_archived().await?;
    let create = "CREATE TABLE app.large (id INT PRIMARY KEY) AUTOEXTEND_SIZE = 160M";
    as_root(&stack, IAD, &[create]).await?;
    let mut request = RestoreRequest::default();
    request.before_gtid = Some(commit(&stack, IAD, "DROP TABLE app.large").await?);
    for site in [PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
    }

    // This is enough for either site, but not for both.
    volume.leave_free(340)?;
    let message = refusal(&stack, request.clone()).await?;
    let (_, rest) = (message.split_once("the volume of \"pdx\" and \"ord\" needs ")).ok_or(message.as_str())?;
    let needed: u64 = rest.split(' ').next().unwrap_or_default().parse()?;
    wait_for_commit(&stack, IAD).await?;

    volume.leave_free(needed + 20)?;
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    stack.wait_for_success(&id).await?;

    // The space of the data that a site drops counts as free.
    stack.wait_until_archived().await?;
    volume.leave_free(needed + 60 - 2 * 160)?;
    let id = stack.request_operation(OperationKind::Restore).await?;
    stack.wait_for_success(&id).await?;
    Ok(stack.down().await?)
}

/// Without a sidecar's report, a restore needs a declared size that is large enough.
#[tokio::test(flavor = "multi_thread")]
async fn an_unmeasured_volume_needs_a_declared_size() -> TestResult {
    let undeclared = options("unknown-volume");
    let small = options("small-volume").with_setting(Component::Backup, "backup.site-volume-bytes", "314572800");
    for (options, reason) in [
        (undeclared, "the free space of \"ord\" is unknown"),
        (small, "backup.site-volume-bytes is 300 MiB"),
    ] {
        let stack = start(options.with_backup(Storage::Directory)).await?;
        stack.kill_sidecar(ORD).await?;
        let message = refusal(&stack, RestoreRequest::default()).await?;
        assert!(message.contains(reason), "{message}");
        stack.down().await?;
    }
    Ok(())
}
