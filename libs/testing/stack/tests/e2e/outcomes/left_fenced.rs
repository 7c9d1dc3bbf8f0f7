//! `SourceLeftFenced`: the source is lost while fenced, returns fenced, and is re-asserted once every site responds.

use std::time::{Duration, Instant};

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::{Group, Outcome, PlannedFailover, Reason, SiteState};

use crate::support::{
    TestResult, WAIT_TIMEOUT, mysqld, outcome_and_reason, remove_delay, request_with_delayed_target, run_failover,
    verify_ledger, wait_for_event, wait_for_failover_count, wait_for_request_removal, wait_for_run,
    wait_for_site_state, wait_for_write, wait_until_active, writable_sites,
};

/// When the source is killed or hangs during the wait for the target, the run ends after ten seconds with a single
/// unfence attempt and no promotion. While any site is unreachable, the source stays read-only and new requests are
/// rejected with only an Event. Once every site responds, the source is made writable and the next request succeeds.
/// spec: PF-LOS-01, PF-ADM-16, PF-HEA-01, PF-HEA-02
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_source_is_reasserted() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("left-fenced").without_sidecars().with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    let run = lose_source(&stack, async |stack| Ok(stack.lab().kill(&mysqld("iad")).await?)).await?;
    assert_left_fenced(&stack, &run).await?;
    wait_for_site_state(&stack, "iad", SiteState::Unreachable).await?;
    stack.lab().pause(&mysqld("ord")).await?;
    stack.lab().start(&mysqld("iad")).await?;
    wait_for_site_state(&stack, "iad", SiteState::ReadOnly).await?;
    assert_rejected_until_recovered(&stack, &run, 1).await?;
    wait_for_write(&ledger).await?;
    remove_delay(&stack, "pdx", "iad").await?;

    let run = lose_source(&stack, async |stack| Ok(stack.lab().pause(&mysqld("iad")).await?)).await?;
    stack.lab().pause(&mysqld("ord")).await?;
    stack.lab().resume(&mysqld("iad")).await?;
    assert_left_fenced(&stack, &run).await?;
    assert_rejected_until_recovered(&stack, &run, 2).await?;
    wait_for_failover_count(&stack, "pdx", "source-left-fenced", 2).await?;

    remove_delay(&stack, "pdx", "iad").await?;
    let moved = run_failover(&stack, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&moved),
        Some((Outcome::Succeeded, None)),
        "{moved:#?}"
    );
    assert_eq!(writable_sites(&stack).await?, ["pdx"]);
    wait_for_write(&ledger).await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

async fn lose_source(stack: &Stack, lose: impl AsyncFnOnce(&Stack) -> TestResult) -> TestResult<PlannedFailover> {
    let asked = request_with_delayed_target(stack, "pdx").await?;
    lose(stack).await?;
    let lost = Instant::now();
    let run = wait_for_run(stack, &asked, Duration::from_secs(60)).await?;
    let took = lost.elapsed();
    println!("ended {took:?} after the source was lost: {:?}", run.result);
    assert!(
        took > Duration::from_secs(9),
        "the loss window was not waited for: {took:?}"
    );
    assert!(took < Duration::from_secs(25), "{took:?}");
    Ok(run)
}

async fn assert_left_fenced(stack: &Stack, run: &PlannedFailover) -> TestResult {
    let wanted = Some((Outcome::SourceLeftFenced, Some(Reason::SourceLost)));
    assert_eq!(outcome_and_reason(run), wanted, "{run:#?}");
    assert!(run.promotion.is_none(), "{run:#?}");
    assert_eq!(
        run.rollback.as_ref().map(|rollback| rollback.reason),
        Some(Reason::SourceLost)
    );
    // The status may still show the source's state from before the fence.
    let is_writable = |group: &Group, site| {
        let mut sites = group.status.sites.iter();
        sites.any(|known| known.name == site && known.state == SiteState::Writable)
    };
    let fenced = |group: &Group| !is_writable(group, "iad");
    let group = stack.wait_until("iad not writable", WAIT_TIMEOUT, fenced).await?;
    assert!(!is_writable(&group, "pdx"), "no site was promoted");
    wait_for_event(stack, "PlannedFailoverFailed", "SourceLeftFenced (SourceLost)").await?;
    let id = run.run_id.to_string();
    let retries = stack.logs(Component::Fencer).into_iter().filter(|line| {
        let own = line.fields.get("run").and_then(|run| run.as_str()) == Some(&id);
        own && line.message.contains("not unfenced yet")
    });
    assert_eq!(retries.count(), 0, "a lost source is not tried again");
    Ok(())
}

/// Checks that a request is rejected, and the run's status kept, while the source is fenced. Then resumes `ord`, which
/// the re-assert is waiting for. `times` is the expected total of rejected requests.
async fn assert_rejected_until_recovered(stack: &Stack, run: &PlannedFailover, times: u64) -> TestResult {
    stack.request_failover("pdx").await?;
    let group = wait_for_request_removal(stack).await?;
    assert_eq!(group.run().map(|run| run.run_id), Some(run.run_id), "the block is kept");
    let id = run.run_id;
    let refusal = format!("planned failover {id} left source \"iad\" fenced");
    let rejected = wait_for_event(stack, "PlannedFailoverRejected", &refusal).await?;
    assert_eq!(rejected.kind, "Warning");
    wait_for_failover_count(stack, "pdx", "not-started", times).await?;
    wait_for_event(stack, "NoPrimaryDetected", "site \"ord\" is unreachable").await?;
    stack.lab().resume(&mysqld("ord")).await?;
    let group = wait_until_active(stack, "iad").await?;
    let reassert = group.status.reassert.as_ref().ok_or("no re-assert is on the record")?;
    assert_eq!((reassert.run_id, reassert.site.as_str()), (Some(id), "iad"));
    assert_eq!(writable_sites(stack).await?, ["iad"]);
    wait_for_event(stack, "PrimaryReasserted", "\"iad\"").await?;
    Ok(())
}
