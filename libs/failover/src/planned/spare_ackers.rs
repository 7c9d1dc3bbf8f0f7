//! Chooses the acknowledgers that replicate from a planned failover's target before the source is fenced. The target's
//! first commit would otherwise wait for a replica's handshake of 15 round trips.

use std::collections::BTreeSet;

use bloodraven_types::fitness::SiteJob;
use bloodraven_types::latest::Group;
use bloodraven_types::{Outcome, Phase, SiteName, SiteRole, SiteSpec};

use crate::view::primary;
use crate::{durability, fitness};

/// The sites to attach to the target, given the replicas that acknowledge the source's commits right now. Empty unless
/// both the source and the target then have enough acknowledgers.
pub fn choose<'a>(group: &'a Group, target: &SiteName, acknowledging: &BTreeSet<SiteName>) -> Vec<&'a SiteSpec> {
    let needed = durability::wait_count(&group.spec).unwrap_or_default() as usize;
    let is_reliable = |site: &&SiteSpec| {
        acknowledging.contains(&site.name)
            && durability::is_listed_acker(group, &site.name)
            && durability::is_acknowledging(group, &site.name)
            && [SiteJob::Acknowledger, SiteJob::Replica]
                .into_iter()
                .all(|job| fitness::is_fit(group, &site.name, job))
            && fitness::status_of(group, &site.name).is_some_and(durability::can_replicate)
    };
    let mut reliable: Vec<&SiteSpec> = group.spec.sites.iter().filter(is_reliable).collect();
    if reliable.len() < needed * 2 {
        return Vec::new();
    }
    reliable.retain(|site| site.name != *target);
    // Another candidate is of more use as a direct replica, in case this run fails.
    reliable.sort_by_key(|site| site.role == SiteRole::PrimaryCandidate);
    reliable.truncate(needed);
    reliable
}

/// Whether the status alone leaves room for [`choose`] to find any.
pub fn may_have_spares(group: &Group, target: &SiteName) -> bool {
    let all = group.spec.sites.iter().map(|site| site.name.clone()).collect();
    !choose(group, target, &all).is_empty()
}

/// The target of the latest run, if that run has promoted nothing and no failover has followed it. A spare may still
/// replicate from that site.
pub fn abandoned_target(group: &Group) -> Option<&SiteSpec> {
    let run = group.run()?;
    let has_promoted_nothing = run.result.as_ref().map_or(run.phase == Phase::Admitting, |result| {
        matches!(result.outcome, Outcome::NotStarted | Outcome::RolledBack)
    });
    let last_failover = group.status.last_failover.as_ref();
    let is_latest = last_failover.is_none_or(|failover| failover.time <= run.start_time);
    let target = group.site(&run.target_site)?;
    (has_promoted_nothing && is_latest && primary::observed(group) != Some(&target.name)).then_some(target)
}
