//! Locks taken on a replica do not keep the group without a writer, and only their holders are killed.

use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::Outcome;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::support::{events, outcome_and_reason, request_and_hold_before_fence, wait_for_run};

const GLOBAL_READ_LOCK: &str = "FLUSH TABLES WITH READ LOCK";
const TABLE_LOCK: &str = "LOCK TABLES app.orders READ";
const BACKUP_LOCK: &str = "LOCK INSTANCE FOR BACKUP";
const ROLE_LOCK: &str = "DO GET_LOCK('bloodraven.authority', 60)";

fn with_performance_schema(mut options: StackOptions, is_on: bool) -> StackOptions {
    options.lab.performance_schema = is_on;
    options
}

async fn lock_as_root(stack: &Stack, site: &str, lock: &str) -> TestResult<Conn> {
    let mut root = stack.lab().mysql(site).await?;
    root.query_drop(lock).await?;
    Ok(root)
}

async fn assert_killed(stack: &Stack, session: &mut Conn) -> TestResult {
    wait_for_event(stack, "SessionsKilled", &format!("session {} of", session.id())).await?;
    assert!(!is_open(session).await);
    Ok(())
}

async fn wait_for_state(stack: &Stack, site: &str, state: &str) -> TestResult {
    let mut root = stack.lab().mysql(site).await?;
    let query = "SELECT id FROM information_schema.processlist WHERE state = ?";
    eventually(state, WAIT_TIMEOUT, async || {
        Ok(root.exec_first::<u64, _, _>(query, (state,)).await?)
    })
    .await?;
    Ok(root.disconnect().await?)
}

/// A global read lock on an idle target is removed after an emergency failover, while the acknowledger's backup and the
/// target's other readers continue. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_global_read_lock_does_not_outlast_an_emergency_failover() -> TestResult {
    let stack = start(with_performance_schema(options("ftwrl"), true)).await?;
    let mut backup = lock_as_root(&stack, PDX, GLOBAL_READ_LOCK).await?;
    let mut other_backup = lock_as_root(&stack, ORD, GLOBAL_READ_LOCK).await?;
    let mut reader = application(&stack, PDX).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_promotion(&stack, PDX).await?;
    assert_killed(&stack, &mut backup).await?;
    assert!(is_open(&mut reader).await && is_open(&mut other_backup).await);
    Ok(())
}

/// A global read lock that admission has not seen is removed after a planned failover, and an application that connected
/// after the promotion is spared even if the holder is unknown. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_global_read_lock_does_not_outlast_a_planned_failover() -> TestResult {
    for is_visible in [false, true] {
        let stack = start(with_performance_schema(options("ftwrl-plan").with_gates(), is_visible)).await?;
        let (asked, fence) = request_and_hold_before_fence(&stack, PDX).await?;
        let mut backup = lock_as_root(&stack, PDX, GLOBAL_READ_LOCK).await?;
        drop(fence);
        let ended = wait_for_run(&stack, &asked, SCENARIO_TIMEOUT).await?;
        assert_eq!(
            outcome_and_reason(&ended),
            Some((Outcome::Succeeded, None)),
            "{ended:#?}"
        );

        let mut later = application(&stack, PDX).await?;
        insert(&stack, PDX, 1).await?;
        assert_killed(&stack, &mut backup).await?;
        assert!(is_open(&mut later).await);
    }
    Ok(())
}

/// A dump's lock is removed although the controllers restart before the first write. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_does_not_outlast_a_restart_of_the_controllers() -> TestResult {
    let stack = start(with_performance_schema(options("lock-restart"), true)).await?;
    let mut dump = lock_as_root(&stack, PDX, TABLE_LOCK).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.wait_for_emergency(None, SCENARIO_TIMEOUT).await?;
    for controller in [Component::Promoter, Component::TopologyManager] {
        stack.restart(controller).await?;
    }
    insert(&stack, PDX, 1).await?;
    assert_killed(&stack, &mut dump).await
}

/// Locks that are taken after the promotion block writes for as long as their holders want. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn locks_taken_on_the_new_primary_are_spared() -> TestResult {
    let stack = start(with_performance_schema(options("new-locks"), true)).await?;
    let earlier = stack.lab().mysql(PDX).await?;
    let pooled = application(&stack, PDX).await?;
    fail_over_to(&stack, PDX).await?;
    let later = application(&stack, PDX).await?;

    for (mut holder, lock) in [
        (pooled, "LOCK TABLES app.orders WRITE"),
        (later, TABLE_LOCK),
        (earlier, GLOBAL_READ_LOCK),
    ] {
        holder.query_drop(lock).await?;
        let write = insert_in_background(&stack, PDX).await?;
        assert_holds_for("the write waits", Duration::from_secs(5), async || {
            Ok(!write.is_finished())
        })
        .await?;
        holder.query_drop("UNLOCK TABLES").await?;
        write.await??;
    }
    assert!(events(&stack, "SessionsKilled").await?.is_empty());
    Ok(())
}

/// A report that runs as root and blocks the target's applier is killed, and other administrators are spared if the
/// server shows who holds the lock. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_report_of_root_does_not_stop_an_emergency_failover() -> TestResult {
    for is_visible in [true, false] {
        let stack = start(with_performance_schema(options("root-report"), is_visible)).await?;
        let mut report = lock_as_root(&stack, PDX, "BEGIN; SELECT COUNT(*) FROM app.orders").await?;
        let mut administrator = stack.lab().mysql(PDX).await?;
        as_root(&stack, IAD, &["ALTER TABLE app.orders ADD note TEXT"]).await?;
        insert(&stack, IAD, 20).await?;
        wait_for_state(&stack, PDX, "Waiting for table metadata lock").await?;
        stack.lab().kill(&mysqld(IAD)).await?;

        wait_for_promotion(&stack, PDX).await?;
        assert_eq!(count_rows(&stack, PDX).await?, 20);
        assert_killed(&stack, &mut report).await?;
        assert_eq!(is_open(&mut administrator).await, is_visible);
    }
    Ok(())
}

/// A query that a backup's `FLUSH TABLES` waits for keeps blocking the applier after the backup is gone, and is killed
/// too. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_holds_up_a_flush_is_killed() -> TestResult {
    let stack = start(with_performance_schema(options("flush-wait"), true)).await?;
    insert(&stack, IAD, 1).await?;
    catch_up(&stack, PDX, IAD).await?;
    let (mut report, mut backup) = (application(&stack, PDX).await?, stack.lab().mysql(PDX).await?);
    let _owner = lock_as_root(&stack, PDX, "DO GET_LOCK('report', 0)").await?;
    let report = tokio::spawn(async move {
        report
            .query_drop("SELECT GET_LOCK('report', 3600) FROM app.orders")
            .await
    });
    wait_for_state(&stack, PDX, "User lock").await?;
    let backup = tokio::spawn(async move { backup.query_drop(GLOBAL_READ_LOCK).await });
    wait_for_state(&stack, PDX, "Waiting for table flush").await?;
    insert(&stack, IAD, 19).await?;
    stack.lab().kill(&mysqld(IAD)).await?;

    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert!(report.await?.is_err() && backup.await?.is_err());
    Ok(())
}

/// Without the Performance Schema, backups on the target and on the only site that has the last transactions cost no
/// data. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn backups_on_the_target_and_the_donor_lose_nothing() -> TestResult {
    let options = options("donor-lock").with_network();
    let stack = start(with_performance_schema(options, false)).await?;
    let mut on_target = lock_as_root(&stack, PDX, BACKUP_LOCK).await?;
    let mut on_donor = lock_as_root(&stack, ORD, GLOBAL_READ_LOCK).await?;
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    insert(&stack, IAD, 20).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    execute_with_retries(&stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);

    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert_killed(&stack, &mut on_target).await?;
    assert_killed(&stack, &mut on_donor).await
}

/// Under `Async`, the wait for a dump's grace period does not make the target give up the transactions that it is
/// fetching. spec: X-KILL-01
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_does_not_cut_a_fetch_short() -> TestResult {
    let options = options("fetch-lock")
        .with_async()
        .with_network()
        .with_spec("plannedFailover", json!({ "fenceGrace": "5s" }));
    let stack = start(options).await?;
    let mut dump = application(&stack, PDX).await?;
    dump.query_drop(TABLE_LOCK).await?;
    let behind = stack.network()?.delay_replica(PDX, FOREVER);
    insert(&stack, IAD, 20).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    execute_with_retries(&stack, PDX, &["STOP REPLICA IO_THREAD"]).await?;
    drop(behind);

    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    assert_killed(&stack, &mut dump).await
}

/// A root session that holds an acknowledger's role lock loses it, or is named before the fence if the controllers may
/// not kill it. spec: X-AUTH-01
#[tokio::test(flavor = "multi_thread")]
async fn a_role_lock_of_root_does_not_block_commits() -> TestResult {
    let options = options("role-lock").with_semi_sync();
    let stack = start(options.with_spec("semiSync", json!({ "waitCount": 2 }))).await?;
    let mut holder = lock_as_root(&stack, ORD, ROLE_LOCK).await?;
    fail_over_to(&stack, PDX).await?;
    assert!(!is_open(&mut holder).await);

    stack.wait_until_settled().await?;
    as_root(&stack, PDX, &["DROP ROLE bloodraven_kill"]).await?;
    catch_up(&stack, ORD, PDX).await?;
    let holder = lock_as_root(&stack, ORD, ROLE_LOCK).await?;
    assert_refused(&stack, IAD, &format!("KILL {}", holder.id())).await?;
    wait_for_commit(&stack, PDX).await
}
