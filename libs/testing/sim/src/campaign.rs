//! Campaigns: run thousands of seeds on several threads and aggregate the results.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::invariant::Violation;
use crate::mutant::Mutant;
use crate::scenario::{EndState, RunOptions, ScenarioKind, Script, run_script};

/// How many seeds a thread takes at a time.
const SEED_BATCH_SIZE: u64 = 16;
/// How many failing seeds are kept in full.
const MAX_FAILED_SEEDS: usize = 50;

/// The parameters of a campaign.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The kind of scenario.
    pub kind: ScenarioKind,
    /// The seeds.
    pub seeds: Range<u64>,
    /// The number of threads.
    pub jobs: usize,
    /// Time limit after which no new seed is started.
    pub at_most: Option<Duration>,
}

/// The result of testing one mutant.
#[derive(Clone, Debug)]
pub struct MutantResult {
    /// The mutant.
    pub mutant: Mutant,
    /// The first seed that detects the mutant, with its violation; `None` if no seed does.
    pub by: Option<(u64, Violation)>,
}

/// The aggregated results of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of seeds that ran.
    pub seeds: u64,
    /// The number of seeds with a violation.
    pub violations: u64,
    /// How many planned runs there were.
    pub runs: u64,
    /// The distinct final states.
    pub ends: BTreeSet<EndState>,
    /// The number of simulations per outcome of the last run.
    pub outcomes: BTreeMap<String, u64>,
    /// Total virtual time.
    pub virtual_time: Duration,
    /// The first violation of each failing seed, for at most a few dozen seeds.
    pub failed: BTreeMap<u64, Violation>,
}

impl Report {
    fn add(&mut self, seed: u64, result: crate::scenario::SimulationResult) {
        self.seeds += 1;
        self.runs += result.runs;
        self.virtual_time += result.took;
        *self.outcomes.entry(result.outcome).or_default() += 1;
        self.ends.insert(result.end);
        if let Some(violation) = result.violations.into_iter().next() {
            self.violations += 1;
            self.failed.insert(seed, violation);
            while self.failed.len() > MAX_FAILED_SEEDS {
                self.failed.pop_last();
            }
        }
    }

    fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.violations += other.violations;
        self.runs += other.runs;
        self.virtual_time += other.virtual_time;
        self.ends.extend(other.ends);
        for (outcome, times) in other.outcomes {
            *self.outcomes.entry(outcome).or_default() += times;
        }
        self.failed.extend(other.failed);
    }
}

impl Campaign {
    /// Runs the campaign. `progress` is called periodically with the number of completed seeds and of failed seeds.
    pub fn run(&self, progress: impl Fn(u64, u64) + Sync) -> Report {
        let next = AtomicU64::new(self.seeds.start);
        let (done, failed) = (AtomicU64::new(0), AtomicU64::new(0));
        let began = Instant::now();
        let report = Mutex::new(Report::default());
        let work = || {
            let mut own = Report::default();
            loop {
                let first = next.fetch_add(SEED_BATCH_SIZE, Ordering::Relaxed);
                let late = self.at_most.is_some_and(|limit| began.elapsed() > limit);
                if first >= self.seeds.end || late {
                    break;
                }
                for seed in first..self.seeds.end.min(first + SEED_BATCH_SIZE) {
                    let result = run_script(&Script::generate(self.kind, seed), RunOptions::default());
                    if !result.violations.is_empty() {
                        failed.fetch_add(1, Ordering::Relaxed);
                    }
                    own.add(seed, result);
                }
                let all = done.fetch_add(SEED_BATCH_SIZE, Ordering::Relaxed) + SEED_BATCH_SIZE;
                progress(all, failed.load(Ordering::Relaxed));
            }
            report.lock().unwrap_or_else(PoisonError::into_inner).merge(own);
        };
        std::thread::scope(|scope| {
            for _ in 1..self.jobs.max(1) {
                scope.spawn(work);
            }
            work();
        });
        report.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs each mutant from seed 0 until an invariant is violated, for at most `most` seeds.
pub fn test_mutants(
    mutants: &[Mutant],
    most: u64,
    jobs: usize,
    progress: impl Fn(&MutantResult) + Sync,
) -> Vec<MutantResult> {
    let next = AtomicUsize::new(0);
    let all = Mutex::new(Vec::new());
    let work = || {
        while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)).copied() {
            let run_options = RunOptions {
                journal: false,
                mutant: Some(mutant),
            };
            let by = (0..most).find_map(|seed| {
                let result = run_script(&Script::generate(mutant.scenario_kind(), seed), run_options);
                result.violations.into_iter().next().map(|violation| (seed, violation))
            });
            let caught = MutantResult { mutant, by };
            progress(&caught);
            all.lock().unwrap_or_else(PoisonError::into_inner).push(caught);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..jobs.max(1) {
            scope.spawn(work);
        }
        work();
    });
    let mut all = all.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.sort_by_key(|caught| caught.mutant);
    all
}
