//! Runs during which the leader changes.

use std::time::{Duration, Instant};

use bloodraven_stack::{Asked, Held, Program, Replica, Stack, StackOptions, Stop};
use bloodraven_types::{Outcome, Phase};
use serde_json::json;

use crate::support::{TestResult, goes_on, judge, writable_sites};

/// How long a run may take in which a leader is lost: its Lease, the repetition of its command, and a busy machine.
const RUN: Duration = Duration::from_secs(60);
const FENCE: &str = "SET GLOBAL super_read_only = ON";
const OPEN: &str = "SET GLOBAL super_read_only = OFF";

/// Where a run is held while its leader is lost: at the source or at the target, by which statement.
#[derive(Clone, Copy, Debug)]
struct Moment {
    program: Program,
    at_target: bool,
    text: &'static str,
    stop: Stop,
}

const fn moment(program: Program, at_target: bool, text: &'static str, stop: Stop) -> Moment {
    Moment {
        program,
        at_target,
        text,
        stop,
    }
}

/// Every program, where losing it matters most. The write outage has begun in the first three.
const MOMENTS: [Moment; 8] = [
    moment(Program::Fencer, false, FENCE, Stop::After),
    moment(Program::Promoter, true, OPEN, Stop::Before),
    moment(Program::LagWatcher, true, "WAIT_FOR_EXECUTED_GTID_SET", Stop::Before),
    moment(Program::StatusWriter, false, FENCE, Stop::Before),
    moment(Program::Publisher, true, OPEN, Stop::Before),
    moment(Program::TopologyManager, false, "LEFT(info, 4096)", Stop::Before),
    moment(Program::Admission, false, FENCE, Stop::Before),
    moment(Program::DragonflyPromoter, false, FENCE, Stop::Before),
];

/// Runs succeed whether leaders are killed, frozen or restarted. Each of the three leaves `iad` the primary and every replica running.
#[tokio::test(flavor = "multi_thread")]
async fn runs_outlive_their_leaders() -> TestResult {
    let options = StackOptions::for_test("leaders")
        .with_gates()
        .with_two_replicas()
        .with_spec("pollInterval", json!("500ms"));
    let stack = Stack::up(options).await?;
    a_killed_leader_is_replaced(&stack).await?;
    a_woken_leader_stands_by(&stack).await?;
    a_rolling_restart_disturbs_no_run(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// Asks for a failover to the other candidate, and returns once the run is held.
async fn reach(stack: &Stack, moment: Moment) -> TestResult<(Asked, Held, String)> {
    let source = stack.settled().await?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    let site = if moment.at_target { target } else { &source };
    let mut held = stack.gate(site)?.stop_next(moment.text, moment.stop);
    let asked = stack.annotate(target).await?;
    held.reached().await?;
    Ok((asked, held, target.to_owned()))
}

/// The run succeeds, and its target is the one site that takes writes.
async fn succeeds(stack: &Stack, asked: &Asked, target: &str) -> TestResult {
    let group = stack.wait_for_end(asked, RUN).await?;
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

/// Of two replicas of each program one leads, the other is ready and stands by; a planned failover there and back is as with one
/// replica. Then the leader of each program is killed during a run, in the write outage where it has a part in that, and is not
/// started again before the end: the other one takes over, and the run succeeds. No write is lost.
/// spec: X-ORD-01, PF-DUR-12
async fn a_killed_leader_is_replaced(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for program in Program::ALL {
        let leader = stack.leader(program).await?;
        let other = Replica {
            number: 1 - leader.number,
            ..leader
        };
        let ready = stack.admin_of(other, "/readyz").await?;
        assert!(ready.contains("\"ready\":true"), "{program}: {ready}");
    }
    for target in ["pdx", "iad"] {
        stack.settled().await?;
        let asked = stack.annotate(target).await?;
        succeeds(stack, &asked, target).await?;
    }
    let mut lost = Vec::new();
    for moment in MOMENTS {
        let leader = stack.leader(moment.program).await?;
        let from = ledger.running.now();
        let (asked, held, target) = reach(stack, moment).await?;
        let killed = Instant::now();
        stack.kill_replica(leader).await?;
        drop(held);
        let next = stack.leader(moment.program).await?;
        let noticed = killed.elapsed();
        assert_ne!(next, leader);
        succeeds(stack, &asked, &target).await?;
        let ended = killed.elapsed();
        println!("{}: replaced after {noticed:?}, end after {ended:?}", moment.program);
        stack.start(moment.program).await?;
        lost.push((moment.program, noticed, ended, from, ledger.running.now()));
    }
    let report = stack.judge(ledger).await?;
    println!("{report}");
    for (program, noticed, ended, from, to) in lost {
        let outage = report.outage_between(from, to).map_or(0.0, |outage| outage.ms);
        println!("{program:<32} replaced after {noticed:>8.1?}, end after {ended:>8.1?}, outage {outage:>6.0} ms");
    }
    assert!(report.is_clean(), "{:?}", report.reasons);
    Ok(())
}

/// The leader is frozen in the middle of a run, a statement of it on its way, until the run has ended without it. Then the
/// statement reaches the server, and the former leader wakes up: nothing changes, and it stands by. No write is lost.
/// spec: X-AUTH-01, PF-DUR-12; report: B30, B42
async fn a_woken_leader_stands_by(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for moment in MOMENTS.into_iter().take(6) {
        let leader = stack.leader(moment.program).await?;
        let (asked, held, target) = reach(stack, moment).await?;
        stack.pause_replica(leader)?;
        // Only its own statement may be kept back: the run would wait for another's.
        let own = matches!(
            moment.program,
            Program::Fencer | Program::Promoter | Program::LagWatcher | Program::TopologyManager
        );
        let held = own.then_some(held);
        succeeds(stack, &asked, &target).await?;
        drop(held);
        stack.resume_replica(leader)?;
        let woken = Instant::now();
        let next = stack.leader(moment.program).await?;
        assert_ne!(next, leader, "the other one leads");
        println!("{}: stands by {:?} after it was woken", moment.program, woken.elapsed());
        stack.settled().await?;
        assert_eq!(writable_sites(stack).await?, [target.as_str()]);
        assert_eq!(stack.leaders(moment.program).await, [next]);
    }
    goes_on(&ledger).await?;
    judge(stack, ledger).await?;
    Ok(())
}

/// Every replica of every program is stopped in good order and started again, one after the other, as a rolling update does it,
/// while the application writes and two failovers are under way. Both succeed, and no write is lost.
/// spec: PF-DUR-12; report: B46
async fn a_rolling_restart_disturbs_no_run(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    for (number, target) in [(0, "pdx"), (1, "iad")] {
        stack.settled().await?;
        let asked = stack.annotate(target).await?;
        for program in Program::ALL {
            stack.stop_replica(Replica { program, number }).await?;
            let stopped = Instant::now();
            let next = stack.leader(program).await?;
            println!(
                "{program}: {} leads {:?} after {number} has ended",
                next.number,
                stopped.elapsed()
            );
            stack.start(program).await?;
        }
        succeeds(stack, &asked, target).await?;
    }
    goes_on(&ledger).await?;
    judge(stack, ledger).await?;
    Ok(())
}
