//! `cargo xtask sim`: builds an optimised simulator and runs it.

use std::ffi::OsStr;
use std::ops::Range;
use std::process::{Command, ExitStatus};

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use serde::Deserialize;

use crate::helper::build_binary;
use crate::prepare::Build;
use crate::test::{Count, Selection};

/// The number of seeds per scenario kind in the simulation test level, across all parts. `cargo xtask sim --seeds` runs
/// any number.
const SEEDS: [(&str, u64); 5] = [
    ("planned", 20_000),
    ("lease", 3_000),
    ("semi-sync", 3_000),
    ("cache", 3_000),
    ("service", 3_000),
];

/// The simulator's report on a campaign.
#[derive(Debug, Deserialize)]
struct Report {
    seeds: u64,
    violations: u64,
    mutants: Mutants,
}

#[derive(Debug, Deserialize)]
struct Mutants {
    total: u64,
    caught: u64,
}

/// Runs the simulator. Fails if an invariant is violated or a mutant is not caught.
pub(crate) fn run<S: AsRef<OsStr>>(workspace: &Workspace, arguments: &[S]) -> anyhow::Result<()> {
    let status = simulate(workspace, arguments)?;
    if !status.success() {
        bail!("the simulator failed with {status}");
    }
    Ok(())
}

/// Runs the simulation test level: every selected mutant must be caught, and no seed may violate an invariant. Each
/// mutant counts as one test, as do all seeds of one scenario kind.
pub(crate) fn level(workspace: &Workspace, selection: Selection<'_>) -> anyhow::Result<Count> {
    let Selection { filter, long } = selection;
    let mut count = Count::default();
    if filter.is_some() {
        return Ok(count);
    }
    let part = long.to_string();
    let mutants = run_campaign(workspace, &["--mutants", "--mutant-shard", &part, "--seeds", "1"])?.mutants;
    if mutants.total == 0 {
        bail!("the simulator ran no mutants");
    }
    count.passed = mutants.caught;
    count.failed = mutants.total - mutants.caught;
    for (kind, seeds) in SEEDS {
        let Range { start, end } = long.of(seeds);
        let seeds = format!("{start}..{end}");
        let report = run_campaign(workspace, &["--kind", kind, "--seeds", &seeds, "--mutant-seeds", "0"])?;
        if report.seeds == 0 {
            bail!("the simulator ran no scenarios of kind {kind}");
        }
        let failed = u64::from(report.violations > 0);
        count.failed += failed;
        count.passed += 1 - failed;
    }
    Ok(count)
}

/// Runs the simulator and parses its report.
fn run_campaign(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<Report> {
    let path = workspace.programs().join("simulation.json");
    // Remove any stale report from an earlier run.
    let _ = std::fs::remove_file(&path);
    let json = path.display().to_string();
    simulate(workspace, &[arguments, &["--json", &json]].concat())?;
    let text = std::fs::read(&path).with_context(|| format!("reading {json}"))?;
    serde_json::from_slice(&text).with_context(|| format!("reading {json}"))
}

fn simulate<S: AsRef<OsStr>>(workspace: &Workspace, arguments: &[S]) -> anyhow::Result<ExitStatus> {
    let program = build_binary(workspace, Build::Simulator)?;
    // A single run prints as it goes and may wait for keyboard input; a campaign prints only at the end.
    let is_one = arguments.iter().any(|argument| argument.as_ref() == "--seed");
    let _heartbeat = (!is_one).then(|| Heartbeat::begin("running simulations"));
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace.root());
    command.status().context("running the simulator")
}
