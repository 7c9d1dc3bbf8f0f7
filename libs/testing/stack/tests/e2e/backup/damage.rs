//! A damaged archive or a full disk never gives a wrong result, and retention deletes only what nothing needs.

use std::path::Path;
use std::process::Command;

use bloodraven_bucket::{Bucket, BucketOptions, Key};
use bloodraven_gtid::GtidSet;
use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::{OperationKind, OperationPhase};

use super::checks::{Contents, assert_refused, assert_restores, commit, objects, start};
use crate::fleet::fixture::{IAD, TestResult, insert, options, wait_for_commit};
use crate::support::now;

/// A missing, truncated or altered object, a wrong key and a full disk are each named, and the group keeps its data.
#[tokio::test(flavor = "multi_thread")]
async fn damage_is_named_and_destroys_nothing() -> TestResult {
    let stack = start(options("damage").with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 100).await?;
    stack.wait_until_archived().await?;
    let last = |kind| -> TestResult<_> { Ok(objects(&stack, kind)?.pop().ok_or("no object")?) };
    let (segment, entry) = (last("binlog")?, last("journal")?);
    insert(&stack, IAD, 1).await?;
    stack.wait_until_archived().await?;
    for object in [&segment, &entry, &last("journal")?, &last("base")?] {
        refuse_each_damage(&stack, object).await?;
    }
    refuse_full_disk(&stack).await?;

    let (contents, intact) = (Contents::of(&stack, IAD).await?, std::fs::read(&segment)?);
    std::fs::remove_file(&segment)?;
    let id = stack.request_operation(OperationKind::Restore).await?;
    let restore = stack.wait_for_operation(&id).await?;
    assert!(
        restore.phase == OperationPhase::Failed && restore.message.contains("is missing"),
        "{restore:#?}"
    );
    assert_eq!(Contents::of(&stack, IAD).await?, contents);
    std::fs::write(&segment, intact)?;
    assert_restores(&stack, &[], &contents).await?;
    wait_for_commit(&stack, IAD).await?;

    let other_key = stack.generate_backup_key("other.key").await?;
    stack.configure_archiver("backup.key-file", &other_key.to_string_lossy());
    assert_refused(&stack, &[], "is encrypted with another key").await?;
    stack.restart(Component::Backup).await?;
    stack.wait_for_archiver_log(0, "is encrypted with another key").await?;
    Ok(stack.down().await?)
}

async fn refuse_each_damage(stack: &Stack, object: &Path) -> TestResult {
    let (name, intact) = (object.display(), std::fs::read(object)?);
    let mut altered = intact.clone();
    *altered.last_mut().ok_or("the object is empty")? ^= 1;
    for damaged in [&altered, intact.split_at(intact.len() - 20).0] {
        std::fs::write(object, damaged)?;
        assert_refused(stack, &[], &format!("{name} is truncated or altered")).await?;
    }
    std::fs::remove_file(object)?;
    assert_refused(stack, &[], &format!("{name} is missing")).await?;
    Ok(std::fs::write(object, intact)?)
}

/// The small file system exists only in the command's own mount namespace.
async fn refuse_full_disk(stack: &Stack) -> TestResult {
    let (directory, backup) = (tempfile::tempdir()?, stack.backup_command()?);
    let on_small_disk = || {
        let mut command = Command::new("unshare");
        let script = r#"mount -t tmpfs -o size=30m tmpfs "$0" && exec "$@""#;
        command
            .args(["--map-root-user", "--mount", "sh", "-c", script])
            .arg(directory.path());
        command
    };
    if !on_small_disk()
        .arg("true")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        println!("skipped: the check with a full disk needs a mount namespace");
        return Ok(());
    }
    let mut extract = tokio::process::Command::from(on_small_disk());
    extract
        .arg(backup.as_std().get_program())
        .args(backup.as_std().get_args());
    let output = extract
        .arg("extract")
        .arg(directory.path().join("data"))
        .output()
        .await?;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("is too full"), "{error}");
    Ok(())
}

/// Without a retention period, the last verified backup and its logs stay until a later one is verified.
#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_last_verified_backup() -> TestResult {
    let options = options("retention").with_backup(Storage::Directory);
    let stack = start(options.with_setting(Component::Backup, "backup.retention-days", "0")).await?;
    let run = async |kind| stack.wait_for_success(&stack.request_operation(kind).await?).await;
    run(OperationKind::Verification).await?;
    insert(&stack, IAD, 3).await?;
    let (time, contents) = (
        stack.wait_until_archived().await?.to_string(),
        Contents::of(&stack, IAD).await?,
    );
    let earliest = [objects(&stack, "base")?, objects(&stack, "binlog")?].concat();
    insert(&stack, IAD, 3).await?;
    stack.wait_until_archived().await?;
    run(OperationKind::Backup).await?;
    assert_restores(&stack, &["--time", &time], &contents).await?;

    run(OperationKind::Verification).await?;
    run(OperationKind::Backup).await?;
    assert_eq!(objects(&stack, "manifests")?.len(), 2);
    assert!(earliest.iter().all(|object| !object.exists()));
    assert_refused(&stack, &["--time", &time], "the earliest point is").await?;
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?).await?;
    Ok(stack.down().await?)
}

/// A verification fails if only the first backup of the window is damaged.
#[tokio::test(flavor = "multi_thread")]
async fn a_verification_covers_the_whole_window() -> TestResult {
    let stack = start(options("old-backup").with_backup(Storage::Directory)).await?;
    let run = async |kind| stack.wait_for_operation(&stack.request_operation(kind).await?).await;
    let part = objects(&stack, "base")?.pop().ok_or("no backup")?;
    assert_eq!(run(OperationKind::Backup).await?.phase, OperationPhase::Succeeded);
    std::fs::remove_file(&part)?;
    let message = run(OperationKind::Verification).await?.message;
    let problem = format!("{} is missing", part.display());
    assert!(
        message.contains("an earlier part of the window") && message.contains(&problem),
        "{message}"
    );
    Ok(stack.down().await?)
}

/// If the latest backup is damaged, the options that the error advises restore the same state from an earlier one. So does the time that
/// the error for a later time advises.
#[tokio::test(flavor = "multi_thread")]
async fn the_advised_backup_and_time_are_restored() -> TestResult {
    let stack = start(options("advice").with_backup(Storage::Directory)).await?;
    let manifest = objects(&stack, "manifests")?.pop().ok_or("no backup")?;
    let first = manifest.file_prefix().and_then(|id| id.to_str()).ok_or("no ID")?;
    let backup = stack.request_operation(OperationKind::Backup).await?;
    stack.wait_for_success(&backup).await?;
    insert(&stack, IAD, 3).await?;
    let time = stack.wait_until_archived().await?.to_string();
    let contents = Contents::of(&stack, IAD).await?;
    stack.stop(Component::Backup).await?;

    let refused = stack.extract(&["--time", &now().to_precise_string()]).await?;
    let refusal = refused.stderr.as_str();
    let (_, advice) = refusal.split_once("restore with --time ").ok_or(refusal)?;
    let (latest, _) = advice.split_once(", up to which").ok_or(refusal)?;
    assert_restores(&stack, &["--time", latest], &contents).await?;

    std::fs::remove_file(objects(&stack, "base")?.pop().ok_or("no backup")?)?;
    assert_refused(&stack, &[], "--backup with --time begins with an earlier one").await?;
    assert_restores(&stack, &["--backup", first, "--time", &time], &contents).await?;
    Ok(stack.down().await?)
}

/// A segment or a backup that lacks a transaction which the archive attributes to it is refused, despite valid checksums.
#[tokio::test(flavor = "multi_thread")]
async fn the_copy_must_have_the_expected_transactions() -> TestResult {
    let stack = start(options("wrong-set").with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 1).await?;
    stack.wait_until_archived().await?;
    stack.stop(Component::Backup).await?;
    let absent: GtidSet = commit(&stack, IAD, "DELETE FROM app.orders").await?.parse()?;
    let archive = stack.archive()?;
    let location = BucketOptions {
        url: archive.url.clone(),
        ..BucketOptions::default()
    };
    let bucket = Bucket::open(&location, Key::open(&archive.key_file)?)?;

    let mut entry = bucket.head().await?.ok_or("no journal")?;
    (entry.number, entry.end) = (entry.number + 1, entry.end.union(&absent));
    entry.segment.as_mut().ok_or("no segment")?.gtids = absent.clone();
    bucket.append(&entry).await?;
    assert_refused(&stack, &[], &format!("the replay has stopped without {absent}")).await?;

    let latest = bucket.catalog(&entry).await?.backups.pop().ok_or("no backup")?;
    let mut backup = bucket.manifest(&latest.id).await?;
    backup.id.push('1');
    (backup.entry_before, backup.entry_after, backup.gtid_set) = (entry.number, entry.number, entry.end);
    bucket.commit_backup(&backup).await?;
    assert_refused(
        &stack,
        &["--backup", &backup.id],
        "does not have the expected transactions",
    )
    .await?;
    Ok(stack.down().await?)
}
