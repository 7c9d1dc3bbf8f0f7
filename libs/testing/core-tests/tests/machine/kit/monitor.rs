//! Feeds probes to the fitness tracker.

use std::time::Duration;

use bloodraven_group::fitness;
use bloodraven_health::fitness::{Inspection, Tracker};
use bloodraven_types::inspection::{CommitActivity, CommitWait, ServerSettings, WaitingCommit};
use bloodraven_types::{Group, ProblemCode};

use super::{IAD, at, groups, gtids, servers, site};

/// A topology manager that polls one group.
pub(crate) struct Monitor {
    pub(crate) group: Group,
    pub(crate) tracker: Tracker,
    pub(crate) seconds: u32,
}

impl Monitor {
    pub(crate) fn new() -> Self {
        let group = groups::orders();
        let tracker = Tracker::new(&group);
        Self {
            group,
            tracker,
            seconds: 0,
        }
    }

    /// Simulates a process restart, which only the status survives.
    pub(crate) fn restart(&mut self) {
        self.tracker = Tracker::new(&self.group);
    }

    /// Polls a site that has executed the primary's first `count` transactions, and writes the status.
    pub(crate) fn poll(&mut self, name: &str, count: u32, settings: ServerSettings, waiting: Option<CommitWait>) {
        let (now, monotonic) = (at(self.seconds.into()), Duration::from_secs(self.seconds.into()));
        let mut observation = if name == IAD {
            servers::primary(name)
        } else {
            servers::replica(name)
        };
        observation.gtid_executed = gtids(IAD, &format!("1-{count}"));
        let mut commits = CommitActivity::default();
        commits.gtid_executed.clone_from(&observation.gtid_executed);
        commits.waiting = waiting.map(|cause| WaitingCommit::new(7, cause));
        let inspection = Inspection {
            commits,
            settings: Some(settings),
        };
        self.tracker
            .record_probe(&self.group, &site(name), &observation, now, monotonic);
        self.tracker
            .record_inspection(&self.group, &site(name), inspection, now, monotonic);
        let group = self.group.clone();
        for spec in &group.spec.sites {
            self.tracker
                .fill_site_status(&group, spec, groups::status_of(&mut self.group, spec.name.as_str()));
        }
    }

    pub(crate) fn poll_healthy(&mut self, name: &str, count: u32) {
        self.poll(name, count, ServerSettings::default(), None);
    }

    pub(crate) fn problem_codes(&self, name: &str) -> Vec<ProblemCode> {
        let problems = fitness::recorded_problems(&self.group, &site(name));
        problems.into_iter().map(|problem| problem.code).collect()
    }

    pub(crate) fn is_failover_due(&self) -> bool {
        let stall = self.tracker.stalled_primary();
        stall.is_some_and(|(_, stall)| stall.exceeds_limit(&self.group))
    }
}
