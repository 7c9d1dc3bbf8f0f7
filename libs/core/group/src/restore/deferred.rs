//! The sites that writes do not wait for. The topology manager reclones them, whatever `spec.replication.rejoin` is.

use bloodraven_types::fitness::SiteJob;
use bloodraven_types::restore::{DeferredSite, SavedChannel};
use bloodraven_types::{Group, GroupStatus, ProblemCode, ServerUuid, SiteName, SiteRole};

use crate::{durability, fitness};

/// Orders the sites, best acknowledger first. The order is recorded, because the clones destroy the evidence for it.
///
/// Returns none if their channels differ in TLS settings, since a reclone copies its donor's.
pub fn rank(group: &Group, mut sites: Vec<DeferredSite>, channels: &[SavedChannel]) -> Vec<DeferredSite> {
    let channels = super::unfinished(group).map_or(channels, |earlier| &earlier.channels);
    if channels
        .iter()
        .zip(channels.iter().skip(1))
        .any(|(one, next)| one.tls != next.tls)
    {
        return Vec::new();
    }
    sites.sort_by_key(|DeferredSite { site, .. }| {
        (
            !durability::is_acknowledging(group, site),
            !fitness::is_fit(group, site, SiteJob::Acknowledger),
            channels
                .iter()
                .any(|channel| channel.site == *site && channel.source_delay_seconds > 0),
            group
                .site(site)
                .is_none_or(|site| site.role != SiteRole::PrimaryCandidate),
        )
    });
    sites
}

/// The server of this site that a complete restore has left to a reclone, until one has replaced its data and ended.
pub fn server(group: &Group, site: &SiteName) -> Option<ServerUuid> {
    let restore = super::in_effect(group).filter(|restore| restore.completion_time.is_some())?;
    let deferred = restore.deferred.iter().find(|deferred| deferred.site == *site)?;
    Some(deferred.server_uuid)
}

/// Whether the status shows that server without the restored data.
pub fn awaits_reclone(group: &Group, site: &SiteName) -> bool {
    server(group, site)
        .zip(fitness::status_of(group, site))
        .is_some_and(|(server, status)| {
            status.server_uuid == Some(server) && fitness::has_problem(&status.problems, ProblemCode::NotRestored)
        })
}

/// Ends the restore's permission to discard the site's data.
pub fn remove(status: &mut GroupStatus, site: &SiteName) {
    if let Some(restore) = &mut status.restore {
        restore.deferred.retain(|deferred| deferred.site != *site);
    }
}
