//! `cargo xtask test`: runs the workspace's tests, fastest level first, and prints a count for each level.
//!
//! ```text
//! build binaries ─► install the lab ─► unit and property tests ─► documentation examples ─► simulation ─► real servers
//! ```
//!
//! Tests on real servers are identified by their target's name ([`level::needs_servers`]); all others are unit or
//! property tests. The long tests run only on request. A failing level does not stop the next one. The results
//! of tests that use a ledger (`one_writer`) are printed as a table.

mod cargo_test;
mod changed;
mod junit;
mod level;
mod nextest;
mod simulation;
mod stacks;

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, bail};
use bloodraven_server_binaries::Part;
use bloodraven_tasks::cli::{Level, Test};
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::{LongTests, SITUATIONS_VARIABLE, Workspace};
pub(crate) use level::{Count, Selection};
use level::{LEVELS, title};

use crate::helper;
use crate::prepare::{Build, Prerequisites, prepare};

/// Runs the levels and prints a summary. Fails if a test failed or a level could not run.
pub(crate) fn run(workspace: &Workspace, options: &Test) -> anyhow::Result<()> {
    let begin = Instant::now();
    let (counts, long) = run_levels(workspace, options)?;
    report(&counts);
    let total = counts.iter().fold(Count::default(), |sum, (_, count)| sum.plus(count));
    println!("wall time {:.0?}", begin.elapsed());
    println!(
        "{} passed, {} failed, {} skipped",
        total.passed,
        total.failed,
        total.skipped.len()
    );
    for (name, reason) in &total.reasons {
        println!("    failed {name}: {reason}");
    }
    if long != LongTests::All && options.filter.is_none() {
        println!(
            "`cargo xtask test --all` adds the other tests on real servers, with the kill and freeze matrices, and runs \
             {} simulation seeds and every mutant",
            simulation::total_seeds()
        );
    }
    if total.failed > 0 {
        bail!("{} tests failed", total.failed);
    }
    Ok(())
}

/// Runs the selected levels in order.
fn run_levels(workspace: &Workspace, options: &Test) -> anyhow::Result<(Vec<(Level, Count)>, LongTests)> {
    let mut levels: Vec<Level> = LEVELS
        .into_iter()
        .filter(|level| options.level.is_empty() || options.level.contains(level))
        .collect();
    let on_servers = levels.contains(&Level::Lab);
    let long = if options.all {
        LongTests::All
    } else {
        options.part.map_or(LongTests::None, LongTests::Part)
    };
    let changed = options
        .changed
        .then(|| changed::files(workspace, options.since.as_deref()));
    let changed = changed.transpose()?;
    let programs = if on_servers {
        clear_situations(workspace)?;
        prepare_programs(workspace, options.release)?
    } else {
        workspace.programs()
    };
    let nextest = !options.no_nextest && nextest::is_installed(workspace);
    if !nextest {
        println!("running the tests with cargo test, which is slower than cargo-nextest");
    }
    let selection = Selection {
        filter: options.filter.as_deref(),
        long,
        changed: changed.as_deref(),
        programs: &programs,
        stacks: options.stacks.into(),
    };
    let is_simulation_beside =
        long != LongTests::None && options.filter.is_none() && on_servers && levels.contains(&Level::Simulation);
    if is_simulation_beside {
        // That level then only waits for the runs that are left.
        levels.sort_by_key(|level| *level == Level::Simulation);
    }
    let (mut counts, mut background) = (Vec::new(), None);
    for level in levels {
        println!("\n== {} ==", title(level));
        if is_simulation_beside && level == Level::Lab {
            background = Some(simulation::start_in_background(workspace, long)?);
        }
        let started = Instant::now();
        let count = match level {
            Level::Unit | Level::Lab if nextest => nextest::run(workspace, level, selection),
            Level::Unit | Level::Lab | Level::Doc => cargo_test::run(workspace, level, selection),
            Level::Simulation => match background.take() {
                Some(runs) => {
                    let _heartbeat = Heartbeat::begin("running simulations");
                    runs.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                }
                None => simulation::run(workspace, selection),
            },
        };
        if level == Level::Lab {
            helper::prune_labs(workspace)?;
        }
        let mut count = count.with_context(|| format!("running the {}", title(level)))?;
        count.elapsed = started.elapsed();
        counts.push((level, count));
    }
    if on_servers && results_dir(workspace).is_dir() {
        helper::situations(workspace, &results_dir(workspace))?;
    }
    Ok((counts, long))
}

/// Installs the servers and builds the binaries. Returns the directory of the components to test.
fn prepare_programs(workspace: &Workspace, release: bool) -> anyhow::Result<PathBuf> {
    let mut needed = Prerequisites {
        what: "tests on real servers",
        parts: &Part::TESTED,
        build: Build::Everything,
        release: false,
    };
    let unoptimised = prepare(workspace, &needed)?;
    if !release {
        return Ok(unoptimised);
    }
    // The tools and stand-ins stay unoptimised.
    (needed.build, needed.release) = (Build::DevRelease, true);
    prepare(workspace, &needed)
}

/// Tells the tests where the binaries are, where their results go, and that they may share servers.
fn set_environment(workspace: &Workspace, selection: Selection<'_>, command: &mut Command) {
    command.env("BLOODRAVEN_PROGRAMS", selection.programs);
    command.env(SITUATIONS_VARIABLE, results_dir(workspace));
    command.env("BLOODRAVEN_SHARE_SERVERS", "1");
}

/// The directory where tests write their rows of the results table.
fn results_dir(workspace: &Workspace) -> PathBuf {
    workspace.programs().with_file_name("situations")
}

/// Removes the previous run's rows.
fn clear_situations(workspace: &Workspace) -> anyhow::Result<()> {
    bloodraven_server_binaries::files::remove_all(&results_dir(workspace)).context("removing the previous test results")
}

fn report(counts: &[(Level, Count)]) {
    println!();
    for (level, count) in counts {
        let Count {
            passed,
            failed,
            reasons: _,
            skipped,
            elapsed,
        } = count;
        let ran = passed + failed;
        println!(
            "{:<26} {ran:>5} ran, {passed} passed, {failed} failed, {} skipped in {elapsed:.1?}",
            title(*level),
            skipped.len()
        );
        for (name, reason) in skipped {
            println!("    skipped {name}: {reason}");
        }
    }
}
