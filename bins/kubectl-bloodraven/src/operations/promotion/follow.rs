//! Tracks the requested run across versions of the group. Uses no clock and no I/O.

use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::Phase;
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{Group, ObjectUid, RunId, SiteName, Timestamp};

use super::request::PreviousRun;
use crate::output::ending::RunResult;

/// Tracks the run that a request starts.
#[derive(Debug)]
pub(crate) struct RunTracker {
    uid: ObjectUid,
    target: SiteName,
    value: String,
    before: PreviousRun,
    own: Option<RunId>,
    last: String,
}

/// The meaning of one group version for `promote --wait`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing new.
    Unchanged,
    /// A progress line to print.
    Progress(String),
    /// The run is deferred by a cooldown or a hold, and will be retried.
    Deferred {
        /// A progress line to print, if it has changed.
        line: Option<String>,
        /// The time of the next attempt.
        retry: Option<Timestamp>,
    },
    /// The run has ended.
    Ended(RunResult),
    /// The annotation was removed without a run: the request was refused or skipped, and an Event gives the reason.
    Withdrawn,
    /// The run can no longer be followed.
    Lost(String),
}

impl RunTracker {
    /// Tracks the run that results from writing the annotation `value` to the object `uid`.
    pub(crate) fn new(uid: ObjectUid, target: SiteName, value: String, before: PreviousRun) -> Self {
        Self {
            uid,
            target,
            value,
            before,
            own: None,
            last: String::new(),
        }
    }

    /// The run, once it is known.
    pub(crate) fn run_id(&self) -> Option<RunId> {
        self.own
    }

    /// Processes one version of the group.
    pub(crate) fn process_update(&mut self, group: &Group) -> Step {
        if group.uid != self.uid {
            return Step::Lost("the group was deleted and recreated".to_owned());
        }
        let run = group.run().filter(|run| self.is_own(run));
        let Some(run) = run else {
            if let Some(own) = self.own {
                return Step::Lost(format!(
                    "run {own} was replaced by another run before its outcome was seen"
                ));
            }
            let pending = group.annotation(PLANNED_FAILOVER) == Some(self.value.as_str());
            return if pending {
                self.progress_if_changed("phase: (requested) — waiting for admission".to_owned())
            } else {
                Step::Withdrawn
            };
        };
        self.own = Some(run.run_id);
        if let Some(ending) = RunResult::of(group) {
            return Step::Ended(ending);
        }
        let said = self.progress_if_changed(progress(run));
        if run.phase != Phase::Deferred {
            return said;
        }
        let line = match said {
            Step::Progress(line) => Some(line),
            Step::Unchanged | Step::Deferred { .. } | Step::Ended(_) | Step::Withdrawn | Step::Lost(_) => None,
        };
        Step::Deferred {
            line,
            retry: run.admission.retry_time,
        }
    }

    /// Whether `run` results from the request: either a new run, or the deferred run that adopted the new target.
    fn is_own(&self, run: &PlannedFailover) -> bool {
        match self.own {
            Some(own) => run.run_id == own,
            None if Some(run.run_id) != self.before.run_id => true,
            None => self.before.deferred && run.target_site == self.target,
        }
    }

    fn progress_if_changed(&mut self, line: String) -> Step {
        if line == self.last {
            return Step::Unchanged;
        }
        self.last.clone_from(&line);
        Step::Progress(line)
    }
}

/// One line that describes the run's progress.
fn progress(run: &PlannedFailover) -> String {
    let admission = &run.admission;
    let mut said = Vec::new();
    if run.claim_time.is_none() {
        if let Some(reason) = admission.wait_reason {
            let detail = admission
                .wait_detail
                .as_ref()
                .map(|detail| format!(" ({detail})"))
                .unwrap_or_default();
            said.push(format!("waiting: {reason}{detail}"));
        }
        if let Some(reason) = admission.defer_reason {
            let retry = admission
                .retry_time
                .map(|time| format!(", next attempt at {time}"))
                .unwrap_or_default();
            said.push(format!("{reason}{retry}"));
        }
    }
    // The message of a run with a wait detail only restates the wait, which should be printed once.
    let has_wait_detail =
        run.claim_time.is_none() && admission.wait_reason.is_some() && admission.wait_detail.is_some();
    if !run.message.is_empty() && !has_wait_detail {
        said.push(run.message.clone());
    }

    if said.is_empty() {
        return format!("phase: {}", run.phase);
    }
    format!("phase: {} — {}", run.phase, said.join("; "))
}
