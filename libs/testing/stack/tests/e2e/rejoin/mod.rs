//! A group restores its own redundancy, and discards only what provably nobody needs.

mod accounts;
mod clones;
mod encrypted;
mod errant;
mod origins;
mod power;
mod readers;
mod retire;
mod rewinds;
mod shutdown;

use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::Group;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

const REJOIN_TIMEOUT: Duration = Duration::from_secs(180);
const INCREMENT: &str = "UPDATE app.orders SET n = n + 1";
const WAITING: &str = "SELECT id FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";

fn automatic(hint: &str) -> StackOptions {
    options(hint).with_network()
}

/// Starts a group with a row, and with an account for the plugin.
async fn start_group(options: StackOptions) -> TestResult<Stack> {
    prepare_group(start(options).await?).await
}

async fn prepare_group(stack: Stack) -> TestResult<Stack> {
    let password = &stack.lab().credentials().knot.password;
    std::fs::write(stack.dir().join("password"), password)?;
    let account = format!("CREATE USER checker IDENTIFIED BY '{password}'");
    as_root(
        &stack,
        IAD,
        &[
            &account,
            "GRANT SELECT, LOCK TABLES, TRIGGER, EVENT, REPLICATION SLAVE ON *.* TO checker",
        ],
    )
    .await?;
    insert(&stack, IAD, 1).await?;
    catch_up(&stack, PDX, IAD).await?;
    catch_up(&stack, ORD, IAD).await?;
    wait_for_site(&stack, PDX, "with transactions", |site| {
        site.gtid_executed.as_deref() > Some("")
    })
    .await?;
    Ok(stack)
}

async fn run_as_checker(stack: &Stack, command: &str) -> TestResult<String> {
    run(
        stack,
        &format!(
            "{command} --user=checker --password-file={}/password",
            stack.dir().display()
        ),
    )
    .await
}

/// Kills the primary while `statements` wait for an acknowledgement, after running `meanwhile` with `$` as their session's ID.
/// Returns the site once it has been replaced.
async fn crash_during(stack: &Stack, statements: &'static str, meanwhile: &[&str]) -> TestResult<String> {
    let kill = async |site: &str| Ok(stack.lab().kill(&mysqld(site)).await?);
    Box::pin(fail_during(stack, statements, meanwhile, kill)).await
}

/// Like [`crash_during`], with another way to lose the primary.
async fn fail_during(
    stack: &Stack,
    statements: &'static str,
    meanwhile: &[&str],
    fail: impl AsyncFnOnce(&str) -> TestResult,
) -> TestResult<String> {
    let primary = stack.wait_until_settled().await?;
    let before = stack.read_group().await?.status.emergency.map(|run| run.run_id);
    let (mut writer, mut root) = (stack.lab().mysql(&primary).await?, stack.lab().mysql(&primary).await?);
    let _cut = stack.network()?.cut_replicas_of(&primary);
    let write = tokio::spawn(async move { writer.query_drop(statements).await });
    let id: String = eventually("a waiting commit", SCENARIO_TIMEOUT, async || {
        Ok(root.query_first(WAITING).await?)
    })
    .await?;
    // A commit that a probe has seen counts as acknowledged.
    stack.pause(Component::TopologyManager)?;
    for statement in meanwhile {
        root.query_drop(statement.replace('$', &id)).await?;
    }
    fail(&primary).await?;
    stack.resume(Component::TopologyManager)?;
    drop(write.await?);
    // The relays deliver what they hold as soon as the links are back.
    stack.wait_for_emergency(before, SCENARIO_TIMEOUT).await?;
    Ok(primary)
}

/// Waits until every other site replicates without a problem.
pub(crate) async fn wait_until_redundant(stack: &Stack) -> TestResult<Group> {
    let is_redundant = |group: &Group| {
        let replicas = group
            .status
            .sites
            .iter()
            .filter(|site| site.serves_reads && site.replicating && site.problems.is_empty());
        replicas.count() + 1 == group.spec.sites.len()
            && group
                .status
                .reclone
                .as_ref()
                .is_none_or(|reclone| reclone.phase.is_terminal())
    };
    Ok(stack
        .wait_until("full redundancy", REJOIN_TIMEOUT, is_redundant)
        .await?)
}

async fn assert_rejoined(stack: &Stack) -> TestResult<Group> {
    let group = wait_until_redundant(stack).await?;
    run_as_checker(stack, "verify orders --load=100").await?;
    Ok(group)
}

/// Requires that the site stays diverged, with the row of [`INCREMENT`], for longer than a poll of its sidecar.
async fn assert_left_diverged(stack: &Stack, site: &str) -> TestResult {
    wait_for_site(stack, site, "diverged", |site| site.divergent_gtid.is_some()).await?;
    assert_holds_for("no reclone", Duration::from_secs(15), async || {
        Ok(stack.read_group().await?.status.reclone.is_none())
    })
    .await?;
    let printed = run_as_checker(stack, &format!("errant orders {site}")).await?;
    assert!(printed.contains("UPDATE app.orders: id=1, n=0 -> n=1"), "{printed}");
    Ok(())
}

/// The site's tail from the latest failover, as `errant` prints it.
async fn print_saved_tail(stack: &Stack, site: &str) -> TestResult<String> {
    let path = eventually("a saved tail", SCENARIO_TIMEOUT, async || {
        let group = stack.read_group().await?;
        let saved = status(&group, site)
            .and_then(|site| site.saved_tail.clone())
            .zip(group.status.emergency);
        Ok(saved.and_then(|(saved, run)| (saved.run_id == run.run_id).then_some(saved.path)))
    });
    run_as_checker(stack, &format!("errant orders {site} --file={}", path.await?)).await
}
