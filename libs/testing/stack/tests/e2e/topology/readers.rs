//! Reads are routed only to sites that a probe has found fit.

use std::collections::BTreeSet;

use bloodraven_stack::{Stack, StackOptions};
use serde_json::{Value, json};

use crate::support::{
    RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, eventually, execute_with_retries, outcome_and_reason, run_failover,
    set_delay, wait_until_active,
};

/// Only replicas within the lag limit are labelled for reads. A lagging replica loses the label until it catches up, a
/// diverged one loses it permanently, and after a failover the old primary gets it and the new one loses it.
/// spec: PF-TOP-05
#[tokio::test(flavor = "multi_thread")]
async fn readers_are_sent_to_caught_up_replicas_only() -> TestResult {
    let options = StackOptions::for_test("readers").with_spec("replication", json!({ "readOnlyMaxLagSeconds": 2 }));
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

/// Waits until exactly these sites' pods have both labels that the reader Service selects.
async fn wait_for_reader_labels(stack: &Stack, sites: &[&str]) -> TestResult {
    let wanted: BTreeSet<String> = sites.iter().map(|site| (*site).to_owned()).collect();
    eventually(
        &format!("readers at {sites:?}"),
        RUN_TIMEOUT + WAIT_TIMEOUT,
        async || {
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
            if found == wanted {
                Ok(Some(()))
            } else {
                Err(format!("{found:?}").into())
            }
        },
    )
    .await
}
