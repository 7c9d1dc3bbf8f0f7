//! What an administrator sees and does when the primary has no replica, or its commits do not wait for one.

use std::time::Duration;

use bloodraven_stack::{Component, Stack};
use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::enums::EmergencyWaitReason;

use crate::fleet::fixture::*;
use crate::support::writable_sites;

/// Waits until the command prints these words, whatever its exit code is.
pub(super) async fn wait_for_output(stack: &Stack, command: &str, words: &str) -> TestResult {
    eventually(words, SCENARIO_TIMEOUT, async || {
        let (_, output) = plugin(stack, &[command, "orders"]).await?;
        if output.contains(words) {
            Ok(Some(()))
        } else {
            Err(output.into())
        }
    })
    .await
}

pub(super) async fn wait_for_gauge(stack: &Stack, name: &str, value: impl std::fmt::Display) -> TestResult {
    let line = format!("{name}{{namespace=\"default\",group=\"orders\"}} {value}");
    eventually(&line, SCENARIO_TIMEOUT, async || {
        let metrics = stack.fetch_admin(Component::TopologyManager, "/metrics").await?;
        Ok(metrics.lines().any(|found| found == line).then_some(()))
    })
    .await
}

/// Every tool reports a lone primary. After its loss, `choose` names the writes at stake.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_primary_is_reported_and_replaced_only_by_choice() -> TestResult {
    let stack = start(options("lone-choice").with_two_sites()).await?;
    wait_for_output(&stack, "status", "default: commits wait for 1 replica").await?;
    wait_for_gauge(&stack, "bloodraven_semi_sync_wait_count", 1).await?;
    wait_for_gauge(&stack, "bloodraven_async_without_loss_limit", 0).await?;

    stack.lab().kill(&mysqld(PDX)).await?;
    wait_for_gauge(&stack, "bloodraven_semi_sync_wait_count", 0).await?;
    insert(&stack, IAD, 5).await?;
    wait_for_output(&stack, "status", "default: iad is alone").await?;
    wait_for_output(&stack, "explain", "#mysqlprimaryalone").await?;
    wait_for_output(&stack, "doctor", "wait for no replica").await?;

    stack.lab().kill(&mysqld(IAD)).await?;
    stack.lab().start(&mysqld(PDX)).await?;
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, "alone").await?;
    let (code, question) = plugin(&stack, &["choose", "orders", PDX]).await?;
    assert!(code == Some(1) && question.contains("iad was alone"), "{question}");
    run(&stack, "choose orders pdx --accept-loss").await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_commit(&stack, PDX).await?;
    let group = stack.read_group().await?;
    assert_eq!(
        (group.spec.durability, group.annotation(WAIVE_MIN_WAIT_COUNT)),
        (None, None)
    );
    assert_ne!(group.status.history[0].lost_transaction_count, Some(0));
    Ok(())
}

/// A failover that waits for a lone primary to return reports that nothing was lost, and why.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_primary_that_returns_loses_nothing() -> TestResult {
    let stack = start(options("lone-returns").with_two_sites()).await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    insert(&stack, IAD, 5).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.lab().start(&mysqld(PDX)).await?;
    wait_for_emergency_wait_reason(&stack, EmergencyWaitReason::AckersSilent, "alone").await?;
    stack.lab().start(&mysqld(IAD)).await?;
    wait_for_output(&stack, "explain", "lost: none; proof: iad re").await
}

/// `Async` without a limit is reported, and the loss of its failover has a bound.
#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_group_reports_its_risk_and_a_bound() -> TestResult {
    let stack = start(options("async-bound").with_async()).await?;
    wait_for_gauge(&stack, "bloodraven_async_without_loss_limit", 1).await?;
    wait_for_output(&stack, "doctor", r#"{"spec":{"durability":null}}"#).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_output(&stack, "explain", "lost: at most the last").await
}

/// With the waiver, as in the runbook, a primary that was made writable manually stays so. `doctor` then asks to remove the waiver.
#[tokio::test(flavor = "multi_thread")]
async fn the_waiver_allows_a_manual_unfence() -> TestResult {
    let stack = start(options("manual-unfence")).await?;
    // The topology manager would make the primary writable first.
    stack.stop(Component::TopologyManager).await?;
    let waiver = format!("{WAIVE_MIN_WAIT_COUNT}=true");
    stack.kubectl(["annotate", "mfg", "orders", &waiver]).await?;
    as_root(&stack, IAD, &["SET GLOBAL super_read_only = ON"]).await?;
    eventually("a released lease", SCENARIO_TIMEOUT, async || {
        let lease = stack
            .kubectl(["get", "lease", "mysql-orders-writer", "-o", "yaml"])
            .await?;
        Ok(String::from_utf8(lease.stdout)?.contains("Released").then_some(()))
    })
    .await?;
    as_root(
        &stack,
        IAD,
        &["SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF"],
    )
    .await?;
    assert_holds_for("a writable primary", Duration::from_secs(5), async || {
        Ok(writable_sites(&stack).await? == [IAD])
    })
    .await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_commit(&stack, IAD).await?;
    wait_for_output(&stack, "doctor", "is set but not used").await
}
