//! Emergencies and planned failovers with `spec.durability: SemiSync` and everything else at its default: nothing that was
//! acknowledged is lost, and an emergency waits for no lease.

use std::time::Duration;

use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::ledger_report::Report;
use bloodraven_stack::{Line, Stack, StackOptions};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::words::{ConvergenceState, DivergentTail};
use bloodraven_types::{Group, Outcome, SiteState};
use mysql_async::prelude::Queryable as _;

use crate::emergency::scene::{COPY, FIRST, SECOND, Scene, TestResult, is_writable, one_writer, outage_within, tell};
use crate::support::eventually;

/// What the outage may be, whatever becomes of the primary.
const BOUND: Duration = Duration::from_secs(6);
/// How long the old primary may take to be known again.
const RETURN: Duration = Duration::from_secs(40);
/// What a planned failover may cost where the machine has much else to do.
const PLANNED: Duration = Duration::from_secs(2);

fn options(hint: &str) -> StackOptions {
    StackOptions::for_test(hint).with_defaults().with_semi_sync()
}

/// Every acknowledged write is there, under its own id, and no two servers acknowledged at once.
fn nothing_lost(report: &Report) {
    assert_eq!((report.gone, report.stolen), (0, 0), "{report}");
    one_writer(report);
}

/// mysqld dies while writers write: the other candidate has every acknowledged write, and what only the dead server has was told to no client.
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

/// The primary's host is cut from everything but its clients: its ackers are stopped, so that it can tell no client of a write, and its lease is not
/// waited for. What it has committed alone is known never to have been acknowledged.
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

/// There and back by planned failovers: the new primary's commits wait for its followers from the first on, nothing is lost, and the old primary
/// waits for none once it is a follower.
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
        // The status lists a former primary as an acker throughout, so it does not tell when that server has become a follower.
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

/// The old primary follows again, or has transactions of its own that no client was told of.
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
