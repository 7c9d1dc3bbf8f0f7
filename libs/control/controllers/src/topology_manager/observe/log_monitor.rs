//! Follows what happens to a group's binary logs: whether the sidecars purge them in time, and whether they are archived.

use std::collections::BTreeSet;

use bloodraven_group::{archiver, fitness};
use bloodraven_reconcile::binary_logs;
use bloodraven_reconcile::binary_logs::problems::{Reports, SiteReport};
use bloodraven_types::lease::SidecarStatus;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteState, Timestamp};
use tokio::sync::watch;

use crate::topology_manager::report::{Report, Reporter};

/// Turns the polls of the sidecars into metrics, and into reports for the task that writes the status.
pub(crate) struct LogMonitor {
    reports: watch::Sender<Reports>,
    /// The sidecars that did not respond to their last poll.
    unresponsive: BTreeSet<SiteName>,
    report: Reporter,
}

impl LogMonitor {
    pub(crate) fn new(report: Reporter) -> Self {
        Self {
            reports: watch::Sender::default(),
            unresponsive: BTreeSet::new(),
            report,
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Reports> {
        self.reports.subscribe()
    }

    /// An archiver that is gone cannot export a metric about that.
    pub(crate) fn report_archiver(&self, group: &Group, now: Timestamp) {
        let works = archiver::outage(group, now).is_none();
        (self.report)(
            &group.key,
            Report::Archiving(group.status.backup.is_some().then_some(works)),
        );
    }

    /// `answer` is `None` if the sidecar did not respond.
    pub(crate) fn record_poll(&mut self, group: &Group, site: &SiteName, answer: Option<&SidecarStatus>) {
        let is_down = fitness::status_of(group, site).is_some_and(|status| status.state == SiteState::Unreachable);
        let found = match answer {
            _ if is_down || !binary_logs::is_enabled(group) => SiteReport::default(),
            Some(answer) => SiteReport::new(group, answer.binary_logs.as_ref()),
            // A restarting sidecar is back before the next poll.
            None if self.unresponsive.insert(site.clone()) => return,
            None => SiteReport::unmanaged("its sidecar is unreachable; check that it is running"),
        };
        if answer.is_some() {
            self.unresponsive.remove(site);
        }
        let has = |code| found.problem.as_ref().is_some_and(|problem| problem.code == code);
        let state = Report::BinaryLogs {
            site: site.as_str(),
            is_at_risk: has(ProblemCode::BinaryLogsAtRisk),
            is_unmanaged: has(ProblemCode::BinaryLogsUnmanaged),
        };
        (self.report)(&group.key, state);
        self.reports
            .send_modify(|reports| drop(reports.insert(site.clone(), found)));
    }
}
