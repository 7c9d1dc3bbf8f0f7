//! An administrator works on one site while the rest of the group carries on.

use std::time::Duration;

use bloodraven_stack::Component;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::{Group, SiteState};
use serde_json::json;

use crate::fleet::fixture::*;
use crate::support::{replica_source, set_delay};

/// Long enough for the topology manager to restart a stopped replica several times.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(4);

/// A delayed replica is healthy. Rolled forward to just before a `DROP TABLE`, it stays there, also through a planned
/// failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_stopped_by_until_keeps_the_dropped_table() -> TestResult {
    let stack = start(
        options("until")
            .with_async()
            .with_spec("replication", json!({ "maxLagSeconds": 1 })),
    )
    .await?;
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
    wait_for_site(&stack, ORD, "behind", |status| status.seconds_behind_source > Some(1)).await?;
    wait_for_condition(&stack, "Degraded", "False", "Healthy").await?;

    let until = format!(
        "START REPLICA SQL_THREAD UNTIL SQL_BEFORE_GTIDS = '{}:22'",
        stack.lab().site(IAD)?.server_uuid
    );
    execute_with_retries(
        &stack,
        ORD,
        &[&format!(
            "STOP REPLICA SQL_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0; {until}"
        )],
    )
    .await?;
    let has_the_table = async || Ok(count_rows(&stack, ORD).await? == 20);
    eventually("the rows before the DROP", WAIT_TIMEOUT, async || {
        Ok(has_the_table().await?.then_some(()))
    })
    .await?;
    assert_holds_for("the table exists", OBSERVATION_PERIOD, has_the_table).await?;
    wait_for_problem(&stack, ORD, "UntilCondition").await?;
    fail_over_to(&stack, PDX).await?;
    assert_holds_for("the table exists", OBSERVATION_PERIOD, has_the_table).await?;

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
    wait_for_site(&stack, PDX, "not serving reads", |status| !status.serves_reads).await?;
    let is_excluded = |group: &bloodraven_types::Group| {
        group
            .status
            .semi_sync
            .as_ref()
            .is_some_and(|status| status.excluded == [PDX.into()])
    };
    stack
        .wait_until("the paused site not acknowledging", SCENARIO_TIMEOUT, is_excluded)
        .await?;
    eventually("the receiver", WAIT_TIMEOUT, async || {
        Ok((replica_status(&stack, PDX, "Replica_IO_Running").await? == "Yes").then_some(()))
    })
    .await?;
    assert_refused(&stack, PDX, "Paused").await?;

    as_root(&stack, PDX, &["STOP REPLICA", "SET GLOBAL read_only = OFF"]).await?;
    let is_alone = async || Ok((crate::support::writable_sites(&stack).await? == [IAD]).then_some(()));
    eventually("the fence", WAIT_TIMEOUT, is_alone).await?;
    insert(&stack, IAD, 5).await?;
    assert_holds_for("replication is stopped", OBSERVATION_PERIOD, async || {
        Ok(count_rows(&stack, PDX).await? == 0)
    })
    .await?;

    run(&stack, "resume orders pdx").await?;
    wait_for_no_problem(&stack, PDX).await?;
    fail_over_to(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 5);
    Ok(())
}

/// A dead site blocks planned failovers with a message that suggests pausing it, after which both kinds of failover
/// work.
#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_dead_site_lets_the_group_fail_over() -> TestResult {
    let stack = start(options("dead-site").with_async()).await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    wait_for_site(&stack, ORD, "unreachable", |status| {
        status.state == SiteState::Unreachable
    })
    .await?;
    assert_refused(&stack, PDX, "kubectl bloodraven pause orders ord").await?;

    run(&stack, "pause orders ord").await?;
    fail_over_to(&stack, PDX).await?;
    wait_for_condition(&stack, "Degraded", "False", "Healthy").await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    wait_for_promotion(&stack, IAD).await.map(drop)
}

/// `accept-data` clears a remembered problem without a reclone.
#[tokio::test(flavor = "multi_thread")]
async fn accepted_data_needs_no_reclone() -> TestResult {
    let stack = start(options("accept").with_async()).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (scratch)").await?;
    wait_for_problem(&stack, PDX, "ReplicationFilter").await?;
    assert_eq!(
        plugin(&stack, &["accept-data", "orders", PDX]).await?.0,
        Some(1),
        "the filter is still there"
    );
    insert(&stack, IAD, 5).await?;
    catch_up(&stack, PDX, IAD).await?;
    reconfigure(&stack, PDX, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ()").await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;

    run(&stack, "accept-data orders pdx").await?;
    fail_over_to(&stack, PDX).await
}

/// A target that an administrator makes writable during an emergency failover keeps no channel to the former primary.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_made_writable_by_hand_is_detached() -> TestResult {
    let stack = start(options("by-hand").with_async()).await?;
    let wait_for_phase = async |phase: EmergencyPhase| {
        let is_reached = |group: &Group| group.status.emergency.as_ref().is_some_and(|run| run.phase == phase);
        stack.wait_until(phase.as_str(), SCENARIO_TIMEOUT, is_reached).await
    };
    stack.kill(Component::Promoter).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_phase(EmergencyPhase::Promoting).await?;
    // The sidecar and the guard would fence the target again within seconds, usually before the promoter has started.
    stack.kill_sidecar(PDX).await?;
    as_root(
        &stack,
        PDX,
        &["SET GLOBAL event_scheduler = OFF", "SET GLOBAL read_only = OFF"],
    )
    .await?;
    stack.start(Component::Promoter).await?;
    let group = wait_for_phase(EmergencyPhase::Ended).await?;
    assert_eq!(group.status.last_failover.map(|last| last.target), Some(PDX.into()));
    assert!(replica_source(&stack, PDX).await?.is_none());
    Ok(())
}
