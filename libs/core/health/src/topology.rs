//! Derives the topology from the probes of all sites: the active site, and the replicas that can serve reads.

use bloodraven_group::fitness::{self};
use bloodraven_group::run::follow_up;
use bloodraven_group::{primary, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, GroupSpec, ProblemCode, ServerUuid, SiteName, SiteRole, SiteState};

/// Returns the only writable site if it is promotable and has not been replaced. Returns `None` if a second site of any role is writable. For a standby,
/// returns its head unless that is unreachable.
pub fn active_site(group: &Group, sites: &[SiteStatus]) -> Option<SiteName> {
    if standby::is_standby(group) {
        let responds = |head: &&SiteName| {
            sites
                .iter()
                .any(|site| site.name == head.as_str() && site.state != SiteState::Unreachable)
        };
        return primary::head(group).filter(responds).cloned();
    }
    let mut writable = sites.iter().filter(|site| site.state == SiteState::Writable);
    let first = writable.next()?;
    if writable.next().is_some() {
        return None;
    }
    let site = group.spec.sites.iter().find(|site| site.name.as_str() == first.name)?;
    match site.role {
        SiteRole::PrimaryCandidate => Some(site.name.clone()).filter(|name| !is_replaced(group, name)),
        SiteRole::DisasterRecovery | SiteRole::ReadOnly => None,
    }
}

/// Whether a failover has given the role to another site. Once its acknowledgers are stopped, a primary is replaced while it is
/// still writable, and it stays so until its lease expires. If its successor restarts meanwhile, it is the only writable site,
/// and taking it for the primary would make the successor's writes errant.
fn is_replaced(group: &Group, site: &SiteName) -> bool {
    group.spec.wait_count().is_some()
        && group.spec.write_lease.enabled
        && primary::last_promoted(group).is_some_and(|last| last.site != *site)
        && follow_up::last_failover_target(group).is_some_and(|target| target != *site && group.site(&target).is_some())
}

/// Sets a message on each site that shares its server UUID with another. Neither is fenced because of the other's state
/// (report B73).
pub fn report_duplicate_uuids(sites: &mut [SiteStatus]) {
    let known: Vec<(String, Option<ServerUuid>)> = sites
        .iter()
        .map(|site| {
            let answers = match site.state {
                SiteState::Writable | SiteState::ReadOnly => true,
                SiteState::Unknown | SiteState::Unreachable | SiteState::Saturated => false,
            };
            (site.name.clone(), site.server_uuid.filter(|_| answers))
        })
        .collect();
    for (at, site) in sites.iter_mut().enumerate() {
        let Some(server) = known.get(at).and_then(|(_, server)| *server) else {
            continue;
        };
        let twin = known
            .iter()
            .find(|(name, other)| *name != site.name && *other == Some(server));
        if let Some((twin, _)) = twin {
            site.message = Some(describe_duplicate_uuid(&site.name, twin, server));
        }
    }
}

/// Describes two sites that share a server UUID, and how to fix that.
pub fn describe_duplicate_uuid(site: &str, other: &str, server: ServerUuid) -> String {
    format!(
        "\"{site}\" and \"{other}\" have the same server UUID ({server}): make each site's host resolve only to its own server, and give \
         a cloned server its own auto.cnf"
    )
}

/// Returns the transactions that a replica lacks and the primary has purged, if any. Replication from that primary
/// would fail repeatedly with error 1236 (report B74).
pub fn missing_purged_transactions(follower: &GtidSet, purged: &GtidSet) -> Option<GtidSet> {
    Some(purged.subtract(follower)).filter(|lost| !lost.is_empty())
}

/// Whether to route reads to a site: it is read-only, both threads are running, it replicates directly from the
/// primary, and its lag is within the limit for readers. A site with unknown lag does not qualify (PF-TOP-05).
pub fn can_serve_reads(spec: &GroupSpec, site: &SiteStatus) -> bool {
    !is_unfit_for_reads(spec, site)
        && site.replicating
        && site.source_convergence_state == Some(ConvergenceState::Converged)
        && site.seconds_behind_source.is_some()
}

/// Whether a site must not serve reads, whatever the state of the primary.
pub(super) fn is_unfit_for_reads(spec: &GroupSpec, site: &SiteStatus) -> bool {
    let distorts_reads = [
        ProblemCode::Paused,
        ProblemCode::UntilCondition,
        ProblemCode::SourceHistoryShrank,
        ProblemCode::NotRestored,
    ];
    distorts_reads
        .iter()
        .any(|code| fitness::has_problem(&site.problems, code))
        || site.state != SiteState::ReadOnly
        || site.source_convergence_state == Some(ConvergenceState::Blocked)
        || site
            .seconds_behind_source
            .is_some_and(|behind| behind > spec.replication.readers_limit())
}
