//! An administrator works on one site while the rest of the group carries on.

use std::time::Duration;

use bloodraven_types::SiteState;
use serde_json::json;

use crate::fleet::scene::*;
use crate::support::set_delay;

/// Long enough for the topology manager to restart a stopped replica several times.
const SEVERAL_PASSES: Duration = Duration::from_secs(4);

/// A delayed replica is healthy. Rolled forward to just before a `DROP TABLE`, it stays there, also through a planned
/// failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_stopped_by_until_keeps_the_dropped_table() -> TestResult {
    let stack = start(options("until").with_spec("replication", json!({ "maxLagSeconds": 1 }))).await?;
    set_delay(&stack, ORD, 3_600).await?;
    insert(&stack, IAD, 20).await?;
    as_root(
        &stack,
        IAD,
        &[
            "DROP TABLE app.orders",
            "CREATE TABLE app.orders (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
        ],
    )
    .await?;
    site_is(&stack, ORD, "behind", |status| status.seconds_behind_source > Some(1)).await?;
    condition_is(&stack, "Degraded", "False", "Healthy").await?;

    let until = format!(
        "START REPLICA SQL_THREAD UNTIL SQL_BEFORE_GTIDS = '{}:22'",
        stack.lab().site(IAD)?.server_uuid
    );
    until_done(
        &stack,
        ORD,
        &[&format!(
            "STOP REPLICA SQL_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0; {until}"
        )],
    )
    .await?;
    let has_the_table = async || Ok(rows(&stack, ORD).await? == 20);
    eventually("the rows before the DROP", SOON, async || {
        Ok(has_the_table().await?.then_some(()))
    })
    .await?;
    stays("the table exists", SEVERAL_PASSES, has_the_table).await?;
    has_problem(&stack, ORD, "UntilCondition").await?;
    moves_to(&stack, PDX).await?;
    stays("the table exists", SEVERAL_PASSES, has_the_table).await?;

    as_root(&stack, ORD, &["START REPLICA"]).await?;
    catch_up(&stack, ORD, PDX).await
}

/// A paused site is not repaired, read from or promoted, but it is fenced if it is writable. After `resume` it
/// replicates again.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_site_is_left_alone() -> TestResult {
    let stack = start(options("pause").with_semi_sync()).await?;
    assert_eq!(
        plugin(&stack, &["pause", "orders", IAD]).await?.0,
        Some(1),
        "the primary cannot be paused"
    );
    run(&stack, "pause orders pdx").await?;
    assert_eq!(
        plugin(&stack, &["pause", "orders", ORD]).await?.0,
        Some(1),
        "no site would acknowledge"
    );
    site_is(&stack, PDX, "not serving reads", |status| !status.serves_reads).await?;
    let is_excluded = |group: &bloodraven_types::Group| {
        group
            .status
            .semi_sync
            .as_ref()
            .is_some_and(|status| status.excluded == [PDX.into()])
    };
    stack
        .wait_until("the paused site not acknowledging", PATIENCE, is_excluded)
        .await?;
    eventually("the receiver", SOON, async || {
        Ok((replica_status(&stack, PDX, "Replica_IO_Running").await? == "Yes").then_some(()))
    })
    .await?;
    is_refused(&stack, PDX, "Paused").await?;

    as_root(&stack, PDX, &["STOP REPLICA", "SET GLOBAL read_only = OFF"]).await?;
    let is_alone = async || Ok((crate::support::writable_sites(&stack).await? == [IAD]).then_some(()));
    eventually("the fence", SOON, is_alone).await?;
    insert(&stack, IAD, 5).await?;
    stays("replication is stopped", SEVERAL_PASSES, async || {
        Ok(rows(&stack, PDX).await? == 0)
    })
    .await?;

    run(&stack, "resume orders pdx").await?;
    has_no_problem(&stack, PDX).await?;
    moves_to(&stack, PDX).await?;
    assert_eq!(rows(&stack, PDX).await?, 5);
    Ok(())
}

/// A dead site blocks planned failovers with a message that suggests pausing it, after which both kinds of failover
/// work.
#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_dead_site_lets_the_group_fail_over() -> TestResult {
    let stack = start(options("dead-site")).await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    site_is(&stack, ORD, "unreachable", |status| {
        status.state == SiteState::Unreachable
    })
    .await?;
    is_refused(&stack, PDX, "kubectl bloodraven pause orders ord").await?;

    run(&stack, "pause orders ord").await?;
    moves_to(&stack, PDX).await?;
    condition_is(&stack, "Degraded", "False", "Healthy").await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    is_promoted(&stack, IAD).await.map(drop)
}

/// `accept-data` clears a remembered problem without a reclone.
#[tokio::test(flavor = "multi_thread")]
async fn accepted_data_needs_no_reclone() -> TestResult {
    let stack = start(options("accept")).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (scratch)").await?;
    has_problem(&stack, PDX, "ReplicationFilter").await?;
    assert_eq!(
        plugin(&stack, &["accept-data", "orders", PDX]).await?.0,
        Some(1),
        "the filter is still there"
    );
    insert(&stack, IAD, 5).await?;
    catch_up(&stack, PDX, IAD).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ()").await?;
    has_problem(&stack, PDX, "DataMayDiffer").await?;

    run(&stack, "accept-data orders pdx").await?;
    moves_to(&stack, PDX).await
}
