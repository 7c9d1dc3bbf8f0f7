//! A sidecar is dead, paused or missing.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::enums::EmergencyWaitReason;

use crate::emergency::scene::{
    COPY, FIRST, SECOND, Scene, TestResult, is_writable, lost_no_more_than_diverged, one_writer, tell,
};

/// Timeout for the wait to appear in the status.
const RECORDED: Duration = Duration::from_secs(20);
/// Timeout for the primary to become writable again: longer than a lease plus the sidecar's self-test.
const AGAIN: Duration = Duration::from_secs(60);

/// An absent sidecar, on the primary or on the candidate, never results in a second writer.
#[tokio::test(flavor = "multi_thread")]
async fn an_absent_sidecar_makes_no_second_writer() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("no-sidecar").with_defaults()).await?;
    let stack = a_paused_sidecar_loses_no_write(stack).await?;
    let stack = Box::pin(a_candidate_without_its_sidecar_is_waited_for(stack)).await?;
    Ok(stack.down().await?)
}

/// A candidate without a sidecar may have made a failsafe promise, so the emergency failover reports that it is waiting
/// and promotes the candidate only once the sidecar is back.
/// spec: PF-TOP-01, X-LEASE-02, X-LEASE-03
async fn a_candidate_without_its_sidecar_is_waited_for(stack: Stack) -> TestResult<Stack> {
    let mut scene = Scene::on(stack).await?;
    scene.stack.kill_sidecar(SECOND).await?;
    scene.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let waits = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::ConsentMissing))
    };
    let group = scene.stack.wait_until("the wait", RECORDED, waits).await?;
    let detail = group.status.emergency.as_ref().and_then(|run| run.wait_detail.clone());
    assert!(
        detail.is_some_and(|detail| detail.contains("sidecar")),
        "{:#?}",
        group.status.emergency
    );
    scene.stack.start_sidecar(SECOND)?;
    let run = scene.promoted().await?;
    let (stack, report) = scene.judged(SECOND, &[COPY]).await?;
    tell("mysqld SIGKILL, the candidate's sidecar away", &run, &report);
    one_writer(&report);
    stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    lost_no_more_than_diverged(&stack, &report, FIRST, SECOND).await?;
    Ok(stack)
}

/// When the primary's sidecar is killed, mysqld fences itself and becomes writable again once the sidecar is back, with
/// no lost write and no second writer.
/// spec: X-LEASE-03, SB-01. report: B70
pub(super) async fn a_killed_sidecar_loses_no_write(stack: Stack) -> TestResult<Stack> {
    let scene = Scene::on(stack).await?;
    scene.stack.kill_sidecar(FIRST).await?;
    no_site_writes(&scene.stack).await?;
    scene.stack.start_sidecar(FIRST)?;
    writes_again(&scene).await?;
    clean(scene).await
}

/// When the primary's sidecar resumes after mysqld has fenced itself, the primary becomes writable again, with no lost
/// write and no second writer. The sidecar only releases its lease; the topology manager removes the fence.
/// spec: X-LEASE-03, SB-01. report: B42
async fn a_paused_sidecar_loses_no_write(stack: Stack) -> TestResult<Stack> {
    let scene = Scene::on(stack).await?;
    scene.stack.pause_sidecar(FIRST)?;
    no_site_writes(&scene.stack).await?;
    scene.stack.resume_sidecar(FIRST)?;
    writes_again(&scene).await?;
    clean(scene).await
}

/// Waits until the status shows no active site.
async fn no_site_writes(stack: &Stack) -> TestResult {
    let none_active = |group: &Group| group.status.active_site.is_none();
    stack.wait_until("no active site", RECORDED, none_active).await?;
    assert!(!is_writable(stack, FIRST).await?);
    Ok(())
}

/// Waits until the primary accepts writes again.
async fn writes_again(scene: &Scene) -> TestResult {
    scene.stack.wait_for_writes(&scene.ledger, 300, AGAIN).await?;
    assert!(is_writable(&scene.stack, FIRST).await?);
    Ok(())
}

/// Asserts that every server has every acknowledged write.
async fn clean(scene: Scene) -> TestResult<Stack> {
    let (stack, report) = scene.judged(FIRST, &[SECOND, COPY]).await?;
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(stack)
}
