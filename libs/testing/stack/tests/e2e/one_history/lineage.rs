//! A site that has left the group's history is not promoted when the next primary is lost.

use bloodraven_stack::Stack;
use bloodraven_types::Group;
use bloodraven_types::enums::EmergencyWaitReason::IncomparableCandidates;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::{
    IAD, ORD, PDX, SCENARIO_TIMEOUT, TestResult, application, as_root, catch_up, count_rows, eventually, fail_over_to,
    insert, mysqld, options, plugin, run, start, wait_for_commit, wait_for_emergency_wait_reason, wait_for_no_problem,
    wait_for_problem, wait_for_promotion, wait_for_site,
};
use crate::support::executed_gtids;

const INCREMENT: &str = "UPDATE app.orders SET n = n + 1 WHERE id = 1";
const CHART_SETTINGS: &str = include_str!("../../../../../../k8s/charts/mysql-group/templates/start.yaml");

/// After two crashes, the first primary's unacknowledged update neither gets it promoted nor overwrites later updates,
/// and writes resume when the second primary returns.
#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_site_is_not_promoted() -> TestResult {
    let stack = start(options("second-crash").with_manual_rejoin().with_network()).await?;
    insert(&stack, IAD, 1).await?;
    catch_up(&stack, PDX, IAD).await?;
    let cut = stack.network()?.cut_replicas_of(IAD);
    let mut session = application(&stack, IAD).await?;
    let unacknowledged = tokio::spawn(async move { session.query_drop(INCREMENT).await });
    let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";
    eventually("a waiting commit", SCENARIO_TIMEOUT, async || {
        Ok((select(&stack, IAD, waiting).await? > 0).then_some(()))
    })
    .await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    assert!(unacknowledged.await?.is_err());
    wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    as_root(&stack, PDX, &[INCREMENT; 20]).await?;
    stack.lab().start(&mysqld(IAD)).await?;
    wait_for_site(&stack, IAD, "diverged", |site| site.divergent_gtid.is_some()).await?;

    stack.lab().kill(&mysqld(PDX)).await?;
    wait_for_emergency_wait_reason(&stack, IncomparableCandidates, "it has diverged").await?;
    let (_, advice) = plugin(&stack, &["explain", "orders"]).await?;
    assert!(!advice.contains("choose orders iad"), "{advice}");

    stack.lab().start(&mysqld(PDX)).await?;
    wait_for_commit(&stack, PDX).await?;
    catch_up(&stack, ORD, PDX).await?;
    for site in [PDX, ORD] {
        assert_eq!(select(&stack, site, "SELECT n FROM app.orders WHERE id = 1").await?, 20);
    }
    let run = stack
        .read_group()
        .await?
        .status
        .emergency
        .ok_or("no emergency failover")?;
    assert_eq!(run.lost_transaction_count, None, "{run:#?}");
    Ok(stack.down().await?)
}

/// A new volume that skips the transactions of its `server_id` is reported, and is not promoted.
#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_skipped_its_old_transactions_is_not_promoted() -> TestResult {
    let stack = start(options("same-server-id").with_async().with_manual_rejoin()).await?;
    replace_former_primary(&stack).await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_emergency_wait_reason(&stack, IncomparableCandidates, "server_id").await?;
    stack.lab().start(&mysqld(IAD)).await?;
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 30);
    Ok(stack.down().await?)
}

/// With the chart's replication options, a new volume gets the transactions of its `server_id`, and can take over.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_volume_of_the_chart_catches_up() -> TestResult {
    let mut options = options("new-volume").with_async().with_manual_rejoin();
    let settings = CHART_SETTINGS
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with("replicate_"));
    options.lab.mysqld_config.extend(settings.map(str::to_owned));
    let stack = start(options).await?;
    replace_former_primary(&stack).await?;
    catch_up(&stack, PDX, IAD).await?;
    wait_for_no_problem(&stack, PDX).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 30);
    Ok(stack.down().await?)
}

/// Commits that no probe saw are added to the recorded loss when the former primary returns.
#[tokio::test(flavor = "multi_thread")]
async fn the_loss_includes_the_last_commits() -> TestResult {
    let stack = start(options("late-loss").with_async().with_network()).await?;
    let cut = stack.network()?.cut_replicas_of(IAD);
    insert(&stack, IAD, 25).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    stack.lab().start(&mysqld(IAD)).await?;
    let is_exact = |group: &Group| {
        group
            .status
            .history
            .first()
            .is_some_and(|run| run.lost_transaction_count == Some(25))
    };
    stack.wait_until("the whole loss", SCENARIO_TIMEOUT, is_exact).await?;
    drop(cut);
    Ok(stack.down().await?)
}

/// A harmless transaction is repaired although it has the GTID of a write that a reclone discarded.
#[tokio::test(flavor = "multi_thread")]
async fn a_reused_gtid_is_examined_again() -> TestResult {
    let stack = start(options("reused-gtid").with_async().with_manual_rejoin().with_network()).await?;
    let cut = stack.network()?.cut_replicas_of(IAD);
    insert(&stack, IAD, 1).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    let failover = wait_for_promotion(&stack, PDX).await?;
    drop(cut);
    stack.lab().start(&mysqld(IAD)).await?;
    wait_for_site(&stack, IAD, "diverged", |site| site.divergent_gtid.is_some()).await?;
    let server = failover.source_server_uuid.ok_or("no source")?;
    run(&stack, &format!("reclone orders {IAD} --gtid-prefix {server}")).await?;
    let has_ended = |group: &Group| {
        group
            .status
            .reclone
            .as_ref()
            .is_some_and(|reclone| reclone.completion_time.is_some())
    };
    stack.wait_until("the reclone", SCENARIO_TIMEOUT, has_ended).await?;

    let before = executed_gtids(&stack, IAD).await?;
    as_root(&stack, IAD, &["FLUSH ERROR LOGS"]).await?;
    assert_ne!(executed_gtids(&stack, IAD).await?, before);
    catch_up(&stack, PDX, IAD).await?;
    Ok(stack.down().await?)
}

/// Writes 20 rows on `pdx` and 10 on `iad`, and gives `pdx` an empty volume.
async fn replace_former_primary(stack: &Stack) -> TestResult {
    for (site, rows) in [(PDX, 20), (IAD, 10)] {
        fail_over_to(stack, site).await?;
        insert(stack, site, rows).await?;
        stack.wait_until_settled().await?;
    }
    let server = stack.replace_volume(PDX).await?.parse()?;
    wait_for_site(stack, PDX, "replicating again", |site| {
        site.server_uuid == Some(server) && site.replicating
    })
    .await
}

async fn select(stack: &Stack, site: &str, query: &str) -> TestResult<u64> {
    let mut root = stack.lab().mysql(site).await?;
    Ok(root.query_first(query).await?.ok_or("no row")?)
}
