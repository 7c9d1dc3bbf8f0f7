//! A restore empties no site that lacks the space for the restored data.

use bloodraven_group::restore::unfinished;
use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::OperationKind;

use super::checks::{PADDING, start};
use crate::fleet::fixture::{
    IAD, ORD, PDX, SCENARIO_TIMEOUT, TestResult, as_root, catch_up, eventually, mysqld, options, prepare, run,
    wait_for_commit,
};
use crate::volume::Volume;

const AMPLE_MIB: u64 = 1200;

/// Requires that the restore is refused, and returns the reason.
async fn refusal(stack: &Stack) -> TestResult<String> {
    let id = stack.request_operation(OperationKind::Restore).await?;
    let decided = stack.wait_until("a refusal or the point of no return", SCENARIO_TIMEOUT * 3, |group| {
        let restore = group.latest_operation(OperationKind::Restore);
        unfinished(group).is_some() || restore.is_some_and(|restore| restore.id == id && !restore.is_running())
    });
    let group = decided.await?;
    assert!(unfinished(&group).is_none(), "{:#?}", group.status.backup);
    Ok(stack.wait_for_operation(&id).await?.message)
}

/// Starts a group in which these sites have their data on the volume, which is declared as far larger than it is.
async fn start_on(volume: &Volume, hint: &str, sites: &[&str]) -> TestResult<Stack> {
    let options = options(hint).with_backup(Storage::Directory);
    let options = options.with_setting(Component::Backup, "backup.site-volume-bytes", "1099511627776");
    let stack = Box::pin(Stack::provision(options)).await?;
    for site in sites {
        volume.take_data_of(&stack, site).await?;
    }
    stack.start_components().await?;
    prepare(&stack).await?;
    stack.wait_until_archived().await?;
    Ok(stack)
}

/// Nearly fills the volume, and returns the MiB that the refusal of a restore then asks for.
async fn demand(stack: &Stack, volume: &Volume) -> TestResult<u64> {
    volume.leave_free(60)?;
    let message = refusal(stack).await?;
    let (_, rest) = message.split_once(" needs ").ok_or(message.as_str())?;
    volume.leave_free(AMPLE_MIB)?;
    Ok(rest.split(' ').next().unwrap_or_default().parse()?)
}

/// A restore succeeds with exactly the space that its refusal asks for, also on a site with a large redo log.
#[tokio::test(flavor = "multi_thread")]
async fn the_demanded_space_is_enough() -> TestResult {
    let Some(volume) = Volume::mount(AMPLE_MIB)? else {
        return Ok(());
    };
    let stack = start_on(&volume, "full-volume", &[PDX]).await?;
    for redo in [16, 320] {
        // The comment keeps the variable from servers before 8.0.30.
        let resize = format!(
            "SET @unused = 0 /*!80030 , PERSIST innodb_redo_log_capacity = {} */",
            redo << 20
        );
        as_root(&stack, PDX, &[&resize]).await?;
        stack.lab().stop(&mysqld(PDX)).await?;
        stack.lab().start(&mysqld(PDX)).await?;
        eventually("the allocation of all redo files", SCENARIO_TIMEOUT, async || {
            let files = volume.path(PDX).join("#innodb_redo").read_dir().ok();
            Ok(files.is_none_or(|files| files.count() >= 32).then_some(()))
        })
        .await?;
        volume.leave_free(demand(&stack, &volume).await? + 1)?;
        let id = stack.request_operation(OperationKind::Restore).await?;
        stack.wait_for_success(&id).await?;
        volume.leave_free(AMPLE_MIB)?;
        stack.wait_until_archived().await?;
    }
    let log = std::fs::read_to_string(&stack.lab().site(PDX)?.log)?;
    assert!(!log.contains("Cannot resize redo log file"), "{log}");
    Ok(stack.down().await?)
}

/// Sites that share a volume need room for a clone each, but not for the tables that they have, even compressed ones.
#[tokio::test(flavor = "multi_thread")]
async fn the_demand_is_what_the_clones_add() -> TestResult {
    let Some(volume) = Volume::mount(AMPLE_MIB)? else {
        return Ok(());
    };
    let stack = start_on(&volume, "shared-volume", &[PDX, ORD]).await?;
    let both = demand(&stack, &volume).await?;
    let packed = "CREATE TABLE app.packed (id INT PRIMARY KEY, body LONGTEXT) COMPRESSION = 'zlib'; \
         INSERT INTO app.packed VALUES (1, REPEAT('x', 60 << 20))";
    as_root(&stack, IAD, &[PADDING, packed]).await?;
    for site in [PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
        as_root(&stack, site, &["FLUSH TABLES app.packed FOR EXPORT"]).await?;
    }
    run(&stack, "pause orders ord").await?;
    // The clone also frees the binary log, which has the row uncompressed.
    let one = demand(&stack, &volume).await? + 60;
    assert!(
        both.abs_diff(2 * one) < 40,
        "{both} MiB for both sites, {one} MiB for one"
    );
    Ok(stack.down().await?)
}

/// A disk that fills while the restore waits for the claim is noticed before the fence.
#[tokio::test(flavor = "multi_thread")]
async fn the_space_is_checked_again_with_the_claim() -> TestResult {
    let Some(volume) = Volume::mount(AMPLE_MIB)? else {
        return Ok(());
    };
    let stack = start_on(&volume, "filling-volume", &[PDX]).await?;
    run(&stack, "claim orders --kind=update --owner=test").await?;
    let id = stack.request_operation(OperationKind::Restore).await?;
    stack.wait_for_step(0, "Claiming").await?;
    volume.leave_free(60)?;
    // This outlasts the sidecar's last report.
    run(&stack, "claim orders --kind=update --owner=test --ttl=6s").await?;
    let refused = stack.wait_for_operation(&id).await?;
    assert!(refused.message.contains("the volume of \"pdx\" needs"), "{refused:#?}");
    wait_for_commit(&stack, IAD).await?;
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
        let message = refusal(&stack).await?;
        assert!(message.contains(reason), "{message}");
        stack.down().await?;
    }
    Ok(())
}
