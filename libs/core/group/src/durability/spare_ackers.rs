//! Chooses the acknowledgers that replicate from a planned failover's target before the source is fenced. The target's
//! first commit would otherwise wait for a replica's handshake of 15 round trips.

use std::collections::BTreeSet;

use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{GroupStatus, SpareAckers};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, SiteName, SiteRole, SiteSpec};

use crate::{durability, fitness, primary};

/// The sites to attach to the target, given the replicas that acknowledge the source's commits right now. Empty unless
/// both the source and the target then have enough acknowledgers.
pub fn choose<'a>(group: &'a Group, target: &SiteName, acknowledging: &BTreeSet<SiteName>) -> Vec<&'a SiteSpec> {
    let needed = durability::planned_opening_count(group, target).unwrap_or_default() as usize;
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

/// The targets of the latest runs, if those have promoted nothing and no failover has followed them. A spare may still
/// replicate from these sites.
pub fn abandoned_targets(group: &Group) -> impl Iterator<Item = &SiteSpec> {
    let earlier = recorded(group).into_iter().flat_map(|spares| &spares.earlier_targets);
    let latest = run_without_promotion(group).map(|run| &run.target_site);
    earlier
        .chain(latest)
        .filter(|target| primary::observed(group) != Some(target))
        .filter_map(|target| group.site(target))
}

/// The spares of the runs that [`abandoned_targets`] covers.
pub fn recorded(group: &Group) -> Option<&SpareAckers> {
    let run = run_without_promotion(group)?;
    let spares = group.status.spare_ackers.as_ref();
    spares.filter(|spares| spares.run_id == run.run_id)
}

/// `next` with the earlier spares, if it begins a run that inherits spares. The new run replaces the only proof that
/// the previous one promoted nothing, possibly before its spares have returned.
pub fn hand_over(group: &Group, next: &GroupStatus) -> Option<GroupStatus> {
    let run = next.planned_failover.as_ref()?.run_id;
    let mut spares = recorded(group).filter(|spares| spares.run_id != run)?.clone();
    let targets: BTreeSet<SiteName> = abandoned_targets(group).map(|site| site.name.clone()).collect();
    (spares.run_id, spares.earlier_targets) = (run, Vec::from_iter(targets));
    Some(GroupStatus {
        spare_ackers: Some(spares),
        ..next.clone()
    })
}

/// The latest run, if it has promoted nothing and no failover has followed it.
fn run_without_promotion(group: &Group) -> Option<&PlannedFailover> {
    let run = group.run()?;
    let has_promoted_nothing = run.result.as_ref().map_or(run.phase == Phase::Admitting, |result| {
        matches!(result.outcome, Outcome::NotStarted | Outcome::RolledBack)
    });
    let last_failover = group.status.last_failover.as_ref();
    let is_latest = last_failover.is_none_or(|failover| failover.time <= run.start_time);
    (has_promoted_nothing && is_latest).then_some(run)
}
