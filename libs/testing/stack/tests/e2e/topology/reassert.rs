//! Re-assert: a primary that nothing else would unfence is made writable again, but only if every site is reachable.

use std::time::{Duration, Instant};

use bloodraven_stack::{Program, Stack, StackOptions};
use bloodraven_types::StepState;

use crate::support::{SOON, TestResult, events, eventually, goes_on, is_active, judge, mysqld, writable_sites};

/// How long a sidecar's death may take to show as a fence.
const GUARD: Duration = Duration::from_secs(12);
/// The debounce, plus the re-assert's timeout, plus the emergency failover.
const WITH_A_SILENT_SITE: Duration = Duration::from_secs(15);
/// Covers three polls that confirm the state, reading and granting the lease, and two probes of the site.
const REASSERTED: Duration = Duration::from_secs(12);

/// A primary that fenced itself after its sidecar died is re-asserted exactly once, without data loss, when the sidecar
/// returns, even with two topology manager pods. If a site is unreachable, an emergency failover makes the primary
/// writable instead, regardless of the cooldown.
/// spec: PF-HEA-02, X-LEASE-01, X-NOW-01
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_fenced_itself_is_opened_again() -> TestResult {
    let options = StackOptions::for_test("reassert")
        .with_sidecars()
        .with_replica(Program::TopologyManager);
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    fences_itself(&stack).await?;
    stack.start_sidecar("iad")?;
    let began = Instant::now();
    reasserted(&stack).await?;
    println!("re-asserted {:?} after the sidecar was back", began.elapsed());
    goes_on(&ledger).await?;
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    assert_eq!(events(&stack, "PrimaryReasserted").await?.len(), 1);

    fences_itself(&stack).await?;
    stack.lab().kill(&mysqld("ord")).await?;
    stack.start_sidecar("iad")?;
    let began = Instant::now();
    eventually("a writer", WITH_A_SILENT_SITE, async || {
        Ok((writable_sites(&stack).await? == ["iad"]).then_some(()))
    })
    .await?;
    println!(
        "a writer {:?} after the sidecar was back, with a silent site",
        began.elapsed()
    );
    stack.lab().start(&mysqld("ord")).await?;
    goes_on(&ledger).await?;
    judge(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// When mysqld dies and quickly returns read-only, a promotion or a re-assert restores writes automatically, and there
/// are never two writers.
/// spec: PF-HEA-02, X-LEASE-01, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn writes_go_on_when_the_primary_is_soon_back() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("soon-back").with_sidecars()).await?;
    let ledger = stack.start_ledger().await?;
    is_active(&stack, "iad").await?;
    // A promoted replica must already have the ledger's table.
    stack.await_followers("iad", &["pdx"], SOON).await?;
    stack.lab().kill(&mysqld("iad")).await?;
    let killed = Instant::now();
    stack.lab().start(&mysqld("iad")).await?;
    println!("mysqld is back after {:?}", killed.elapsed());
    goes_on(&ledger).await?;
    println!("writes go on {:?} after it was killed", killed.elapsed());
    let group = stack.record().await?;
    println!(
        "reassert: {:?}, emergency: {:?}",
        group.status.reassert,
        group
            .status
            .emergency
            .as_ref()
            .map(|run| (run.phase, run.result.clone()))
    );
    let report = stack.judge(ledger).await?;
    assert!(report.overlaps.is_empty(), "{:?}", report.overlaps);
    stack.down().await?;
    Ok(())
}

/// Kills the primary's sidecar and waits until the guard has fenced the server.
async fn fences_itself(stack: &Stack) -> TestResult {
    is_active(stack, "iad").await?;
    stack.kill_sidecar("iad").await?;
    eventually("the guard's fence", GUARD, async || {
        Ok(writable_sites(stack).await?.is_empty().then_some(()))
    })
    .await
}

async fn reasserted(stack: &Stack) -> TestResult {
    let applied = |group: &bloodraven_types::Group| {
        let reassert = group.status.reassert.as_deref();
        reassert.is_some_and(|done| done.state == StepState::Applied && done.site.as_str() == "iad")
    };
    let group = stack.wait_until("the re-assert", REASSERTED, applied).await?;
    let done = group.status.reassert.as_deref().ok_or("no re-assert")?;
    assert_eq!(done.run_id, None, "no run has left this fence");
    is_active(stack, "iad").await?;
    let opened = stack
        .logs(Program::TopologyManager)
        .into_iter()
        .filter(|line| line.message == "re-asserting fenced promoted primary");
    assert_eq!(opened.count(), 1, "two replicas have opened it once");
    Ok(())
}
