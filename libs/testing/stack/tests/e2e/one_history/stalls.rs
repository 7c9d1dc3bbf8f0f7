//! A primary whose commits wait for acknowledgements keeps its role, and writes resume without a command.

use std::time::Duration;

use bloodraven_stack::Stack;
use bloodraven_stack::lab::{LinkFault, MysqlAccount};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::task::JoinSet;

use crate::fleet::fixture::*;
use crate::support::writable_sites;

/// Twice the default of `maxCommitStallSeconds`.
const LONG_STALL: Duration = Duration::from_secs(20);

async fn has_kept_its_role(stack: &Stack) -> TestResult<bool> {
    Ok(stack.read_group().await?.status.emergency.is_none())
}

/// Replication links that are reset or cut for a while cost neither a failover nor the waiting commit.
#[tokio::test(flavor = "multi_thread")]
async fn broken_replication_links_do_not_fence_the_primary() -> TestResult {
    let stack = start(options("no-acks").with_semi_sync().with_network()).await?;
    for fault in [LinkFault::Reset, LinkFault::Cut] {
        let broken = stack.network()?.disturb_replicas_of(IAD, fault);
        wait_for_site(&stack, PDX, "disconnected", |status| !status.replicating).await?;
        let waiting = insert_in_background(&stack, IAD).await?;
        wait_for_condition(&stack, "Ready", "False", "CommitsBlocked").await?;
        assert_holds_for("no failover", LONG_STALL, async || has_kept_its_role(&stack).await).await?;
        drop(broken);
        tokio::time::timeout(SCENARIO_TIMEOUT, waiting).await???;
        stack.wait_until_settled().await?;
    }
    catch_up(&stack, PDX, IAD).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 2);
    assert_eq!(writable_sites(&stack).await?, [IAD]);
    Ok(stack.down().await?)
}

/// A transaction that takes longer than the stall limit to reach the replicas commits.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_commits_over_slow_links() -> TestResult {
    let stack = start(options("slow-links").with_network()).await?;
    let _slow = stack
        .network()?
        .disturb_replicas_of(IAD, LinkFault::Bandwidth(8_000_000));
    let large =
        "CREATE TABLE app.large (id INT PRIMARY KEY, payload VARCHAR(100)); SET cte_max_recursion_depth = 200000";
    let mut session = application(&stack, IAD).await?;
    session.query_drop(large).await?;
    let fill = session.query_drop(
        "INSERT INTO app.large WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 200000) \
         SELECT n, REPEAT('x', 100) FROM s",
    );
    tokio::time::timeout(SCENARIO_TIMEOUT * 2, fill).await??;
    wait_for_commit(&stack, IAD).await?;
    assert!(has_kept_its_role(&stack).await?);
    Ok(stack.down().await?)
}

/// Stops both replicas until clients that connect at this interval have filled the primary, and then starts them.
async fn assert_recovers_from_full_primary(stack: &Stack, interval: Duration) -> TestResult {
    const LIMIT: &str = "SELECT @@max_connections";
    let mut admin = stack.lab().mysql(IAD).await?;
    let configured: Option<u32> = admin.query_first(LIMIT).await?;
    for site in [PDX, ORD] {
        stack.lab().stop(&mysqld(site)).await?;
    }
    let account = stack.lab().mysql_opts(IAD, MysqlAccount::App)?;
    let mut load = JoinSet::new();
    load.spawn(async move {
        let mut clients = JoinSet::new();
        loop {
            let account = account.clone();
            clients.spawn(async {
                Conn::new(account)
                    .await?
                    .query_drop("INSERT INTO app.orders () VALUES ()")
                    .await
            });
            tokio::time::sleep(interval).await;
        }
    });
    eventually("a full primary", SCENARIO_TIMEOUT, async || {
        let refused = application(stack, IAD).await.err();
        Ok(refused
            .filter(|error| error.to_string().contains("Too many connections"))
            .map(drop))
    })
    .await?;
    let visible: Option<u64> = admin.query_first("SELECT COUNT(*) FROM app.orders").await?;
    assert_eq!(visible, Some(0));
    for site in [ORD, PDX] {
        stack.lab().start(&mysqld(site)).await?;
    }

    eventually("a commit", SCENARIO_TIMEOUT, async || {
        insert(stack, IAD, 1).await.map(Some)
    })
    .await?;
    load.shutdown().await;
    assert!(has_kept_its_role(stack).await?);
    eventually("the configured limit", WAIT_TIMEOUT, async || {
        Ok((admin.query_first(LIMIT).await? == configured).then_some(()))
    })
    .await?;
    let unacknowledged: Option<(String, u64)> = admin
        .query_first("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_no_times'")
        .await?;
    assert_eq!(unacknowledged.map(|(_, times)| times), Some(0));
    catch_up(stack, PDX, IAD).await
}

/// Replicas get back into a primary whose waiting commits have filled `max_connections`.
#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_waiting_commits_fill_the_primary() -> TestResult {
    let stack = start(options("full").with_semi_sync()).await?;
    assert_recovers_from_full_primary(&stack, Duration::from_millis(33)).await?;
    Ok(stack.down().await?)
}

/// They also do if the controllers have no administrative port, and compete with five times as many new clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_primary_recovers_without_an_administrative_port() -> TestResult {
    let stack = Box::pin(Stack::provision(options("full-one-port").with_semi_sync())).await?;
    for index in 0..3 {
        let patch = format!(r#"[{{"op":"remove","path":"/spec/sites/{index}/adminPort"}}]"#);
        stack
            .kubectl([
                "patch",
                "mysqlfailovergroup",
                "orders",
                "--type",
                "json",
                "--patch",
                &patch,
            ])
            .await?;
    }
    stack.start_components().await?;
    prepare(&stack).await?;
    assert_recovers_from_full_primary(&stack, Duration::from_millis(6)).await?;
    Ok(stack.down().await?)
}
