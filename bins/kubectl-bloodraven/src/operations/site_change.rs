//! Plans the changes for manual maintenance of one site.

use std::collections::BTreeSet;

use anyhow::bail;
use bloodraven_group::{durability, fitness};
use bloodraven_types::annotation::{ACCEPTED_DATA, PAUSED_SITES};
use bloodraven_types::{EmergencyFailover, Group, SiteName, SiteRole, plugin};

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::queries::find_site;
use crate::output::render::durability::describe_lone_period;

/// Plans a change for a site, or says why it is refused.
pub(crate) type Plan = fn(&Group, &SiteName) -> anyhow::Result<Change>;

/// The change to one annotation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) annotation: &'static str,
    /// Empty removes the annotation.
    pub(crate) value: String,
    pub(crate) report: String,
}

impl Change {
    /// Writes the change over exactly this version of the group.
    pub(crate) async fn write(&self, server: &ApiServer, group: &Group) -> anyhow::Result<WriteOutcome> {
        let value = Some(self.value.as_str()).filter(|value| !value.is_empty());
        server.annotate(group, self.annotation, value).await
    }
}

/// Pauses a replica.
pub(crate) fn pause(group: &Group, site: &SiteName) -> anyhow::Result<Change> {
    find_site(group, site)?;
    if group.status.active_site.as_ref() == Some(site) {
        bail!(
            "{site} is the primary; fail over first: {}",
            plugin!(group.key, "promote", "SITE")
        );
    }
    if durability::is_acknowledging(group, site) && durability::lacks_ackers_without(group, site) {
        bail!(
            "without {site} too few sites would acknowledge commits (the floor of spec.semiSync is {}); repair another site, or {}",
            durability::floor(group),
            durability::waiver_advice(group)
        );
    }
    let mut paused = fitness::annotations::paused_sites(group);
    paused.insert(site.as_str());
    let lone = describe_lone_period(group, site).map(|text| format!(" Meanwhile {text}."));
    let report = format!(
        "{site} is paused: it is not repaired, promoted or read from.{} To resume: {}",
        lone.unwrap_or_default(),
        plugin!(group.key, "resume", site)
    );
    Ok(pause_change(paused, report))
}

/// Ends a pause. This also removes the name of a site that has left the group.
pub(crate) fn resume(group: &Group, site: &SiteName) -> anyhow::Result<Change> {
    if group.spec.retired_sites.contains(site) && group.site(site).is_some() {
        bail!("{site} is retired, which cannot be undone");
    }
    let mut paused = fitness::annotations::paused_sites(group);
    let report = if fitness::is_paused(group, site) {
        format!("{site} is resumed, and the controllers manage its replication again")
    } else {
        find_site(group, site)?;
        format!("{site} is not paused")
    };
    paused.retain(|name| !name.eq_ignore_ascii_case(site.as_str()));
    Ok(pause_change(paused, report))
}

/// Accepts the data of a site despite the problems that the status shows now. Later problems are not covered.
pub(crate) fn accept_data(group: &Group, site: &SiteName) -> anyhow::Result<Change> {
    find_site(group, site)?;
    let problems = fitness::recorded_problems(group, site);
    let remembered: Vec<_> = problems
        .iter()
        .filter(|problem| fitness::can_be_accepted(problem))
        .collect();
    let Some(latest) = remembered.iter().filter_map(|problem| problem.since).max() else {
        bail!(
            "{site} has no problem that accepting its data would resolve; first remove any setting that skips changes. See: {}",
            plugin!(group.key, "status")
        );
    };
    // The site's recovery state is assessed again only when there is a primary.
    let is_candidate = group
        .site(site)
        .is_some_and(|site| site.role == SiteRole::PrimaryCandidate);
    let next = if is_candidate
        && group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live)
    {
        format!(
            ". The emergency failover may still need: {}",
            plugin!(group.key, "choose", site, "--accept-loss")
        )
    } else {
        String::new()
    };
    let codes: Vec<&str> = remembered.iter().map(|problem| problem.code.as_str()).collect();
    Ok(Change {
        annotation: ACCEPTED_DATA,
        value: fitness::annotations::with_acceptance(group, site, latest),
        report: format!(
            "the data of {site} is accepted despite {}; a failover loses any rows that its target lacks{next}",
            codes.join(", ")
        ),
    })
}

fn pause_change(paused: BTreeSet<&str>, report: String) -> Change {
    Change {
        annotation: PAUSED_SITES,
        value: paused.into_iter().collect::<Vec<_>>().join(","),
        report,
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_types::ProblemCode;
    use bloodraven_types::enums::Durability;
    use bloodraven_types::fitness::{SiteJob, SiteProblem};

    use super::*;
    use crate::fixture::{Fixture, now};

    fn value(plan: Plan, group: &Group, site: &str) -> Option<String> {
        plan(group, &SiteName::new(site)).ok().map(|change| change.value)
    }

    /// Pausing and resuming change only the named site's entry.
    #[test]
    fn other_paused_sites_stay_paused() {
        let mut group = Fixture::idle().group();
        group.annotations.insert(PAUSED_SITES.to_owned(), "ord".to_owned());
        assert_eq!(value(pause, &group, "pdx").as_deref(), Some("ord,pdx"));
        assert_eq!(value(resume, &group, "pdx").as_deref(), Some("ord"));
        assert_eq!(value(resume, &group, "ord").as_deref(), Some(""));
    }

    /// The primary, an unknown site and the last acknowledger cannot be paused, but a site that is down can.
    #[test]
    fn a_pause_never_stops_commits() {
        let mut group = Fixture::idle().group();
        group.spec.durability = Some(Durability::SemiSync);
        for site in ["iad", "fra", "pdx"] {
            assert!(value(pause, &group, site).is_none(), "{site}");
        }
        assert!(value(pause, &group, "ord").is_some());
    }

    /// Without a floor the last acknowledger can be paused, and the report says that the primary is then alone.
    #[test]
    fn a_pause_names_a_lone_primary() {
        let report = |site: &str| pause(&Fixture::idle().group(), &site.into()).unwrap().report;
        assert!(report("pdx").contains("iad is alone"));
        assert!(!report("ord").contains("alone"));
    }

    /// Data is accepted up to the time of the problem on record, and only if there is one.
    #[test]
    fn only_a_recorded_problem_is_accepted() {
        let mut group = Fixture::idle().group();
        assert!(value(accept_data, &group, "pdx").is_none());
        let problem = SiteProblem::new(ProblemCode::DataMayDiffer, &[SiteJob::Target], "").first_seen(now());
        for site in &mut group.status.sites {
            site.problems.push(problem.clone());
        }
        assert_eq!(value(accept_data, &group, "pdx"), Some(format!("pdx={}", now())));
    }
}
