//! `Ready` means that a commit succeeds, and a replica that receives nothing is behind.

use bloodraven_stack::{Component, Stack};
use bloodraven_types::enums::EmergencyWaitReason;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::volume::Volume;

/// A full disk under the primary's binary log is reported, and an emergency failover moves the role.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_reported_and_failed_over() -> TestResult {
    let Some(volume) = Volume::mount(4)? else {
        return Ok(());
    };
    let stack = Box::pin(Stack::provision(options("disk-full").with_async())).await?;
    let configuration = &stack.lab().site(IAD)?.config_file;
    stack.lab().stop(&mysqld(IAD)).await?;
    std::fs::write(
        configuration,
        format!(
            "{}\nlog_bin={}\n",
            std::fs::read_to_string(configuration)?,
            volume.path("binlog").display()
        ),
    )?;
    stack.lab().start(&mysqld(IAD)).await?;
    stack.start_components().await?;
    prepare(&stack).await?;
    insert(&stack, IAD, 20).await?;

    assert!(std::fs::write(volume.path("filler"), vec![0; 8 << 20]).is_err());
    let mut session = application(&stack, IAD).await?;
    let large = "INSERT INTO app.orders (n) WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 900) SELECT n FROM s";
    let hanging = tokio::spawn(async move { session.query_drop(large).await });
    wait_for_condition(&stack, "Ready", "False", "CommitsBlocked").await?;
    wait_for_event(&stack, "NoPrimaryDetected", "disk is full").await?;

    assert!(wait_for_promotion(&stack, PDX).await?.commits_blocked);
    assert!(hanging.await?.is_err());
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    Ok(())
}

/// When the replicas' volumes fill before the primary's, the status names their disks, and does not advise giving up the second copy.
#[tokio::test(flavor = "multi_thread")]
async fn full_volumes_of_the_replicas_are_named() -> TestResult {
    let Some(volume) = Volume::mount(1200)? else {
        return Ok(());
    };
    let stack = start(options("replicas-full").with_semi_sync()).await?;
    for site in [PDX, ORD] {
        volume.take_data_of(&stack, site).await?;
        wait_for_commit(&stack, IAD).await?;
        catch_up(&stack, site, IAD).await?;
    }
    as_root(&stack, IAD, &["CREATE TABLE app.large (b LONGBLOB)"]).await?;
    volume.leave_free(4)?;
    assert!(std::fs::write(volume.path("filler"), vec![0; 16 << 20]).is_err());
    let mut session = application(&stack, IAD).await?;
    let large = "INSERT INTO app.large VALUES (REPEAT('x', 1 << 20))";
    let hanging = tokio::spawn(async move { session.query_drop(large).await });
    let names_disks = |group: &bloodraven_types::Group| {
        let message = group.condition("Ready").map_or("", |ready| &ready.message);
        message.contains(r#"the disk is full or does not respond at "pdx", "ord""#)
            && !message.contains("kubectl patch")
    };
    stack
        .wait_until("the full disks", SCENARIO_TIMEOUT, names_disks)
        .await?;
    assert!(!hanging.is_finished());
    volume.leave_free(200)
}

/// A planned failover reaches a target whose applier is always in the middle of a commit, as on a slow disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_continuously_committing_target_is_promoted() -> TestResult {
    let stack = start(options("slow-commits").with_async()).await?;
    let slow_commits = [
        "SET GLOBAL sync_binlog = 1",
        "SET GLOBAL binlog_group_commit_sync_delay = 100000",
    ];
    as_root(&stack, PDX, &slow_commits).await?;
    insert(&stack, IAD, 1).await?;
    let mut writer = application(&stack, IAD).await?;
    let mut replica = stack.lab().mysql(PDX).await?;
    // Updates of one row are applied in sequence. The writer stays five ahead, so the applier is never idle and the lag
    // stays small. It stops at the fence.
    let write = async {
        let mut written = 0_u32;
        loop {
            let applied: Option<u32> = replica.query_first("SELECT n FROM app.orders").await?;
            if written >= applied.unwrap_or_default() + 5 {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            } else if writer.query_drop("UPDATE app.orders SET n = n + 1").await.is_ok() {
                written += 1;
            } else {
                return Ok::<u32, mysql_async::Error>(written);
            }
        }
    };
    let (written, ()) = tokio::try_join!(async { Ok(write.await?) }, fail_over_to(&stack, PDX))?;
    let mut primary = stack.lab().mysql(PDX).await?;
    let applied: Option<u32> = primary.query_first("SELECT n FROM app.orders").await?;
    assert!(written > 0 && applied >= Some(written), "{applied:?} of {written}");
    Ok(())
}

/// A commit that the replicas received before they began to acknowledge returns without another write, and without a
/// failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_the_replicas_have_is_released() -> TestResult {
    let stack = start(options("missed-ack").with_semi_sync()).await?;
    stack.stop(Component::TopologyManager).await?;
    for site in [PDX, ORD] {
        reconfigure(&stack, site, "SET GLOBAL rpl_semi_sync_replica_enabled = OFF").await?;
    }
    let waiting = insert_in_background(&stack, IAD).await?;
    for site in [PDX, ORD] {
        eventually("the row on the replica", WAIT_TIMEOUT, async || {
            Ok((count_rows(&stack, site).await? == 1).then_some(()))
        })
        .await?;
    }
    assert!(!waiting.is_finished());

    stack.start(Component::TopologyManager).await?;
    tokio::time::timeout(WAIT_TIMEOUT, waiting).await???;
    assert_eq!(stack.read_group().await?.status.emergency, None);
    Ok(())
}

/// Locks the replicas out, writes 100 rows that they never receive, and kills the primary once the status shows their
/// lag.
async fn lose_unreplicated_rows(stack: &Stack) -> TestResult {
    let user = &stack.lab().credentials().replication.user;
    as_root(
        stack,
        IAD,
        &[
            "SET SESSION sql_log_bin = 0",
            &format!("ALTER USER '{user}'@'%' ACCOUNT LOCK"),
        ],
    )
    .await?;
    for site in [PDX, ORD] {
        execute_with_retries(stack, site, &["STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"]).await?;
    }
    insert(stack, IAD, 100).await?;
    wait_for_site(stack, PDX, "lagging", |status| status.seconds_behind_source >= Some(3)).await?;
    Ok(stack.lab().kill(&mysqld(IAD)).await?)
}

/// A replica that receives nothing shows a lag, and the emergency failover reports the transactions that it loses.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_reports_what_is_known_to_be_lost() -> TestResult {
    let stack = start(options("known-loss").with_async()).await?;
    lose_unreplicated_rows(&stack).await?;

    let emergency = wait_for_promotion(&stack, PDX).await?;
    let lost = format!("{}:2-101", stack.lab().site(IAD)?.server_uuid);
    assert_eq!(
        (emergency.lost_transaction_count, emergency.lost_gtid.as_ref()),
        (Some(100), Some(&lost))
    );
    wait_for_event(&stack, "DataLossDetected", &format!("100 transactions ({lost})"))
        .await
        .map(drop)
}

/// A candidate that is further behind than `maxDataLossSeconds` is promoted only by `choose`.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_waits_when_the_loss_exceeds_the_limit() -> TestResult {
    let stack = start(
        options("loss-limit")
            .with_async()
            .with_spec("replication", json!({ "maxDataLossSeconds": 1 })),
    )
    .await?;
    lose_unreplicated_rows(&stack).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::IncomparableCandidates, "100 transactions").await?;
    let (_, question) = plugin(&stack, &["choose", "orders", PDX]).await?;
    assert!(question.contains("100 transactions"), "{question}");
    run(&stack, "choose orders pdx --accept-loss").await?;
    assert_eq!(wait_for_promotion(&stack, PDX).await?.lost_transaction_count, Some(100));
    Ok(())
}
