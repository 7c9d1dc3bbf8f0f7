//! Shrinking: whatever a failing script does not need is left out, until nothing more can be.

use std::time::Duration;

use super::script::Script;
use super::tell::{Playback, tell};
use crate::invariant::Invariant;

/// The smallest script found that still violates the invariant, told the same way.
pub fn shrink(script: &Script, playback: Playback, invariant: Invariant) -> Script {
    let fails = |script: &Script| {
        let told = tell(script, playback);
        told.violations.iter().any(|violation| violation.invariant == invariant)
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

/// Every script with one thing less.
fn candidates(script: &Script) -> Vec<Script> {
    let mut candidates = Vec::new();
    let calm = script.calm();
    if calm != *script {
        candidates.push(calm);
    }
    for number in 0..script.disturbances.len() {
        let mut candidate = script.clone();
        candidate.disturbances.remove(number);
        candidates.push(candidate);
    }
    candidates
}

impl Script {
    /// The same script on a bus without faults: no message is lost, doubled or late, and no write is at risk but those named.
    #[must_use]
    pub fn calm(&self) -> Self {
        Self {
            lost: 0,
            doubled: 0,
            misfortune: 0,
            lingering: 0,
            delay: Duration::from_millis(2),
            ..self.clone()
        }
    }

    /// The same script with the disturbances of those numbers only.
    #[must_use]
    pub fn only(&self, numbers: &[usize]) -> Self {
        let kept = self.disturbances.iter().enumerate();
        let kept = kept.filter(|(number, _)| numbers.contains(number));
        Self {
            disturbances: kept.map(|(_, one)| one.clone()).collect(),
            ..self.clone()
        }
    }
}
