//! Empty servers are cloned without a request.

use bloodraven_types::enums::ReclonePhase;

use super::*;

/// Two servers that have lost their volumes are cloned one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn empty_servers_wait_for_their_turn() -> TestResult {
    let stack = start_group(options("empty-queue").with_async()).await?;
    tokio::try_join!(stack.replace_volume(PDX), stack.replace_volume(ORD))?;
    wait_for_event(&stack, "RecloneRequested", "because it is empty").await?;
    let group = assert_rejoined(&stack).await?;
    assert!(
        group.status.sites.iter().all(|site| site.full_copy.is_some()),
        "{group:#?}"
    );
    Ok(())
}

/// A primary that has lost its volume is replaced, and then cloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_primary_is_cloned() -> TestResult {
    let stack = start_group(automatic("empty-primary")).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    // While the new primary's commits are blocked, an empty server replicates instead.
    insert(&stack, PDX, 1).await?;
    wait_for_site(&stack, ORD, "as a replica", |site| site.replicating).await?;
    wait_for_site(&stack, PDX, "without problems", |site| site.problems.is_empty()).await?;
    stack.replace_volume(IAD).await?;
    assert!(assert_rejoined(&stack).await?.status.reclone.is_some());
    Ok(())
}

/// If a clone would lose rows, the empty server replays the binary logs instead.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_be_cloned_replicates() -> TestResult {
    let stack = start_group(automatic("empty-myisam")).await?;
    as_root(&stack, IAD, &["CREATE TABLE app.legacy (n INT) ENGINE = MyISAM"]).await?;
    stack.replace_volume(ORD).await?;
    wait_for_event(&stack, "RecloneFailed", "app.legacy (MyISAM)").await?;
    let reclone = assert_rejoined(&stack).await?.status.reclone.ok_or("no reclone")?;
    assert_eq!(
        (reclone.phase, reclone.automatic_retries),
        (ReclonePhase::Failed, Some(0))
    );
    Ok(())
}

/// A server that has tables is not empty, even if it has no GTIDs.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_tables_is_not_cloned() -> TestResult {
    let stack = start_group(automatic("not-empty")).await?;
    run(&stack, "pause orders ord").await?;
    stack.replace_volume(ORD).await?;
    let restore =
        "SET sql_log_bin = 0; SET GLOBAL super_read_only = OFF; CREATE TABLE IF NOT EXISTS app.restored (n INT)";
    execute_with_retries(
        &stack,
        ORD,
        &[restore, "SET GLOBAL super_read_only = ON", "TABLE app.restored"],
    )
    .await?;
    wait_for_site(&stack, ORD, "without GTIDs", |site| {
        site.gtid_executed.as_deref() == Some("")
    })
    .await?;
    run(&stack, "resume orders ord").await?;
    wait_for_event(&stack, "RecloneFailed", "may exist nowhere else").await?;
    as_root(&stack, ORD, &["TABLE app.restored"]).await
}

/// A replica that returns after the logs that it needs were purged is recloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_needs_purged_logs_is_recloned() -> TestResult {
    let stack = start_group(automatic("purged-replica")).await?;
    stack.lab().stop(&mysqld(ORD)).await?;
    insert(&stack, IAD, 1).await?;
    let mut root = stack.lab().mysql(IAD).await?;
    // A log that is being sent to a replica cannot be purged.
    eventually("purged binary logs", WAIT_TIMEOUT, async || {
        root.query_drop("FLUSH BINARY LOGS; PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
            .await?;
        let is_purged = "SELECT 1 WHERE GTID_SUBSET(@@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged)";
        Ok(root.query_first::<u8, _>(is_purged).await?)
    })
    .await?;
    stack.start_server(ORD).await?;
    wait_for_event(&stack, "RecloneRequested", "needs purged binary logs").await?;
    assert_rejoined(&stack).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 2);
    Ok(())
}
