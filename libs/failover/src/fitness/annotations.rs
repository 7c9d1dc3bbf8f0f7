//! The annotations with which an administrator pauses a site or accepts its data.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::annotation::{ACCEPTED_DATA, PAUSED_SITES};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::{Group, SiteName, Timestamp};

use super::code;

/// The names in the pause annotation. Commas and white space both separate them.
pub fn paused_sites(group: &Group) -> BTreeSet<&str> {
    annotation_entries(group, PAUSED_SITES).collect()
}

/// Whether an administrator has paused the site.
pub fn is_paused(group: &Group, site: &SiteName) -> bool {
    annotation_entries(group, PAUSED_SITES).any(|name| name.eq_ignore_ascii_case(site.as_str()))
}

/// The command that lets failovers proceed without a site, as the end of a message.
pub fn pause_advice(group: &Group, site: &SiteName) -> String {
    format!(
        "to continue without it: kubectl bloodraven pause {} {site}",
        group.key.name
    )
}

pub(super) fn pause_problem(group: &Group, site: &SiteName) -> Option<SiteProblem> {
    is_paused(group, site).then(|| {
        SiteProblem::new(
            code::PAUSED,
            &[SiteJob::Target, SiteJob::Replica, SiteJob::Acknowledger, SiteJob::Donor],
            format!(
                "the site is paused; to resume it: kubectl bloodraven resume {} {site}",
                group.key.name
            ),
        )
    })
}

/// For each site, the time up to which an administrator has accepted its data.
pub fn data_acceptance_times(group: &Group) -> BTreeMap<&str, Timestamp> {
    let entry = |text| {
        let (site, time) = str::split_once(text, '=')?;
        Some((site, time.parse().ok()?))
    };
    annotation_entries(group, ACCEPTED_DATA).filter_map(entry).collect()
}

fn annotation_entries<'a>(group: &'a Group, annotation: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let value = group.annotation(annotation).unwrap_or_default();
    value
        .split(|c: char| c == ',' || c.is_whitespace())
        .filter(|entry| !entry.is_empty())
}
