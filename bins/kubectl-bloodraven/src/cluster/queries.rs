//! What several commands and views read from a group.

use anyhow::Context as _;
use bloodraven_group::history;
use bloodraven_group::ownership::claim;
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::{Group, RunId, SiteName, SiteState};

pub(crate) fn find_site<'a>(group: &'a Group, site: &SiteName) -> anyhow::Result<&'a SiteSpec> {
    let names: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
    group
        .site(site)
        .with_context(|| format!("{} has no site {site}; its sites are {}", group.key, names.join(", ")))
}

/// The run that caused the automation hold, from the status or the terminal marker. `None` if there is no hold, or only
/// the condition records it.
pub(crate) fn held_run(group: &Group) -> Option<RunId> {
    claim::active_hold(group)?.run_id
}

/// Whether the site's state predates the last failover. Sites are probed independently, so for a moment after a
/// failover the status can show two writable sites, or none.
pub(crate) fn is_awaiting_probe(group: &Group, site: &SiteStatus) -> bool {
    let last = group.status.last_failover.as_ref().filter(|_| site.last_seen.is_some());
    last.is_some_and(|last| !history::was_probed_after(group, site, last.time))
}

/// The sites that were seen to accept writes since the last failover.
pub(crate) fn writable_sites(group: &Group) -> Vec<&str> {
    let sites = group.status.sites.iter();
    let writable = sites.filter(|site| site.state == SiteState::Writable && !is_awaiting_probe(group, site));
    writable.map(|site| site.name.as_str()).collect()
}
