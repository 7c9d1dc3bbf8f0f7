//! bloodraven-simulate: runs seeded simulations and reports invariant violations.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use bloodraven_sim::campaign::{Campaign, MutantResult, Report, test_mutants};
use bloodraven_sim::mutant::Mutant;
use bloodraven_sim::scenario::{RunOptions, ScenarioKind, Script, Trace, run_script, shrink};
use clap::Parser;

/// A simulation makes many small allocations. The default allocator would take a quarter of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulate failovers under thousands of seeds, with process crashes, lost and duplicated messages, ambiguous writes
/// and hung servers. `cargo xtask sim` builds and runs this binary.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask sim", version)]
struct Options {
    /// Number of seeds to run, starting at 0, or a range such as 500..1000.
    #[arg(long, default_value = "2000", value_parser = parse_seeds)]
    seeds: Seeds,
    /// Kind of scenario: planned, lease, semi-sync, cache, service, restore, standby or in-sync. Default: every kind, or planned with --seed.
    #[arg(long, value_parser = parse_scenario_kind)]
    kind: Option<ScenarioKind>,
    /// Run only this seed and print its script and result.
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: print the event trace.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// With --trace: also print every server probe and client transaction.
    #[arg(long, requires = "trace")]
    verbose: bool,
    /// With --trace: wait for Enter after each event.
    #[arg(long, requires = "trace")]
    step: bool,
    /// With --seed: inject only the disturbances with these comma-separated numbers. An empty list injects none.
    #[arg(long, requires = "seed", value_parser = parse_numbers)]
    only: Option<Numbers>,
    /// With --seed: disable random bus and API faults, so that only the scripted disturbances occur.
    #[arg(long, requires = "seed")]
    no_random_faults: bool,
    /// Before the seeds, run each mutant (a deliberate bug) until it is detected. Implied by --json.
    #[arg(long)]
    mutants: bool,
    /// Maximum number of seeds to try per mutant. 0 skips the mutants.
    #[arg(long, default_value_t = 20_000)]
    mutant_seeds: u64,
    /// Shard of the mutants to run. For example, 3/10 is the third of ten shards.
    #[arg(long, default_value = "all", value_parser = parse_shard)]
    mutant_shard: Shard,
    /// With --seed: enable this mutant. Otherwise like --mutants, for this mutant only.
    #[arg(long, conflicts_with = "mutant_shard", value_parser = parse_mutant)]
    mutant: Option<Mutant>,
    /// Write a JSON summary to this file: seeds, violations, runs, distinct end states, outcomes and mutants.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Stop starting new seeds after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
}

#[derive(Clone, Debug)]
struct Seeds(std::ops::Range<u64>);

fn parse_seeds(text: &str) -> Result<Seeds, std::num::ParseIntError> {
    Ok(Seeds(match text.split_once("..") {
        Some((from, to)) => from.parse()?..to.parse()?,
        None => 0..text.parse()?,
    }))
}

#[derive(Clone, Debug)]
struct Numbers(Vec<usize>);

fn parse_numbers(text: &str) -> Result<Numbers, std::num::ParseIntError> {
    let numbers = text.split(',').filter(|number| !number.is_empty());
    Ok(Numbers(numbers.map(str::parse).collect::<Result<_, _>>()?))
}

/// Shard `number` of `of`, counted from 1. Shard 1/1 is the whole list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shard {
    number: usize,
    of: usize,
}

fn parse_shard(text: &str) -> Result<Shard, String> {
    let (number, of) = if text == "all" {
        ("1", "1")
    } else {
        text.split_once('/').unwrap_or_default()
    };
    match (number.parse(), of.parse()) {
        (Ok(number), Ok(of)) if (1..=of).contains(&number) => Ok(Shard { number, of }),
        _ => Err(format!(
            "invalid shard {text:?}; expected \"all\" or a value such as 3/10"
        )),
    }
}

fn parse_scenario_kind(text: &str) -> Result<ScenarioKind, String> {
    let found = ScenarioKind::ALL.into_iter().find(|kind| kind.name() == text);
    found.ok_or_else(|| format!("unknown kind {text:?}; --help lists the kinds"))
}

fn parse_mutant(text: &str) -> Result<Mutant, String> {
    let found = Mutant::ALL.iter().copied().find(|mutant| mutant.to_string() == text);
    found.ok_or_else(|| format!("unknown mutant {text:?}; --mutants lists them"))
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the requested simulations. Returns `true` if no invariant was violated and every mutant was detected.
fn run(options: &Options) -> anyhow::Result<bool> {
    if let Some(seed) = options.seed {
        return run_seed(options, seed);
    }
    let with_mutants =
        (options.mutants || options.mutant.is_some() || options.json.is_some()) && options.mutant_seeds > 0;
    let mutants = if with_mutants { run_mutants(options) } else { Vec::new() };
    let kinds = options
        .kind
        .map_or_else(|| ScenarioKind::ALL.to_vec(), |kind| vec![kind]);
    let reports: Vec<(ScenarioKind, Report)> = kinds
        .into_iter()
        .map(|kind| (kind, run_campaign(options, kind)))
        .collect();
    if let Some(path) = &options.json {
        let summary = format!("{:#}\n", build_summary(&reports, &mutants));
        std::fs::write(path, summary).with_context(|| format!("writing {}", path.display()))?;
    }
    let violated = reports.iter().any(|(_, report)| report.violations > 0);
    Ok(!violated && mutants.iter().all(|caught| caught.by.is_some()))
}

fn run_campaign(options: &Options, kind: ScenarioKind) -> Report {
    let began = std::time::Instant::now();
    let campaign = Campaign {
        kind,
        seeds: options.seeds.0.clone(),
        jobs: options.jobs,
        at_most: options.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
    };
    let report = campaign.run(|_, _| {});
    let elapsed = began.elapsed();
    println!(
        "{}: {} seeds, {} with violations, {} runs, {} distinct end states, {:.0?} virtual in {elapsed:.1?}",
        kind.name(),
        report.seeds,
        report.violations,
        report.runs,
        report.ends.len(),
        report.virtual_time
    );
    for (outcome, times) in &report.outcomes {
        println!("  {times:>8} {outcome}");
    }
    for (seed, violation) in &report.failed {
        println!("seed {seed}: {violation}");
    }
    report
}

fn run_mutants(options: &Options) -> Vec<MutantResult> {
    let Shard { number, of } = options.mutant_shard;
    let selected: Vec<Mutant> = match options.mutant {
        Some(mutant) => vec![mutant],
        None => Mutant::ALL.iter().copied().skip(number - 1).step_by(of).collect(),
    };
    let caught = test_mutants(&selected, options.mutant_seeds, options.jobs, |caught| {
        match &caught.by {
            Some((seed, violation)) => println!(
                "{:<32} seed {seed:<5} {:<18} {}",
                caught.mutant.to_string(),
                violation.invariant.to_string(),
                caught.mutant.description()
            ),
            None => println!(
                "{:<32} NOT DETECTED in {} seeds: {}",
                caught.mutant.to_string(),
                options.mutant_seeds,
                caught.mutant.description()
            ),
        }
    });
    let found = caught.iter().filter(|one| one.by.is_some()).count();
    println!("{found} of {} mutants detected", caught.len());
    caught
}

/// Builds the JSON summary. A seed counts once, even though it runs once per kind.
fn build_summary(reports: &[(ScenarioKind, Report)], mutants: &[MutantResult]) -> serde_json::Value {
    let sum = |number: fn(&Report) -> u64| reports.iter().map(|(_, report)| number(report)).sum::<u64>();
    let mut outcomes = BTreeMap::<&str, u64>::new();
    for (outcome, times) in reports.iter().flat_map(|(_, report)| &report.outcomes) {
        *outcomes.entry(outcome.as_str()).or_default() += times;
    }
    let detected_by: BTreeMap<String, String> = mutants
        .iter()
        .filter_map(|caught| {
            let (_, violation) = caught.by.as_ref()?;
            Some((caught.mutant.to_string(), violation.invariant.to_string()))
        })
        .collect();
    serde_json::json!({
        "seeds": reports.iter().map(|(_, report)| report.seeds).min().unwrap_or_default(),
        "violations": sum(|report| report.violations),
        "runs": sum(|report| report.runs),
        "distinct_end_states": reports.iter().map(|(_, report)| report.ends.len()).sum::<usize>(),
        "outcomes": outcomes,
        "detected_by": detected_by,
        "mutants": {
            "total": mutants.len(),
            "caught": mutants.iter().filter(|caught| caught.by.is_some()).count(),
        },
    })
}

fn run_seed(options: &Options, seed: u64) -> anyhow::Result<bool> {
    let kind = options.mutant.map_or(ScenarioKind::Planned, Mutant::scenario_kind);
    let mut script = Script::generate(options.kind.unwrap_or(kind), seed);
    if let Some(Numbers(numbers)) = &options.only {
        script = script.with_only(numbers);
    }
    if options.no_random_faults {
        script = script.without_random_faults();
    }
    println!("{script}");
    let result = run_script(
        &script,
        RunOptions {
            journal: options.trace,
            mutant: options.mutant,
        },
    );
    if options.trace {
        let trace = Trace {
            journal: &result.journal,
            verbose: options.verbose,
        };
        for line in trace.lines() {
            println!("{line}");
            if options.step {
                std::io::stdin().read_line(&mut String::new())?;
            }
        }
    }
    println!("{} after {:?}: {}", result.outcome, result.took, result.end.0);
    for violation in &result.violations {
        println!("VIOLATED {violation}");
    }
    let Some(first) = result.violations.first() else {
        return Ok(true);
    };
    if options.only.is_none() && !options.no_random_faults {
        let run_options = RunOptions {
            journal: false,
            mutant: options.mutant,
        };
        let smallest = shrink(&script, run_options, first.invariant);
        println!("smallest failing script: {smallest}");
        println!("replay with: {}", replay_command(&script, &smallest, options.mutant));
    }
    Ok(false)
}

/// Builds the command line that replays the shrunk script.
fn replay_command(script: &Script, smallest: &Script, mutant: Option<Mutant>) -> String {
    let mut left = smallest.disturbances.iter().peekable();
    let kept: Vec<String> = script
        .disturbances
        .iter()
        .enumerate()
        .filter(|(_, one)| left.next_if(|next| next == one).is_some())
        .map(|(number, _)| number.to_string())
        .collect();
    let mut command = format!(
        "cargo xtask sim --seed {} --trace --only={}",
        script.seed,
        kept.join(",")
    );
    if *smallest == smallest.without_random_faults() {
        command += " --no-random-faults";
    }
    if script.kind != ScenarioKind::Planned {
        command += &format!(" --kind {}", script.kind.name());
    }
    if let Some(mutant) = mutant {
        command += &format!(" --mutant {mutant}");
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Valid shards are parsed, and the error for an invalid shard quotes the input.
    #[test]
    fn shards_are_parsed() {
        assert_eq!(parse_shard("all"), Ok(Shard { number: 1, of: 1 }));
        assert_eq!(parse_shard("3/10"), Ok(Shard { number: 3, of: 10 }));
        for wrong in ["", "3", "0/10", "11/10", "a/b"] {
            assert!(
                parse_shard(wrong).unwrap_err().contains(&format!("{wrong:?}")),
                "{wrong}"
            );
        }
    }

    /// The summary keeps the keys that its consumers expect, and a seed that ran under two kinds counts once.
    #[test]
    fn summary_has_the_expected_keys() {
        let report = |seeds, violations, runs| Report {
            seeds,
            violations,
            runs,
            outcomes: BTreeMap::from([("Succeeded".to_owned(), 7)]),
            ..Report::default()
        };
        let reports = [
            (ScenarioKind::Planned, report(20, 0, 31)),
            (ScenarioKind::Lease, report(20, 1, 9)),
        ];
        let caught = |by| MutantResult {
            mutant: Mutant::FenceNotSent,
            by,
        };
        let expected = serde_json::json!({
            "seeds": 20,
            "violations": 1,
            "runs": 40,
            "distinct_end_states": 0,
            "outcomes": { "Succeeded": 14 },
            "detected_by": {},
            "mutants": { "total": 1, "caught": 0 },
        });
        assert_eq!(build_summary(&reports, &[caught(None)]), expected);
    }
}
