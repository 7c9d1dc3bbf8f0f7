//! Reads are routed only to sites that a probe has found fit.

use std::collections::BTreeSet;

use bloodraven_stack::{Stack, StackOptions};
use serde_json::{Value, json};

use crate::support::{RUN, SOON, TestResult, ask, end, eventually, is_active, set_delay, until_done};

/// Only replicas within the lag limit are labelled for reads. A lagging replica loses the label until it catches up, a
/// diverged one loses it permanently, and after a failover the old primary gets it and the new one loses it.
/// spec: PF-TOP-05
#[tokio::test(flavor = "multi_thread")]
async fn readers_are_sent_to_close_followers_only() -> TestResult {
    let options = StackOptions::for_test("readers").with_spec("replication", json!({ "readOnlyMaxLagSeconds": 2 }));
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    are_read_from(&stack, &["ord", "pdx"]).await?;

    set_delay(&stack, "ord", 3600).await?;
    are_read_from(&stack, &["pdx"]).await?;
    set_delay(&stack, "ord", 0).await?;
    are_read_from(&stack, &["ord", "pdx"]).await?;

    let run = ask(&stack, "pdx").await?;
    assert_eq!(end(&run).map(|end| end.1), Some(None), "{run:#?}");
    is_active(&stack, "pdx").await?;
    are_read_from(&stack, &["iad", "ord"]).await?;

    let slip = [
        "SET GLOBAL super_read_only = OFF",
        "CREATE DATABASE IF NOT EXISTS slip",
        "SET GLOBAL super_read_only = ON",
    ];
    // Retry, because the topology manager fences a replica that it finds writable.
    until_done(&stack, "ord", &slip).await?;
    are_read_from(&stack, &["iad"]).await?;
    drop(ledger);
    stack.down().await?;
    Ok(())
}

/// Waits until exactly these sites' pods have both labels that the reader Service selects.
async fn are_read_from(stack: &Stack, sites: &[&str]) -> TestResult {
    let wanted: BTreeSet<String> = sites.iter().map(|site| (*site).to_owned()).collect();
    eventually(&format!("readers at {sites:?}"), RUN + SOON, async || {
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
    })
    .await
}
