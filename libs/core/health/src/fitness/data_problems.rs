//! Selects the problems that must survive the deletion of the group's object, as in a GitOps prune. No server shows that
//! a filter once made it skip rows, so a group that is applied again would otherwise promote it.

use bloodraven_group::fitness::{is_persistent, skips_changes};
use bloodraven_group::standby;
use bloodraven_types::data_problems::{DataProblems, ServerProblems};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, ProblemCode, SiteName, Timestamp, plugin};

/// The problems to keep. Only its object says that a group is a standby, so each site of one gets a problem for its successor.
pub fn select(group: &Group, sites: &[SiteStatus]) -> DataProblems {
    // GTID sets show an empty server, and transactions that have tombstones.
    let is_kept = |problem: &&SiteProblem| {
        skips_changes(problem)
            || is_persistent(problem) && problem.code != ProblemCode::ServerReplaced && problem.gtid_set.is_none()
    };
    let entries = sites.iter().filter_map(|site| {
        let mut problems: Vec<SiteProblem> = site.problems.iter().filter(is_kept).cloned().collect();
        problems.extend(standby::is_standby(group).then(|| {
            let message = format!(
                "it belonged to a standby, whose source may accept writes; give the group its spec.source again, or run {}",
                plugin!(group.key, "accept-data", site.name)
            );
            SiteProblem::new(ProblemCode::WasStandby, &[SiteJob::Target], message).first_seen(Timestamp::from_unix_seconds(0))
        }));
        let server = site.server_uuid.filter(|_| !problems.is_empty())?;
        Some((SiteName::new(&site.name), ServerProblems::new(server, problems)))
    });
    entries.collect()
}

/// Whether the site has not responded since the status began. Only then does the copy count.
pub fn is_unseen(sites: &[SiteStatus], name: &SiteName) -> bool {
    !sites
        .iter()
        .any(|site| site.name == name.as_str() && site.server_uuid.is_some())
}
