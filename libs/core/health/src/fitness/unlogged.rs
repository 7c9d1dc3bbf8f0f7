//! The problem of a primary on which a session may have written without binary logging, as loading a dump does.

use bloodraven_group::fitness::annotations;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, ProblemCode, SiteName, plugin};

/// An acceptance repeats the problem's own time, so this compares no two clocks.
pub fn find_problem(group: &Group, site: &SiteName, settings: &ServerSettings) -> Option<SiteProblem> {
    let accepted = annotations::data_acceptance_times(group).get(site.as_str()).copied();
    let time = settings.last_unlogged_session.filter(|time| Some(*time) > accepted)?;
    let message = format!(
        "a session set sql_log_bin at {time}, so the other sites may lack its writes. When it has finished, compare them: {}; \
         or, if it changed no rows: {}",
        plugin!(group.key, "verify"),
        plugin!(group.key, "accept-data", site)
    );
    Some(SiteProblem::new(ProblemCode::UnloggedWrites, &[SiteJob::Source], message).first_seen(time))
}
