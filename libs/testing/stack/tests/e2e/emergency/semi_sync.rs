//! Emergency and planned failovers with `spec.durability: SemiSync` and otherwise default settings: no acknowledged
//! write is lost, and an emergency failover does not wait for the lease.

use std::assert_matches;
use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{SiteLink, Stack, StackOptions};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::{ConvergenceState, DivergentTail};
use bloodraven_types::{Group, Outcome, SiteState};
use mysql_async::prelude::Queryable as _;

use crate::emergency::fixture::{
    DR_SITE, FIRST, Fixture, SECOND, TestResult, WRITE_TIMEOUT, assert_one_writer, assert_outage_within, is_writable,
    print_summary,
};
use crate::support::eventually;

/// Maximum write outage, however the primary fails.
const MAX_OUTAGE: Duration = Duration::from_secs(6);
/// Timeout for the old primary to reappear in the status.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(40);

fn options(hint: &str) -> StackOptions {
    StackOptions::for_test(hint).with_cooldown()
}

/// Asserts that every acknowledged write exists under its own id and that no two servers acknowledged at once.
fn assert_nothing_lost(report: &Report) {
    assert_eq!((report.gone, report.stolen), (0, 0), "{report}");
    assert_one_writer(report);
}

/// When mysqld dies under load, the other candidate has every acknowledged write, and transactions that only the dead
/// server has were never acknowledged.
/// spec: SB-05, PF-TOP-01, PF-TOP-03, X-LEASE-01. report: B12
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_loses_nothing() -> TestResult {
    let mut fixture = Fixture::start(options("semi-killed")).await?;
    fixture.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let run = fixture.wait_for_promotion().await?;
    assert!(run.ackers_heard.is_some(), "{run:#?}");
    fixture.stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    assert_no_acknowledged_tail(&fixture.stack).await?;
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("mysqld SIGKILL, semi-sync", &run, &report);
    assert_nothing_lost(&report);
    assert_outage_within(&report, MAX_OUTAGE);
    stack.down().await?;
    Ok(())
}

/// A primary that only its clients can reach is replaced without data loss and without waiting for its lease, because
/// stopping its acknowledgers prevents it from acknowledging any further write.
/// spec: SB-02, SB-05, PF-TOP-01, PF-TOP-03, X-LEASE-01. report: B12, B19
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_primary_is_replaced_early_without_data_loss() -> TestResult {
    let mut fixture = Fixture::start(options("semi-cut").with_lines()).await?;
    fixture.stack.site_links()?.cut(&SiteLink::ALL);
    let run = fixture.wait_for_promotion().await?;
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert_matches!(proof, Some(StopProof::AckersStopped { .. }), "{run:#?}");
    fixture.stack.site_links()?.heal();
    assert_no_acknowledged_tail(&fixture.stack).await?;
    assert!(!is_writable(&fixture.stack, FIRST).await?, "it has fenced itself");
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    print_summary("cut from everything but its clients, semi-sync", &run, &report);
    assert_nothing_lost(&report);
    assert_outage_within(&report, MAX_OUTAGE);
    stack.down().await?;
    Ok(())
}

/// If the semi-sync timeout is lowered on a primary that no controller can reach, its sidecar restores it, so the partition that
/// follows causes neither a loss nor a second writer.
#[tokio::test(flavor = "multi_thread")]
async fn a_lowered_timeout_is_restored_without_the_controllers() -> TestResult {
    let mut fixture = Fixture::start(options("semi-lowered").with_lines()).await?;
    let mut session = fixture.stack.lab().mysql(FIRST).await?;
    let links = fixture.stack.site_links()?;
    links.cut(&[SiteLink::Administration]);
    session
        .query_drop("SET GLOBAL rpl_semi_sync_source_timeout = 1000")
        .await?;
    let restored = eventually("the timeout to be restored", Duration::from_secs(2), async || {
        let query = "SELECT @@GLOBAL.rpl_semi_sync_source_timeout > 1000";
        Ok(session
            .query_first::<bool, _>(query)
            .await?
            .filter(|restored| *restored))
    })
    .await;
    // A commit keeps the timeout that it began with.
    fixture
        .stack
        .wait_for_writes(&fixture.ledger, 50, WRITE_TIMEOUT)
        .await?;
    links.cut(&SiteLink::ALL);
    let run = fixture.wait_for_promotion().await?;
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert_matches!(proof, Some(StopProof::AckersStopped { .. }), "{run:#?}");
    fixture.stack.site_links()?.heal();
    let (stack, report) = fixture.verify_ledger(SECOND, &[DR_SITE]).await?;
    assert_nothing_lost(&report);
    restored?;
    stack.down().await?;
    Ok(())
}

/// Semi-synchronous replication stays in effect through a planned failover and failback: nothing is lost, the new
/// primary waits for acknowledgements, and the old one stops waiting once it is a replica.
/// spec: SB-05, PF-FEN-02, PF-PRO-01. report: B18
#[tokio::test(flavor = "multi_thread")]
async fn semi_sync_stays_in_effect_through_planned_failovers() -> TestResult {
    let fixture =
        Fixture::start(options("semi-planned").with_spec("failoverCooldown", serde_json::json!("0s"))).await?;
    for target in [SECOND, FIRST] {
        let asked = fixture.stack.request_failover(target).await?;
        let group = fixture.stack.wait_for_end(&asked, Duration::from_secs(60)).await?;
        let run = asked.run(&group).ok_or("no run")?;
        let outcome = run.result.as_ref().map(|result| result.outcome);
        assert_eq!(outcome, Some(Outcome::Succeeded), "{run:#?}");
        for phase in &fixture.stack.timeline(run.run_id).await?.phases {
            println!("{} {}", phase.at.to_precise_string(), phase.phase);
        }
        fixture.stack.wait_for_semi_sync().await?;
        assert!(
            is_semi_sync_enabled(&fixture.stack, target).await?,
            "{target} is primary"
        );
        // The status lists a former primary as an acknowledger throughout, so it does not show when that server has
        // become a replica.
        for site in [FIRST, SECOND, DR_SITE].into_iter().filter(|site| *site != target) {
            eventually(&format!("{site} to wait for no replica"), REJOIN_TIMEOUT, async || {
                Ok((!is_semi_sync_enabled(&fixture.stack, site).await?).then_some(()))
            })
            .await?;
        }
    }
    let (stack, report) = fixture.verify_ledger(FIRST, &[SECOND, DR_SITE]).await?;
    println!("planned there and back, semi-sync: {} ms", report.write_outage_ms);
    assert_nothing_lost(&report);
    stack.down().await?;
    Ok(())
}

async fn is_semi_sync_enabled(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut session = stack.lab().mysql(site).await?;
    let waits: Option<bool> = session
        .query_first("SELECT @@GLOBAL.rpl_semi_sync_source_enabled")
        .await?;
    Ok(waits.ok_or("the server gave no row")?)
}

/// Waits until the old primary replicates again, or has only errant transactions that were never acknowledged.
async fn assert_no_acknowledged_tail(stack: &Stack) -> TestResult {
    let known = |group: &Group| {
        let site = group.status.sites.iter().find(|site| site.name == FIRST);
        site.is_some_and(|site| {
            let follows = site.source_convergence_state == Some(ConvergenceState::Converged);
            site.state == SiteState::ReadOnly && (follows || site.divergent_gtid.is_some())
        })
    };
    let group = stack
        .wait_until("the old primary's return", REJOIN_TIMEOUT, known)
        .await?;
    let site = group.status.sites.iter().find(|site| site.name == FIRST);
    let site = site.ok_or("no such site")?;
    println!("{FIRST}: {:?} {:?}", site.source_convergence_state, site.divergent_gtid);
    if site.divergent_gtid.is_some() {
        assert_eq!(site.divergent_tail, Some(DivergentTail::NeverAcknowledged), "{site:#?}");
    }
    Ok(())
}
