//! Turns the [rules] that a server's settings violate into the problems of its site.

use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::{Group, SiteName};

pub use super::rules::Settings;
use super::rules::{self, channels};

/// Returns a site's problems, one for each code. `primary` is the current or most recent primary.
pub fn assess(group: &Group, site: &SiteSpec, all: &Settings, primary: Option<&SiteName>) -> Vec<SiteProblem> {
    let mut problems: Vec<SiteProblem> = Vec::new();
    let violations = rules::find_violations(group, site, all, primary);
    for problem in violations.into_iter().filter_map(|violation| violation.problem) {
        match problems.iter_mut().find(|known| known.code == problem.code) {
            Some(known) => {
                known.message = format!("{}; also, {}", known.message, problem.message);
                known.unfit_for.extend(problem.unfit_for);
                known.unfit_for.sort();
                known.unfit_for.dedup();
            }
            None => problems.push(problem),
        }
    }
    problems
}

/// Why automation must not start or re-point a replica with these channels.
pub fn reason_to_skip_channels(channels: &[ChannelSettings]) -> Option<String> {
    let evidence = channels::find_until_condition(channels).or_else(|| channels::find_named(channels))?;
    Some(evidence.to_string())
}
