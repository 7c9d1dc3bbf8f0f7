//! Killing any one binary at any phase, and starting it again, ends the run as if it had not been killed.
//!
//! ```text
//! for each binary and moment: settled ─► kubectl annotate ─► held at the moment ─► SIGKILL ─► let go ─► started again
//!   ─► ended as asked, one run, one writable site, claim free ─► … ─► the ledger's verdict on all of it
//! ```
//!
//! All cells together take an hour. `cargo xtask test` plays a tenth of them, another one after each commit; `--all` plays them all.

mod cell;
mod moment;
mod scene;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_stack::{Program, Stack, StackOptions};
use serde_json::json;

use crate::kill::cell::{Cell, Played};
use crate::kill::moment::KillPoint;
use crate::kill::scene::{Failure, Scene, check_story};

/// The moments at which every binary is killed: one for each phase.
const EVERY_PHASE: [KillPoint; 7] = [
    KillPoint::Admitting,
    KillPoint::Fencing,
    KillPoint::Draining,
    KillPoint::WaitingForLag,
    KillPoint::Promoting,
    KillPoint::Publishing,
    KillPoint::RollingBack,
];
/// Moments that concern one binary only.
const EXACT: [(Program, KillPoint); 10] = [
    (Program::Admission, KillPoint::Asking),
    (Program::StatusWriter, KillPoint::Asking),
    (Program::Fencer, KillPoint::Fenced),
    (Program::Promoter, KillPoint::Opened),
    (Program::Publisher, KillPoint::Recorded),
    (Program::StatusWriter, KillPoint::Recorded),
    (Program::StatusWriter, KillPoint::Ended),
    (Program::Fencer, KillPoint::Unfenced),
    (Program::Promoter, KillPoint::Restoring),
    (Program::StatusWriter, KillPoint::Restoring),
];
/// Moments that are played without a quorum of the bus as well: there the restarted process hears the repetitions of
/// what its predecessor has acted on.
const WITHOUT_QUORUM: [(Program, KillPoint); 3] = [
    (Program::Fencer, KillPoint::Fenced),
    (Program::Promoter, KillPoint::Opened),
    (Program::StatusWriter, KillPoint::WaitingForLag),
];
/// How often a cell is played whose kill falls behind the moment, which nothing holds.
const TRIES: u32 = 10;
/// How long a binary is away when it does not come back at once.
const PAUSE: Duration = Duration::from_secs(3);
/// How long a frozen binary is frozen: longer than the loss window (10 s) and the fence's and the rollback's deadlines (30 s).
const FREEZE: Duration = Duration::from_secs(40);
/// Which cells are played: `3/10` is the third tenth, `all` is all of them. Without it the first tenth is.
const PART: &str = "BLOODRAVEN_PART";
/// Plays all cells whose name has this in it, after the undisturbed ones.
const ONLY: &str = "BLOODRAVEN_KILL_ONLY";

/// Every binary is killed in every phase, and at the moments that matter to it: between a statement and the fact that
/// tells of it; it starts again at once, or three seconds later. Each run ends as asked, is one run, leaves one writable site and nothing behind; over all of them no
/// acknowledged write is lost or taken twice, and no two servers acknowledge at once. A restarted fencer takes the fence
/// that it finds for the run's own, and a restarted promoter finds its target open.
/// spec: PF-DUR-12, PF-FEN-01, PF-FEN-04, PF-PRO-06, PF-CLM-06, PF-RBK-01. report: B53
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_binary_changes_no_outcome() -> Result<(), Failure> {
    play(cells()?).await
}

/// Every binary is frozen for 40 s in every phase, past the run's deadlines, and goes on with all that it knew: the run
/// ends in a way that its deadlines allow, owns nothing afterwards, and the binary does nothing for a run that is over. No
/// acknowledged write is lost or taken twice, and no two servers acknowledge at once.
/// spec: PF-DUR-12, PF-FEN-03, PF-RBK-01. report: B30
#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_binary_wakes_up_to_a_legal_end() -> Result<(), Failure> {
    let every = EVERY_PHASE
        .into_iter()
        .flat_map(|moment| Program::ALL.map(|program| (program, moment)));
    let frozen = every.map(|(program, moment)| Cell::new(Some(program), moment, FREEZE).frozen());
    play(chosen(frozen)?).await
}

/// The stream is deleted with all that is in it, in every phase and between a statement and its fact, while every binary
/// runs: each run ends as if it had not been, is one run, and leaves one writable site and nothing behind.
/// spec: X-BUS-01, PF-DUR-12
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_stream_loses_no_run() -> Result<(), Failure> {
    let moments = EVERY_PHASE.into_iter().chain([
        KillPoint::Fenced,
        KillPoint::Opened,
        KillPoint::Restoring,
        KillPoint::Recorded,
    ]);
    play(chosen(moments.map(Cell::deleted_stream))?).await
}

async fn play(cells: Vec<Cell>) -> Result<(), Failure> {
    let options = StackOptions::for_test("kill")
        .with_gates()
        .with_spec("pollInterval", json!("500ms"))
        // The six seconds of the default settings. With three short polls, a stall of this machine would make the target unreachable.
        .with_spec("failureThreshold", json!(12))
        .with_spec("plannedFailover", json!({ "drainTimeout": "20s" }));
    let stack = Stack::up(options).await?;
    let mut ledger_options = stack.ledger_options();
    (ledger_options.writers, ledger_options.tick) = (2, Duration::from_millis(20));
    // A frozen program can keep the primary fenced for 40 s, and a hundred refused attempts a second take a quarter of a processor.
    if cells.iter().any(|cell| cell.is_frozen()) {
        ledger_options.slot = Duration::from_millis(40);
    }
    let ledger = stack.start_ledger_with(&ledger_options).await?;
    let mut played: Vec<Played> = Vec::new();
    for cell in cells {
        let mut tries = 0;
        while !played.last().is_some_and(|last| tries > 0 && last.hit()) {
            tries += 1;
            if tries > TRIES {
                return Err(format!("{cell}: the record had moved on {TRIES} times").into());
            }
            let scene = Scene::set(&stack).await?;
            let done = cell.play(&scene, &ledger.running).await;
            let done = done.map_err(|error| {
                cell::print_logs(&stack);
                format!("{cell}: {error}")
            })?;
            println!("{:>3} {done}", played.len() + 1);
            played.push(done);
        }
    }
    let runs: BTreeSet<_> = played.iter().map(|cell| cell.run_id).collect();
    let loose: Vec<_> = played
        .iter()
        .filter(|cell| cell.is_without_quorum())
        .map(|cell| cell.run_id)
        .collect();
    // A deleted stream tells no story; the record of each run was looked at when it ended.
    if !played.iter().any(Played::lost_its_story) {
        check_story(&stack, &runs, &loose).await?;
    }
    let report = stack.judge(ledger).await?;
    cell::print_table(&played, &report);
    assert!(report.is_clean(), "{:?}", report.reasons);
    stack.down_where(crate::support::is_a_cut_login).await?;
    Ok(())
}

/// What is played, in order: undisturbed runs to compare with, the matrix, the moments of single binaries.
fn cells() -> Result<Vec<Cell>, Failure> {
    let at_once = Duration::ZERO;
    let undisturbed = [KillPoint::Publishing, KillPoint::RollingBack].map(|moment| Cell::new(None, moment, at_once));
    let matrix = EVERY_PHASE
        .into_iter()
        .flat_map(|moment| Program::ALL.map(|program| (program, moment)));
    let disturbed = matrix
        .chain(EXACT)
        .flat_map(|(program, moment)| [at_once, PAUSE].map(|away| Cell::new(Some(program), moment, away)));
    let without_quorum =
        WITHOUT_QUORUM.map(|(program, moment)| Cell::new(Some(program), moment, at_once).without_quorum());
    let chosen = chosen(disturbed.chain(without_quorum))?;
    Ok(undisturbed.into_iter().chain(chosen).collect())
}

/// The cells that are asked for: by name, or the part that is played this time.
fn chosen(cells: impl Iterator<Item = Cell>) -> Result<Vec<Cell>, Failure> {
    if let Ok(only) = std::env::var(ONLY) {
        return Ok(cells.filter(|cell| cell.to_string().contains(&only)).collect());
    }
    let part = std::env::var(PART).unwrap_or_else(|_| "1/10".to_owned());
    if part == "all" {
        return Ok(cells.collect());
    }
    let (number, of) = part.split_once('/').unwrap_or_default();
    match (number.parse::<usize>(), of.parse::<usize>()) {
        (Ok(number), Ok(of)) if (1..=of).contains(&number) => Ok(cells.skip(number - 1).step_by(of).collect()),
        _ => Err(format!("{PART} is {part:?}, which is no part like 3/10, and not all").into()),
    }
}
