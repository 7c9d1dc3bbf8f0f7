//! The entries of `status.sites[].problems` that concern the purge of binary logs, and their Events. None rules out a job.

use std::collections::BTreeMap;

use bloodraven_group::fitness::{find_problem, has_problem};
use bloodraven_group::primary;
use bloodraven_group::view::recorded;
use bloodraven_group::view::recorded::status_of;
use bloodraven_gtid::GtidSet;
use bloodraven_types::binary_logs::BinaryLogReport;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EventReason, Group, ProblemCode, SiteName, SiteState, plugin};

/// The latest report about each site. A new topology manager has none yet.
pub type Reports = BTreeMap<SiteName, SiteReport>;

/// The result of polling one sidecar.
#[derive(Clone, Debug, Default)]
pub struct SiteReport {
    /// The problem with the site's own logs.
    pub problem: Option<SiteProblem>,
    purged: Option<GtidSet>,
}

impl SiteReport {
    /// `report` is `None` if the sidecar is of an earlier release.
    pub fn new(group: &Group, report: Option<&BinaryLogReport>) -> Self {
        match report {
            None => Self::unmanaged(&format!(
                "its sidecar is of an earlier release; run: {}",
                plugin!(group.key, "rollout")
            )),
            Some(BinaryLogReport {
                failure: Some(failure), ..
            }) => Self::unmanaged(failure),
            Some(report) => Self {
                problem: report
                    .risk
                    .as_ref()
                    .map(|risk| SiteProblem::new(ProblemCode::BinaryLogsAtRisk, &[], risk)),
                purged: report.gtid_purged.as_ref().and_then(|set| set.parse().ok()),
            },
        }
    }

    /// The report about a site whose sidecar does not purge logs, for this reason.
    pub fn unmanaged(reason: &str) -> Self {
        let message = format!("its binary logs are not purged, and may fill its volume: {reason}");
        Self {
            problem: Some(SiteProblem::new(ProblemCode::BinaryLogsUnmanaged, &[], message)),
            purged: None,
        }
    }
}

/// Sets these problems in newly observed `sites`. Where the evidence is missing, the recorded ones stay.
pub fn apply(group: &Group, reports: &Reports, sites: &mut [SiteStatus]) {
    let primary = primary::observed(group);
    let purged = primary.and_then(|primary| reports.get(primary)?.purged.as_ref());
    for site in sites {
        let name = SiteName::new(&site.name);
        let recorded = |code| find_problem(&status_of(group, &name)?.problems, code).cloned();
        let problem = match (site.state == SiteState::Unreachable, reports.get(&name), purged) {
            (true, _, Some(purged)) if primary != Some(&name) => check_purged(group, site, purged),
            (true, ..) => recorded(ProblemCode::TransactionsPurged),
            (false, Some(report), _) => report.problem.clone(),
            (false, None, _) => {
                recorded(ProblemCode::BinaryLogsAtRisk).or_else(|| recorded(ProblemCode::BinaryLogsUnmanaged))
            }
        };
        site.problems.retain(|problem| {
            ![
                ProblemCode::BinaryLogsAtRisk,
                ProblemCode::BinaryLogsUnmanaged,
                ProblemCode::TransactionsPurged,
            ]
            .contains(&problem.code)
        });
        site.problems.extend(problem.filter(|_| super::is_enabled(group)));
    }
}

fn check_purged(group: &Group, site: &SiteStatus, purged: &GtidSet) -> Option<SiteProblem> {
    let executed = recorded::executed(site)?;
    (!executed.contains(purged)).then(|| {
        let message = format!(
            "the primary has purged binary logs that it needs; when it is back, run: {}",
            plugin!(group.key, "reclone", site.name, "--cold")
        );
        SiteProblem::new(ProblemCode::TransactionsPurged, &[], message)
    })
}

/// The Event for a problem that the recorded status did not have.
pub fn event(before: Option<&SiteStatus>, now: &SiteStatus) -> Option<(EventReason, String)> {
    [
        (ProblemCode::BinaryLogsAtRisk, EventReason::BinaryLogsAtRisk),
        (ProblemCode::TransactionsPurged, EventReason::NeededBinaryLogsPurged),
    ]
    .into_iter()
    .filter(|(code, _)| before.is_none_or(|before| !has_problem(&before.problems, code)))
    .find_map(|(code, reason)| {
        let problem = find_problem(&now.problems, code)?;
        Some((reason, format!("site \"{}\": {}", now.name, problem.message)))
    })
}
