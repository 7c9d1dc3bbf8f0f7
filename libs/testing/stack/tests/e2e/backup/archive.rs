//! The archive follows the group's history, and a replay reproduces it exactly.

use std::time::Duration;

use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::{OperationKind, RestoreRequest};
use mysql_async::prelude::Queryable as _;

use super::checks::{Contents, assert_refused, assert_restores, commit, flip_bit_in, objects, start};
use crate::fleet::fixture::{
    IAD, ORD, PDX, SCENARIO_TIMEOUT, TestResult, as_root, catch_up, eventually, fail_over_to, insert,
    insert_in_background, mysqld, options, wait_for_promotion,
};
use crate::rejoin::wait_until_redundant;
use crate::support::now;

/// Its result depends on the order of all changes.
const UPDATE: &str = "UPDATE app.orders SET n = (n * 31 + id) % 1000003";

/// Every kind of transaction is restored to a GTID and to a time, across a failover, even on a server with the former
/// primary's `server_id`. A target beyond the logs is refused instead of awaited.
#[tokio::test(flavor = "multi_thread")]
async fn a_replay_stops_exactly_at_its_target() -> TestResult {
    let stack = start(options("replay").with_backup(Storage::S3)).await?;
    insert(&stack, IAD, 5).await?;
    write_unusual_transactions(&stack).await?;
    let (earlier, time) = (Contents::of(&stack, IAD).await?, now().inner().to_string());
    as_root(&stack, IAD, &[UPDATE]).await?;
    fail_over_to(&stack, PDX).await?;
    as_root(&stack, PDX, &[UPDATE; 3]).await?;
    let later = Contents::of(&stack, PDX).await?;
    let mistake = commit(&stack, PDX, "DROP TABLE app.orders").await?;

    let request = RestoreRequest {
        before_gtid: Some(mistake.clone()),
        ..RestoreRequest::default()
    };
    let id = stack.request_restore(OperationKind::DryRun, request).await?;
    let plan = stack.wait_for_success(&id).await?.plan.ok_or("no plan")?;
    assert_eq!(plan.discarded_gtid, mistake);
    let listed = |text: &str| plan.transactions.iter().find(|listed| listed.summary.contains(text));
    assert!(
        listed("DROP TABLE").is_some_and(|listed| listed.gtid == mistake && !listed.restored),
        "{plan:#?}"
    );
    assert!(
        listed("INSERT in app.files").is_some_and(|listed| listed.restored),
        "{plan:#?}"
    );

    assert_restores(&stack, &["--time", &time], &earlier).await?;
    replay_in_another_time_zone(&stack, &time, &earlier).await?;
    let server_id = stack.lab().site(IAD)?.server_id;
    stack.configure_archiver("backup.mysqld-options", &format!("[\"--server-id={server_id}\"]"));
    assert_restores(&stack, &["--before", &mistake], &later).await?;
    assert_refused(&stack, &["--before", &format!("{mistake}000")], "has no transaction").await?;
    assert_refused(&stack, &["--time", "2999-01-01T00:00:00Z"], "does not reach that time").await?;
    assert_refused(&stack, &["--time", "2001-01-01T00:00:00Z"], "the earliest point is").await?;
    Ok(stack.down().await?)
}

/// The result is the same if the servers use UTC. Otherwise the difference is refused.
async fn replay_in_another_time_zone(stack: &Stack, time: &str, expected: &Contents) -> TestResult {
    let (directory, mut extract) = (stack.dir().join("elsewhere"), stack.backup_command()?);
    let output = extract
        .env("TZ", "ABC-7:13")
        .args(["extract", "--time", time])
        .arg(&directory)
        .output()
        .await?;
    if output.status.success() {
        let server = stack.start_plain_server(&directory, &[]).await?;
        assert_eq!(Contents::read(server.connect().await?).await?, *expected);
    } else {
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("variable TZ"),
            "{output:?}"
        );
    }
    Ok(())
}

async fn write_unusual_transactions(stack: &Stack) -> TestResult {
    let mut statements = vec![
        "CREATE TABLE app.files (id INT PRIMARY KEY, body LONGBLOB)",
        // Larger than one packet.
        "INSERT INTO app.files VALUES (1, REPEAT('x', 17 << 20))",
        "CREATE TABLE app.`copy é` AS SELECT * FROM app.orders",
        // The rows get the local time.
        "ALTER TABLE app.`copy é` ADD added DATETIME DEFAULT CURRENT_TIMESTAMP",
        "SET binlog_transaction_compression = ON",
        UPDATE,
        "SET binlog_transaction_compression = OFF, binlog_rows_query_log_events = ON",
        "XA START 'a'",
        UPDATE,
        "XA END 'a'",
        "XA PREPARE 'a'",
        "FLUSH BINARY LOGS",
        "XA COMMIT 'a'",
        "SET GLOBAL binlog_checksum = NONE",
        UPDATE,
        "SET GLOBAL binlog_checksum = CRC32",
    ];
    if stack.lab().mysql(IAD).await?.server_version() >= (8, 3, 0) {
        statements.push("SET gtid_next = 'AUTOMATIC:batch'");
    }
    statements.push(UPDATE);
    as_root(stack, IAD, &statements).await
}

/// An archived commit that was never acknowledged is not replayed, although its GTID was used again while the archiver was down.
#[tokio::test(flavor = "multi_thread")]
async fn a_discarded_tail_is_kept_but_not_replayed() -> TestResult {
    let options = options("tail").with_semi_sync().with_network();
    let stack = start(options.with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 3).await?;
    stack.wait_until_archived().await?;
    let (entries, before_tail) = (objects(&stack, "journal")?.len(), Contents::of(&stack, IAD).await?);
    let cut = stack.network()?.cut_replicas_of(IAD);
    let unacknowledged = insert_in_background(&stack, IAD).await?;
    eventually("the archived tail", SCENARIO_TIMEOUT, async || {
        Ok((objects(&stack, "journal")?.len() > entries).then_some(()))
    })
    .await?;
    // The primary has logged the commit but not executed it, which must not look like a reset.
    let seen = stack.logs(Component::Backup).len();
    stack.restart(Component::Backup).await?;
    stack.wait_for_archiver_log(seen, "archiving the binary log").await?;
    let (segments, during_tail) = (objects(&stack, "binlog")?, now().inner().to_string());
    stack.kill(Component::Backup).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    assert!(unacknowledged.await?.is_err());
    wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    stack.lab().start(&mysqld(IAD)).await?;
    wait_until_redundant(&stack).await?;
    fail_over_to(&stack, IAD).await?;
    as_root(&stack, IAD, &[UPDATE; 3]).await?;

    stack.start(Component::Backup).await?;
    stack.wait_until_archived().await?;
    assert_eq!(objects(&stack, "manifests")?.len(), 1, "the archive has no gap");
    assert!(objects(&stack, "binlog")?.starts_with(&segments));
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?).await?;
    assert_restores(&stack, &["--time", &during_tail], &before_tail).await?;
    Ok(stack.down().await?)
}

/// A replica supplies the logs that the primary has purged. Logs that every site has purged are a gap, which is reported
/// and closed by a new backup, and across which nothing is restored.
#[tokio::test(flavor = "multi_thread")]
async fn a_gap_triggers_a_backup() -> TestResult {
    let stack = start(
        options("gap")
            .with_async()
            .with_manual_rejoin()
            .with_backup(Storage::Directory),
    )
    .await?;
    write_and_purge(&stack, &[IAD]).await?;
    let before_gap = (
        stack.wait_until_archived().await?.to_string(),
        Contents::of(&stack, IAD).await?,
    );
    assert_eq!(stack.backup_metric("last_gap_timestamp_seconds").await, Some(0.0));

    let in_gap = write_and_purge(&stack, &[IAD, PDX, ORD]).await?;
    stack.wait_until_archived().await?;
    assert!(stack.backup_metric("last_gap_timestamp_seconds").await > Some(0.0));
    assert_eq!(objects(&stack, "manifests")?.len(), 2);
    assert_refused(&stack, &["--time", &in_gap], "has a gap").await?;
    assert_restores(&stack, &["--time", &before_gap.0], &before_gap.1).await?;
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?).await?;
    Ok(stack.down().await?)
}

/// Returns a time after the writes, which the archiver misses.
async fn write_and_purge(stack: &Stack, sites: &[&str]) -> TestResult<String> {
    stack.kill(Component::Backup).await?;
    insert(stack, IAD, 3).await?;
    let time = now().inner().to_string();
    for replica in [PDX, ORD] {
        catch_up(stack, replica, IAD).await?;
    }
    for site in sites {
        let mut root = stack.lab().mysql(site).await?;
        root.query_drop("FLUSH BINARY LOGS").await?;
        // A log that a client still reads is not purged.
        eventually("the purge", SCENARIO_TIMEOUT, async || {
            root.query_drop("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
                .await?;
            let is_purged = root
                .query_first("SELECT GTID_SUBSET(@@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged)")
                .await?;
            Ok((is_purged == Some(true)).then_some(()))
        })
        .await?;
    }
    stack.start(Component::Backup).await?;
    Ok(time)
}

/// A flipped bit in the primary's own log is not archived, and neither are GTIDs that a reset has reused as if they
/// continued the history.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_or_reset_log_is_not_continued() -> TestResult {
    let stack = start(
        options("bad-log")
            .with_async()
            .with_manual_rejoin()
            .with_backup(Storage::Directory),
    )
    .await?;
    stack.kill(Component::Backup).await?;
    as_root(
        &stack,
        IAD,
        &[
            "CREATE TABLE app.notes (note CHAR(20) PRIMARY KEY)",
            "INSERT INTO app.notes VALUES ('the intact value')",
        ],
    )
    .await?;
    for replica in [PDX, ORD] {
        catch_up(&stack, replica, IAD).await?;
    }
    let data = &stack.lab().site(IAD)?.data_dir;
    let index = std::fs::read_to_string(data.join("binlog.index"))?;
    flip_bit_in(&data.join(index.lines().last().ok_or("no log")?), "the intact value")?;
    stack.start(Component::Backup).await?;
    stack.wait_for_archiver_log(0, "wrong checksum").await?;
    insert(&stack, IAD, 1).await?;
    stack.wait_until_archived().await?;
    let before_reset = (
        stack.wait_until_archived().await?.to_string(),
        Contents::of(&stack, IAD).await?,
    );

    stack.kill(Component::Backup).await?;
    // The status then never shows a smaller set.
    stack.stop(Component::TopologyManager).await?;
    for replica in [PDX, ORD] {
        stack.lab().kill(&mysqld(replica)).await?;
    }
    reset_binary_logs(&stack).await?;
    insert(&stack, IAD, 50).await?;
    stack.start(Component::Backup).await?;
    stack.wait_for_archiver_log(0, "Break").await?;
    stack.wait_until_archived().await?;
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?).await?;
    assert_restores(&stack, &["--time", &before_reset.0], &before_reset.1).await?;
    Ok(stack.down().await?)
}

/// After a reset under a connected archiver, the window does not claim commits whose GTIDs only look archived.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_is_noticed_while_streaming() -> TestResult {
    // No replica acknowledges a commit after the reset.
    let stack = start(options("live-reset").with_async().with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 50).await?;
    stack.wait_until_archived().await?;
    reset_binary_logs(&stack).await?;
    insert(&stack, IAD, 1).await?;
    let time = stack.wait_until_archived().await?.after(Duration::from_secs(1));
    eventually("a later window", SCENARIO_TIMEOUT, async || {
        Ok((stack.wait_until_archived().await? >= time).then_some(()))
    })
    .await?;
    assert_restores(
        &stack,
        &["--time", &time.to_string()],
        &Contents::of(&stack, IAD).await?,
    )
    .await?;
    Ok(stack.down().await?)
}

async fn reset_binary_logs(stack: &Stack) -> TestResult {
    let is_recent = stack.lab().mysql(IAD).await?.server_version() >= (8, 2, 0);
    let statement = if is_recent {
        "RESET BINARY LOGS AND GTIDS"
    } else {
        "RESET MASTER"
    };
    as_root(stack, IAD, &[statement]).await
}
