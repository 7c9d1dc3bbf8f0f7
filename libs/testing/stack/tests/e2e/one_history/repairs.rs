//! Repairs neither destroy nor disguise data.

use std::time::Duration;

use bloodraven_stack::lab::LinkFault;
use bloodraven_stack::{Component, HoldPoint, Stack};
use bloodraven_types::{Outcome, Reason};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::support::{
    after_admission, executed_gtids, outcome_and_reason, replica_source, request_and_hold_before_fence, wait_for_run,
    wait_until_active,
};

const ROWS: u64 = 200;

/// Sets how many microseconds each of the site's commits takes.
async fn slow_down(stack: &Stack, site: &str, microseconds: u32) -> TestResult {
    as_root(
        stack,
        site,
        &[&format!("SET GLOBAL binlog_group_commit_sync_delay = {microseconds}")],
    )
    .await
}

/// Commits rows that the replicas acknowledge at once, and need about a minute to apply.
async fn build_backlog(stack: &Stack) -> TestResult {
    for site in [PDX, ORD] {
        slow_down(stack, site, 1_000_000).await?;
    }
    insert(stack, IAD, ROWS).await
}

/// Waits until convergence has completed a repair of both replicas, then kills the primary and expects every row.
async fn assert_backlog_survives_repairs(stack: &Stack) -> TestResult {
    for site in [PDX, ORD] {
        eventually("a second repair", SCENARIO_TIMEOUT, async || {
            let repairs = stack.logs(Component::TopologyManager).into_iter().filter(|line| {
                line.message == "replication source convergence started"
                    && line.fields.get("site").and_then(|name| name.as_str()) == Some(site)
            });
            Ok((repairs.count() >= 2).then_some(()))
        })
        .await?;
    }
    for site in [PDX, ORD] {
        assert!(count_rows(stack, site).await? < ROWS, "{site} has no backlog");
        slow_down(stack, site, 0).await?;
    }
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(stack, PDX).await?;
    assert_eq!(count_rows(stack, PDX).await?, ROWS);
    Ok(())
}

/// Restarting disconnected receivers keeps the acknowledged transactions in their relay logs. spec: X-LAST-01
#[tokio::test(flavor = "multi_thread")]
async fn relay_logs_survive_reset_connections() -> TestResult {
    let stack = start(options("relay-reset").with_network()).await?;
    build_backlog(&stack).await?;
    let _reset = stack.network()?.disturb_replicas_of(IAD, LinkFault::Reset);
    assert_backlog_survives_repairs(&stack).await
}

/// Setting the credentials of stopped replicas that the primary rejects keeps their relay logs. spec: X-LAST-01
#[tokio::test(flavor = "multi_thread")]
async fn relay_logs_survive_a_rejected_password() -> TestResult {
    let stack = start(options("relay-password")).await?;
    build_backlog(&stack).await?;
    let user = &stack.lab().credentials().replication.user;
    let rotate = format!("ALTER USER '{user}'@'%' IDENTIFIED BY 'not-in-the-secret'");
    as_root(&stack, IAD, &["SET SESSION sql_log_bin = 0", &rotate]).await?;
    for site in [PDX, ORD] {
        let reconnect = ["STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"];
        execute_with_retries(&stack, site, &reconnect).await?;
    }
    assert_backlog_survives_repairs(&stack).await
}

/// A replica that is repointed to a new primary which it cannot reach still applies everything that it acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn a_relay_log_survives_a_new_source() -> TestResult {
    let stack = start(options("relay-repoint").with_network()).await?;
    slow_down(&stack, ORD, 1_000_000).await?;
    insert(&stack, IAD, ROWS).await?;
    let reset = stack.network()?.disturb_replicas_of(PDX, LinkFault::Reset);
    stack.lab().kill(&mysqld(IAD)).await?;
    let port = stack.network()?.source_address(PDX).ok_or("no relay")?.port();
    eventually("the new source", SCENARIO_TIMEOUT, async || {
        Ok((replica_status(&stack, ORD, "Source_Port").await? == port.to_string()).then_some(()))
    })
    .await?;
    assert!(count_rows(&stack, ORD).await? < ROWS);
    slow_down(&stack, ORD, 0).await?;
    eventually("every row", WAIT_TIMEOUT, async || {
        Ok((count_rows(&stack, ORD).await? == ROWS).then_some(()))
    })
    .await?;
    drop(reset);
    wait_for_commit(&stack, PDX).await
}

/// A replica whose relay log ends in half a transaction of the lost primary applies the new primary's transactions.
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_relay_log_may_end_in_a_partial_transaction() -> TestResult {
    let stack = start(options("relay-partial").with_network()).await?;
    let _slow = stack.network()?.disturb_replicas_of(IAD, LinkFault::Bandwidth(200_000));
    let mut session = application(&stack, IAD).await?;
    let large = "INSERT INTO app.orders (n) WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 500) \
                 SELECT a.n FROM s a, s b";
    let commit = tokio::spawn(async move { session.query_drop(large).await });
    eventually("a part of the transaction", SCENARIO_TIMEOUT, async || {
        let position: u64 = replica_status(&stack, ORD, "Read_Source_Log_Pos").await?.parse()?;
        Ok((position > 50_000).then_some(()))
    })
    .await?;
    let _reset = stack.network()?.disturb_replicas_of(IAD, LinkFault::Reset);
    stack.lab().kill(&mysqld(IAD)).await?;
    assert!(commit.await?.is_err());

    wait_for_promotion(&stack, PDX).await?;
    insert(&stack, PDX, 1).await?;
    catch_up(&stack, ORD, PDX).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 1);
    Ok(())
}

/// Starts a group with a `MEMORY` table, and restarts both replicas.
async fn start_with_emptied_memory_table(hint: &str) -> TestResult<Stack> {
    let stack = start(options(hint)).await?;
    as_root(&stack, IAD, &["CREATE TABLE app.scratch (id INT) ENGINE = MEMORY"]).await?;
    for site in [PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
        stack.lab().stop(&mysqld(site)).await?;
        let restart = crate::support::now().whole_seconds();
        stack.lab().start(&mysqld(site)).await?;
        insert(&stack, IAD, 1).await?;
        catch_up(&stack, site, IAD).await?;
        let is_verified = |group: &bloodraven_types::Group| {
            let entry = group.status.semi_sync.as_ref().and_then(|set| set.servers.get(site));
            entry.is_some_and(|entry| entry.start_time >= Some(restart))
        };
        stack
            .wait_until("the new start time", WAIT_TIMEOUT, is_verified)
            .await?;
        stack.wait_until_settled().await?;
    }
    Ok(stack)
}

async fn read_memory_tables(stack: &Stack) -> TestResult {
    for site in [PDX, ORD] {
        as_root(stack, site, &["SELECT * FROM app.scratch"]).await?;
        let own = stack.lab().site(site)?.server_uuid.to_string();
        assert!(executed_gtids(stack, site).await?.contains(&own));
    }
    Ok(())
}

/// The `TRUNCATE` that a restarted replica logs for a `MEMORY` table is repaired like other harmless errant transactions.
#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_memory_table_is_no_divergence() -> TestResult {
    let stack = start_with_emptied_memory_table("memory").await?;
    read_memory_tables(&stack).await?;
    for site in [PDX, ORD] {
        catch_up(&stack, IAD, site).await?;
    }
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 2);
    Ok(())
}

/// The group also fails over if the primary dies before that repair has run.
#[tokio::test(flavor = "multi_thread")]
async fn an_unrepaired_memory_table_does_not_block_a_failover() -> TestResult {
    let stack = start_with_emptied_memory_table("memory-crash").await?;
    stack.stop(Component::TopologyManager).await?;
    read_memory_tables(&stack).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 2);
    catch_up(&stack, PDX, ORD).await
}

/// A transaction from after the fence that the target has only received rolls the run back at once, and is not discarded.
async fn a_received_transaction_rolls_the_promotion_back(stack: &Stack) -> TestResult {
    let mut detach = stack.gate(PDX)?.hold_next("RESET REPLICA ALL", HoldPoint::Before);
    let asked = stack.request_failover(PDX).await?;
    after_admission(stack, &asked, async || Ok(detach.wait_until_reached().await?)).await?;
    as_root(stack, PDX, &["STOP REPLICA SQL_THREAD"]).await?;
    let received = async || replica_status(stack, PDX, "Retrieved_Gtid_Set").await;
    let before = received().await?;
    as_root(stack, IAD, &["FLUSH ERROR LOGS"]).await?;
    eventually("the transaction to arrive", WAIT_TIMEOUT, async || {
        Ok((received().await? != before).then_some(()))
    })
    .await?;
    drop(detach);
    let ended = wait_for_run(stack, &asked, SCENARIO_TIMEOUT).await?;
    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::RolledBack, Some(Reason::DivergentTarget))),
        "{ended:#?}"
    );
    catch_up(stack, PDX, IAD).await?;
    let primary = status(&stack.read_group().await?, IAD)
        .and_then(|site| site.server_uuid)
        .ok_or("no primary")?;
    eventually("the third site to return", WAIT_TIMEOUT, async || {
        Ok(replica_source(stack, ORD)
            .await?
            .filter(|source| source.running && source.source_uuid == primary.to_string()))
    })
    .await?;
    wait_until_active(stack, IAD).await?;
    Ok(stack.wait_until_settled().await.map(drop)?)
}

/// A write that is forced on the former primary before the third site is repointed does not reach that site.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_write_does_not_reach_the_third_site() -> TestResult {
    let stack = start(options("forced-write").with_gates()).await?;
    a_received_transaction_rolls_the_promotion_back(&stack).await?;
    let mut former = stack.lab().mysql(IAD).await?;
    let mut opened = stack.gate(PDX)?.hold_next("super_read_only = OFF", HoldPoint::After);
    // Without its role lock, the third site cannot be attached to the target before the fence.
    let lock = stack.gate(ORD)?.hold_next("AS taken", HoldPoint::Before);
    let (_, fence) = request_and_hold_before_fence(&stack, PDX).await?;
    drop((lock, fence));
    opened.wait_until_reached().await?;
    // Both controllers repoint replicas. The promoter first compares the third site with the new primary.
    stack.pause(Component::TopologyManager)?;
    let mut compared = stack.gate(PDX)?.hold_next("AS gtid_purged", HoldPoint::Before);
    drop(opened);
    compared.wait_until_reached().await?;
    let forced = "SET GLOBAL rpl_semi_sync_source_enabled = OFF; SET GLOBAL super_read_only = OFF; \
                  INSERT INTO app.orders () VALUES (); SET GLOBAL super_read_only = ON";
    // The sidecar could fence the server between these statements.
    stack.pause_sidecar(IAD)?;
    former.query_drop(forced).await?;
    stack.resume_sidecar(IAD)?;
    assert_eq!(count_rows(&stack, IAD).await?, 1);
    let is_clean = async || Ok(count_rows(&stack, ORD).await? == 0);
    assert_holds_for("ord lacks the row", Duration::from_millis(500), is_clean).await?;
    drop(compared);
    stack.resume(Component::TopologyManager)?;

    wait_until_active(&stack, PDX).await?;
    wait_for_commit(&stack, PDX).await?;
    catch_up(&stack, ORD, PDX).await?;
    assert_eq!(count_rows(&stack, ORD).await?, 0);
    Ok(())
}
