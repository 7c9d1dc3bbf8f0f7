//! Reads are routed only to sites that a probe has found fit.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use serde_json::{Value, json};

use crate::fleet::fixture::{FOREVER, assert_holds_for, mysqld, options, start, wait_for_promotion, wait_for_site};
use crate::support::{
    RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, eventually, execute_with_retries, outcome_and_reason, run_failover,
    set_delay, wait_until_active,
};

/// Only replicas within the lag limit are labelled for reads. A lagging replica loses the label until it catches up, a
/// diverged one loses it permanently, and after a failover the old primary gets it and the new one loses it.
/// spec: PF-TOP-05
#[tokio::test(flavor = "multi_thread")]
async fn readers_are_sent_to_caught_up_replicas_only() -> TestResult {
    let options = StackOptions::for_test("readers")
        .without_sidecars()
        .with_spec("replication", json!({ "readOnlyMaxLagSeconds": 2 }));
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    wait_for_reader_labels(&stack, &["ord", "pdx"]).await?;

    set_delay(&stack, "ord", 3600).await?;
    wait_for_reader_labels(&stack, &["pdx"]).await?;
    set_delay(&stack, "ord", 0).await?;
    wait_for_reader_labels(&stack, &["ord", "pdx"]).await?;

    let run = run_failover(&stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run).map(|end| end.1), Some(None), "{run:#?}");
    wait_until_active(&stack, "pdx").await?;
    wait_for_reader_labels(&stack, &["iad", "ord"]).await?;

    let errant_statements = [
        "SET GLOBAL super_read_only = OFF",
        "CREATE DATABASE IF NOT EXISTS slip",
        "SET GLOBAL super_read_only = ON",
    ];
    // Retry, because the topology manager fences a replica that it finds writable.
    execute_with_retries(&stack, "ord", &errant_statements).await?;
    wait_for_reader_labels(&stack, &["iad"]).await?;
    drop(ledger);
    stack.down().await?;
    Ok(())
}

/// A replica keeps its label throughout an emergency failover, including a long wait, unless its own applier stops.
/// spec: PF-TOP-05
#[tokio::test(flavor = "multi_thread")]
async fn replicas_serve_reads_without_a_primary() -> TestResult {
    let stack = start(options("readers-outage").with_async()).await?;
    wait_for_reader_labels(&stack, &["ord", "pdx"]).await?;
    let serves = async || Ok(reader_labels(&stack).await?.contains("ord"));
    stack.stop(Component::Promoter).await?;
    stack.lab().kill(&mysqld("iad")).await?;
    assert_holds_for(
        "ord serves reads while the failover waits",
        Duration::from_secs(12),
        serves,
    )
    .await?;
    execute_with_retries(&stack, "pdx", &["STOP REPLICA SQL_THREAD"]).await?;
    wait_for_reader_labels(&stack, &["ord"]).await?;
    stack.start(Component::Promoter).await?;
    let promotion = async {
        wait_for_promotion(&stack, "pdx").await?;
        wait_for_site(&stack, "ord", "replicating", |status| status.replicating)
            .await
            .map(drop)
    };
    tokio::select! {
        promoted = promotion => promoted,
        failed = assert_holds_for("ord serves reads during the promotion", FOREVER, serves) => failed,
    }
}

/// A replica whose applier stops loses its label even if the group has no primary and no failover has begun.
/// spec: PF-TOP-05
#[tokio::test(flavor = "multi_thread")]
async fn an_unfit_replica_stops_serving_reads_without_a_failover() -> TestResult {
    let stack = start(options("readers-unfit").with_async()).await?;
    wait_for_reader_labels(&stack, &["ord", "pdx"]).await?;
    stack.stop(Component::StatusWriter).await?;
    stack.lab().kill(&mysqld("iad")).await?;
    stack
        .wait_until("no active site", WAIT_TIMEOUT, |group| {
            group.status.active_site.is_none()
        })
        .await?;
    execute_with_retries(&stack, "pdx", &["STOP REPLICA SQL_THREAD"]).await?;
    wait_for_reader_labels(&stack, &["ord"]).await
}

/// Waits until exactly these sites' pods have both labels that the reader Service selects.
async fn wait_for_reader_labels(stack: &Stack, sites: &[&str]) -> TestResult {
    let wanted: BTreeSet<String> = sites.iter().map(|site| (*site).to_owned()).collect();
    eventually(
        &format!("readers at {sites:?}"),
        RUN_TIMEOUT + WAIT_TIMEOUT,
        async || {
            let found = reader_labels(stack).await?;
            if found == wanted {
                Ok(Some(()))
            } else {
                Err(format!("{found:?}").into())
            }
        },
    )
    .await
}

async fn reader_labels(stack: &Stack) -> TestResult<BTreeSet<String>> {
    let selector = "shipstream.io/role=replica,shipstream.io/healthy=yes";
    let output = stack
        .kubectl(["get", "pods", "--selector", selector, "--output", "json"])
        .await?;
    let list: Value = serde_json::from_slice(&output.stdout)?;
    let found: BTreeSet<String> = list
        .get("items")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|pod| {
            Some(
                pod.pointer("/metadata/labels/shipstream.io~1site")?
                    .as_str()?
                    .to_owned(),
            )
        })
        .collect();
    Ok(found)
}
