//! Status writes fail persistently while metadata stays writable, so the run ends with a terminal marker.

use std::ops::Range;
use std::time::{Duration, Instant};

use bloodraven_stack::lab::{HttpFault, HttpRule, RuleHandle};
use bloodraven_stack::{Asked, LogLine, Program, Stack, StackOptions};
use bloodraven_types::annotation::{STALL_SINCE, TERMINAL};
use bloodraven_types::marker::TerminalMarker;
use bloodraven_types::{Group, Outcome, PlannedFailover, Reason, Warning};

use crate::lies::ambiguous;
use crate::lies::scene::{Written, moved, settled};
use crate::support::{
    TestResult, ask, ask_before_fence, catch_up, event, eventually, goes_on, is_active, judge, writable_sites,
};

/// How long status writes may fail before a claimed run ends with a marker, and the upper bound on a busy machine.
const STALL: Range<Duration> = Duration::from_secs(120)..Duration::from_secs(150);
/// Like `STALL`, for a run that has released its claim.
const RELEASED: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(40);
/// Timeout for a source that was left fenced to accept writes again, when every site responds.
const HEALED: Duration = Duration::from_secs(30);
/// Timeout for the status to catch up once it is writable. The write is retried every ten seconds.
const RECORD: Duration = Duration::from_secs(30);
/// The only error that is logged when a run ends with a marker.
const STALLED: &str = "planned failover: status stalled; ended the run with a terminal marker";

/// When every status write after the fence conflicts, a marker ends the run after two minutes with the source fenced
/// and the target untouched. The marker alone gets the source re-asserted; once the status is writable it records the
/// same outcome and the marker is removed.
/// spec: PF-DUR-03, PF-DUR-04, PF-DUR-07, PF-HEA-01, PF-HEA-02
#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_cannot_be_recorded_ends_by_its_marker() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("stalled").with_gates().with_api_faults()).await?;
    let ledger = stack.start_ledger().await?;
    settled(&stack).await?;
    let (asked, fence) = ask_before_fence(&stack, "pdx").await?;
    let rule = refuse_status(&stack, 409)?;
    drop(fence);
    let marker = marked(&stack, &asked, STALL).await?;
    assert_eq!(
        (marker.outcome, marker.reason),
        (Outcome::SourceLeftFenced, Some(Reason::StatusStalled)),
        "{marker:?}"
    );
    eventually("the source being made writable again", HEALED, async || {
        Ok((writable_sites(&stack).await? == ["iad"]).then_some(()))
    })
    .await?;
    rule.lift();
    let run = recorded(&stack, &asked, &marker).await?;
    assert!(run.promotion.is_none(), "{run:#?}");
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    ends_well(&stack).await?;
    goes_on(&ledger).await?;
    judge(&stack, ledger).await?;
    stack.down_where(is_the_stall).await?;
    Ok(())
}

/// A run succeeds even if its status writes are lost or, after the promotion, rejected.
#[tokio::test(flavor = "multi_thread")]
async fn lost_and_refused_writes_change_no_outcome() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("lost-writes").with_api_faults()).await?;
    ambiguous::a_write_of_unknown_fate_changes_no_outcome(&stack).await?;
    a_released_run_that_cannot_be_recorded_ends_soon(&stack).await?;
    stack.down_where(is_the_stall).await?;
    Ok(())
}

/// When status writes are rejected after the claim is released, a marker ends the run as `Succeeded` after ten seconds,
/// and the status records the failover once it is writable again.
/// spec: PF-DUR-04, PF-DUR-05, PF-DUR-07
async fn a_released_run_that_cannot_be_recorded_ends_soon(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let (_, target) = settled(stack).await?;
    let faults = stack.api_faults()?;
    let answer = HttpFault::Answer(422);
    let rules = ["Publishing", "Succeeded"].map(|phase| faults.rule(Written::Phase(phase).rule(answer)));
    let asked = stack.annotate(target).await?;
    let marker = marked(stack, &asked, RELEASED).await?;
    assert_eq!(
        (marker.outcome, marker.reason),
        (Outcome::Succeeded, None),
        "{marker:?}"
    );
    assert_eq!(writable_sites(stack).await?, [target]);
    drop(rules);
    let run = recorded(stack, &asked, &marker).await?;
    let last = stack
        .record()
        .await?
        .status
        .last_failover
        .ok_or("no failover on the status")?;
    assert_eq!(last.target, run.target_site, "{last:?}");
    goes_on(&ledger).await?;
    judge(stack, ledger).await?;
    Ok(())
}

/// Rejects every status write of the status writer.
fn refuse_status(stack: &Stack, code: u16) -> TestResult<RuleHandle> {
    let rule = HttpRule::new(HttpFault::Answer(code)).from(Program::StatusWriter.name());
    Ok(stack.api_faults()?.rule(rule.method("PUT").path("/status")))
}

/// Waits for the terminal marker, and checks that it appears within `delay` after the first failure.
async fn marked(stack: &Stack, asked: &Asked, delay: Range<Duration>) -> TestResult<TerminalMarker> {
    let stalls = |group: &Group| group.annotation(STALL_SINCE).is_some();
    stack
        .wait_until("the time since which writes fail", RECORD, stalls)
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
    event(stack, "PlannedFailoverStatusStalled", "").await?;
    Ok(marker)
}

/// Waits until the status has the marker's outcome and the marker is removed.
async fn recorded(stack: &Stack, asked: &Asked, marker: &TerminalMarker) -> TestResult<PlannedFailover> {
    let there = |group: &Group| {
        asked.run(group).is_some_and(|run| run.result.is_some()) && group.annotation(TERMINAL).is_none()
    };
    let group = stack.wait_until("the record of the end", RECORD, there).await?;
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

async fn ends_well(stack: &Stack) -> TestResult {
    is_active(stack, "iad").await?;
    catch_up(stack, "pdx", "iad").await?;
    settled(stack).await?;
    let run = ask(stack, "pdx").await?;
    moved(stack, &run).await
}

fn is_the_stall(line: &LogLine) -> bool {
    line.program == Program::StatusWriter && line.message == STALLED
}
