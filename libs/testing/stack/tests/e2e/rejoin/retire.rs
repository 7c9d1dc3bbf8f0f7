//! `kubectl bloodraven retire`.

use serde_json::json;

use super::*;
use crate::support::{patch_spec, writable_sites};

/// Only a retired site can be removed. It can neither return nor stay writable, and the rest of the group fails over without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_retired_site_leaves_for_good() -> TestResult {
    let stack = start_group(options("retire")).await?;
    let mut sites = stack.read_group().await?.spec.sites;
    for (site, cause) in [(IAD, "is the primary"), (PDX, "PrimaryCandidate")] {
        let (code, output) = plugin(&stack, &["retire", "orders", site]).await?;
        assert!(code == Some(1) && output.contains(cause), "{output}");
    }
    sites[2].role = sites[1].role;
    patch_spec(&stack, &json!({ "sites": sites })).await?;
    let assert_invalid = async |spec, cause| {
        let error = patch_spec(&stack, &spec).await.err().map(|error| error.to_string());
        assert!(
            error.as_ref().is_some_and(|error| error.contains(cause)),
            "{spec}: {error:?}"
        );
    };
    assert_invalid(json!({ "sites": sites[..2] }), "bloodraven retire").await;
    assert_invalid(
        json!({ "sites": sites[..2], "retiredSites": [ORD] }),
        "bloodraven retire",
    )
    .await;
    assert_invalid(json!({ "retiredSites": [ORD, PDX] }), "not retired").await;

    run(&stack, "retire orders ord").await?;
    for (verb, code) in [("resume", 1), ("promote", 64)] {
        assert_eq!(plugin(&stack, &[verb, "orders", ORD]).await?.0, Some(code), "{verb}");
    }
    patch_spec(&stack, &json!({ "sites": sites[..2] })).await?;
    assert_invalid(json!({ "sites": sites }), "another name").await;
    assert_invalid(json!({ "retiredSites": null }), "must stay").await;
    stack
        .wait_until("two sites", SCENARIO_TIMEOUT, |group| group.status.sites.len() == 2)
        .await?;

    stack.kill_sidecar(ORD).await?;
    stack.start_sidecar(ORD)?;
    as_root(&stack, ORD, &["SET GLOBAL read_only = OFF"]).await?;
    eventually("the fence", SCENARIO_TIMEOUT, async || {
        Ok((writable_sites(&stack).await? == [IAD]).then_some(()))
    })
    .await?;
    wait_until_redundant(&stack).await?;
    fail_over_to(&stack, PDX).await
}
