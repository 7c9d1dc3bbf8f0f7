//! Emergency and planned failovers with `spec.durability: SemiSync` and otherwise default settings: no acknowledged
//! write is lost, and an emergency failover does not wait for the lease.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Line, Stack, StackOptions};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::{ConvergenceState, DivergentTail};
use bloodraven_types::{Group, Outcome, SiteState};
use mysql_async::prelude::Queryable as _;

use crate::emergency::scene::{COPY, FIRST, SECOND, Scene, TestResult, is_writable, one_writer, outage_within, tell};
use crate::support::eventually;

/// Maximum write outage, however the primary fails.
const BOUND: Duration = Duration::from_secs(6);
/// Timeout for the old primary to reappear in the status.
const RETURN: Duration = Duration::from_secs(40);
/// Maximum write outage of a planned failover on a busy machine.
const PLANNED: Duration = Duration::from_secs(2);

fn options(hint: &str) -> StackOptions {
    StackOptions::for_test(hint).with_defaults().with_semi_sync()
}

/// Asserts that every acknowledged write exists under its own id and that no two servers acknowledged at once.
fn nothing_lost(report: &Report) {
    assert_eq!((report.gone, report.stolen), (0, 0), "{report}");
    one_writer(report);
}

/// When mysqld dies under load, the other candidate has every acknowledged write, and transactions that only the dead
/// server has were never acknowledged.
/// spec: SB-05, PF-TOP-01, PF-TOP-03, X-LEASE-01. report: B12
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_loses_nothing() -> TestResult {
    let mut scene = Scene::set(options("semi-killed")).await?;
    scene.stack.lab().kill(&ProcessName::mysql(FIRST)).await?;
    let run = scene.promoted().await?;
    assert!(run.ackers_heard.is_some(), "{run:#?}");
    scene.stack.lab().start(&ProcessName::mysql(FIRST)).await?;
    has_no_acknowledged_tail(&scene.stack).await?;
    let (stack, report) = scene.judged(SECOND, &[COPY]).await?;
    tell("mysqld SIGKILL, semi-sync", &run, &report);
    nothing_lost(&report);
    outage_within(&report, BOUND);
    stack.down().await?;
    Ok(())
}

/// A primary that only its clients can reach is replaced without data loss and without waiting for its lease, because
/// stopping its acknowledgers prevents it from acknowledging any further write.
/// spec: SB-02, SB-05, PF-TOP-01, PF-TOP-03, X-LEASE-01. report: B12, B19
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_primary_loses_nothing_and_its_lease_is_not_waited_for() -> TestResult {
    let mut scene = Scene::set(options("semi-cut").with_lines()).await?;
    scene.stack.lines()?.cut(&Line::ALL);
    let run = scene.promoted().await?;
    let proof = run.lease.as_ref().and_then(|lease| lease.proof.clone());
    assert!(matches!(proof, Some(StopProof::AckersStopped { .. })), "{run:#?}");
    scene.stack.lines()?.heal();
    has_no_acknowledged_tail(&scene.stack).await?;
    assert!(!is_writable(&scene.stack, FIRST).await?, "it has fenced itself");
    let (stack, report) = scene.judged(SECOND, &[COPY]).await?;
    tell("cut from everything but its clients, semi-sync", &run, &report);
    nothing_lost(&report);
    outage_within(&report, BOUND);
    stack.down().await?;
    Ok(())
}

/// Semi-synchronous replication stays in effect through a planned failover and failback: nothing is lost, the new
/// primary waits for acknowledgements, and the old one stops waiting once it is a replica.
/// spec: SB-05, PF-FEN-02, PF-PRO-01, X-PERF-01. report: B18
#[tokio::test(flavor = "multi_thread")]
async fn planned_failovers_keep_it_in_force() -> TestResult {
    let scene = Scene::set(options("semi-planned").with_spec("failoverCooldown", serde_json::json!("0s"))).await?;
    for target in [SECOND, FIRST] {
        let asked = scene.stack.annotate(target).await?;
        let group = scene.stack.wait_for_end(&asked, Duration::from_secs(60)).await?;
        let run = asked.run(&group).ok_or("no run")?;
        let outcome = run.result.as_ref().map(|result| result.outcome);
        assert_eq!(outcome, Some(Outcome::Succeeded), "{run:#?}");
        for phase in &scene.stack.timeline(run.run_id).await?.phases {
            println!("{} {}", phase.at.to_precise_string(), phase.phase);
        }
        scene.stack.wait_for_semi_sync().await?;
        assert!(waits_for_followers(&scene.stack, target).await?, "{target} is primary");
        // The status lists a former primary as an acknowledger throughout, so it does not show when that server has
        // become a replica.
        for site in [FIRST, SECOND, COPY].into_iter().filter(|site| *site != target) {
            eventually(&format!("{site} to wait for no follower"), RETURN, async || {
                Ok((!waits_for_followers(&scene.stack, site).await?).then_some(()))
            })
            .await?;
        }
    }
    let (stack, report) = scene.judged(FIRST, &[SECOND, COPY]).await?;
    println!("planned there and back, semi-sync: {} ms", report.write_outage_ms);
    nothing_lost(&report);
    outage_within(&report, PLANNED);
    stack.down().await?;
    Ok(())
}

async fn waits_for_followers(stack: &Stack, site: &str) -> TestResult<bool> {
    let mut session = stack.lab().mysql(site).await?;
    let waits: Option<bool> = session
        .query_first("SELECT @@GLOBAL.rpl_semi_sync_source_enabled")
        .await?;
    Ok(waits.ok_or("the server gave no row")?)
}

/// Waits until the old primary replicates again, or has only errant transactions that were never acknowledged.
async fn has_no_acknowledged_tail(stack: &Stack) -> TestResult {
    let known = |group: &Group| {
        let site = group.status.sites.iter().find(|site| site.name == FIRST);
        site.is_some_and(|site| {
            let follows = site.source_convergence_state == Some(ConvergenceState::Converged);
            site.state == SiteState::ReadOnly && (follows || site.divergent_gtid.is_some())
        })
    };
    let group = stack.wait_until("the old primary's return", RETURN, known).await?;
    let site = group.status.sites.iter().find(|site| site.name == FIRST);
    let site = site.ok_or("no such site")?;
    println!("{FIRST}: {:?} {:?}", site.source_convergence_state, site.divergent_gtid);
    if site.divergent_gtid.is_some() {
        assert_eq!(site.divergent_tail, Some(DivergentTail::NeverAcknowledged), "{site:#?}");
    }
    Ok(())
}
