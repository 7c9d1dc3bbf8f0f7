//! Status writes fail persistently while metadata stays writable, so the run ends with a terminal marker.

use std::ops::Range;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{HttpFault, HttpRule, RuleHandle};
use bloodraven_stack::{Component, FailoverRequest, LogLine, Stack, StackOptions};
use bloodraven_types::annotation::{STALL_SINCE, TERMINAL};
use bloodraven_types::marker::TerminalMarker;
use bloodraven_types::{Group, Outcome, PlannedFailover, Reason, Warning};

use crate::api_faults::ambiguous;
use crate::api_faults::fixture::{RunWrite, assert_failed_over, wait_until_settled};
use crate::support::{
    TestResult, catch_up, eventually, request_and_hold_before_fence, run_failover, verify_ledger, wait_for_event,
    wait_for_write, wait_until_active, writable_sites,
};

/// How long status writes may fail before a claimed run ends with a marker, and the upper bound on a busy machine.
const STALL_TIMEOUT_RANGE: Range<Duration> = Duration::from_secs(120)..Duration::from_secs(150);
/// Like `STATUS_STALL_TIMEOUT`, for a run that has released its claim.
const RELEASED_STALL_TIMEOUT_RANGE: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(40);
/// Timeout for a source that was left fenced to accept writes again, when every site responds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the status to catch up once it is writable. The write is retried every ten seconds.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);
/// The only error that is logged when a run ends with a marker.
const STALLED_MESSAGE: &str = "planned failover: status stalled; ended the run with a terminal marker";

/// When every status write after the fence conflicts, a marker ends the run after two minutes with the source fenced
/// and the target untouched. The marker alone gets the source re-asserted; once the status is writable it records the
/// same outcome and the marker is removed.
/// spec: PF-DUR-03, PF-DUR-04, PF-DUR-07, PF-HEA-01, PF-HEA-02
#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_cannot_be_recorded_ends_by_its_marker() -> TestResult {
    let stack = Stack::up(
        StackOptions::for_test("stalled")
            .without_sidecars()
            .with_gates()
            .with_api_faults(),
    )
    .await?;
    let ledger = stack.start_ledger().await?;
    wait_until_settled(&stack).await?;
    let (asked, fence) = request_and_hold_before_fence(&stack, "pdx").await?;
    let rule = reject_status_writes(&stack, 409)?;
    drop(fence);
    let marker = wait_for_marker(&stack, &asked, STALL_TIMEOUT_RANGE).await?;
    assert_eq!(
        (marker.outcome, marker.reason),
        (Outcome::SourceLeftFenced, Some(Reason::StatusStalled)),
        "{marker:?}"
    );
    eventually("the source being made writable again", RECOVERY_TIMEOUT, async || {
        Ok((writable_sites(&stack).await? == ["iad"]).then_some(()))
    })
    .await?;
    rule.remove();
    let run = wait_for_recorded_outcome(&stack, &asked, &marker).await?;
    assert!(run.promotion.is_none(), "{run:#?}");
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    assert_next_run_succeeds(&stack).await?;
    wait_for_write(&ledger).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down_ignoring(is_stall_message).await?;
    Ok(())
}

/// A run succeeds even if its status writes are lost or, after the promotion, rejected.
#[tokio::test(flavor = "multi_thread")]
async fn lost_and_refused_writes_change_no_outcome() -> TestResult {
    let stack = Stack::up(
        StackOptions::for_test("lost-writes")
            .without_sidecars()
            .with_api_faults(),
    )
    .await?;
    ambiguous::an_ambiguous_write_changes_no_outcome(&stack).await?;
    a_released_run_that_cannot_be_recorded_ends_soon(&stack).await?;
    stack.down_ignoring(is_stall_message).await?;
    Ok(())
}

/// When status writes are rejected after the claim is released, a marker ends the run as `Succeeded` after ten seconds,
/// and the status records the failover once it is writable again.
/// spec: PF-DUR-04, PF-DUR-05, PF-DUR-07
async fn a_released_run_that_cannot_be_recorded_ends_soon(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let (_, target) = wait_until_settled(stack).await?;
    let faults = stack.api_faults()?;
    let answer = HttpFault::Respond(422);
    let rules = ["Publishing", "Succeeded"].map(|phase| faults.rule(RunWrite::Phase(phase).rule(answer)));
    let asked = stack.request_failover(target).await?;
    let marker = wait_for_marker(stack, &asked, RELEASED_STALL_TIMEOUT_RANGE).await?;
    assert_eq!(
        (marker.outcome, marker.reason),
        (Outcome::Succeeded, None),
        "{marker:?}"
    );
    assert_eq!(writable_sites(stack).await?, [target]);
    drop(rules);
    let run = wait_for_recorded_outcome(stack, &asked, &marker).await?;
    let last = stack
        .read_group()
        .await?
        .status
        .last_failover
        .ok_or("no failover on the status")?;
    assert_eq!(last.target, run.target_site, "{last:?}");
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;
    Ok(())
}

/// Rejects every status write of the status writer.
fn reject_status_writes(stack: &Stack, code: u16) -> TestResult<RuleHandle> {
    let rule = HttpRule::new(HttpFault::Respond(code)).from(Component::StatusWriter.name());
    Ok(stack.api_faults()?.rule(rule.method("PUT").path("/status")))
}

/// Waits for the terminal marker, and checks that it appears within `delay` after the first failure.
async fn wait_for_marker(stack: &Stack, asked: &FailoverRequest, delay: Range<Duration>) -> TestResult<TerminalMarker> {
    let stalls = |group: &Group| group.annotation(STALL_SINCE).is_some();
    stack
        .wait_until("the time since which writes fail", STATUS_TIMEOUT, stalls)
        .await?;
    let since = Instant::now();
    let ended = |group: &Group| group.annotation(TERMINAL).is_some();
    let group = stack.wait_until("the terminal marker", delay.end, ended).await?;
    let took = since.elapsed();
    println!("ended by a marker {took:?} after the first refusal");
    // The annotation has one-second precision, and the test saw it shortly after it was written.
    assert!(took + Duration::from_secs(2) > delay.start, "{took:?}");
    let run = asked.run(&group).ok_or("the group shows no run")?;
    assert!(run.result.is_none(), "{run:#?}");
    let marker = TerminalMarker::ending(&group, run.run_id).ok_or("the marker is another run's")?;
    wait_for_event(stack, "PlannedFailoverStatusStalled", "").await?;
    Ok(marker)
}

/// Waits until the status has the marker's outcome and the marker is removed.
async fn wait_for_recorded_outcome(
    stack: &Stack,
    asked: &FailoverRequest,
    marker: &TerminalMarker,
) -> TestResult<PlannedFailover> {
    let there = |group: &Group| {
        asked.run(group).is_some_and(|run| run.result.is_some()) && group.annotation(TERMINAL).is_none()
    };
    let group = stack.wait_until("the record of the end", STATUS_TIMEOUT, there).await?;
    let run = asked.run(&group).ok_or("the group shows no run")?.clone();
    let result = run.result.as_ref().ok_or("no result")?;
    assert_eq!(
        (result.outcome, result.reason),
        (marker.outcome, marker.reason),
        "{run:#?}"
    );
    let mut warnings = marker.warnings.clone();
    warnings.push(Warning::StatusStalled);
    assert_eq!(result.warnings, warnings, "{run:#?}");
    Ok(run)
}

async fn assert_next_run_succeeds(stack: &Stack) -> TestResult {
    wait_until_active(stack, "iad").await?;
    catch_up(stack, "pdx", "iad").await?;
    wait_until_settled(stack).await?;
    let run = run_failover(stack, "pdx").await?;
    assert_failed_over(stack, &run).await
}

fn is_stall_message(line: &LogLine) -> bool {
    line.program == Component::StatusWriter && line.message == STALLED_MESSAGE
}
