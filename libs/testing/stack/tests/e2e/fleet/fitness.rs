//! Sites with equal GTID sets but different data, and settings that would break a failover.

use bloodraven_stack::{Component, PasswordFile, Stack};
use bloodraven_types::enums::EmergencyWaitReason;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::support::writable_sites;

const FILTER: &str = "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('app.ord%')";
const NO_FILTER: &str = "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ()";

pub(super) async fn reclone(stack: &Stack, site: &str) -> TestResult {
    run(stack, &format!("reclone orders {site} --cold")).await?;
    let is_done = |group: &bloodraven_types::Group| {
        group
            .status
            .reclone
            .as_ref()
            .is_some_and(|reclone| reclone.site.as_str() == site && reclone.phase.is_terminal())
    };
    stack
        .wait_until("the end of the reclone", SCENARIO_TIMEOUT, is_done)
        .await?;
    wait_for_no_problem(stack, site).await
}

/// A target with a replication filter is refused, with the filter named, until it is recloned, even after the filter is
/// removed and the topology manager restarts.
#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_target_is_refused_until_it_is_recloned() -> TestResult {
    let stack = start(options("filter").with_async()).await?;
    reconfigure(&stack, PDX, FILTER).await?;
    insert(&stack, IAD, 50).await?;
    catch_up(&stack, PDX, IAD).await?;

    assert_refused(&stack, PDX, "REPLICATE_WILD_IGNORE_TABLE=(app.ord%)").await?;
    wait_for_condition(&stack, "Degraded", "True", "SiteUnfit").await?;
    let (code, report) = plugin(&stack, &["doctor", "orders"]).await?;
    assert!(code == Some(2) && report.contains("app.ord%"), "{report}");

    reconfigure(&stack, PDX, NO_FILTER).await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;
    stack.restart(Component::TopologyManager).await?;
    assert_refused(&stack, PDX, "DataMayDiffer").await?;

    reclone(&stack, PDX).await?;
    fail_over_to(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 50);
    Ok(())
}

/// An emergency failover promotes a filtered candidate only when an administrator accepts the loss.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_failover_does_not_promote_a_filtered_site_automatically() -> TestResult {
    let stack = start(options("filter-emergency").with_async()).await?;
    reconfigure(&stack, PDX, FILTER).await?;
    insert(&stack, IAD, 10).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::IncomparableCandidates, "app.ord%").await?;
    assert_eq!(writable_sites(&stack).await?, [""; 0]);
    // The survey reads the filter itself, but the Event follows the status, which may lag by one inspection.
    wait_for_problem(&stack, PDX, "ReplicationFilter").await?;
    run(&stack, "choose orders pdx --accept-loss").await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_event(&stack, "DataLossDetected", "despite ReplicationFilter")
        .await
        .map(drop)
}

/// Every other setting that skips changes or keeps them out of the binary log is refused by name, and reverting it is
/// enough if nothing was written meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn settings_that_lose_changes_are_refused_by_name() -> TestResult {
    let stack = Box::pin(Stack::up(options("settings").with_async())).await?;
    let cases = [
        (
            PDX,
            "SET GLOBAL replica_exec_mode = IDEMPOTENT",
            "SET GLOBAL replica_exec_mode = STRICT",
            "replica_exec_mode=IDEMPOTENT",
        ),
        (
            PDX,
            "SET GLOBAL replica_type_conversions = ALL_LOSSY",
            "SET GLOBAL replica_type_conversions = ''",
            "replica_type_conversions",
        ),
        (
            PDX,
            "SET GLOBAL binlog_format = STATEMENT",
            "SET GLOBAL binlog_format = ROW",
            "binlog_format=STATEMENT",
        ),
        (
            IAD,
            "SET GLOBAL init_connect = 'SET sql_log_bin = 0'",
            "SET GLOBAL init_connect = ''",
            "init_connect",
        ),
        (
            ORD,
            "SET GLOBAL server_id = 2",
            "SET GLOBAL server_id = 3",
            "server_id=2",
        ),
    ];
    for (site, change, undo, evidence) in cases {
        let apply = async |statement| {
            if site == PDX {
                reconfigure(&stack, site, statement).await?;
                // The next case may keep the receiver from logging in.
                let is_connected =
                    async || Ok((replica_status(&stack, site, "Replica_IO_Running").await? == "Yes").then_some(()));
                eventually("a connected receiver", WAIT_TIMEOUT, is_connected).await
            } else {
                as_root(&stack, site, &[statement]).await
            }
        };
        apply(change).await?;
        stack.wait_until_settled().await?;
        assert_refused(&stack, PDX, evidence).await?;
        if evidence == "init_connect" {
            // Nothing shows whether the primary has accepted a write that it did not log.
            wait_for_problem(&stack, site, "BinlogFilter").await?;
            apply(undo).await?;
            wait_for_problem(&stack, site, "DataMayDiffer").await?;
            run(&stack, "accept-data orders iad").await?;
        } else {
            apply(undo).await?;
        }
        wait_for_site(&stack, site, "without problems", |status| status.problems.is_empty()).await?;
    }
    prepare(&stack).await?;
    fail_over_to(&stack, PDX).await
}

/// A filtered ReadOnly site does not stop a failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_reader_does_not_block_a_failover() -> TestResult {
    let stack = start(options("filtered-reader").with_async()).await?;
    let patch = r#"[{"op":"replace","path":"/spec/sites/2/role","value":"ReadOnly"}]"#;
    stack
        .kubectl([
            "patch",
            "mysqlfailovergroup",
            "orders",
            "--type",
            "json",
            "--patch",
            patch,
        ])
        .await?;
    reconfigure(&stack, ORD, FILTER).await?;
    insert(&stack, IAD, 10).await?;
    wait_for_problem(&stack, ORD, "ReplicationFilter").await?;

    fail_over_to(&stack, PDX).await?;
    wait_for_condition(&stack, "Degraded", "False", "Healthy").await
}

/// After the primary's GTIDs are reset, no planned failover starts until every replica is recloned, even once the
/// primary has passed its old sequence number.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_primary_is_remembered_until_its_replicas_are_recloned() -> TestResult {
    let stack = start(options("reset").with_async().with_manual_rejoin()).await?;
    insert(&stack, IAD, 30).await?;
    catch_up(&stack, PDX, IAD).await?;
    wait_for_site(&stack, IAD, "with its rows", |status| {
        status.gtid_executed.as_ref().is_some_and(|set| set.ends_with("-31"))
    })
    .await?;
    let is_renamed = stack.lab().mysql(IAD).await?.server_version() >= (8, 2, 0);
    let reset = if is_renamed {
        "RESET BINARY LOGS AND GTIDS"
    } else {
        "RESET MASTER"
    };
    as_root(&stack, IAD, &[reset]).await?;
    insert(&stack, IAD, 50).await?;

    wait_for_problem(&stack, IAD, "HistoryShrank").await?;
    assert_refused(&stack, PDX, "SourceHistoryShrank").await?;
    reclone(&stack, PDX).await?;
    assert_refused(&stack, PDX, "SourceHistoryShrank").await?;
    reclone(&stack, ORD).await?;
    fail_over_to(&stack, PDX).await?;
    assert_eq!(
        (count_rows(&stack, PDX).await?, count_rows(&stack, ORD).await?),
        (80, 80)
    );
    Ok(())
}

/// An emergency failover starts the event scheduler of its target, so that the guard fences the server when its sidecar
/// dies.
#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_site_has_a_running_guard() -> TestResult {
    let stack = start(options("guard")).await?;
    as_root(&stack, PDX, &["SET GLOBAL event_scheduler = OFF"]).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;

    stack.kill(Component::TopologyManager).await?;
    stack.kill_sidecar(PDX).await?;
    eventually("the guard's fence", WAIT_TIMEOUT, async || {
        Ok(writable_sites(&stack).await?.is_empty().then_some(()))
    })
    .await
}

/// A primary whose guard has stopped is Degraded.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_without_a_guard_is_degraded() -> TestResult {
    let stack = start(options("unguarded")).await?;
    as_root(
        &stack,
        IAD,
        &[
            "SET SESSION sql_log_bin = 0",
            "ALTER DEFINER = 'bloodraven_guard'@'localhost' EVENT bloodraven.lease_guard DISABLE",
        ],
    )
    .await?;
    wait_for_condition(&stack, "Degraded", "True", "SiteUnfit").await?;
    wait_for_problem(&stack, IAD, "GuardNotRunning").await
}

/// A replication password that works for a login but is too long for CHANGE REPLICATION SOURCE TO is found before the
/// fence.
#[tokio::test(flavor = "multi_thread")]
async fn a_replication_password_that_replicas_cannot_use_is_refused() -> TestResult {
    let stack = start(options("password").with_own_users()).await?;
    let (user, password) = (&stack.lab().credentials().replication.user, "x".repeat(48));
    as_root(
        &stack,
        IAD,
        &[&format!(
            "ALTER USER '{user}'@'%' IDENTIFIED BY '{password}' RETAIN CURRENT PASSWORD"
        )],
    )
    .await?;
    stack.replace_password(PasswordFile::Replication, &password)?;
    let has_read_it = || {
        stack
            .logs(Component::TopologyManager)
            .iter()
            .any(|line| line.message.starts_with("a password was replaced"))
    };
    eventually("the new password", WAIT_TIMEOUT, async || {
        Ok(has_read_it().then_some(()))
    })
    .await?;

    assert_refused(&stack, PDX, "3056").await
}

/// Under `Async`, a target that refuses to fetch from another site is promoted, and the loss is reported.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_fetch_does_not_stall_an_emergency_failover() -> TestResult {
    let stack = start(options("refused-fetch").with_async().with_own_users().with_network()).await?;
    stack.replace_password(PasswordFile::Replication, &"x".repeat(48))?;
    stack.restart(Component::LagWatcher).await?;
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    insert(&stack, IAD, 5).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    as_root(&stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);

    let promoted = wait_for_promotion(&stack, PDX).await?;
    assert_eq!(promoted.lost_transaction_count, Some(5), "{promoted:#?}");
    assert_eq!(count_rows(&stack, ORD).await?, 5);
    Ok(())
}

/// An inbound channel on the primary and a named channel on a replica are refused by name. Channel options that the
/// former primary will lack are a warning.
#[tokio::test(flavor = "multi_thread")]
async fn channels_that_a_failover_cannot_move_are_reported() -> TestResult {
    let stack = start(options("channels").with_async()).await?;
    for (site, name) in [(IAD, "migration"), (ORD, "feed")] {
        let add =
            format!("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1 FOR CHANNEL '{name}'");
        as_root(&stack, site, &[&add]).await?;
        assert_refused(&stack, PDX, &format!("\"{name}\"")).await?;
        as_root(&stack, site, &[&format!("RESET REPLICA ALL FOR CHANNEL '{name}'")]).await?;
    }

    reconfigure(
        &stack,
        PDX,
        "CHANGE REPLICATION SOURCE TO REQUIRE_ROW_FORMAT = 1, SOURCE_COMPRESSION_ALGORITHMS = 'zstd'",
    )
    .await?;
    stack.wait_until_settled().await?;
    let output = eventually("a dry run that passes", WAIT_TIMEOUT, async || {
        let (code, output) = plugin(&stack, &["promote", "orders", PDX, "--dry-run"]).await?;
        Ok((code == Some(0)).then_some(output))
    })
    .await?;
    assert!(
        output.contains("REQUIRE_ROW_FORMAT = 1, SOURCE_COMPRESSION_ALGORITHMS = 'zstd'"),
        "{output}"
    );
    fail_over_to(&stack, PDX).await
}

/// A target with an errant transaction that changes data is refused before the fence.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_errant_data_is_refused_before_the_fence() -> TestResult {
    let stack = start(options("errant")).await?;
    let mut root = stack.lab().mysql(PDX).await?;
    let write =
        "SET GLOBAL super_read_only = OFF; INSERT INTO app.orders (id) VALUES (1000); SET GLOBAL super_read_only = ON";
    eventually("the errant insert", WAIT_TIMEOUT, async || {
        Ok(Some(root.query_drop(write).await?))
    })
    .await?;
    wait_for_site(&stack, PDX, "diverged", |status| {
        status.divergent_transaction_count == Some(1)
    })
    .await?;

    assert_refused(&stack, PDX, "errant").await
}

/// `transaction_read_only` on the primary makes the group not ready, and a harmless `RESET REPLICA ALL` there changes
/// nothing.
#[tokio::test(flavor = "multi_thread")]
async fn only_harmful_statements_on_the_primary_are_reported() -> TestResult {
    let stack = start(options("read-only-transactions")).await?;
    as_root(
        &stack,
        IAD,
        &["RESET REPLICA ALL", "SET GLOBAL transaction_read_only = ON"],
    )
    .await?;
    wait_for_condition(&stack, "Ready", "False", "CommitsBlocked").await?;
    as_root(&stack, IAD, &["SET GLOBAL transaction_read_only = OFF"]).await?;
    wait_for_condition(&stack, "Degraded", "False", "Healthy").await?;
    fail_over_to(&stack, PDX).await
}

/// A replica configured to skip the primary's next transactions stays unfit after the primary has passed them.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_skips_future_transactions_is_refused() -> TestResult {
    let stack = start(options("skipped-ahead").with_async()).await?;
    let mut root = stack.lab().mysql(IAD).await?;
    let uuid: String = root.query_first("SELECT @@server_uuid").await?.ok_or("no row")?;
    let skip = format!("SET GLOBAL gtid_purged = '+{uuid}:10-19'");
    as_root(&stack, PDX, &[&skip]).await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;
    insert(&stack, IAD, 30).await?;
    assert_refused(&stack, PDX, "before the primary assigned them").await
}
