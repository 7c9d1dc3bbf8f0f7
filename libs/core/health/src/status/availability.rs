//! Decides whether a site counts as available in a disruption budget or a rollout, and which site is best to promote.

use bloodraven_group::fitness::{self};
use bloodraven_group::view::recorded::status_of;
use bloodraven_group::view::work;
use bloodraven_group::{durability, primary, site_data};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteRole, SiteState};

use super::summary;

/// Returns why a replica is unavailable, as a phrase that follows the site's name.
///
/// The primary is always available. While there is no primary, replication is not judged: an unready pod leaves its
/// Services, and replicas should keep serving reads then.
pub fn unavailability(group: &Group, site: &SiteName) -> Option<&'static str> {
    let primary = primary::published(group);
    let status = status_of(group, site).filter(|_| primary != Some(site))?;
    if work::active_reclone(group).is_some_and(|reclone| reclone.site == *site) {
        return Some("is being recloned");
    }
    if status.divergent_gtid.is_some() {
        return Some("has errant transactions that the primary lacks");
    }
    if site_data::describe_pending_reclone(group, site).is_some() {
        return Some("needs a reclone");
    }
    primary?;
    match status.state {
        SiteState::Unknown | SiteState::Unreachable | SiteState::Saturated => Some("is unreachable"),
        SiteState::Writable => Some("is writable but is not the primary"),
        SiteState::ReadOnly => {
            let limit = match group.site(site)?.role {
                SiteRole::ReadOnly => group.spec.replication.readers_limit(),
                SiteRole::PrimaryCandidate | SiteRole::DisasterRecovery => {
                    group.spec.replication.max_lag_seconds.into()
                }
            };
            let problem = summary::replica_problem(status, limit).map(|(_, description)| description);
            problem.or_else(|| describe_stall(group, site, status))
        }
    }
}

/// A stalled replica stays within the lag limit for minutes, in which evicting another site could stop all writes.
fn describe_stall(group: &Group, site: &SiteName, status: &SiteStatus) -> Option<&'static str> {
    // Without `since`, the problem is a setting such as `transaction_read_only`, not a stall.
    let mut problems = status.problems.iter();
    if problems.any(|problem| problem.code == ProblemCode::CommitsBlocked && problem.since.is_some()) {
        return Some("cannot commit, because of a full or unresponsive disk or a global read lock");
    }
    let is_stalled = fitness::has_problem(&status.problems, ProblemCode::ReceiverStalled);
    (is_stalled && durability::is_acknowledging(group, site))
        .then_some("receives no transactions, so it cannot acknowledge commits")
}

/// The readiness of a site's pod.
///
/// A candidate that has been unavailable becomes ready only when it could take over, because a rolling node upgrade
/// may evict the primary next. From then on the larger limit for reads applies, so a burst of writes does not remove
/// it from its Services.
#[derive(Clone, Copy, Debug, Default)]
pub struct Readiness {
    could_take_over: bool,
}

impl Readiness {
    /// Returns why the site is not ready, given the next version of its group.
    pub fn update(&mut self, group: &Group, site: &SiteName) -> Option<&'static str> {
        // An unready pod would leave the replicas' Service while it connects to a new primary.
        if self.could_take_over
            && status_of(group, site).is_some_and(|status| status.serves_reads && !status.replicating)
        {
            return None;
        }
        if let Some(problem) = unavailability(group, site) {
            self.could_take_over = false;
            return Some(problem);
        }
        let (primary, status) = primary::published(group).zip(status_of(group, site))?;
        let is_standby = primary != site && group.site(site)?.role == SiteRole::PrimaryCandidate;
        if is_standby && !self.could_take_over {
            if !is_caught_up(group, status) {
                return Some("has not caught up with the primary");
            }
            if status.sidecar_problem.is_some() {
                return Some("has a sidecar that is not ready");
            }
        }
        self.could_take_over = true;
        None
    }
}

/// Whether a replica's lag, not counting its intended delay, is known and within `spec.plannedFailover.maxLagAtFence`.
pub fn is_caught_up(group: &Group, status: &SiteStatus) -> bool {
    let limit = group.spec.planned_failover.max_lag_at_fence.get().as_secs();
    let lag = status.seconds_behind_source;
    lag.is_some_and(|lag| lag.saturating_sub(status.source_delay_seconds) <= limit)
}

/// Returns the sites that a planned failover could promote, best first: those that have caught up, in the order of
/// `spec.splitBrainPolicy.sitePriorities`, then by lag, then in the order of the spec.
pub fn ranked_candidates(group: &Group) -> Vec<&SiteName> {
    let Some(primary) = primary::published(group) else {
        return Vec::new();
    };
    let sites = group.spec.sites.iter();
    let mut candidates: Vec<(&SiteName, &SiteStatus)> = sites
        .filter(|site| site.role == SiteRole::PrimaryCandidate && site.name != *primary)
        .filter_map(|site| Some((&site.name, status_of(group, &site.name)?)))
        .filter(|(site, status)| {
            unavailability(group, site).is_none()
                && status.sidecar_problem.is_none()
                && status.source_delay_seconds == 0
                && fitness::is_fit(group, site, SiteJob::Target)
        })
        .collect();
    let priorities = &group.spec.split_brain_policy.site_priorities;
    candidates.sort_by_key(|(site, status)| {
        let is_behind = !is_caught_up(group, status);
        let priority = priorities.iter().position(|preferred| preferred == *site);
        let lag = status.seconds_behind_source.unwrap_or(u64::MAX);
        (is_behind, priority.unwrap_or(usize::MAX), lag)
    });
    candidates.into_iter().map(|(site, _)| site).collect()
}
