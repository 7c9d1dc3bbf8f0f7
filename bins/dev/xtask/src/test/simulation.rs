//! The simulation test level. Its long tests need an optimised simulator.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::thread::JoinHandle;

use anyhow::{Context, ensure};
use bloodraven_tasks::heartbeat::{Heartbeat, run_with_heartbeat};
use bloodraven_tasks::{LongTests, Workspace};
use serde::Deserialize;

use crate::helper::build_binary;
use crate::prepare::Build;
use crate::test::{Count, Selection};

/// The seeds of one scenario kind, and the limits that every part of them must exceed.
struct Campaign {
    kind: &'static str,
    /// The number of seeds across all parts.
    seeds: u64,
    /// Substrings of outcomes, each with a percentage of the seeds.
    outcome_shares: &'static [(&'static str, u64)],
    distinct_outcomes: usize,
}

const CAMPAIGNS: [Campaign; 8] = [
    Campaign {
        kind: "planned",
        seeds: 20_000,
        outcome_shares: &[("Succeeded", 32)],
        distinct_outcomes: 15,
    },
    Campaign {
        kind: "lease",
        // One seed in a hundred has the third outcome, and every part needs it.
        seeds: 6_000,
        outcome_shares: &[("1 writer: Promoted", 8), ("1 writer: no emergency", 16)],
        distinct_outcomes: 2,
    },
    Campaign {
        kind: "semi-sync",
        seeds: 3_000,
        outcome_shares: &[],
        distinct_outcomes: 0,
    },
    Campaign {
        kind: "cache",
        seeds: 3_000,
        outcome_shares: &[("Succeeded", 32)],
        distinct_outcomes: 8,
    },
    Campaign {
        kind: "service",
        seeds: 3_000,
        outcome_shares: &[],
        distinct_outcomes: 0,
    },
    Campaign {
        kind: "restore",
        seeds: 3_000,
        outcome_shares: &[("restored, 1 writer", 50), ("given back, 1 writer", 2)],
        distinct_outcomes: 3,
    },
    Campaign {
        kind: "standby",
        seeds: 2_000,
        outcome_shares: &[("proven, 1 writer", 35), ("forced, 1 writer", 25)],
        distinct_outcomes: 2,
    },
    Campaign {
        kind: "in-sync",
        seeds: 3_000,
        outcome_shares: &[("3 failovers", 8), ("whole", 70)],
        distinct_outcomes: 4,
    },
];

/// The seeds of each kind in a run without long tests.
const QUICK_SEEDS: &str = "0..20";

/// Mutants that allow two writers, each with the invariant that must detect it. They run in every part.
const TWO_WRITER_MUTANTS: [(&str, &str); 7] = [
    ("SourceTakenForReadOnly", "OneWriter"),
    ("FormerPrimaryTakenForFenced", "OneWriter"),
    ("LeaseWaitSkipped", "ValidProof"),
    ("GuardMissing", "Permitted"),
    ("GrantNotSent", "LeaseExpiry"),
    ("SidecarUnfences", "OnlyFences"),
    ("HungTakenForGone", "StoppedFirst"),
];

/// The simulator's report on a campaign.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
struct Report {
    seeds: u64,
    violations: u64,
    runs: u64,
    distinct_end_states: u64,
    outcomes: BTreeMap<String, u64>,
    /// The invariant that detected each mutant.
    detected_by: BTreeMap<String, String>,
    mutants: Mutants,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
struct Mutants {
    total: u64,
    caught: u64,
}

/// Runs the level. Each mutant counts as one test, as do all seeds of one scenario kind.
pub(crate) fn run(workspace: &Workspace, selection: Selection<'_>) -> anyhow::Result<Count> {
    let Selection { filter, long, .. } = selection;
    if filter.is_some() {
        Ok(Count::default())
    } else if long == LongTests::None {
        run_quick(workspace)
    } else {
        run_long(&Simulator::build(workspace)?, long)
    }
}

/// Starts the long runs in the CPU time that the tests on real servers leave idle, which mostly wait. The build comes first, because
/// those tests would wait for Cargo's locks.
pub(crate) fn start_in_background(
    workspace: &Workspace,
    long: LongTests,
) -> anyhow::Result<JoinHandle<anyhow::Result<Count>>> {
    let simulator = Simulator {
        is_in_background: true,
        ..Simulator::build(workspace)?
    };
    Ok(std::thread::spawn(move || run_long(&simulator, long)))
}

fn run_long(simulator: &Simulator, long: LongTests) -> anyhow::Result<Count> {
    let mut count = Count::default();
    let mutants = simulator
        .report(&["--mutants", "--mutant-shard", &long.to_string(), "--seeds", "1"])?
        .mutants;
    ensure!(mutants.total > 0, "the simulator ran no mutants");
    count.passed = mutants.caught;
    count.failed = mutants.total - mutants.caught;

    for (mutant, invariant) in TWO_WRITER_MUTANTS {
        record(&mut count, mutant, simulator.check_detection(mutant, invariant));
    }
    record(&mut count, "identical traces", simulator.check_traces());
    record(&mut count, "thread count", simulator.check_thread_independence());
    for campaign in &CAMPAIGNS {
        let Range { start, end } = long.of(campaign.seeds);
        let seeds = format!("{start}..{end}");
        let report = simulator.report(&["--kind", campaign.kind, "--seeds", &seeds, "--mutant-seeds", "0"])?;
        record(&mut count, campaign.kind, campaign.check(&report));
    }
    Ok(count)
}

/// Uses the unoptimised simulator, which is built with the tests. Optimising it would take longer than these runs.
fn run_quick(workspace: &Workspace) -> anyhow::Result<Count> {
    let build = workspace.cargo(["test", "--workspace", "--tests", "--no-run", "--quiet"]);
    let status = run_with_heartbeat(build, "building tests").context("running cargo")?;
    ensure!(status.success(), "building the simulator failed with {status}");
    let simulator = Simulator {
        program: workspace.programs().join(Build::Simulator.program()),
        is_in_background: false,
        report_path: workspace.programs().join("simulation.json"),
    };
    let mut count = Count::default();
    for Campaign { kind, .. } in CAMPAIGNS {
        let report = simulator.report(&["--kind", kind, "--seeds", QUICK_SEEDS, "--mutant-seeds", "0"])?;
        record(&mut count, kind, report.check_invariants());
    }
    Ok(count)
}

/// The seeds of all kinds and parts.
pub(crate) fn total_seeds() -> u64 {
    CAMPAIGNS.iter().map(|campaign| campaign.seeds).sum()
}

fn record(count: &mut Count, name: &str, result: anyhow::Result<()>) {
    match result {
        Ok(()) => count.passed += 1,
        Err(error) => {
            count.failed += 1;
            count
                .reasons
                .push((format!("simulation: {name}"), format!("{error:#}")));
        }
    }
}

impl Report {
    fn check_invariants(&self) -> anyhow::Result<()> {
        let Self { seeds, violations, .. } = *self;
        ensure!(seeds > 0, "the simulator ran no scenarios");
        ensure!(violations == 0, "{violations} of {seeds} seeds violate an invariant");
        Ok(())
    }
}

impl Campaign {
    /// Under injected faults, planned failovers, caches and write leases keep every invariant: one writer at a time,
    /// every role change announced by a committed record, no acknowledged write lost, no repeated cache takeover, and
    /// accurate outcomes. Enough runs succeed, and the rest vary enough, for the result to be meaningful.
    /// spec: PF-DUR-01, PF-CLM-04, PF-DFY-03, PF-DFY-04, PF-DFY-06, PF-DFY-08, X-LEASE-01, X-LEASE-02, X-LEASE-03;
    /// report: B22, B42, B43, B46, B64, B65, B66
    fn check(&self, report: &Report) -> anyhow::Result<()> {
        report.check_invariants()?;
        let seeds = report.seeds;
        for &(pattern, percent) in self.outcome_shares {
            let matching = report.outcomes.iter().filter(|(outcome, _)| outcome.contains(pattern));
            let times: u64 = matching.map(|(_, times)| times).sum();
            ensure!(
                times * 100 > seeds * percent,
                "{times} of {seeds} seeds end in {pattern:?}; expected more than {percent}%"
            );
        }
        let (found, limit) = (report.outcomes.len(), self.distinct_outcomes);
        ensure!(found > limit, "{found} distinct outcomes; expected more than {limit}");
        Ok(())
    }
}

struct Simulator {
    program: PathBuf,
    report_path: PathBuf,
    is_in_background: bool,
}

impl Simulator {
    fn build(workspace: &Workspace) -> anyhow::Result<Self> {
        Ok(Self {
            program: build_binary(workspace, Build::Simulator)?,
            report_path: workspace.programs().join("simulation.json"),
            is_in_background: false,
        })
    }

    fn command(&self) -> Command {
        if !self.is_in_background {
            return Command::new(&self.program);
        }
        // Linux divides CPU time between sessions first (autogroup in sched(7)), so `nice` alone would not yield to the servers.
        // Ctrl-C does not reach another session.
        let lower_priority = r#"{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@""#;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "setsid", "sh", "-c", lower_priority, "sh"]);
        command.arg(&self.program);
        command
    }

    /// The mutant is detected within 200 seeds, and by this invariant first.
    /// spec: X-LEASE-01, X-LEASE-03
    fn check_detection(&self, mutant: &str, invariant: &str) -> anyhow::Result<()> {
        let no_campaign = ["--kind", "lease", "--seeds", "0"];
        let report = self.report(&[no_campaign, ["--mutant", mutant, "--mutant-seeds", "200"]].concat())?;
        let found = report.detected_by.get(mutant).context("not detected")?.as_str();
        ensure!(found == invariant, "detected by {found} instead of {invariant}");
        Ok(())
    }

    /// Two processes print identical traces for a seed, so no address, hash seed or real clock affects the simulation.
    fn check_traces(&self) -> anyhow::Result<()> {
        for seed in ["3", "77", "215", "254"] {
            for kind in ["planned", "lease"] {
                let mut command = self.command();
                command.args(["--seed", seed, "--trace", "--verbose", "--kind", kind]);
                let mut trace = || command.output().context("running the simulator");
                let (first, second) = (trace()?, trace()?);
                ensure!(first.status.success(), "{kind} seed {seed}: {}", first.status);
                ensure!(first.stdout.len() > 5_000, "{kind} seed {seed}: the trace is too short");
                ensure!(first.stdout == second.stdout, "{kind} seed {seed}: the traces differ");
            }
        }
        Ok(())
    }

    /// A campaign's report does not depend on the number of threads.
    fn check_thread_independence(&self) -> anyhow::Result<()> {
        let seeds = ["--seeds", "100..200", "--kind", "planned", "--mutant-seeds", "0"];
        let one = self.report(&[&seeds[..], &["--jobs", "1"]].concat())?;
        let three = self.report(&[&seeds[..], &["--jobs", "3"]].concat())?;
        ensure!(one == three, "the reports differ: {one:?} and {three:?}");
        ensure!(
            one.seeds == 100 && one.violations == 0 && one.runs > 80 && one.distinct_end_states > 10,
            "unexpected report: {one:?}"
        );
        Ok(())
    }

    /// Runs the simulator and parses its report, which it also writes after a violation.
    fn report(&self, arguments: &[&str]) -> anyhow::Result<Report> {
        let path = &self.report_path;
        // Remove any stale report from an earlier run.
        let _ = std::fs::remove_file(path);
        let mut command = self.command();
        command.args(arguments).arg("--json").arg(path);
        if self.is_in_background {
            let output = command.output().context("running the simulator")?;
            if !output.status.success() {
                print!("{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
            }
        } else {
            let _heartbeat = Heartbeat::begin("running simulations");
            command.status().context("running the simulator")?;
        }
        let reading = || format!("reading {}", path.display());
        let text = std::fs::read(path).with_context(reading)?;
        serde_json::from_slice(&text).with_context(reading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A campaign fails on a violation, on too small a share of an outcome, and on too few distinct outcomes.
    #[test]
    fn a_campaign_must_exceed_its_limits() {
        let campaign = Campaign {
            kind: "planned",
            seeds: 2_000,
            outcome_shares: &[("Succeeded", 32)],
            distinct_outcomes: 1,
        };
        let passes = |violations: u64, outcomes: &[(&str, u64)]| {
            let report = Report {
                seeds: 200,
                violations,
                outcomes: outcomes.iter().map(|&(name, times)| (name.to_owned(), times)).collect(),
                ..Report::default()
            };
            campaign.check(&report).is_ok()
        };
        assert!(passes(0, &[("Succeeded", 60), ("Succeeded late", 5), ("Failed", 135)]));
        assert!(!passes(1, &[("Succeeded", 65), ("Failed", 135)]));
        assert!(!passes(0, &[("Succeeded", 64), ("Failed", 136)]));
        assert!(!passes(0, &[("Succeeded", 200)]));
    }
}
