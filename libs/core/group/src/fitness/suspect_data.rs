//! Data that may differ from the primary's: when an administrator has accepted it, and how to replace it.

use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName, Timestamp, plugin};

use super::annotations;
use crate::primary;

/// When an administrator last accepted the site's data.
pub fn acceptance_time(group: &Group, site: &SiteName) -> Option<Timestamp> {
    annotations::data_acceptance_times(group).get(site.as_str()).copied()
}

/// The two ways to clear a problem with the site's data.
pub fn suggested_fix(group: &Group, site: &SiteName) -> String {
    format!(
        "replace its data: {}; or, after comparing it with the primary's: {}",
        plugin!(group.key, "reclone", site, "--cold"),
        plugin!(group.key, "accept-data", site)
    )
}

/// The problem of a server that the latest reclone left with empty tables, unless it was accepted or promoted since.
pub fn incomplete_clone_problem(group: &Group, site: &SiteName, server: Option<ServerUuid>) -> Option<SiteProblem> {
    let reclone = group.status.reclone.as_deref().filter(|reclone| reclone.incomplete)?;
    let now = reclone.completion_time?.whole_seconds();
    let is_affected = reclone.site == *site && server.is_none_or(|server| server == reclone.server_uuid);
    let is_accepted =
        acceptance_time(group, site).is_some_and(|accepted| accepted >= now) || primary::may_be(group, site);
    (is_affected && !is_accepted).then(|| {
        let message = format!("{}; then {}", reclone.message, suggested_fix(group, site));
        SiteProblem::new(ProblemCode::DataMayDiffer, &[SiteJob::Donor], message).first_seen(now)
    })
}
