//! A sidecar is dead, paused or missing.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::enums::EmergencyWaitReason;

use crate::emergency::fixture::{
    DR_SITE, FIRST, Fixture, SECOND, TestResult, assert_loss_within_divergence, assert_one_writer, is_writable,
    print_summary,
};

/// Timeout for the wait to appear in the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the primary to become writable again: longer than a lease plus the sidecar's self-test.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// An absent sidecar, on the primary or on the candidate, never results in a second writer.
#[tokio::test(flavor = "multi_thread")]
async fn an_absent_sidecar_causes_no_second_writer() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("no-sidecar").with_async().with_cooldown()).await?;
    let stack = Box::pin(a_paused_sidecar_loses_no_write(stack)).await?;
    let stack = Box::pin(a_candidate_without_its_sidecar_is_waited_for(stack)).await?;
    Ok(stack.down().await?)
}

/// A candidate without a sidecar may have made a failsafe promise, so the emergency failover reports that it is waiting
/// and promotes the candidate only once the sidecar is back.
/// spec: PF-TOP-01, X-LEASE-02, X-LEASE-03
async fn a_candidate_without_its_sidecar_is_waited_for(stack: Stack) -> TestResult<Stack> {
    let mut fixture = Fixture::start_on(stack).await?;
    fixture.stack.kill_sidecar(SECOND).await?;
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let waits = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::ConsentMissing))
    };
    let group = fixture.stack.wait_until("the wait", STATUS_TIMEOUT, waits).await?;
    let detail = group.status.emergency.as_ref().and_then(|run| run.wait_detail.clone());
    assert!(
        detail.is_some_and(|detail| detail.contains("sidecar")),
        "{:#?}",
        group.status.emergency
    );
    fixture.stack.start_sidecar(SECOND)?;
    let run = fixture.wait_for_promotion().await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL, the candidate's sidecar away", &run, &report);
    assert_one_writer(&report);
    stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    Ok(stack)
}

/// When the primary's sidecar is killed, mysqld fences itself and becomes writable again once the sidecar is back, with
/// no lost write and no second writer.
/// spec: X-LEASE-03, SB-01. report: B70
pub(super) async fn a_killed_sidecar_loses_no_write(stack: Stack) -> TestResult<Stack> {
    let fixture = Fixture::start_on(stack).await?;
    fixture.stack.kill_sidecar(FIRST).await?;
    wait_for_no_active_site(&fixture.stack).await?;
    fixture.stack.start_sidecar(FIRST)?;
    wait_for_writes(&fixture).await?;
    assert_no_loss(fixture).await
}

/// When the primary's sidecar resumes after mysqld has fenced itself, the primary becomes writable again, with no lost
/// write and no second writer. The sidecar only releases its lease; the topology manager removes the fence.
/// spec: X-LEASE-03, SB-01. report: B42
async fn a_paused_sidecar_loses_no_write(stack: Stack) -> TestResult<Stack> {
    let fixture = Fixture::start_on(stack).await?;
    fixture.stack.pause_sidecar(FIRST)?;
    wait_for_no_active_site(&fixture.stack).await?;
    fixture.stack.resume_sidecar(FIRST)?;
    wait_for_writes(&fixture).await?;
    assert_no_loss(fixture).await
}

/// Waits until the status shows no active site.
async fn wait_for_no_active_site(stack: &Stack) -> TestResult {
    let none_active = |group: &Group| group.status.active_site.is_none();
    stack.wait_until("no active site", STATUS_TIMEOUT, none_active).await?;
    assert!(!is_writable(stack, FIRST).await?);
    Ok(())
}

/// Waits until the primary accepts writes again.
async fn wait_for_writes(fixture: &Fixture) -> TestResult {
    fixture
        .stack
        .wait_for_writes(&fixture.ledger, 300, RECOVERY_TIMEOUT)
        .await?;
    assert!(is_writable(&fixture.stack, FIRST).await?);
    Ok(())
}

/// Asserts that every server has every acknowledged write.
async fn assert_no_loss(fixture: Fixture) -> TestResult<Stack> {
    let (stack, report) = fixture.verify_ledger(FIRST, &[SECOND, DR_SITE]).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(stack)
}
