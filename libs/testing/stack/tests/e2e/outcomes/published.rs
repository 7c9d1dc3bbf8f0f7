//! Publication other than labels: the DNS record on a real name server, and node taints.

use std::path::Path;
use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::{Outcome, StepState, Warning};
use serde_json::{Value, json};

use crate::outcomes::succeeded::wait_for_dns_flips;
use crate::support::{
    RUN_TIMEOUT, TestResult, eventually, outcome_and_reason, patch_spec, run_failover, verify_ledger, wait_for_event,
    wait_for_write,
};

/// Timeout for a repair, or for the cleanup after a group is deleted.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// The taint of the group.
const TAINT: &str = "shipstream.io/db-readonly-orders";

/// The record on the name server points to the new primary before the run completes. If the name server is down, the
/// run succeeds with a warning and the record is repaired later. Only the non-primary site's nodes are tainted, and
/// deleting the group removes the taint.
/// report: B62, B69, B72. spec: PF-PUB-01, PF-PUB-02
#[tokio::test(flavor = "multi_thread")]
async fn dns_and_taints_follow_failover_and_failback() -> TestResult {
    let mut options = StackOptions::for_test("published");
    options.lab = options.lab.with_knot();
    let stack = Stack::up(options).await?;
    publish_everywhere(&stack).await?;
    eventually("the first record", REPAIR_TIMEOUT, async || {
        check_dns_address(&stack, "192.0.2.10")
    })
    .await?;
    wait_for_taints(&stack, &["pdx-node"]).await?;
    let ledger = stack.start_ledger().await?;
    wait_for_write(&ledger).await?;

    let run = run_failover(&stack, "pdx").await?;
    assert!(
        check_dns_address(&stack, "2001:db8::20")?.is_some(),
        "a published record resolves"
    );
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    assert_eq!(
        run.dns.as_ref().map(|dns| dns.state),
        Some(StepState::Applied),
        "{run:#?}"
    );
    wait_for_taints(&stack, &["iad-node"]).await?;
    wait_for_write(&ledger).await?;

    stack.lab().kill(&ProcessName::Knot).await?;
    let run = run_failover(&stack, "iad").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let warnings = run.result.as_ref().map(|result| result.warnings.clone());
    assert_eq!(warnings, Some(vec![Warning::DNSUpdateFailed]));
    let dns = run.dns.as_ref().ok_or("no dns")?;
    assert_eq!(dns.state, StepState::Failed);
    let error = dns.last_error.clone().unwrap_or_default();
    assert!(error.contains("cannot be reached"), "{error}");
    wait_for_event(&stack, "PlannedFailoverDNSUpdateFailed", "\"iad\" is promoted").await?;
    wait_for_write(&ledger).await?;
    wait_for_taints(&stack, &["pdx-node"]).await?;
    stack.lab().start(&ProcessName::Knot).await?;
    eventually("the repaired record", REPAIR_TIMEOUT, async || {
        check_dns_address(&stack, "192.0.2.10")
    })
    .await?;
    // The first change went through the DNSEndpoint, the later ones through the name server.
    wait_for_dns_flips(&stack, 3, 1).await?;

    let report = verify_ledger(&stack, ledger).await?;
    assert_eq!(report.period_count, 3, "there and back, and no other writer in between");
    stack.kubectl(["delete", "mfg", "orders"]).await?;
    wait_for_taints(&stack, &[]).await?;
    stack.down().await?;
    Ok(())
}

/// Enables RFC 2136 updates and node taints in the group, and gives the publisher the Secret and permissions for them.
async fn publish_everywhere(stack: &Stack) -> TestResult {
    let key = &stack.lab().credentials().knot;
    let secret = format!("--from-literal=secret={}", key.password);
    stack
        .kubectl(["create", "secret", "generic", "orders-dns", &secret])
        .await?;
    let manifests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../k8s/optional");
    let manifests = manifests.display().to_string();
    stack.kubectl(["apply", "--filename", &manifests]).await?;
    let node = |site: &str| {
        let metadata = json!({ "name": format!("{site}-node"), "labels": { "site": site } });
        json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata })
    };
    let nodes = json!({ "apiVersion": "v1", "kind": "List", "items": [node("iad"), node("pdx")] });
    let file = stack.dir().join("nodes.json");
    std::fs::write(&file, nodes.to_string())?;
    let file = file.display().to_string();
    stack.kubectl(["create", "--filename", &file]).await?;

    let group = stack.kubectl(["get", "mfg", "orders", "--output", "json"]).await?;
    let group: Value = serde_json::from_slice(&group.stdout)?;
    let mut sites = group.pointer("/spec/sites").cloned().unwrap_or_default();
    for (site, address) in [(0, "192.0.2.10"), (1, "2001:db8::20")] {
        let site = sites
            .get_mut(site)
            .and_then(Value::as_object_mut)
            .ok_or("no such site")?;
        let name = site.get("name").cloned().unwrap_or_default();
        site.insert("lbIP".to_owned(), json!(address));
        site.insert("taintNodeSelector".to_owned(), json!({ "site": name }));
    }
    let node = stack.lab().knot()?;
    let update = json!({
        "server": node.host,
        "port": node.port,
        "zone": "example.com",
        "keyName": key.user,
        "secretName": "orders-dns",
    });
    let dns = json!({ "hostname": "orders.example.com", "rfc2136": update });
    patch_spec(stack, &json!({ "sites": sites, "dns": dns })).await
}

/// Whether the name server has this address for the group, and no other.
fn check_dns_address(stack: &Stack, address: &str) -> TestResult<Option<()>> {
    let zone = stack.lab().knotc(&["zone-read", "example.com"])?;
    let records: Vec<&str> = zone
        .lines()
        .filter(|line| line.contains(" orders.example.com. "))
        .collect();
    let named = records.len() == 1 && records.iter().all(|record| record.ends_with(&format!(" {address}")));
    Ok(named.then_some(()))
}

/// Waits until these nodes and no other have the group's taint.
async fn wait_for_taints(stack: &Stack, wanted: &[&str]) -> TestResult {
    eventually(
        &format!("the taint on {wanted:?}"),
        REPAIR_TIMEOUT.max(RUN_TIMEOUT),
        async || {
            let nodes = stack.kubectl(["get", "nodes", "--output", "json"]).await?;
            let nodes: Value = serde_json::from_slice(&nodes.stdout)?;
            let items = nodes.get("items").and_then(Value::as_array).into_iter().flatten();
            let tainted = items.filter(|node| {
                node.pointer("/spec/taints")
                    .is_some_and(|taints| taints.to_string().contains(TAINT))
            });
            let names: Vec<&str> = tainted
                .filter_map(|node| node.pointer("/metadata/name").and_then(Value::as_str))
                .collect();
            Ok((names == wanted).then_some(()))
        },
    )
    .await
}
