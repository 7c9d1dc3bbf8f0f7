//! Shrinks a failing script by removing every fault that is not needed to reproduce the failure.

use std::time::Duration;

use super::run::{RunOptions, run_script};
use super::script::Script;
use crate::invariant::Invariant;

/// Returns the smallest script found that still violates `invariant` under the same playback options.
pub fn shrink(script: &Script, run_options: RunOptions, invariant: Invariant) -> Script {
    let fails = |script: &Script| {
        let result = run_script(script, run_options);
        result
            .violations
            .iter()
            .any(|violation| violation.invariant == invariant)
    };
    let mut smallest = script.clone();
    loop {
        let smaller = candidates(&smallest).into_iter().find(|candidate| fails(candidate));
        match smaller {
            Some(smaller) => smallest = smaller,
            None => return smallest,
        }
    }
}

/// Every variant of the script with one fault removed.
fn candidates(script: &Script) -> Vec<Script> {
    let mut candidates = Vec::new();
    let without_faults = script.without_random_faults();
    if without_faults != *script {
        candidates.push(without_faults);
    }
    for number in 0..script.disturbances.len() {
        let mut candidate = script.clone();
        candidate.disturbances.remove(number);
        candidates.push(candidate);
    }
    candidates
}

impl Script {
    /// Returns the script without random faults: no lost, duplicated or delayed messages, and only scripted write
    /// faults.
    #[must_use]
    pub fn without_random_faults(&self) -> Self {
        Self {
            lost: 0,
            duplicate_per_mille: 0,
            failure_per_mille: 0,
            lingering: 0,
            delay: Duration::from_millis(2),
            ..self.clone()
        }
    }

    /// Returns the script with only the disturbances at these indexes.
    #[must_use]
    pub fn with_only(&self, numbers: &[usize]) -> Self {
        let kept = self.disturbances.iter().enumerate();
        let kept = kept.filter(|(number, _)| numbers.contains(number));
        Self {
            disturbances: kept.map(|(_, one)| one.clone()).collect(),
            ..self.clone()
        }
    }
}
