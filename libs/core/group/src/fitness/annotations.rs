//! The annotations with which an administrator pauses a site, or accepts or rejects its data.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::annotation::{ACCEPTED_DATA, DIFFERING_DATA, PAUSED_SITES};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::text::escape_controls;
use bloodraven_types::{Group, ProblemCode, SiteName, Timestamp, plugin};

/// The names in the pause annotation. Commas and white space both separate them.
pub fn paused_sites(group: &Group) -> BTreeSet<&str> {
    annotation_entries(group, PAUSED_SITES).collect()
}

/// Whether an administrator has paused or retired the site.
pub fn is_paused(group: &Group, site: &SiteName) -> bool {
    group.spec.retired_sites.contains(site)
        || annotation_entries(group, PAUSED_SITES).any(|name| name.eq_ignore_ascii_case(site.as_str()))
}

/// The command that lets failovers proceed without a site, as the end of a message.
pub fn pause_advice(group: &Group, site: &SiteName) -> String {
    format!("to continue without it: {}", plugin!(group.key, "pause", site))
}

/// The problem of a paused or retired site.
pub fn pause_problem(group: &Group, site: &SiteName) -> Option<SiteProblem> {
    is_paused(group, site).then(|| {
        SiteProblem::new(
            ProblemCode::Paused,
            &[SiteJob::Target, SiteJob::Replica, SiteJob::Acknowledger, SiteJob::Donor],
            if group.spec.retired_sites.contains(site) {
                "the site is retired; remove it from spec.sites".to_owned()
            } else {
                format!(
                    "the site is paused; to resume it: {}",
                    plugin!(group.key, "resume", site)
                )
            },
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

/// The value of [`ACCEPTED_DATA`] with the site's data accepted up to `time`.
pub fn with_acceptance(group: &Group, site: &SiteName, time: Timestamp) -> String {
    let mut accepted = data_acceptance_times(group);
    accepted
        .entry(site.as_str())
        .and_modify(|known| *known = time.max(*known))
        .or_insert(time);
    let entries: Vec<String> = accepted.iter().map(|(site, time)| format!("{site}={time}")).collect();
    entries.join(",")
}

/// The object in which the site was found to differ from the primary, unless that may have been repaired since.
pub fn reported_difference<'a>(group: &'a Group, site: &SiteName) -> Option<&'a str> {
    let (mut lines, prefix) = (
        group.annotation(DIFFERING_DATA)?.lines(),
        difference_prefix(group, site)?,
    );
    lines.find_map(|line| line.strip_prefix(&prefix))
}

/// The value of [`DIFFERING_DATA`] with a difference in `object` added for the site.
pub fn with_difference(group: &Group, site: &SiteName, object: &str) -> String {
    let lines = group.spec.sites.iter().filter_map(|other| {
        let object = reported_difference(group, &other.name).or((other.name == *site).then_some(object))?;
        Some(difference_prefix(group, &other.name)? + &escape_controls(object))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Everything that changes when a site's data is replaced or accepted. An entry so expires without a comparison of clocks.
fn difference_prefix(group: &Group, site: &SiteName) -> Option<String> {
    let server = super::status_of(group, site)?.server_uuid?;
    let recloned = group.status.reclone.as_ref().map(|reclone| reclone.start_time);
    let [recloned, accepted] = [recloned, data_acceptance_times(group).get(site.as_str()).copied()]
        .map(|time| time.map_or(0, |time| time.inner().as_second()));
    Some(format!(
        "{site} {server}/{}/{recloned}/{accepted} ",
        group.status.topology_generation
    ))
}

fn annotation_entries<'a>(group: &'a Group, annotation: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let value = group.annotation(annotation).unwrap_or_default();
    value
        .split(|c: char| c == ',' || c.is_whitespace())
        .filter(|entry| !entry.is_empty())
}
