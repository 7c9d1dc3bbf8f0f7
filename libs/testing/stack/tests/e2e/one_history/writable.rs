//! Every way to make a server writable makes the same checks.

use bloodraven_stack::{HoldPoint, Stack};
use bloodraven_types::{Outcome, PlannedFailover, Reason};
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::*;
use crate::support::{after_admission, outcome_and_reason, request_and_hold_before_fence, wait_for_run};

const UNFENCE: &str = "SET GLOBAL super_read_only = OFF";

/// Runs the statements on the source after admission, and makes the run roll back because its target is blocked.
async fn roll_back_after(stack: &Stack, statements: &[&str]) -> TestResult<PlannedFailover> {
    let (asked, fence) = request_and_hold_before_fence(stack, "pdx:maxLagWait=2s").await?;
    let mut dump = application(stack, PDX).await?;
    dump.query_drop("LOCK TABLES app.orders READ").await?;
    insert(stack, IAD, 1).await?;
    as_root(stack, IAD, statements).await?;
    drop(fence);
    wait_for_run(stack, &asked, SCENARIO_TIMEOUT).await
}

/// A rollback starts the guard's scheduler, and leaves a source without a guard to an emergency failover.
/// spec: X-AUTH-02
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_checks_the_guard() -> TestResult {
    let stack = start(options("undo-guard").with_async().with_gates()).await?;
    let ended = roll_back_after(&stack, &["SET GLOBAL event_scheduler = OFF"]).await?;
    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::RolledBack, Some(Reason::LagTimeout))),
        "{ended:#?}"
    );
    let scheduler: Option<String> = stack
        .lab()
        .mysql(IAD)
        .await?
        .query_first("SELECT @@event_scheduler")
        .await?;
    assert_eq!(scheduler.as_deref(), Some("ON"));

    stack.wait_until_settled().await?;
    let ended = roll_back_after(
        &stack,
        &["SET SESSION sql_log_bin = 0", "DROP EVENT bloodraven.lease_guard"],
    )
    .await?;
    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::SourceLeftFenced, Some(Reason::LagTimeout))),
        "{ended:#?}"
    );
    assert!(ended.message.contains("guard"), "{}", ended.message);
    wait_for_commit(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 2);
    Ok(())
}

/// Fails over, and runs the statements on the fenced source right after the target has executed `held`.
async fn fail_over_with(
    stack: &Stack,
    target: &str,
    held: &'static str,
    statements: &[&str],
) -> TestResult<PlannedFailover> {
    stack.wait_until_settled().await?;
    let source = stack.active_site().await?;
    let mut held = stack.gate(target)?.hold_next(held, HoldPoint::After);
    let asked = stack.request_failover(target).await?;
    after_admission(stack, &asked, async || Ok(held.wait_until_reached().await?)).await?;
    as_root(stack, &source, statements).await?;
    drop(held);
    wait_for_run(stack, &asked, SCENARIO_TIMEOUT).await
}

/// Log rotation on the fenced source, just before or after the gate, is not a second writer. spec: PF-PRO-11
#[tokio::test(flavor = "multi_thread")]
async fn a_flush_on_the_fenced_source_does_not_fail_the_promotion() -> TestResult {
    let stack = start(options("late-flush").with_gates()).await?;
    for (source, target, held) in [(IAD, PDX, UNFENCE), (PDX, IAD, "RESET REPLICA ALL")] {
        let ended = fail_over_with(&stack, target, held, &["FLUSH SLOW LOGS"]).await?;
        assert_eq!(
            outcome_and_reason(&ended),
            Some((Outcome::Succeeded, None)),
            "{ended:#?}"
        );
        wait_for_commit(&stack, target).await?;
        catch_up(&stack, target, source).await?;
        catch_up(&stack, source, target).await?;
    }
    Ok(())
}

/// A row that is written past the fence together with a `FLUSH` still stops the automation. spec: PF-PRO-11
#[tokio::test(flavor = "multi_thread")]
async fn a_flush_does_not_hide_a_write_past_the_fence() -> TestResult {
    // Without sidecars, nothing interrupts the administrator.
    let stack = start(
        bloodraven_stack::StackOptions::for_test("late-write")
            .without_sidecars()
            .with_gates(),
    )
    .await?;
    let statements = [
        "FLUSH SLOW LOGS",
        UNFENCE,
        "INSERT INTO app.orders () VALUES ()",
        "SET GLOBAL super_read_only = ON",
    ];
    let ended = fail_over_with(&stack, PDX, UNFENCE, &statements).await?;
    assert_eq!(
        outcome_and_reason(&ended),
        Some((Outcome::ManualRecoveryRequired, Some(Reason::ForeignWritable))),
        "{ended:#?}"
    );
    Ok(())
}
