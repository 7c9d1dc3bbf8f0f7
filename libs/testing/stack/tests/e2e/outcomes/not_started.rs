//! `NotStarted`: no statement was sent to any server, whatever the reason.

use std::collections::BTreeMap;

use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::{Outcome, PlannedFailover, Reason};

use crate::support::{
    TestResult, outcome_and_reason, run_failover, verify_ledger, wait_for_event, wait_for_failover_count,
    wait_for_request_removal, wait_until_active, writable_sites,
};

fn not_started(reason: Reason) -> Option<(Outcome, Option<Reason>)> {
    Some((Outcome::NotStarted, Some(reason)))
}

/// Asserts that the run recorded no claim, source or fence.
fn assert_untouched(run: &PlannedFailover) {
    assert!(
        run.fence.is_none() && run.source_site.is_none() && run.claim_time.is_none(),
        "{run:#?}"
    );
}

/// Invalid requests are rejected immediately, without disturbing the source, and are counted under the requested site;
/// a request for the active site is skipped and keeps the last run's status.
/// spec: PF-REQ-01, PF-REQ-03, PF-REQ-04, PF-REQ-05, PF-ADM-01
#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("refused").with_gates()).await?;
    let ledger = stack.start_ledger().await?;
    for (target, reason, detail) in [
        ("sjc", Reason::UnknownSite, "\"sjc\" is not in spec.sites"),
        ("ord", Reason::TargetNotPromotable, "\"ord\" is not a PrimaryCandidate"),
    ] {
        let run = run_failover(&stack, target).await?;
        assert_eq!(outcome_and_reason(&run), not_started(reason), "{run:#?}");
        assert_untouched(&run);
        wait_for_request_removal(&stack).await?;
        let rejected = wait_for_event(&stack, "PlannedFailoverRejected", detail).await?;
        assert_eq!(rejected.kind, "Warning");
        wait_for_failover_count(&stack, target, "not-started", 1).await?;
    }
    let before = stack.read_group().await?.run().cloned();
    let mut counts = BTreeMap::new();
    for (value, site) in [
        ("pdx:maxLagWait=2h", "pdx"),
        ("pdx:lag=2s", "pdx"),
        ("pdx:maxLagWait=2s:maxLagWait=3s", "pdx"),
        ("pdx:", "pdx"),
        ("pdx:maxLagWait=2 s", "pdx"),
        (":maxLagWait=5s", "invalid"),
    ] {
        stack.request_failover(value).await?;
        let group = wait_for_request_removal(&stack).await?;
        assert_eq!(group.run(), before.as_ref(), "{value} changed the block");
        wait_for_event(&stack, "PlannedFailoverRejected", value).await?;
        let count = counts.entry(site).and_modify(|count| *count += 1).or_insert(1_u64);
        wait_for_failover_count(&stack, site, "not-started", *count).await?;
    }
    assert_request_skipped(&stack, "iad").await?;
    assert_eq!(writable_sites(&stack).await?, ["iad"]);

    let moved = run_failover(&stack, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&moved),
        Some((Outcome::Succeeded, None)),
        "{moved:#?}"
    );
    wait_until_active(&stack, "pdx").await?;
    assert_request_skipped(&stack, "pdx").await?;
    assert_eq!(writable_sites(&stack).await?, ["pdx"]);
    let report = verify_ledger(&stack, ledger).await?;
    assert_eq!(
        report.period_count, 2,
        "the primary was not touched by what was refused"
    );
    stack.down().await?;
    Ok(())
}

/// Requests a failover to the active site and checks that the only effect is an Event.
async fn assert_request_skipped(stack: &Stack, site: &str) -> TestResult {
    let before = stack.read_group().await?;
    stack.request_failover(site).await?;
    let after = wait_for_request_removal(stack).await?;
    let skipped = wait_for_event(stack, "PlannedFailoverSkipped", &format!("\"{site}\"")).await?;
    assert_eq!(skipped.kind, "Normal");
    assert_eq!(after.run(), before.run(), "the block is kept");
    Ok(())
}
