//! Re-assert: a primary that nothing else would unfence is made writable again, but only if every site is reachable.

use std::time::{Duration, Instant};

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::StepState;

use crate::support::{
    TestResult, WAIT_TIMEOUT, events, eventually, mysqld, verify_ledger, wait_for_write, wait_until_active,
    writable_sites,
};

/// How long a sidecar's death may take to show as a fence.
const GUARD_FENCE_TIMEOUT: Duration = Duration::from_secs(12);
/// The debounce, plus the re-assert's timeout, plus the emergency failover.
const UNREACHABLE_SITE_TIMEOUT: Duration = Duration::from_secs(15);
/// Covers three polls that confirm the state, reading and granting the lease, and two probes of the site.
const REASSERT_TIMEOUT: Duration = Duration::from_secs(12);

/// A primary that fenced itself after its sidecar died is re-asserted exactly once, without data loss, when the sidecar
/// returns, even with two topology manager pods. If a site is unreachable, an emergency failover makes the primary
/// writable instead, regardless of the cooldown.
/// spec: PF-HEA-02, X-LEASE-01, X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_self_fenced_primary_is_made_writable_again() -> TestResult {
    let options = StackOptions::for_test("reassert")
        .with_async()
        .with_replica(Component::TopologyManager);
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    trigger_self_fence(&stack).await?;
    stack.start_sidecar("iad")?;
    let began = Instant::now();
    wait_for_reassert(&stack).await?;
    println!("re-asserted {:?} after the sidecar was back", began.elapsed());
    wait_for_write(&ledger).await?;
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    assert_eq!(events(&stack, "PrimaryReasserted").await?.len(), 1);

    trigger_self_fence(&stack).await?;
    stack.lab().kill(&mysqld("ord")).await?;
    stack.start_sidecar("iad")?;
    let began = Instant::now();
    eventually("a writer", UNREACHABLE_SITE_TIMEOUT, async || {
        Ok((writable_sites(&stack).await? == ["iad"]).then_some(()))
    })
    .await?;
    println!(
        "a writer {:?} after the sidecar was back, with an unreachable site",
        began.elapsed()
    );
    stack.lab().start(&mysqld("ord")).await?;
    wait_for_write(&ledger).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// When mysqld dies and quickly returns read-only, a promotion or a re-assert restores writes automatically, and there
/// are never two writers.
/// spec: PF-HEA-02, X-LEASE-01, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_a_quick_restart_of_the_primary() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("soon-back").with_async()).await?;
    let ledger = stack.start_ledger().await?;
    wait_until_active(&stack, "iad").await?;
    // A promoted replica must already have the ledger's table.
    stack.await_replicas("iad", &["pdx"], WAIT_TIMEOUT).await?;
    stack.lab().kill(&mysqld("iad")).await?;
    let killed = Instant::now();
    stack.lab().start(&mysqld("iad")).await?;
    println!("mysqld is back after {:?}", killed.elapsed());
    wait_for_write(&ledger).await?;
    println!("writes go on {:?} after it was killed", killed.elapsed());
    let group = stack.read_group().await?;
    println!(
        "reassert: {:?}, emergency: {:?}",
        group.status.reassert,
        group
            .status
            .emergency
            .as_ref()
            .map(|run| (run.phase, run.result.clone()))
    );
    let report = stack.verify_ledger(ledger).await?;
    assert!(report.overlaps.is_empty(), "{:?}", report.overlaps);
    stack.down().await?;
    Ok(())
}

/// Kills the primary's sidecar and waits until the guard has fenced the server.
async fn trigger_self_fence(stack: &Stack) -> TestResult {
    wait_until_active(stack, "iad").await?;
    stack.kill_sidecar("iad").await?;
    eventually("the guard's fence", GUARD_FENCE_TIMEOUT, async || {
        Ok(writable_sites(stack).await?.is_empty().then_some(()))
    })
    .await
}

async fn wait_for_reassert(stack: &Stack) -> TestResult {
    let applied = |group: &bloodraven_types::Group| {
        let reassert = group.status.reassert.as_deref();
        reassert.is_some_and(|done| done.state == StepState::Applied && done.site.as_str() == "iad")
    };
    let group = stack.wait_until("the re-assert", REASSERT_TIMEOUT, applied).await?;
    let done = group.status.reassert.as_deref().ok_or("no re-assert")?;
    assert_eq!(done.run_id, None, "no run has left this fence");
    wait_until_active(stack, "iad").await?;
    let opened = stack
        .logs(Component::TopologyManager)
        .into_iter()
        .filter(|line| line.message == "re-asserting fenced promoted primary");
    assert_eq!(opened.count(), 1, "two controller pods made it writable once");
    Ok(())
}
