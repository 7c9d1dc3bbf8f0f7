//! A group of one site, and its way to three.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Stack, Storage};
use serde_json::{Value, json};

use super::lone_primary::{wait_for_gauge, wait_for_output};
use crate::fleet::fixture::*;
use crate::support::{patch_spec, wait_for_write};

/// Three leases of the fixture.
const API_OUTAGE: Duration = Duration::from_secs(15);

/// The only site is healthy and raises no alert. It accepts writes without the API server, after a crash, and after a restore.
#[tokio::test(flavor = "multi_thread")]
async fn one_site_needs_no_other() -> TestResult {
    let mut options = options("one-site").with_backup(Storage::Directory);
    options.lab.sites.truncate(1);
    let stack = start(options).await?;
    wait_for_output(&stack, "status", "Healthy: iad accepts writes").await?;
    wait_for_output(&stack, "status", "None: the group has one site").await?;
    wait_for_gauge(&stack, "bloodraven_failover_ready", f64::NAN).await?;
    wait_for_gauge(&stack, "bloodraven_semi_sync_wait_count", f64::NAN).await?;
    stack.wait_until_archived().await?;
    run(&stack, "doctor orders").await?;

    stack.lab().kill(&ProcessName::KubeApiserver).await?;
    let (began, mut rows) = (Instant::now(), 0);
    while began.elapsed() < API_OUTAGE {
        insert(&stack, IAD, 1).await?;
        rows += 1;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    stack.lab().start(&ProcessName::KubeApiserver).await?;
    stack.wait_until_settled().await?;

    stack.lab().kill(&mysqld(IAD)).await?;
    stack.start_server(IAD).await?;
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, rows);

    as_root(&stack, IAD, &["DELETE FROM app.orders"]).await?;
    let mistake = stack.lab().site(IAD)?.server_uuid.clone();
    let executed = crate::support::executed_gtids(&stack, IAD).await?;
    let own = executed
        .split(',')
        .find(|set| set.contains(&mistake))
        .ok_or("no GTID")?;
    let before = format!(
        "--before={mistake}:{}",
        own.rsplit(['-', ':']).next().unwrap_or_default()
    );
    stack.wait_until_archived().await?;
    let arguments = ["--confirm=orders", &before];
    stack
        .with_server_supervisor(stack.run_verb("restore", &arguments))
        .await??;
    assert_eq!(count_rows(&stack, IAD).await?, rows);
    wait_for_commit(&stack, IAD).await?;
    Ok(())
}

/// Two empty sites join under load, without a restart of the first, whose loss then loses no write.
#[tokio::test(flavor = "multi_thread")]
async fn one_site_grows_to_three() -> TestResult {
    let stack = Box::pin(Stack::provision(options("one-to-three").with_three_candidates())).await?;
    let (sites, file) = (stack.read_group().await?.spec.sites, delete_group(&stack).await?);
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    manifest["spec"]["sites"] = json!(sites[..1]);
    std::fs::write(&file, manifest.to_string())?;
    stack.kubectl(["create", "--filename", &file]).await?;
    for site in [PDX, ORD] {
        stack.lab().replace_data_dir(site, true).await?;
    }
    stack.start_components().await?;
    stack.wait_until_settled().await?;
    let ledger = stack.start_ledger().await?;
    wait_for_write(&ledger).await?;

    patch_spec(&stack, &json!({ "sites": sites })).await?;
    for site in [PDX, ORD] {
        stack.start_sidecar(site)?;
    }
    stack.with_server_supervisor(stack.wait_until_settled()).await??;
    wait_for_condition(&stack, "FailoverReady", "True", "Lossless").await?;
    assert_eq!(stack.read_group().await?.status.emergency, None);

    stack.kill_sidecar(IAD).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    let has_moved = |group: &bloodraven_types::Group| {
        group
            .status
            .active_site
            .as_ref()
            .is_some_and(|site| site.as_str() != IAD)
    };
    stack.wait_until("a failover", SCENARIO_TIMEOUT, has_moved).await?;
    wait_for_write(&ledger).await?;
    let active = stack.active_site().await?;
    let other = if active == PDX { ORD } else { PDX };
    let report = stack.verify_ledger_against(ledger, &active, &[other]).await?;
    assert!(report.is_clean(), "{report}");
    Ok(())
}
