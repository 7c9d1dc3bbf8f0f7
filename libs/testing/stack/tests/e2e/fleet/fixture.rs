//! A group with one application table, and the administrator's view of it.

use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EmergencyFailover, Group, Outcome};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Row};
use serde_json::{Value, json};

pub(crate) use crate::one_writer::fixture::{DR_SITE as ORD, FIRST as IAD, SCENARIO_TIMEOUT, SECOND as PDX};
pub(crate) use crate::support::{
    TestResult, WAIT_TIMEOUT, application, as_root, catch_up, eventually, execute_with_retries, mysqld, plugin,
    wait_for_event,
};
use crate::support::{outcome_and_reason, run_failover, wait_for_run, writable_sites};

/// A link delay longer than any test.
pub(crate) const FOREVER: Duration = Duration::from_secs(3_600);
const INSERT: &str = "INSERT INTO app.orders () VALUES ()";
/// A commit that takes longer counts as hanging.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A lease of 5 s, without a cooldown.
pub(crate) fn options(hint: &str) -> StackOptions {
    crate::one_writer::fixture::options(hint).with_spec("failoverCooldown", "0s".into())
}

/// Starts a group and creates `app.orders` on every site.
pub(crate) async fn start(options: StackOptions) -> TestResult<Stack> {
    let stack = Box::pin(Stack::up(options)).await?;
    prepare(&stack).await?;
    Ok(stack)
}

pub(crate) async fn prepare(stack: &Stack) -> TestResult {
    stack.wait_until_settled().await?;
    as_root(
        stack,
        IAD,
        &["CREATE TABLE app.orders (id INT AUTO_INCREMENT PRIMARY KEY, n INT NOT NULL DEFAULT 0)"],
    )
    .await?;
    for replica in stack.lab().sites().iter().filter(|node| node.site != IAD) {
        catch_up(stack, &replica.site, IAD).await?;
    }
    Ok(())
}

/// Inserts rows, one transaction each.
pub(crate) async fn insert(stack: &Stack, site: &str, count: u64) -> TestResult {
    let mut session = application(stack, site).await?;
    for _ in 0..count {
        tokio::time::timeout(WAIT_TIMEOUT, session.query_drop(INSERT)).await??;
    }
    Ok(session.disconnect().await?)
}

/// Starts an insert that is expected to hang.
pub(crate) async fn insert_in_background(
    stack: &Stack,
    site: &str,
) -> TestResult<tokio::task::JoinHandle<Result<(), mysql_async::Error>>> {
    let mut session = application(stack, site).await?;
    Ok(tokio::spawn(async move { session.query_drop(INSERT).await }))
}

/// Waits until a commit succeeds on the site. It adds no row.
pub(crate) async fn wait_for_commit(stack: &Stack, site: &str) -> TestResult {
    eventually(&format!("a commit on {site}"), SCENARIO_TIMEOUT, async || {
        let mut session = application(stack, site).await?;
        let change = session
            .query_drop("BEGIN; INSERT INTO app.orders (n) VALUES (-1); DELETE FROM app.orders WHERE n = -1; COMMIT");
        tokio::time::timeout(COMMIT_TIMEOUT, change).await??;
        Ok(Some(()))
    })
    .await
}

pub(crate) async fn count_rows(stack: &Stack, site: &str) -> TestResult<u64> {
    let mut root = stack.lab().mysql(site).await?;
    let count = root.query_first("SELECT COUNT(*) FROM app.orders").await?;
    root.disconnect().await?;
    Ok(count.unwrap_or_default())
}

/// A column of `SHOW REPLICA STATUS`.
pub(crate) async fn replica_status(stack: &Stack, site: &str, column: &str) -> TestResult<String> {
    let mut root = stack.lab().mysql(site).await?;
    let row: Option<Row> = root.query_first("SHOW REPLICA STATUS").await?;
    root.disconnect().await?;
    Ok(row.and_then(|row| row.get(column)).ok_or("no replication channel")?)
}

pub(crate) async fn is_open(session: &mut Conn) -> bool {
    session.query_drop("DO 0").await.is_ok()
}

pub(crate) fn status<'a>(group: &'a Group, site: &str) -> Option<&'a SiteStatus> {
    group.status.sites.iter().find(|status| status.name == site)
}

pub(crate) async fn wait_for_site(
    stack: &Stack,
    site: &str,
    what: &str,
    holds: impl Fn(&SiteStatus) -> bool,
) -> TestResult {
    stack
        .wait_until(&format!("{site} {what}"), SCENARIO_TIMEOUT, |group| {
            status(group, site).is_some_and(&holds)
        })
        .await?;
    Ok(())
}

pub(crate) async fn wait_for_problem(stack: &Stack, site: &str, code: &str) -> TestResult {
    wait_for_site(stack, site, code, |status| {
        status.problems.iter().any(|problem| problem.code.as_str() == code)
    })
    .await
}

pub(crate) async fn wait_for_no_problem(stack: &Stack, site: &str) -> TestResult {
    wait_for_site(stack, site, "without problems", |status| {
        status.problems.is_empty() && status.replicating
    })
    .await
}

/// Waits for a condition with this status and reason.
pub(crate) async fn wait_for_condition(stack: &Stack, kind: &str, status: &str, reason: &str) -> TestResult {
    let holds = |group: &Group| {
        group
            .condition(kind)
            .is_some_and(|condition| condition.status == status && condition.reason == reason)
    };
    stack
        .wait_until(&format!("{kind}={status} ({reason})"), SCENARIO_TIMEOUT, holds)
        .await?;
    Ok(())
}

/// Runs `kubectl bloodraven` and requires success.
pub(crate) async fn run(stack: &Stack, command: &str) -> TestResult<String> {
    let (code, output) = plugin(stack, &command.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(code, Some(0), "{command}: {output}");
    Ok(output)
}

/// Requires that the dry run fails with this text, and that a real request waits for the same reason without fencing
/// the source.
pub(crate) async fn assert_refused(stack: &Stack, target: &str, evidence: &str) -> TestResult {
    let source = stack.active_site().await?;
    let (code, output) = plugin(stack, &["promote", "orders", target, "--dry-run"]).await?;
    assert!(
        code == Some(1) && output.contains(evidence),
        "no {evidence:?} in: {output}"
    );

    let asked = stack.request_failover(target).await?;
    let names_it = |group: &Group| {
        asked.run(group).is_some_and(|run| {
            run.result.is_some()
                || run
                    .admission
                    .wait_detail
                    .as_ref()
                    .is_some_and(|detail| detail.contains(evidence))
        })
    };
    stack.wait_until("the refusal", SCENARIO_TIMEOUT, names_it).await?;
    // Admission may have rejected the request by now, and then there is nothing to cancel.
    plugin(stack, &["cancel", "orders"]).await?;
    let ended = wait_for_run(stack, &asked, SCENARIO_TIMEOUT).await?;
    assert!(ended.fence.is_none(), "{ended:#?}");
    assert_eq!(writable_sites(stack).await?, [source]);
    Ok(())
}

/// Requires a planned failover to succeed.
pub(crate) async fn fail_over_to(stack: &Stack, target: &str) -> TestResult {
    let ended = run_failover(stack, target).await?;
    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::Succeeded, None)),
        "{ended:#?}"
    );
    wait_for_commit(stack, target).await
}

/// Waits until the first emergency failover has promoted the site and a commit succeeds there.
pub(crate) async fn wait_for_promotion(stack: &Stack, site: &str) -> TestResult<EmergencyFailover> {
    let run = stack.wait_for_emergency(None, SCENARIO_TIMEOUT).await?;
    assert_eq!(
        run.target_site.as_ref().map(|target| target.as_str()),
        Some(site),
        "{run:#?}"
    );
    wait_for_commit(stack, site).await?;
    Ok(run)
}

/// Waits until the emergency failover waits for this reason, with this evidence.
pub(crate) async fn wait_for_emergency_wait_reason(
    stack: &Stack,
    reason: EmergencyWaitReason,
    evidence: &str,
) -> TestResult {
    let waits = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| {
            run.wait_reason == Some(reason) && run.wait_detail.as_ref().is_some_and(|detail| detail.contains(evidence))
        })
    };
    stack
        .wait_until(
            &format!("a wait for {reason} with {evidence:?}"),
            SCENARIO_TIMEOUT,
            waits,
        )
        .await?;
    Ok(())
}

/// Changes a replica's configuration while its threads are stopped.
pub(crate) async fn reconfigure(stack: &Stack, site: &str, statement: &str) -> TestResult {
    execute_with_retries(stack, site, &["STOP REPLICA", statement, "START REPLICA"]).await
}

/// Requires that the condition holds at every check for this long.
pub(crate) async fn assert_holds_for(
    what: &str,
    duration: Duration,
    mut holds: impl AsyncFnMut() -> TestResult<bool>,
) -> TestResult {
    let end = std::time::Instant::now() + duration;
    while std::time::Instant::now() < end {
        assert!(holds().await?, "no longer true: {what}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Deletes the group, and returns the path of a manifest that creates it again without its status and annotations.
pub(crate) async fn delete_group(stack: &Stack) -> TestResult<String> {
    let stored = stack
        .kubectl(["get", "mysqlfailovergroup", "orders", "--output", "json"])
        .await?;
    let stored: Value = serde_json::from_slice(&stored.stdout)?;
    let manifest = json!({ "apiVersion": stored.get("apiVersion"), "kind": stored.get("kind"), "metadata": { "name": "orders" }, "spec": stored.get("spec") });
    let file = stack.dir().join("group.json");
    std::fs::write(&file, manifest.to_string())?;

    stack.kubectl(["delete", "mysqlfailovergroup", "orders"]).await?;
    Ok(file.display().to_string())
}
