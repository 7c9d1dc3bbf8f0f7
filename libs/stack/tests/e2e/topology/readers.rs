//! Which sites readers are sent to: only those that a look has found fit for it.

use std::collections::BTreeSet;

use bloodraven_stack::{Stack, StackOptions};
use serde_json::{Value, json};

use crate::support::{RUN, SOON, TestResult, ask, end, eventually, is_active, set_delay, until_done};

/// Replicas are labelled for readers once they are known to follow the primary closely, and the primary is not. A replica that
/// falls further behind than readers may find it loses the label and gets it back once it has caught up; one that turns out to
/// hold a transaction of its own loses it for good. After a move the old primary is read from, and the new one is not.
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
    // The topology manager fences a follower that it finds open.
    until_done(&stack, "ord", &slip).await?;
    are_read_from(&stack, &["iad"]).await?;
    drop(ledger);
    stack.down().await?;
    Ok(())
}

/// Waits until exactly these sites' pods have both labels that the Service of readers selects by.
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
