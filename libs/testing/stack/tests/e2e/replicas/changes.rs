//! Runs during which the leader changes.

use std::time::{Duration, Instant};

use bloodraven_stack::{Component, FailoverRequest, HeldStatement, HoldPoint, Replica, Stack, StackOptions};
use bloodraven_types::{Outcome, Phase};
use serde_json::json;

use crate::support::{TestResult, as_root, verify_ledger, wait_for_write, writable_sites};

/// Timeout for a run that loses a leader: Lease expiry, a command retry, and slack for a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
const FENCE: &str = "SET GLOBAL super_read_only = ON";
const UNFENCE: &str = "SET GLOBAL super_read_only = OFF";

/// The statement, on the source or the target, at which a run is held while a controller loses its leader.
#[derive(Clone, Copy, Debug)]
struct FaultPoint {
    component: Component,
    at_target: bool,
    text: &'static str,
    stop: HoldPoint,
}

const fn fault_point(component: Component, at_target: bool, text: &'static str, stop: HoldPoint) -> FaultPoint {
    FaultPoint {
        component,
        at_target,
        text,
        stop,
    }
}

/// The most critical point for each controller. The first three fall inside the write outage.
const FAULT_POINTS: [FaultPoint; 8] = [
    fault_point(Component::Fencer, false, FENCE, HoldPoint::After),
    fault_point(Component::Promoter, true, UNFENCE, HoldPoint::Before),
    fault_point(
        Component::LagWatcher,
        true,
        "WAIT_FOR_EXECUTED_GTID_SET",
        HoldPoint::Before,
    ),
    fault_point(Component::StatusWriter, false, FENCE, HoldPoint::Before),
    fault_point(Component::Publisher, true, UNFENCE, HoldPoint::Before),
    fault_point(Component::TopologyManager, false, "LEFT(info, 4096)", HoldPoint::Before),
    fault_point(Component::Admission, false, FENCE, HoldPoint::Before),
    fault_point(Component::DragonflyPromoter, false, FENCE, HoldPoint::Before),
];

/// Runs succeed whether leaders are killed, frozen or restarted. Each step leaves `iad` primary and every pod running.
#[tokio::test(flavor = "multi_thread")]
async fn runs_survive_leader_changes() -> TestResult {
    let options = StackOptions::for_test("leaders")
        .with_gates()
        .with_two_replicas()
        .with_spec("pollInterval", json!("500ms"));
    let stack = Stack::up(options).await?;
    a_killed_leader_is_replaced(&stack).await?;
    a_resumed_leader_becomes_the_standby(&stack).await?;
    a_rolling_restart_disturbs_no_run(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// Requests a failover to the other candidate and returns once the run is held.
async fn reach(stack: &Stack, point: FaultPoint) -> TestResult<(FailoverRequest, HeldStatement, String)> {
    let source = stack.wait_until_settled().await?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    if point.component == Component::LagWatcher {
        // A run needs the lag watcher only if its target is behind at the fence.
        let mut fence = stack.gate(&source)?.hold_next(FENCE, HoldPoint::Before);
        let asked = stack.request_failover(target).await?;
        fence.wait_until_reached().await?;
        as_root(stack, target, &["STOP REPLICA SQL_THREAD"]).await?;
        as_root(stack, &source, &["CREATE DATABASE IF NOT EXISTS unapplied"]).await?;
        let mut held = stack.gate(target)?.hold_next(point.text, point.stop);
        drop(fence);
        held.wait_until_reached().await?;
        as_root(stack, target, &["START REPLICA SQL_THREAD"]).await?;
        return Ok((asked, held, target.to_owned()));
    }
    let site = if point.at_target { target } else { &source };
    let mut held = stack.gate(site)?.hold_next(point.text, point.stop);
    let asked = stack.request_failover(target).await?;
    held.wait_until_reached().await?;
    Ok((asked, held, target.to_owned()))
}

/// Checks that the run succeeds and that only its target accepts writes.
async fn expect_success(stack: &Stack, asked: &FailoverRequest, target: &str) -> TestResult {
    let group = stack.wait_for_end(asked, RUN_TIMEOUT).await?;
    let run = asked.run(&group).ok_or("no run")?;
    let outcome = run.result.as_ref().map(|result| result.outcome);
    assert_eq!(
        (run.phase, outcome),
        (Phase::Succeeded, Some(Outcome::Succeeded)),
        "{run:#?}"
    );
    assert_eq!(writable_sites(stack).await?, [target]);
    Ok(())
}

/// With two pods for each controller, one leads and the other is a ready standby. When any controller's leader is
/// killed during a run, inside the write outage where it has a part in that, the standby takes over and the run
/// succeeds without losing a write.
/// spec: X-ORD-01, PF-DUR-12
async fn a_killed_leader_is_replaced(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for component in Component::ALL {
        let leader = stack.wait_for_leader(component).await?;
        let other = Replica {
            number: 1 - leader.number,
            ..leader
        };
        let ready = stack.fetch_replica_admin(other, "/readyz").await?;
        assert!(ready.contains("\"ready\":true"), "{component}: {ready}");
    }
    for target in ["pdx", "iad"] {
        stack.wait_until_settled().await?;
        let asked = stack.request_failover(target).await?;
        expect_success(stack, &asked, target).await?;
    }
    let mut lost = Vec::new();
    for point in FAULT_POINTS {
        let leader = stack.wait_for_leader(point.component).await?;
        let from = ledger.running.now();
        let (asked, held, target) = reach(stack, point).await?;
        let killed = Instant::now();
        stack.kill_replica(leader).await?;
        drop(held);
        let next = stack.wait_for_leader(point.component).await?;
        let noticed = killed.elapsed();
        assert_ne!(next, leader);
        expect_success(stack, &asked, &target).await?;
        let ended = killed.elapsed();
        println!("{}: replaced after {noticed:?}, end after {ended:?}", point.component);
        stack.start(point.component).await?;
        lost.push((point.component, noticed, ended, from, ledger.running.now()));
    }
    let report = stack.verify_ledger(ledger).await?;
    println!("{report}");
    for (component, noticed, ended, from, to) in lost {
        let outage = report.outage_between(from, to).map_or(0.0, |outage| outage.ms);
        println!("{component:<32} replaced after {noticed:>8.1?}, end after {ended:>8.1?}, outage {outage:>6.0} ms");
    }
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(())
}

/// A leader that is frozen with a statement in flight, and resumes after the run has completed, changes nothing and
/// becomes the standby, and no write is lost.
/// spec: X-AUTH-01, PF-DUR-12; report: B30, B42
async fn a_resumed_leader_becomes_the_standby(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for point in FAULT_POINTS.into_iter().take(6) {
        let leader = stack.wait_for_leader(point.component).await?;
        let (asked, held, target) = reach(stack, point).await?;
        stack.pause_replica(leader)?;
        // Hold back only the frozen leader's own statement. The run would wait for another controller's.
        let own = matches!(
            point.component,
            Component::Fencer | Component::Promoter | Component::LagWatcher | Component::TopologyManager
        );
        let held = own.then_some(held);
        expect_success(stack, &asked, &target).await?;
        drop(held);
        // A run can complete before the frozen leader's Lease expires.
        stack.wait_for_leader(point.component).await?;
        stack.resume_replica(leader)?;
        let woken = Instant::now();
        let next = stack.wait_for_leader(point.component).await?;
        assert_ne!(next, leader, "the other one leads");
        println!(
            "{}: became the standby {:?} after it resumed",
            point.component,
            woken.elapsed()
        );
        stack.wait_until_settled().await?;
        assert_eq!(writable_sites(stack).await?, [target.as_str()]);
        assert_eq!(stack.leaders(point.component).await, [next]);
    }
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;
    Ok(())
}

/// A rolling restart of every controller pod during two failovers under load fails neither and loses no write.
/// spec: PF-DUR-12; report: B46
async fn a_rolling_restart_disturbs_no_run(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for (number, target) in [(0, "pdx"), (1, "iad")] {
        stack.wait_until_settled().await?;
        let asked = stack.request_failover(target).await?;
        for component in Component::ALL {
            stack
                .stop_replica(Replica {
                    program: component,
                    number,
                })
                .await?;
            let stopped = Instant::now();
            let next = stack.wait_for_leader(component).await?;
            println!(
                "{component}: {} leads {:?} after {number} has stopped",
                next.number,
                stopped.elapsed()
            );
            stack.start(component).await?;
        }
        expect_success(stack, &asked, target).await?;
    }
    wait_for_write(&ledger).await?;
    verify_ledger(stack, ledger).await?;
    Ok(())
}
