//! The primary's host is partitioned from everything except its clients.

use std::assert_matches;
use std::time::Duration;

use bloodraven_stack::lab::Direction;
use bloodraven_stack::{Component, SiteLink, StackOptions};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::EmergencyCause;

use crate::emergency::fixture::{
    DR_SITE, FIRST, Fixture, SECOND, TestResult, assert_loss_within_divergence, assert_one_writer,
    assert_outage_within, is_writable, print_summary, sites_with_same_history,
};

/// The default lease plus five seconds.
const MAX_OUTAGE: Duration = Duration::from_secs(15);

/// A primary that only its clients can reach fences itself before its recorded lease expires and the other candidate
/// becomes writable, so there are never two writers and the outage is at most the lease plus five seconds.
/// spec: PF-TOP-01, X-LEASE-01, X-LEASE-02, SB-01, SB-02. report: B36, B40, B43, B70
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_primary_fences_itself() -> TestResult {
    let mut fixture = Fixture::start(StackOptions::for_test("cut").with_async().with_cooldown().with_lines()).await?;
    fixture.stack.site_links()?.cut(&SiteLink::ALL);
    let run = fixture.wait_for_promotion().await?;
    assert_eq!(run.cause, EmergencyCause::PrimaryUnreachable, "{run:#?}");
    assert_eq!(run.target_site.as_ref().map(|site| site.as_str()), Some(SECOND));
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert_matches!(proof, Some(StopProof::LeaseEnded { .. }), "{run:#?}");
    assert!(!is_writable(&fixture.stack, FIRST).await?, "it has fenced itself");
    fixture.stack.site_links()?.heal();
    let others = sites_with_same_history(&fixture.stack, SECOND, &[DR_SITE]).await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &others).await?;
    print_summary("cut from everything but its clients", &run, &report);
    assert_one_writer(&report);
    assert_outage_within(&report, MAX_OUTAGE);
    assert!(!is_writable(&stack, FIRST).await?, "and stays fenced");
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    stack.down().await?;
    Ok(())
}

/// When the topology manager's leader is lost together with the primary, its standby counts from the last renewal that it
/// saw, and there is still only one writer.
/// spec: PF-TOP-01, X-LEASE-01
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_knows_the_last_renewal() -> TestResult {
    let options = StackOptions::for_test("cut-leader")
        .with_async()
        .with_cooldown()
        .with_lines();
    let mut fixture = Fixture::start(options.with_replica(Component::TopologyManager)).await?;
    let leader = fixture.stack.wait_for_leader(Component::TopologyManager).await?;
    fixture.stack.site_links()?.cut(&SiteLink::ALL);
    fixture.stack.kill_replica(leader).await?;
    fixture.wait_for_promotion().await?;
    let logs = fixture.stack.logs(Component::TopologyManager);
    assert!(
        logs.iter().any(|line| line.fields.contains_key("lastRenewal")),
        "the new leader waited for all of its probes"
    );
    let (stack, report) = fixture.verify_ledger(SECOND, &[]).await?;
    assert_one_writer(&report);
    stack.down().await?;
    Ok(())
}

/// A primary is replaced safely when a one-way partition drops requests, so that its sidecar cannot renew the lease and
/// no controller reaches it.
/// spec: X-LEASE-01, X-LEASE-02, SB-01, SB-02. report: B70
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_replaced_when_requests_are_dropped() -> TestResult {
    Box::pin(run_one_way_partition("cut-requests", Direction::ToServer)).await
}

/// A primary is replaced safely when a one-way partition drops replies: renewals and peer promises succeed, but the
/// sidecar never learns of them and fences at its last known deadline.
/// spec: X-LEASE-01, X-LEASE-02, SB-01, SB-02. report: B43, B70
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_replaced_when_replies_are_dropped() -> TestResult {
    Box::pin(run_one_way_partition("cut-answers", Direction::ToClient)).await
}

async fn run_one_way_partition(hint: &str, direction: Direction) -> TestResult {
    let mut fixture = Fixture::start(StackOptions::for_test(hint).with_async().with_cooldown().with_lines()).await?;
    fixture.stack.site_links()?.cut_one_way(&SiteLink::ALL, direction);
    let run = fixture.wait_for_promotion().await?;
    assert_eq!(run.target_site.as_ref().map(|site| site.as_str()), Some(SECOND));
    assert!(!is_writable(&fixture.stack, FIRST).await?, "it has fenced itself");
    let others = sites_with_same_history(&fixture.stack, SECOND, &[DR_SITE]).await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &others).await?;
    print_summary(hint, &run, &report);
    assert_one_writer(&report);
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    stack.down().await?;
    Ok(())
}
