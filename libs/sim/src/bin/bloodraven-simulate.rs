//! bloodraven-simulate: plays seeds in the virtual world and says what must not be and was.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use bloodraven_sim::campaign::{Campaign, Caught, Report, catch_mutants};
use bloodraven_sim::mutant::Mutant;
use bloodraven_sim::story::{Playback, Plot, Script, Trace, shrink, tell};
use clap::Parser;

/// A story is made of small allocations: a quarter of the time goes with the usual allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Plays planned failovers under thousands of seeds: processes end anywhere, messages are lost and repeated, writes are
/// ambiguous, servers hang. `cargo xtask sim` builds and runs this.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask sim", version)]
struct Options {
    /// How many seeds to play from 0 on, or which: 500..1000.
    #[arg(long, default_value = "2000", value_parser = parse_seeds)]
    seeds: Seeds,
    /// What the stories are about: planned, lease, semi-sync, cache, service. Default: each of them with all seeds; with --seed: planned.
    #[arg(long, value_parser = parse_plot)]
    plot: Option<Plot>,
    /// Plays this seed alone and shows what happens.
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: shows every event.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// With --trace: every look at a server and every transaction of a client too.
    #[arg(long, requires = "trace")]
    whole: bool,
    /// With --trace: one event at a time, each after the Enter key.
    #[arg(long, requires = "trace")]
    step: bool,
    /// With --seed: of the script's disturbances only those of these numbers; an empty list is none.
    #[arg(long, requires = "seed", value_parser = parse_numbers)]
    only: Option<Numbers>,
    /// With --seed: on a bus without faults, so that nothing goes wrong but what the script names.
    #[arg(long, requires = "seed")]
    calm: bool,
    /// Plays every deliberate mistake until it is found, before the seeds. With --json they are played too.
    #[arg(long)]
    mutants: bool,
    /// How many seeds a mistake may take to be found; with 0 none is played.
    #[arg(long, default_value_t = 20_000)]
    mutant_seeds: u64,
    /// Which of the deliberate mistakes are played: the third tenth of them is 3/10.
    #[arg(long, default_value = "all", value_parser = parse_part)]
    mutant_part: Part,
    /// With --seed: plays it with this deliberate mistake.
    #[arg(long, requires = "seed", value_parser = parse_mutant)]
    mutant: Option<Mutant>,
    /// Writes what it came to there, as JSON: seeds, violations, runs, distinct end states, mutants.
    #[arg(long)]
    json: Option<PathBuf>,
    /// On how many threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Begins no new seed after so many minutes.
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

/// Which tenth, third or other part of a list; the first of one part is all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Part {
    number: usize,
    of: usize,
}

fn parse_part(text: &str) -> Result<Part, String> {
    let (number, of) = if text == "all" {
        ("1", "1")
    } else {
        text.split_once('/').unwrap_or_default()
    };
    match (number.parse(), of.parse()) {
        (Ok(number), Ok(of)) if (1..=of).contains(&number) => Ok(Part { number, of }),
        _ => Err(format!("{text:?} is no part like 3/10, and not all")),
    }
}

fn parse_plot(text: &str) -> Result<Plot, String> {
    let found = Plot::ALL.into_iter().find(|plot| plot.name() == text);
    found.ok_or_else(|| format!("there are no stories about {text:?}"))
}

fn parse_mutant(text: &str) -> Result<Mutant, String> {
    let found = Mutant::ALL.iter().copied().find(|mutant| mutant.to_string() == text);
    found.ok_or_else(|| format!("there is no mistake {text:?}; --mutants lists them"))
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

/// Whether nothing was violated.
fn run(options: &Options) -> anyhow::Result<bool> {
    if let Some(seed) = options.seed {
        return one(options, seed);
    }
    let with_mutants = (options.mutants || options.json.is_some()) && options.mutant_seeds > 0;
    let mutants = if with_mutants { mutants(options) } else { Vec::new() };
    let plots = options.plot.map_or_else(|| Plot::ALL.to_vec(), |plot| vec![plot]);
    let reports: Vec<(Plot, Report)> = plots.into_iter().map(|plot| (plot, campaign(options, plot))).collect();
    if let Some(path) = &options.json {
        let figures = format!("{:#}\n", figures(&reports, &mutants));
        std::fs::write(path, figures).with_context(|| format!("writing {}", path.display()))?;
    }
    let violated = reports.iter().any(|(_, report)| report.violations > 0);
    Ok(!violated && mutants.iter().all(|caught| caught.by.is_some()))
}

fn campaign(options: &Options, plot: Plot) -> Report {
    let began = std::time::Instant::now();
    let campaign = Campaign {
        plot,
        seeds: options.seeds.0.clone(),
        jobs: options.jobs,
        at_most: options.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
    };
    let report = campaign.play(|_, _| {});
    let elapsed = began.elapsed();
    println!(
        "{}: {} seeds, {} with violations, {} runs, {} distinct end states, {:.0?} virtual in {elapsed:.1?}",
        plot.name(),
        report.seeds,
        report.violations,
        report.runs,
        report.ends.len(),
        report.told
    );
    for (outcome, times) in &report.outcomes {
        println!("  {times:>8} {outcome}");
    }
    for (seed, violation) in &report.failed {
        println!("seed {seed}: {violation}");
    }
    report
}

fn mutants(options: &Options) -> Vec<Caught> {
    let Part { number, of } = options.mutant_part;
    let played: Vec<Mutant> = Mutant::ALL.iter().copied().skip(number - 1).step_by(of).collect();
    let caught = catch_mutants(&played, options.mutant_seeds, options.jobs, |caught| match &caught.by {
        Some((seed, violation)) => println!(
            "{:<32} seed {seed:<5} {:<12} {}",
            caught.mutant.to_string(),
            violation.invariant.to_string(),
            caught.mutant.words()
        ),
        None => println!(
            "{:<32} NOT FOUND in {} seeds: {}",
            caught.mutant.to_string(),
            options.mutant_seeds,
            caught.mutant.words()
        ),
    });
    let found = caught.iter().filter(|one| one.by.is_some()).count();
    println!("{found} of {} mutants found", caught.len());
    caught
}

/// What it came to. A seed tells one story of each kind, and is one seed all the same.
fn figures(reports: &[(Plot, Report)], mutants: &[Caught]) -> serde_json::Value {
    let sum = |number: fn(&Report) -> u64| reports.iter().map(|(_, report)| number(report)).sum::<u64>();
    serde_json::json!({
        "seeds": reports.iter().map(|(_, report)| report.seeds).min().unwrap_or_default(),
        "violations": sum(|report| report.violations),
        "runs": sum(|report| report.runs),
        "distinct_end_states": reports.iter().map(|(_, report)| report.ends.len()).sum::<usize>(),
        "mutants": {
            "total": mutants.len(),
            "caught": mutants.iter().filter(|caught| caught.by.is_some()).count(),
        },
    })
}

fn one(options: &Options, seed: u64) -> anyhow::Result<bool> {
    let plot = options.mutant.map_or(Plot::Planned, Mutant::plot);
    let mut script = Script::about(options.plot.unwrap_or(plot), seed);
    if let Some(Numbers(numbers)) = &options.only {
        script = script.only(numbers);
    }
    if options.calm {
        script = script.calm();
    }
    println!("{script}");
    let told = tell(
        &script,
        Playback {
            journal: options.trace,
            mutant: options.mutant,
        },
    );
    if options.trace {
        let trace = Trace {
            journal: &told.journal,
            whole: options.whole,
        };
        for line in trace.lines() {
            println!("{line}");
            if options.step {
                std::io::stdin().read_line(&mut String::new())?;
            }
        }
    }
    println!("{} after {:?}: {}", told.outcome, told.took, told.end.0);
    for violation in &told.violations {
        println!("VIOLATED {violation}");
    }
    let Some(first) = told.violations.first() else {
        return Ok(true);
    };
    if options.only.is_none() && !options.calm {
        let playback = Playback {
            journal: false,
            mutant: options.mutant,
        };
        let smallest = shrink(&script, playback, first.invariant);
        println!("smallest: {smallest}");
        println!("play it: {}", command(&script, &smallest, options.mutant));
    }
    Ok(false)
}

/// The command that plays what a script was shrunk to.
fn command(script: &Script, smallest: &Script, mutant: Option<Mutant>) -> String {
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
    if *smallest == smallest.calm() {
        command += " --calm";
    }
    if script.plot != Plot::Planned {
        command += &format!(" --plot {}", script.plot.name());
    }
    if let Some(mutant) = mutant {
        command += &format!(" --mutant {mutant}");
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A part is named as people write it, and what is none is refused by name.
    #[test]
    fn parts_are_read() {
        assert_eq!(parse_part("all"), Ok(Part { number: 1, of: 1 }));
        assert_eq!(parse_part("3/10"), Ok(Part { number: 3, of: 10 }));
        for wrong in ["", "3", "0/10", "11/10", "a/b"] {
            assert!(
                parse_part(wrong).unwrap_err().contains(&format!("{wrong:?}")),
                "{wrong}"
            );
        }
    }

    /// The figures are those that readers of the file know, and a seed that tells two stories is counted once.
    #[test]
    fn the_figures_have_their_names() {
        let played = |seeds, violations, runs| Report {
            seeds,
            violations,
            runs,
            ..Report::default()
        };
        let reports = [(Plot::Planned, played(20, 0, 31)), (Plot::Lease, played(20, 1, 9))];
        let caught = |by| Caught {
            mutant: Mutant::FenceNotSent,
            by,
        };
        let expected = serde_json::json!({
            "seeds": 20,
            "violations": 1,
            "runs": 40,
            "distinct_end_states": 0,
            "mutants": { "total": 1, "caught": 0 },
        });
        assert_eq!(figures(&reports, &[caught(None)]), expected);
    }
}
