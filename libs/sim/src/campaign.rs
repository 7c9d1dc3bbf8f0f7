//! Campaigns: thousands of seeds on several threads, and what they came to together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::invariant::Violation;
use crate::mutant::Mutant;
use crate::story::{EndState, Playback, Plot, Script, tell};

/// How many seeds a thread takes at a time.
const HANDFUL: u64 = 16;
/// How many failing seeds are kept in full.
const KEPT: usize = 50;

/// What to play.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// What the stories are about.
    pub plot: Plot,
    /// The seeds.
    pub seeds: Range<u64>,
    /// On how many threads.
    pub jobs: usize,
    /// After this no new seed is begun.
    pub at_most: Option<Duration>,
}

/// How a mutant was found.
#[derive(Clone, Debug)]
pub struct Caught {
    /// The mutant.
    pub mutant: Mutant,
    /// The first seed that violates something with it, and what; nothing when no seed does.
    pub by: Option<(u64, Violation)>,
}

/// What seeds came to.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// How many seeds were played.
    pub seeds: u64,
    /// How many seeds violated something.
    pub violations: u64,
    /// How many planned runs there were.
    pub runs: u64,
    /// The ways in which stories ended.
    pub ends: BTreeSet<EndState>,
    /// How often the last run of a story ended so.
    pub outcomes: BTreeMap<String, u64>,
    /// How long the stories took in virtual time.
    pub told: Duration,
    /// Seeds that violated something, with the first thing each; not more than a few dozen.
    pub failed: BTreeMap<u64, Violation>,
}

impl Report {
    fn add(&mut self, seed: u64, told: crate::story::Told) {
        self.seeds += 1;
        self.runs += told.runs;
        self.told += told.took;
        *self.outcomes.entry(told.outcome).or_default() += 1;
        self.ends.insert(told.end);
        if let Some(violation) = told.violations.into_iter().next() {
            self.violations += 1;
            self.failed.insert(seed, violation);
            while self.failed.len() > KEPT {
                self.failed.pop_last();
            }
        }
    }

    fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.violations += other.violations;
        self.runs += other.runs;
        self.told += other.told;
        self.ends.extend(other.ends);
        for (outcome, times) in other.outcomes {
            *self.outcomes.entry(outcome).or_default() += times;
        }
        self.failed.extend(other.failed);
    }
}

impl Campaign {
    /// Plays it. `progress` hears now and then how many seeds are done and how many of them violated something.
    pub fn play(&self, progress: impl Fn(u64, u64) + Sync) -> Report {
        let next = AtomicU64::new(self.seeds.start);
        let (done, failed) = (AtomicU64::new(0), AtomicU64::new(0));
        let began = Instant::now();
        let report = Mutex::new(Report::default());
        let work = || {
            let mut own = Report::default();
            loop {
                let first = next.fetch_add(HANDFUL, Ordering::Relaxed);
                let late = self.at_most.is_some_and(|limit| began.elapsed() > limit);
                if first >= self.seeds.end || late {
                    break;
                }
                for seed in first..self.seeds.end.min(first + HANDFUL) {
                    let told = tell(&Script::about(self.plot, seed), Playback::default());
                    if !told.violations.is_empty() {
                        failed.fetch_add(1, Ordering::Relaxed);
                    }
                    own.add(seed, told);
                }
                let all = done.fetch_add(HANDFUL, Ordering::Relaxed) + HANDFUL;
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

/// Plays each of the mutants from seed 0 on until something is violated, at most `most` seeds.
pub fn catch_mutants(mutants: &[Mutant], most: u64, jobs: usize, progress: impl Fn(&Caught) + Sync) -> Vec<Caught> {
    let next = AtomicUsize::new(0);
    let all = Mutex::new(Vec::new());
    let work = || {
        while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)).copied() {
            let playback = Playback {
                journal: false,
                mutant: Some(mutant),
            };
            let by = (0..most).find_map(|seed| {
                let told = tell(&Script::about(mutant.plot(), seed), playback);
                told.violations.into_iter().next().map(|violation| (seed, violation))
            });
            let caught = Caught { mutant, by };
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
