//! How a run ended, from its record or its terminal marker, and the exit code for it.

use std::fmt;

use bloodraven_types::enums::{Outcome, Reason, Warning};
use bloodraven_types::{Group, TerminalMarker};

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunResult {
    /// The state in which the run left the group.
    pub(crate) outcome: Outcome,
    /// The failure reason; `None` for `Succeeded`.
    pub(crate) reason: Option<Reason>,
    /// Warnings that qualify the outcome.
    pub(crate) warnings: Vec<Warning>,
    /// Whether the outcome is recorded only in the terminal marker.
    pub(crate) by_marker: bool,
}

impl RunResult {
    /// The ending of the group's latest run, if it has ended. A marker that names the run counts regardless of the
    /// phase.
    pub(crate) fn of(group: &Group) -> Option<Self> {
        let run = group.run()?;
        if let Some(result) = &run.result {
            return Some(Self {
                outcome: result.outcome,
                reason: result.reason,
                warnings: result.warnings.clone(),
                by_marker: false,
            });
        }
        let marker = TerminalMarker::ending(group, run.run_id)?;
        Some(Self {
            outcome: marker.outcome,
            reason: marker.reason,
            warnings: marker.warnings,
            by_marker: true,
        })
    }

    /// The exit code of `promote --wait`.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self.outcome {
            Outcome::Succeeded => 0,
            Outcome::NotStarted => 1,
            Outcome::RolledBack => 2,
            Outcome::SourceLeftFenced => 3,
            Outcome::PromotedUnconfirmed => 4,
            Outcome::ManualRecoveryRequired => 5,
        }
    }
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.outcome)?;
        if let Some(reason) = self.reason {
            write!(f, ":{reason}")?;
        }
        Ok(())
    }
}
