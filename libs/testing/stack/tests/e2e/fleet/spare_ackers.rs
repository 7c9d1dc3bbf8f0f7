//! Under `SemiSync`, a spare acknowledger follows a planned failover's target from before the fence.

use bloodraven_stack::{Component, FailoverRequest, HeldStatement, HoldPoint, RunningLedger, Stack};
use bloodraven_types::Outcome;

use crate::fleet::fixture::*;
use crate::support::{
    outcome_and_reason, replica_source, request_and_hold_before_fence, set_delay, wait_for_request_removal,
    wait_for_run, wait_for_write, wait_until_active,
};

async fn start_with_ledger(hint: &str) -> TestResult<(Stack, RunningLedger)> {
    let stack = start(options(hint).with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    wait_for_write(&ledger).await?;
    Ok((stack, ledger))
}

async fn follows(stack: &Stack, site: &str, source: &str) -> TestResult<bool> {
    let server = status(&stack.read_group().await?, source).and_then(|status| status.server_uuid);
    let found = replica_source(stack, site).await?.filter(|found| found.running);
    Ok(found.map(|found| found.source_uuid) == Some(server.ok_or("the source was not probed")?.to_string()))
}

async fn assert_nothing_lost(stack: &Stack, ledger: RunningLedger, primary: &str) -> TestResult {
    wait_for_commit(stack, primary).await?;
    wait_for_write(&ledger).await?;
    let report = stack.verify_ledger_against(ledger, primary, &[ORD]).await?;
    assert!(report.is_clean(), "{report}");
    Ok(())
}

async fn complete(stack: &Stack, asked: &FailoverRequest, fence: HeldStatement) -> TestResult {
    drop(fence);
    let ended = wait_for_run(stack, asked, SCENARIO_TIMEOUT).await?;
    assert_eq!(outcome_and_reason(&ended), Some((Outcome::Succeeded, None)));
    wait_until_active(stack, ended.target_site.as_str()).await?;
    Ok(stack.wait_until_settled().await.map(drop)?)
}

/// Holds a failover to the second site before its fence, with the spare following that site. Slow servers are not moved,
/// so on a busy machine this can take several failovers.
async fn hold_with_moved_spare(stack: &Stack) -> TestResult<(FailoverRequest, HeldStatement)> {
    for _ in 0..4 {
        stack.wait_until_settled().await?;
        let (asked, fence) = request_and_hold_before_fence(stack, PDX).await?;
        if follows(stack, ORD, PDX).await? {
            return Ok((asked, fence));
        }
        complete(stack, &asked, fence).await?;
        fail_over_to(stack, IAD).await?;
    }
    Err("the spare never followed the target before the fence".into())
}

/// The spare follows the target while the source still commits. A delayed replica is no spare.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_spare_acknowledger_moves_before_the_fence() -> TestResult {
    let (stack, ledger) = start_with_ledger("spare-moves").await?;
    let (asked, fence) = hold_with_moved_spare(&stack).await?;
    wait_for_write(&ledger).await?;
    complete(&stack, &asked, fence).await?;

    set_delay(&stack, ORD, 1).await?;
    let (asked, fence) = request_and_hold_before_fence(&stack, IAD).await?;
    assert!(!follows(&stack, ORD, IAD).await?);
    complete(&stack, &asked, fence).await?;
    assert_nothing_lost(&stack, ledger, IAD).await
}

/// If the target dies while it is the source's only acknowledger, the spare returns to the source, and writes resume.
#[tokio::test(flavor = "multi_thread")]
async fn the_spare_returns_when_the_target_dies() -> TestResult {
    let (stack, ledger) = start_with_ledger("spare-target").await?;
    let (asked, fence) = hold_with_moved_spare(&stack).await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    drop(fence);
    let ended = wait_for_run(&stack, &asked, SCENARIO_TIMEOUT).await?;
    assert_eq!(
        outcome_and_reason(&ended).map(|end| end.0),
        Some(Outcome::RolledBack),
        "{ended:#?}"
    );
    assert_nothing_lost(&stack, ledger, IAD).await
}

/// The spare also returns if a tool has taken the claim before convergence could move it.
#[tokio::test(flavor = "multi_thread")]
async fn the_spare_returns_under_a_claim() -> TestResult {
    let (stack, ledger) = start_with_ledger("spare-claim").await?;
    let (asked, fence) = hold_with_moved_spare(&stack).await?;
    stack.kill(Component::TopologyManager).await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    drop(fence);
    wait_for_run(&stack, &asked, SCENARIO_TIMEOUT).await?;
    run(&stack, "claim orders --kind update --owner alice").await?;
    assert!(!follows(&stack, ORD, IAD).await?);
    stack.start(Component::TopologyManager).await?;
    assert_nothing_lost(&stack, ledger, IAD).await
}

/// A spare that has executed a write which root forced on the target returns to the source, whose commits then survive the
/// loss of the target, even if the topology manager restarts and another run begins first.
#[tokio::test(flavor = "multi_thread")]
async fn the_spare_returns_after_a_write_was_forced_on_the_target() -> TestResult {
    let stack = start(options("spare-forced").with_gates()).await?;
    let (asked, fence) = hold_with_moved_spare(&stack).await?;
    stack.kill(Component::TopologyManager).await?;
    let write = "SET GLOBAL super_read_only = OFF; INSERT IGNORE INTO app.orders (id) VALUES (1000); \
         SET GLOBAL super_read_only = ON";
    execute_with_retries(&stack, PDX, &[write]).await?;
    catch_up(&stack, ORD, PDX).await?;
    drop(fence);
    let ended = wait_for_run(&stack, &asked, SCENARIO_TIMEOUT).await?;
    assert_eq!(
        outcome_and_reason(&ended).map(|end| end.0),
        Some(Outcome::RolledBack),
        "{ended:#?}"
    );
    stack.lab().kill(&mysqld(PDX)).await?;
    wait_for_request_removal(&stack).await?;
    let again = stack.request_failover(PDX).await?;
    stack
        .wait_until("the second run", WAIT_TIMEOUT, |group| again.run(group).is_some())
        .await?;
    stack.start(Component::TopologyManager).await?;
    wait_for_commit(&stack, IAD).await?;
    assert!(follows(&stack, ORD, IAD).await?);
    wait_for_site(&stack, ORD, "diverged", |status| {
        status.divergent_transaction_count == Some(1) && !status.serves_reads
    })
    .await
}

/// If the source dies while the spare follows the target, an emergency failover loses nothing.
#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_failover_copes_with_a_moved_spare() -> TestResult {
    let (stack, ledger) = start_with_ledger("spare-source").await?;
    let (_, fence) = hold_with_moved_spare(&stack).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    drop(fence);
    stack.restart(Component::TopologyManager).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_nothing_lost(&stack, ledger, PDX).await
}

/// The rows that the target commits before its promotion is confirmed.
const EARLY_ROWS: u64 = 20;

/// Makes the target writable, commits rows that the spare acknowledges, and kills the target before the promoter has seen
/// any of that. The promoter stays down.
async fn kill_target_after_writes(hint: &str) -> TestResult<(Stack, FailoverRequest)> {
    let stack = start(options(hint).with_gates()).await?;
    let (asked, fence) = hold_with_moved_spare(&stack).await?;
    let mut promotion = stack.gate(PDX)?.hold_next("super_read_only = OFF", HoldPoint::After);
    drop(fence);
    promotion.wait_until_reached().await?;
    stack.kill(Component::Promoter).await?;
    drop(promotion);
    insert(&stack, PDX, EARLY_ROWS).await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    Ok((stack, asked))
}

async fn assert_early_rows_survive(stack: &Stack, asked: &FailoverRequest, primary: &str) -> TestResult {
    stack.start(Component::Promoter).await?;
    let ended = wait_for_run(stack, asked, SCENARIO_TIMEOUT).await?;
    let outcome = outcome_and_reason(&ended).map(|end| end.0);
    assert_eq!(outcome, Some(Outcome::PromotedUnconfirmed), "{ended:#?}");
    wait_for_commit(stack, primary).await?;
    assert_eq!(count_rows(stack, primary).await?, EARLY_ROWS);
    Ok(())
}

/// A target that restarts after its first writes becomes the primary without an administrator.
#[tokio::test(flavor = "multi_thread")]
async fn early_writes_survive_a_restart_of_the_target() -> TestResult {
    let (stack, asked) = kill_target_after_writes("early-restart").await?;
    stack.lab().start(&mysqld(PDX)).await?;
    assert_early_rows_survive(&stack, &asked, PDX).await
}

/// If the target stays down, the source fetches its first writes from the spare and takes over again.
#[tokio::test(flavor = "multi_thread")]
async fn early_writes_survive_the_loss_of_the_target() -> TestResult {
    let (stack, asked) = kill_target_after_writes("early-loss").await?;
    assert_early_rows_survive(&stack, &asked, IAD).await
}

/// If the target returns empty, the run does not roll back to a source that lacks the target's first writes.
#[tokio::test(flavor = "multi_thread")]
async fn early_writes_survive_a_new_volume_of_the_target() -> TestResult {
    let (stack, asked) = kill_target_after_writes("early-volume").await?;
    stack.replace_volume(PDX).await?;
    assert_early_rows_survive(&stack, &asked, IAD).await
}
