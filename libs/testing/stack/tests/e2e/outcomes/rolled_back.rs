//! `RolledBack`: the source was fenced, nothing was written to the target, and the source accepts writes again.

use std::time::{Duration, Instant};

use bloodraven_stack::lab::ProcessState;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::enums::ConvergenceReason;
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason};

use crate::support::{
    TestResult, WritableWatch, as_root, mysqld, outcome_and_reason, remove_delay, request_with_delayed_target,
    run_failover, verify_ledger, wait_for_event, wait_for_failover_count, wait_for_request_removal, wait_for_run,
    wait_for_write, wait_until_active, writable_sites,
};

/// How soon after the failing condition applications can write again.
pub(crate) const MAX_ROLLBACK_OUTAGE: Duration = Duration::from_secs(15);

/// A target that lags, becomes unreachable or has an errant transaction causes a prompt rollback without a promotion.
/// The divergence is reported and blocks further runs until the primary has the transaction too.
/// spec: PF-LAG-01, PF-LAG-02, PF-LOS-02, PF-RBK-01, PF-REQ-03, PF-TOP-04
#[tokio::test(flavor = "multi_thread")]
async fn the_source_accepts_writes_again() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("rolled-back").without_sidecars().with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    let (run, again) = run_with_delayed_target(&stack, "pdx:maxLagWait=2s", async |_| Ok(())).await?;
    assert_eq!(run.settings.max_lag_wait.to_string(), "2s");
    assert_rolled_back(&stack, &run, Reason::LagTimeout).await?;
    // `maxLagWait` expires up to two seconds after the test sees the wait begin.
    assert!(
        again < MAX_ROLLBACK_OUTAGE + Duration::from_secs(2),
        "writable again after {again:?}"
    );
    wait_for_write(&ledger).await?;
    wait_until_active(&stack, "iad").await?;
    remove_delay(&stack, "pdx", "iad").await?;

    let (run, again) = run_with_delayed_target(&stack, "pdx", async |stack| {
        Ok(stack.lab().pause(&mysqld("pdx")).await?)
    })
    .await?;
    assert_eq!(stack.lab().process_state(&mysqld("pdx"))?, ProcessState::Paused);
    stack.lab().resume(&mysqld("pdx")).await?;
    assert_rolled_back(&stack, &run, Reason::TargetLost).await?;
    // The target counts as lost after ten seconds without a response.
    assert!(
        again > Duration::from_secs(9),
        "the loss window was not waited for: {again:?}"
    );
    assert!(
        again < MAX_ROLLBACK_OUTAGE + Duration::from_secs(10),
        "writable again after {again:?}"
    );
    wait_for_write(&ledger).await?;
    wait_until_active(&stack, "iad").await?;
    remove_delay(&stack, "pdx", "iad").await?;

    let (run, again) = run_with_delayed_target(&stack, "pdx", commit_errant_transaction).await?;
    assert_rolled_back(&stack, &run, Reason::DivergentTarget).await?;
    assert!(again < MAX_ROLLBACK_OUTAGE, "writable again after {again:?}");
    wait_for_write(&ledger).await?;
    wait_until_active(&stack, "iad").await?;
    check_divergent_target(&stack).await?;

    wait_for_failover_count(&stack, "pdx", "rolled-back", 3).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Creates an errant transaction on the target, as an administrator might by mistake.
async fn commit_errant_transaction(stack: &Stack) -> TestResult {
    let errant_statements = [
        "SET GLOBAL super_read_only = OFF",
        "CREATE DATABASE slip",
        "SET GLOBAL super_read_only = ON",
    ];
    as_root(stack, "pdx", &errant_statements).await
}

/// Requests a failover, delays the target and runs `happen` during the wait. Returns the finished run and the time from
/// the end of `happen` until the source accepted writes again.
pub(crate) async fn run_with_delayed_target(
    stack: &Stack,
    value: &str,
    happen: impl AsyncFnOnce(&Stack) -> TestResult,
) -> TestResult<(PlannedFailover, Duration)> {
    let watch = WritableWatch::start(stack, "iad")?;
    let asked = request_with_delayed_target(stack, value).await?;
    let group = stack.read_group().await?;
    let fenced = asked
        .run(&group)
        .and_then(|run| run.fence.as_ref())
        .is_some_and(|fence| fence.gtid_set.is_some());
    assert!(fenced, "the fenced set is on the record before anything waits for it");
    happen(stack).await?;
    let happened = Instant::now();
    let run = wait_for_run(stack, &asked, Duration::from_secs(60)).await?;
    watch.wait_until_writable().await?;
    let probes = watch.stop();
    let last_fenced = probes
        .iter()
        .rposition(|(_, writable)| !writable)
        .ok_or("the source was never fenced")?;
    let (again, _) = probes.get(last_fenced + 1).ok_or("the source is not writable")?;
    let again = again.saturating_duration_since(happened);
    println!(
        "{:?}: writable again {again:?} after what happened",
        outcome_and_reason(&run)
    );
    Ok((run, again))
}

async fn assert_rolled_back(stack: &Stack, run: &PlannedFailover, reason: Reason) -> TestResult {
    assert_eq!(
        outcome_and_reason(run),
        Some((Outcome::RolledBack, Some(reason))),
        "{run:#?}"
    );
    assert!(
        run.promotion.is_none(),
        "nothing was announced to be done to the target: {run:#?}"
    );
    let rollback = run.rollback.as_ref().ok_or("no rollback")?;
    assert_eq!(rollback.reason, reason);
    let result = run.result.as_ref().ok_or("no result")?;
    assert!(result.warnings.is_empty(), "{:?}", result.warnings);
    assert!(result.completion_time.since(rollback.intent_time) <= Duration::from_secs(30));
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    let timeline = stack.timeline(run.run_id).await?;
    let last: Vec<Phase> = timeline.phases.iter().rev().take(3).map(|known| known.phase).collect();
    assert_eq!(
        last,
        [Phase::Failed, Phase::RollingBack, Phase::WaitingForLag],
        "the rollback is announced first"
    );
    wait_for_event(stack, "PlannedFailoverRollbackStarted", reason.as_str()).await?;
    wait_for_event(stack, "PlannedFailoverFailed", &format!("RolledBack ({reason})")).await?;
    let last = stack.read_group().await?.status.last_failover;
    assert!(last.is_none(), "a run that was rolled back is no failover: {last:?}");
    Ok(())
}

/// Checks that the divergence appears in the status, blocks the next request, and clears once the primary has the
/// transaction too.
async fn check_divergent_target(stack: &Stack) -> TestResult {
    let blocked = |group: &Group| {
        let pdx = group.status.sites.iter().find(|site| site.name == "pdx");
        pdx.is_some_and(|pdx| pdx.source_convergence_reason == Some(ConvergenceReason::GTIDDiverged))
    };
    let group = stack
        .wait_until("the divergence", Duration::from_secs(15), blocked)
        .await?;
    let pdx = group
        .status
        .sites
        .iter()
        .find(|site| site.name == "pdx")
        .ok_or("no pdx")?;
    let errant = pdx.divergent_gtid.clone().ok_or("no divergent set")?;
    assert_eq!(pdx.divergent_transaction_count, Some(1), "{errant}");
    let refused = run_failover(stack, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&refused),
        Some((Outcome::NotStarted, Some(Reason::DivergentTarget))),
        "{refused:#?}"
    );
    assert!(refused.message.contains(&errant), "{}", refused.message);
    wait_for_request_removal(stack).await?;

    let take_it = format!("SET gtid_next = '{errant}'");
    as_root(
        stack,
        "iad",
        &[&take_it, "BEGIN", "COMMIT", "SET gtid_next = AUTOMATIC"],
    )
    .await?;
    let healed = |group: &Group| !blocked(group);
    stack
        .wait_until("the end of the divergence", Duration::from_secs(15), healed)
        .await?;
    remove_delay(stack, "pdx", "iad").await?;
    let run = run_failover(stack, "pdx").await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    assert_eq!(writable_sites(stack).await?, ["pdx"]);
    Ok(())
}
