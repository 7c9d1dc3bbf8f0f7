//! `FailoverReady` follows the obstacles to an emergency failover, on real servers.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, Stack, metric};
use bloodraven_types::Group;
use bloodraven_types::group::{Condition, FAILOVER_READY_CONDITION};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;

/// Waits for the condition, and returns it.
async fn wait_for_readiness(stack: &Stack, status: &str, reason: &str, evidence: &str) -> TestResult<Condition> {
    let holds = |group: &Group| {
        let condition = group.condition(FAILOVER_READY_CONDITION);
        condition
            .is_some_and(|found| found.status == status && found.reason == reason && found.message.contains(evidence))
    };
    let group = stack
        .wait_until(&format!("{status} ({reason}: {evidence})"), SCENARIO_TIMEOUT, holds)
        .await?;
    Ok(group
        .condition(FAILOVER_READY_CONDITION)
        .cloned()
        .ok_or("no condition")?)
}

async fn wait_until_lossless(stack: &Stack) -> TestResult<Condition> {
    wait_for_readiness(stack, "True", "Lossless", "\"pdx\" would take over").await
}

/// The condition is false while a controller or the bus is down, even if that is the controller that writes it. The
/// controllers have only their shipped NATS permissions.
#[tokio::test(flavor = "multi_thread")]
async fn readiness_follows_the_controllers() -> TestResult {
    let stack = start(options("ready-controllers").with_own_users()).await?;
    for controller in [Component::Promoter, Component::StatusWriter, Component::TopologyManager] {
        wait_until_lossless(&stack).await?;
        stack.kill(controller).await?;
        wait_for_readiness(&stack, "False", "ControllerAbsent", controller.name()).await?;
        stack.start(controller).await?;
    }
    wait_until_lossless(&stack).await?;
    for number in 1..=stack.lab().nats_nodes().len() {
        stack.lab().kill(&ProcessName::Nats(u8::try_from(number)?)).await?;
    }
    wait_for_readiness(&stack, "False", "BusUnavailable", "NATS").await?;
    let metrics = stack.fetch_admin(Component::TopologyManager, "/metrics").await?;
    assert_eq!(
        metric(
            &metrics,
            r#"bloodraven_failover_ready{namespace="default",group="orders"}"#
        ),
        Some(0.0)
    );
    let table = String::from_utf8(stack.kubectl(["get", "mfg"]).await?.stdout)?;
    assert!(table.contains("FAILOVER-READY") && table.contains(" False "), "{table}");
    Ok(())
}

/// The condition is steady under load, false during a claim, a blocked applier, a locked account and the loss of the second acknowledger,
/// and its promise holds.
#[tokio::test(flavor = "multi_thread")]
async fn readiness_follows_the_sites() -> TestResult {
    let stack = start(options("ready-sites").with_semi_sync()).await?;
    let steady = wait_until_lossless(&stack).await?;
    assert_holds_for("the same condition", Duration::from_secs(5), async || {
        insert(&stack, IAD, 50).await?;
        Ok(stack.read_group().await?.condition(FAILOVER_READY_CONDITION) == Some(&steady))
    })
    .await?;

    run(&stack, "claim orders --kind update --owner alice").await?;
    wait_for_readiness(&stack, "False", "ClaimHeld", "alice").await?;
    run(&stack, "release orders --kind update --owner alice").await?;
    wait_until_lossless(&stack).await?;

    let mut dump = stack.lab().mysql(PDX).await?;
    dump.query_drop("LOCK TABLES app.orders READ").await?;
    insert(&stack, IAD, 5).await?;
    wait_for_problem(&stack, PDX, "ApplierStalled").await?;
    wait_for_readiness(&stack, "False", "TargetLagging", "apply its relay log").await?;
    let status = run(&stack, "status orders").await?;
    assert!(status.contains("Degraded: pdx: it applies none"), "{status}");
    dump.disconnect().await?;
    wait_until_lossless(&stack).await?;

    let user = replica_status(&stack, PDX, "Source_User").await?;
    as_root(&stack, IAD, &[&format!("ALTER USER '{user}'@'%' ACCOUNT LOCK")]).await?;
    wait_for_readiness(&stack, "False", "AckersSilent", "locked").await?;
    as_root(&stack, IAD, &[&format!("ALTER USER '{user}'@'%' ACCOUNT UNLOCK")]).await?;
    wait_until_lossless(&stack).await?;

    stack.lab().kill(&mysqld(ORD)).await?;
    let blocked = wait_for_readiness(&stack, "False", "AckersSilent", "ord").await?;
    assert!(!blocked.message.contains("kubectl"), "{blocked:?}");
    run(&stack, "stability orders").await?;
    let (code, output) = plugin(&stack, &["stability", "orders", "--strict"]).await?;
    assert!(code == Some(1) && output.contains("if iad died now"), "{output}");
    stack.lab().start(&mysqld(ORD)).await?;
    wait_until_lossless(&stack).await?;
    run(&stack, "stability orders --strict").await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_readiness(&stack, "False", "NoCandidate", "iad")
        .await
        .map(drop)
}

/// The condition is false if the controllers could not promote the target, or its acknowledger could not log in. If the
/// primary dies anyway, the history counts the outage until the first commit.
#[tokio::test(flavor = "multi_thread")]
async fn readiness_follows_the_accounts() -> TestResult {
    let stack = start(options("ready-accounts").with_semi_sync()).await?;
    let user = replica_status(&stack, PDX, "Source_User").await?;
    let change = async |statements: &[&str], evidence: &str| {
        as_root(&stack, IAD, statements).await?;
        catch_up(&stack, PDX, IAD).await?;
        // A new process checks the accounts at once.
        stack.restart(Component::TopologyManager).await?;
        wait_for_readiness(&stack, "False", "AccountUnusable", evidence).await
    };
    change(
        &["REVOKE REPLICATION_SLAVE_ADMIN ON *.* FROM bloodraven"],
        "lacks REPLICATION_SLAVE_ADMIN",
    )
    .await?;
    let revoke = format!("REVOKE REPLICATION SLAVE ON *.* FROM '{user}'");
    change(&["GRANT REPLICATION_SLAVE_ADMIN ON *.* TO bloodraven", &revoke], "1227").await?;
    change(&[&format!("ALTER USER '{user}' IDENTIFIED BY 'rotated'")], "1045").await?;

    stack.lab().kill(&mysqld(IAD)).await?;
    let killed = Instant::now();
    let blocked = |group: &Group| group.status.history.first()?.blocked_commits;
    stack
        .wait_until("blocked commits", SCENARIO_TIMEOUT, |group| blocked(group).is_some())
        .await?;
    let explanation = run(&stack, "explain orders").await?;
    assert!(
        explanation
            .lines()
            .next()
            .is_some_and(|line| line.contains("cannot write to pdx")),
        "{explanation}"
    );
    assert!(
        run(&stack, "status orders")
            .await?
            .contains("ongoing, because commits are blocked")
    );

    let least = killed.elapsed().as_millis();
    let patch = r#"{"spec":{"durability":"Async"}}"#;
    stack
        .kubectl(["patch", "mfg", "orders", "--type=merge", "--patch", patch])
        .await?;
    let has_ended = |group: &Group| blocked(group).is_some_and(|blocked| blocked.milliseconds.is_some());
    stack
        .wait_until("the end of the outage", SCENARIO_TIMEOUT, has_ended)
        .await?;
    let status = run(&stack, "status orders").await?;
    let shown = status
        .split_once("Write outage:")
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    assert!(shown >= Some(least), "{status}");
    Ok(())
}

/// A primary that refuses new connections is not reported as healthy, although the probes still reach it.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_at_its_connection_limit_is_reported() -> TestResult {
    let stack = start(options("ready-full").with_semi_sync()).await?;
    let mut root = stack.lab().mysql(IAD).await?;
    let _session = application(&stack, IAD).await?;
    root.query_drop("SET GLOBAL max_connections = 2").await?;
    wait_for_problem(&stack, IAD, "TooManyConnections").await?;
    assert!(
        run(&stack, "status orders")
            .await?
            .contains("Too many connections: iad")
    );
    assert_eq!(plugin(&stack, &["stability", "orders"]).await?.0, Some(1));
    root.query_drop("SET GLOBAL max_connections = DEFAULT").await?;
    wait_for_site(&stack, IAD, "without problems", |status| status.problems.is_empty()).await
}
