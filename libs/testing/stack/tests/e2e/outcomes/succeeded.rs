//! `Succeeded`, and its effects on replicas, the DNS record and tagged transactions.

use std::time::Duration;

use bloodraven_stack::lab::Writer;
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{Group, Outcome, StepState, Warning};
use mysql_async::OptsBuilder;
use serde_json::{Value, json};

use crate::outcomes::{assert_stored, start_writer};
use crate::support::{
    ReplicaSource, TestResult, WAIT_TIMEOUT, as_root, eventually, executed_gtids, outcome_and_reason, replica_source,
    run_failover, verify_ledger, wait_for_event, wait_for_write, wait_until_active, writable_sites,
};

/// The name of the group's DNSEndpoint.
const DNS_ENDPOINT_NAME: &str = "bloodraven-orders";

/// A failover under a load of tagged transactions loses nothing, and the replicas and the DNS record follow the new
/// primary. If the publisher may not write the record, the run succeeds with a warning, clients find the primary by its
/// label, and the record is updated once the permission is back.
/// report: B04. spec: PF-PUB-01, PF-PUB-02, PF-TOP-04
#[tokio::test(flavor = "multi_thread")]
async fn replicas_dns_and_tagged_transactions_follow() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("succeeded")).await?;
    let ledger = stack.start_ledger().await?;
    let has_tags = stack.lab().mysql("iad").await?.server_version() >= (8, 3, 0);
    if !has_tags {
        println!("skipped: the checks of tags, which GTIDs have since MySQL 8.3");
    }
    let tagged = tagged_client(&stack).await?;
    tagged.wait_for_writes(1, WAIT_TIMEOUT).await?;

    let run = run_failover(&stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    assert!(
        run.result.as_ref().is_some_and(|result| result.warnings.is_empty()),
        "{run:#?}"
    );
    assert_eq!(run.dns.as_ref().map(|dns| dns.state), Some(StepState::Applied));
    assert_eq!(writable_sites(&stack).await?, ["pdx"]);
    let fenced = run
        .fence
        .as_ref()
        .and_then(|fence| fence.gtid_set.clone())
        .ok_or("no fenced set")?;
    assert_eq!(fenced.contains(":sometag:"), has_tags, "{fenced}");
    wait_for_write(&ledger).await?;
    tagged.wait_for_writes(1, WAIT_TIMEOUT).await?;
    wait_for_replicas(&stack, "pdx", ["iad", "ord"]).await?;
    wait_for_dns_address(&stack, "192.0.2.20").await?;
    // The record was created for the first site and then moved once.
    wait_for_dns_flips(&stack, 1, 1).await?;
    let written = tagged.stop().await;
    let mut target = stack.lab().mysql("pdx").await?;
    assert_stored(&written, &mut target, "tagged").await?;
    target.disconnect().await?;
    assert_eq!(executed_gtids(&stack, "pdx").await?.contains(":sometag:"), has_tags);

    without_dns(&stack).await?;
    wait_for_write(&ledger).await?;
    wait_for_replicas(&stack, "iad", ["pdx", "ord"]).await?;
    let report = verify_ledger(&stack, ledger).await?;
    assert_eq!(report.period_count, 3, "there and back, and no other writer in between");
    stack.down().await?;
    Ok(())
}

/// An application whose transactions carry a tag, writing through the primary's Service.
async fn tagged_client(stack: &Stack) -> TestResult<Writer> {
    let account = [
        "CREATE USER tagging@'%' IDENTIFIED BY 'tagging-only-here'",
        "GRANT SELECT, INSERT ON app.* TO tagging@'%'",
        "GRANT /*!80300 TRANSACTION_GTID_TAG, */ SESSION_VARIABLES_ADMIN ON *.* TO tagging@'%'",
        "CREATE TABLE app.tagged (id BIGINT PRIMARY KEY)",
    ];
    as_root(stack, "iad", &account).await?;
    let service = stack.service();
    let opts = OptsBuilder::default()
        .ip_or_hostname(service.ip().to_string())
        .tcp_port(service.port())
        .user(Some("tagging"))
        .pass(Some("tagging-only-here"))
        .prefer_socket(Some(false))
        .init(vec!["/*!80300 SET SESSION gtid_next = 'AUTOMATIC:sometag' */"]);
    Ok(start_writer(opts, "tagged"))
}

/// Waits until both the servers and the status report that `replicas` replicate directly from `primary`.
async fn wait_for_replicas(stack: &Stack, primary: &str, replicas: [&str; 2]) -> TestResult {
    let node = stack.lab().site(primary)?.clone();
    let wanted = ReplicaSource {
        port: node.port,
        source_uuid: node.server_uuid.clone(),
        running: true,
    };
    for replica in replicas {
        eventually(
            &format!("{replica} replicating from {primary}"),
            WAIT_TIMEOUT,
            async || {
                let found = replica_source(stack, replica).await?;
                if found.as_ref() == Some(&wanted) {
                    return Ok(Some(()));
                }
                Err(format!("{found:?} instead of {wanted:?}").into())
            },
        )
        .await?;
    }
    assert_eq!(
        replica_source(stack, primary).await?,
        None,
        "the primary follows no site"
    );
    let converged = |group: &Group| {
        replicas.iter().all(|replica| {
            let site = group.status.sites.iter().find(|site| site.name == *replica);
            site.is_some_and(|site| {
                site.source_convergence_state == Some(ConvergenceState::Converged)
                    && site.source_convergence_reason == Some(ConvergenceReason::DirectSource)
                    && site.source_host == Some(format!("{}:{}", node.host, node.port))
            })
        })
    };
    stack
        .wait_until("all sites being converged", WAIT_TIMEOUT, converged)
        .await?;
    Ok(())
}

/// Checks that a run succeeds while the publisher may not write DNSEndpoints, and that the record is repaired later.
async fn without_dns(stack: &Stack) -> TestResult {
    let rules = stack
        .kubectl(["get", "role", "bloodraven-publisher", "--output", "json"])
        .await?;
    let role: Value = serde_json::from_slice(&rules.stdout)?;
    let rules = role.get("rules").and_then(Value::as_array).cloned().unwrap_or_default();
    let fewer: Vec<&Value> = rules
        .iter()
        .filter(|rule| !rule.to_string().contains("dnsendpoints"))
        .collect();
    assert_eq!(fewer.len() + 1, rules.len());
    set_rules(stack, &json!(fewer)).await?;
    wait_for_dns_permission(stack, "no").await?;

    wait_until_active(stack, "pdx").await?;
    let run = run_failover(stack, "iad").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let result = run.result.as_ref().ok_or("no result")?;
    assert_eq!(result.warnings, [Warning::DNSUpdateFailed]);
    let dns = run.dns.as_ref().ok_or("no dns")?;
    assert_eq!(dns.state, StepState::Failed);
    assert!(
        dns.last_error.as_ref().is_some_and(|error| error.contains("forbidden")),
        "{dns:?}"
    );
    let failed = wait_for_event(stack, "PlannedFailoverDNSUpdateFailed", "\"iad\" is promoted").await?;
    assert_eq!(failed.kind, "Warning");
    wait_for_event(stack, "PlannedFailoverSucceeded", "DNSUpdateFailed").await?;
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    wait_for_dns_address(stack, "192.0.2.20").await?;

    set_rules(stack, &json!(rules)).await?;
    wait_for_dns_permission(stack, "yes").await?;
    wait_for_dns_address(stack, "192.0.2.10").await?;
    wait_for_dns_flips(stack, 2, 1).await
}

/// Waits until the publisher has counted exactly these DNS changes. A change is visible before it is counted.
pub(crate) async fn wait_for_dns_flips(stack: &Stack, iad: u64, pdx: u64) -> TestResult {
    const FLIPS: &str = "bloodraven_dns_flips_total{";
    let wanted = [("iad", iad), ("pdx", pdx)].map(|(site, count)| format!("{FLIPS}site=\"{site}\"}} {count}"));
    eventually(&format!("{wanted:?}"), WAIT_TIMEOUT, async || {
        let metrics = stack.fetch_admin(Component::Publisher, "/metrics").await?;
        let mut flips: Vec<&str> = metrics.lines().filter(|line| line.starts_with(FLIPS)).collect();
        flips.sort_unstable();
        (flips == wanted).then_some(Some(())).ok_or(flips.join(", ").into())
    })
    .await
}

async fn set_rules(stack: &Stack, rules: &Value) -> TestResult {
    let patch = json!({ "rules": rules }).to_string();
    stack
        .kubectl([
            "patch",
            "role",
            "bloodraven-publisher",
            "--type",
            "merge",
            "--patch",
            &patch,
        ])
        .await?;
    Ok(())
}

/// Waits until `kubectl auth can-i` prints `answer` for the publisher.
async fn wait_for_dns_permission(stack: &Stack, answer: &str) -> TestResult {
    let publisher = "system:serviceaccount:bloodraven-system:bloodraven-publisher";
    eventually(
        &format!("the publisher's permission: {answer}"),
        WAIT_TIMEOUT,
        async || {
            let mut command = stack.kubectl_command()?;
            let asked = command.args([
                "auth",
                "can-i",
                "patch",
                "dnsendpoints.externaldns.k8s.io",
                "--as",
                publisher,
            ]);
            let output = asked.output().await?;
            Ok((String::from_utf8_lossy(&output.stdout).trim() == answer).then_some(()))
        },
    )
    .await
}

/// Waits until the group's record has this address, and no other.
async fn wait_for_dns_address(stack: &Stack, address: &str) -> TestResult {
    eventually(
        &format!("the record naming {address}"),
        Duration::from_secs(20),
        async || {
            let found = stack
                .kubectl(["get", "dnsendpoint", DNS_ENDPOINT_NAME, "--output", "json"])
                .await?;
            let found: Value = serde_json::from_slice(&found.stdout)?;
            let endpoints = found.pointer("/spec/endpoints").cloned().unwrap_or_default();
            let wanted =
                json!([{ "dnsName": "orders.example.com", "recordType": "A", "targets": [address], "recordTTL": 60 }]);
            if endpoints == wanted {
                return Ok(Some(()));
            }
            Err(endpoints.to_string().into())
        },
    )
    .await
}
