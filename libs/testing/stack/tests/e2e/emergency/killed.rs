//! The primary's mysqld is killed.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::{ConvergenceState, EmergencyCause};
use bloodraven_types::{Group, SiteState};

use mysql_async::prelude::Queryable as _;

use crate::emergency::fixture::{
    DR_SITE, FIRST, Fixture, SECOND, TestResult, assert_loss_within_divergence, assert_one_writer, executed_gtids,
    is_writable, print_summary,
};
use crate::support::wait_for_event;

/// Minimum number of writes that the candidate misses.
const MIN_MISSED_WRITES: u64 = 100;
/// Timeout for the replicas and the publisher to converge on the new primary.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// When mysqld dies under load, its sidecar releases the lease and the other candidate takes over.
/// The status, metrics, Events, labels, DNS record and replica all reflect the new primary, and the old primary comes
/// back read-only.
/// spec: PF-TOP-01, PF-OBS-03, X-LEASE-01, SB-01. report: B40, B68, B70
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_is_replaced() -> TestResult {
    let mut fixture = Fixture::start(StackOptions::for_test("killed").with_async().with_cooldown()).await?;
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let run = fixture.wait_for_promotion().await?;
    assert_eq!(run.cause, EmergencyCause::PrimaryGone, "{run:#?}");
    assert_eq!(run.source_site.as_ref().map(|site| site.as_str()), Some(FIRST));
    assert_eq!(run.target_site.as_ref().map(|site| site.as_str()), Some(SECOND));
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert_eq!(proof, Some(StopProof::LeaseReleased), "{run:#?}");
    assert_promotion_recorded(&fixture.stack).await?;
    wait_until_replicating(&fixture.stack, DR_SITE).await?;

    fixture.stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    let seen = |group: &Group| state(group, FIRST) == Some(SiteState::ReadOnly);
    fixture
        .stack
        .wait_until("the old primary read-only", CONVERGENCE_TIMEOUT, seen)
        .await?;
    assert!(!is_writable(&fixture.stack, FIRST).await?);
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL", &run, &report);
    assert_one_writer(&report);
    assert_loss_within_divergence(&stack, &report, FIRST, SECOND).await?;
    stack.down().await?;
    Ok(())
}

/// A lagging candidate fetches the dead primary's last writes from the non-promotable site before it is promoted.
/// spec: PF-TOP-01. report: B40
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_only_the_dr_site_has_survive() -> TestResult {
    let mut fixture = Fixture::start(StackOptions::for_test("killed-behind").with_async().with_cooldown()).await?;
    // The topology manager would restart the receiver thread.
    let manager = fixture.stack.wait_for_leader(Component::TopologyManager).await?;
    fixture.stack.pause_replica(manager)?;
    let mut session = fixture.stack.lab().mysql(SECOND).await?;
    session.query_drop("STOP REPLICA IO_THREAD").await?;
    let behind = executed_gtids(&fixture.stack, SECOND).await?;
    fixture
        .stack
        .wait_for_writes(&fixture.ledger, MIN_MISSED_WRITES, CONVERGENCE_TIMEOUT)
        .await?;
    fixture
        .stack
        .await_replicas(FIRST, &[DR_SITE], CONVERGENCE_TIMEOUT)
        .await?;
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let kept = executed_gtids(&fixture.stack, DR_SITE).await?;
    assert!(
        kept.subtract(&behind).count() >= u128::from(MIN_MISSED_WRITES / 2),
        "{kept} {behind}"
    );
    fixture.stack.resume_replica(manager)?;

    let run = fixture.wait_for_promotion().await?;
    let from = run.relay.as_ref().and_then(|relay| relay.from_site.clone());
    assert_eq!(from.as_ref().map(|site| site.as_str()), Some(DR_SITE), "{run:#?}");
    assert_eq!(run.left_behind, None);
    assert!(executed_gtids(&fixture.stack, SECOND).await?.contains(&kept));
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL beside a candidate that is behind", &run, &report);
    assert_one_writer(&report);
    stack.down().await?;
    Ok(())
}

fn state(group: &Group, site: &str) -> Option<SiteState> {
    let known = group.status.sites.iter().find(|known| known.name == site);
    known.map(|known| known.state)
}

/// Checks that the status, metrics, Events, DNS record and Service all reflect the new primary.
async fn assert_promotion_recorded(stack: &Stack) -> TestResult {
    let named = |group: &Group| {
        group
            .status
            .active_site
            .as_ref()
            .is_some_and(|site| site.as_str() == SECOND)
    };
    let group = stack
        .wait_until("the new active site", CONVERGENCE_TIMEOUT, named)
        .await?;
    let outage = group.status.emergency.as_ref().and_then(|run| run.write_outage);
    assert!(outage.and_then(|outage| outage.milliseconds) > Some(0), "{outage:?}");
    let last = group.status.last_failover.clone().ok_or("no lastFailover")?;
    assert_eq!(last.target.as_str(), SECOND);
    let watermark = last.promotion_gtid_executed.ok_or("no promotionGtidExecuted")?;
    assert!(watermark.contains(':'), "{watermark}");
    assert!(
        group.status.claim.as_ref().is_some_and(|claim| claim.kind.is_none()),
        "{:?}",
        group.status.claim
    );

    let target = ("target_site", SECOND);
    for (metric, labels) in [
        ("bloodraven_failovers_total", &[target][..]),
        (
            "bloodraven_emergency_failovers_total",
            &[target, ("result", "promoted")],
        ),
    ] {
        stack
            .wait_for_counter(Component::StatusWriter, metric, labels, 1)
            .await?;
    }
    for reason in ["EmergencyFailoverStarted", "FailoverExecuted"] {
        wait_for_event(stack, reason, "").await?;
    }
    let records = stack
        .kubectl([
            "get",
            "dnsendpoints",
            "-o",
            "jsonpath={.items[*].spec.endpoints[*].targets}",
        ])
        .await?;
    let records = String::from_utf8(records.stdout)?;
    let address = group
        .site(&last.target)
        .and_then(|site| site.lb_ip.clone())
        .ok_or("no lbIP")?;
    assert!(records.contains(&address), "{address} in {records}");
    let own = stack.lab().site(SECOND)?.address();
    assert_eq!(
        stack.proxy().target(),
        Some(own),
        "the Service leads to the new primary"
    );
    Ok(())
}

/// Waits until `site` replicates from the new primary.
async fn wait_until_replicating(stack: &Stack, site: &str) -> TestResult {
    let at_new = format!(":{}", stack.lab().site(SECOND)?.port);
    let converged = |group: &Group| {
        let known = group.status.sites.iter().find(|known| known.name == site);
        known.is_some_and(|known| {
            known.replicating
                && known.source_convergence_state == Some(ConvergenceState::Converged)
                && known.source_host.as_ref().is_some_and(|host| host.ends_with(&at_new))
        })
    };
    stack
        .wait_until(
            "the replica attached to the new primary",
            CONVERGENCE_TIMEOUT,
            converged,
        )
        .await?;
    Ok(())
}
