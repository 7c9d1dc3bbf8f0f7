//! Killing and restarting any one binary in any phase does not change the outcome of the run.
//!
//! ```text
//! for each binary and kill point:
//!   settled ─► kubectl annotate ─► held at the kill point ─► SIGKILL ─► released ─► restarted
//!   ─► expected outcome, one run, one writable site, claim free ─► … ─► ledger verdict on all cells
//! ```
//!
//! Each phase is a test with a stack of its own, so that the phases wait side by side.

/// Defines a module with one test for each argument of the function of that name.
macro_rules! tests_for {
    ($function:ident: every phase) => {
        tests_for!($function:
            admitting = KillPoint::Admitting,
            fencing = KillPoint::Fencing,
            draining = KillPoint::Draining,
            waiting_for_lag = KillPoint::WaitingForLag,
            promoting = KillPoint::Promoting,
            publishing = KillPoint::Publishing,
            rolling_back = KillPoint::RollingBack
        );
    };
    ($function:ident: $($name:ident = $argument:expr),+) => {
        mod $function {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $name() -> Result<(), Failure> {
                    $function($argument).await
                }
            )+
        }
    };
}

mod cell;
mod fixture;
mod kill_point;
mod proxied;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use serde_json::json;

use crate::kill::cell::{Cell, CellResult};
use crate::kill::fixture::{Failure, Fixture, check_stream};
use crate::kill::kill_point::KillPoint;

/// The kill points for every binary: one for each phase.
const EVERY_PHASE: [KillPoint; 7] = [
    KillPoint::Admitting,
    KillPoint::Fencing,
    KillPoint::Draining,
    KillPoint::WaitingForLag,
    KillPoint::Promoting,
    KillPoint::Publishing,
    KillPoint::RollingBack,
];
/// Kill points that matter to one binary only.
const SPECIFIC_KILL_POINTS: [(Component, KillPoint); 10] = [
    (Component::Admission, KillPoint::Asking),
    (Component::StatusWriter, KillPoint::Asking),
    (Component::Fencer, KillPoint::Fenced),
    (Component::Promoter, KillPoint::Opened),
    (Component::Publisher, KillPoint::Recorded),
    (Component::StatusWriter, KillPoint::Recorded),
    (Component::StatusWriter, KillPoint::Ended),
    (Component::Fencer, KillPoint::Unfenced),
    (Component::Promoter, KillPoint::Restoring),
    (Component::StatusWriter, KillPoint::Restoring),
];
/// Kill points that also run without a bus quorum, where the restarted process receives duplicates of messages that its
/// predecessor has already handled.
const WITHOUT_QUORUM: [(Component, KillPoint); 3] = [
    (Component::Fencer, KillPoint::Fenced),
    (Component::Promoter, KillPoint::Opened),
    (Component::StatusWriter, KillPoint::WaitingForLag),
];
/// Downtime of a binary that is not restarted immediately.
const DOWNTIME: Duration = Duration::from_secs(3);
/// Duration of a freeze: longer than the loss window (10 s) and the fence and rollback deadlines (30 s).
const FREEZE_DURATION: Duration = Duration::from_secs(40);
/// Selects the cells whose name contains this value.
const ONLY_VARIABLE: &str = "BLOODRAVEN_KILL_ONLY";

/// Killing any binary in any phase, and restarting it after zero or three seconds does not change the run's outcome.
///
/// Each request yields one run, one writable site and no leftovers. No acknowledged write is lost or duplicated, and no
/// two servers acknowledge at once. A restarted fencer recognizes the existing fence as the run's own, and a restarted
/// promoter finds its target already writable.
/// spec: PF-DUR-12, PF-FEN-01, PF-FEN-04, PF-PRO-06, PF-CLM-06, PF-RBK-01. report: B53
async fn a_killed_binary_changes_no_outcome(point: KillPoint) -> Result<(), Failure> {
    // The downtime alternates between the binaries, and for each binary between the phases.
    let phase = EVERY_PHASE.iter().take_while(|earlier| **earlier != point).count();
    let downtimes = [Duration::ZERO, DOWNTIME].into_iter().cycle().skip(phase);
    let cells = Component::ALL.into_iter().zip(downtimes);
    run_cells(
        stack_options(),
        cells.map(|(component, downtime)| Cell::new(Some(component), point, downtime)),
    )
    .await
}
tests_for!(a_killed_binary_changes_no_outcome: every phase);

/// A kill between a statement and the fact that reports it leads to the outcome of an undisturbed run.
/// spec: PF-DUR-12, PF-FEN-04, PF-PRO-06
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_binary_repeats_an_unreported_step() -> Result<(), Failure> {
    let undisturbed =
        [KillPoint::Publishing, KillPoint::RollingBack].map(|point| Cell::new(None, point, Duration::ZERO));
    run_cells(
        stack_options(),
        undisturbed.into_iter().chain(kills(SPECIFIC_KILL_POINTS)),
    )
    .await
}

/// A kill changes no outcome while the bus has no quorum.
/// spec: PF-DUR-12
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_binary_needs_no_bus_quorum() -> Result<(), Failure> {
    let cells =
        WITHOUT_QUORUM.map(|(component, point)| Cell::new(Some(component), point, Duration::ZERO).without_quorum());
    run_cells(stack_options().with_nats_cluster(), cells).await
}

/// Freezing a binary for 40 s while the run depends on it leads to an outcome that the run's deadlines allow.
///
/// The simulator's `freezes` has every binary in every phase.
/// The run releases its claim, and the resumed binary ends its term and does nothing for a finished run. No acknowledged write is lost or
/// duplicated, and no two servers acknowledge at once.
/// spec: PF-DUR-12, PF-FEN-03, PF-RBK-01. report: B30
async fn a_frozen_binary_leads_to_an_allowed_outcome(cells: [(Component, KillPoint); 2]) -> Result<(), Failure> {
    let cells = cells.map(|(component, point)| Cell::new(Some(component), point, FREEZE_DURATION).frozen());
    run_cells(stack_options(), cells).await
}
tests_for!(a_frozen_binary_leads_to_an_allowed_outcome:
    admitting = [(Component::Admission, KillPoint::Admitting), (Component::TopologyManager, KillPoint::Admitting)],
    fencing = [(Component::Fencer, KillPoint::Fencing), (Component::Fencer, KillPoint::RollingBack)],
    waiting = [(Component::LagWatcher, KillPoint::WaitingForLag), (Component::StatusWriter, KillPoint::Draining)],
    promoting = [(Component::Promoter, KillPoint::Promoting), (Component::Publisher, KillPoint::Promoting)]
);

/// Deleting the stream in any phase, or between a statement and its fact, still yields one run with the expected
/// outcome, one writable site and no leftovers.
/// spec: X-BUS-01, PF-DUR-12
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_stream_loses_no_run() -> Result<(), Failure> {
    let points = EVERY_PHASE.into_iter().chain([
        KillPoint::Fenced,
        KillPoint::Opened,
        KillPoint::Restoring,
        KillPoint::Recorded,
    ]);
    run_cells(stack_options().with_nats_cluster(), points.map(Cell::deleted_stream)).await
}

fn stack_options() -> StackOptions {
    StackOptions::for_test("kill")
        .with_gates()
        .with_spec("pollInterval", json!("500ms"))
        // No server fails here. With only three short polls, a stall of the test machine would
        // mark the target unreachable.
        .with_spec("failureThreshold", json!(12))
        .with_spec("plannedFailover", json!({ "drainTimeout": "20s" }))
}

async fn run_cells(mut options: StackOptions, cells: impl IntoIterator<Item = Cell>) -> Result<(), Failure> {
    let Some(cells) = selected_cells(cells) else {
        return Ok(());
    };
    options.api_faults = cells.iter().any(|cell| cell.holds_last_write());
    let stack = Stack::up(options).await?;
    stack.wait_until_settled().await?;
    let mut ledger_options = stack.ledger_options();
    (ledger_options.writers, ledger_options.tick) = (2, Duration::from_millis(20));
    // A frozen binary can keep the primary fenced for 40 s, and 100 rejected writes a second use a quarter of a CPU.
    if cells.iter().any(|cell| cell.is_frozen()) {
        ledger_options.slot = Duration::from_millis(40);
    }
    let ledger = stack.start_ledger_with(&ledger_options).await?;
    let mut results: Vec<CellResult> = Vec::new();
    for cell in cells {
        let fixture = Fixture::prepare(&stack).await?;
        let done = cell.run(&fixture, &ledger.running).await;
        let done = done.map_err(|error| {
            cell::print_logs(&stack);
            format!("{cell}: {error}")
        })?;
        println!("{:>3} {done}", results.len() + 1);
        results.push(done);
    }
    let runs: BTreeSet<_> = results.iter().map(|cell| cell.run_id).collect();
    let loose: Vec<_> = results
        .iter()
        .filter(|cell| cell.is_without_quorum())
        .map(|cell| cell.run_id)
        .collect();
    // A deleted stream has no history to check. Each run's record was already checked when it ended.
    if !results.iter().any(CellResult::has_lost_stream) {
        check_stream(&stack, &runs, &loose).await?;
    }
    let report = stack.verify_ledger(ledger).await?;
    cell::print_table(&results, &report);
    assert!(report.is_clean(), "{:?}", report.reasons);
    stack.down_ignoring(crate::support::is_interrupted_handshake).await?;
    Ok(())
}

/// Each kill with an immediate restart, and with a later one.
fn kills(points: impl IntoIterator<Item = (Component, KillPoint)>) -> impl Iterator<Item = Cell> {
    points
        .into_iter()
        .flat_map(|(component, point)| [Duration::ZERO, DOWNTIME].map(|away| Cell::new(Some(component), point, away)))
}

/// `None` if [`ONLY_VARIABLE`] excludes every cell.
fn selected_cells<C: ToString>(cells: impl IntoIterator<Item = C>) -> Option<Vec<C>> {
    let only = std::env::var(ONLY_VARIABLE).unwrap_or_default();
    let cells: Vec<C> = cells
        .into_iter()
        .filter(|cell| cell.to_string().contains(&only))
        .collect();
    if cells.is_empty() {
        println!("skipped: no cell matches {ONLY_VARIABLE}");
        return None;
    }
    Some(cells)
}
