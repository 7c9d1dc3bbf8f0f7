//! The caches of a group.

use bloodraven_types::Group;
use bloodraven_types::cache::CacheSiteStatus;

use super::columns::table;
use super::formatting::or_placeholder;

/// Renders the cache table. Empty if the group has no cache.
pub(super) fn caches(group: &Group) -> String {
    if !group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) {
        return String::new();
    }
    let Some(status) = group.status.dragonfly.as_deref() else {
        return "\nCache: no status yet; check that the dragonfly-promoter is running\n".to_owned();
    };
    let message = if status.message.is_empty() {
        String::new()
    } else {
        format!(": {}", status.message)
    };
    let heading = ["NAME", "ROLE", "ENGINE", "LINK", "SOURCE", "MESSAGE"];
    format!(
        "\nCache: {:?}{message}\n{}",
        status.phase,
        table(&heading, status.sites.iter().map(row))
    )
}

fn row(site: &CacheSiteStatus) -> Vec<String> {
    let engine = site.engine.zip(site.version.as_ref());
    let link = if site.sync_in_progress {
        Some("syncing")
    } else {
        site.link_status.as_deref()
    };
    let stale = site.stale_reason.map(|reason| format!("data is stale ({reason:?})"));
    vec![
        site.name.clone(),
        site.role.as_str().to_owned(),
        or_placeholder(engine.map(|(engine, version)| format!("{} {version}", engine.as_str()))),
        or_placeholder(link),
        or_placeholder(site.source_host.as_ref()),
        or_placeholder(site.message.clone().or(stale)),
    ]
}

/// Why the cache did not move with this run, if it did not.
pub(crate) fn cache_problem(run: &bloodraven_types::PlannedFailover) -> Option<String> {
    let reason = run.dragonfly.as_ref()?.reason?;
    let cause = run.admission.cache_skip_reason.as_deref().unwrap_or(reason.as_str());
    Some(format!("the cache was not moved: {cause}"))
}
