//! The wait count with which a server begins to accept writes.
//!
//! A run stores its target's count with the intent to promote, and copies it to `inForce` in the write that adds the lineage
//! entry. Until then the run may need the old record.

use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::{GroupStatus, MemberServer, SemiSyncInForce};
use bloodraven_types::record::Promotion;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName};

use super::{available_members, floor, has_outdated_sidecar, next_generation, recorded_count};
use crate::fitness::{self};
use crate::ownership::claim;

/// The count for a target with these problems, which this many members can follow. `None` under asynchronous replication.
pub fn promotion_count(group: &Group, target: &SiteName, problems: &[SiteProblem], followers: usize) -> Option<u32> {
    let lacks_source_plugin = problems
        .iter()
        .any(|problem| problem.code == ProblemCode::SemiSyncPluginMissing && !problem.prevents(SiteJob::Acknowledger));
    let can_wait = !lacks_source_plugin && !has_outdated_sidecar(group, target);
    let followers = u32::try_from(followers).ok().filter(|_| can_wait).unwrap_or(0);
    Some(followers.min(group.spec.wait_count()?).max(floor(group)))
}

/// The count for the target of a planned failover.
pub fn planned_opening_count(group: &Group, target: &SiteName) -> Option<u32> {
    let problems = fitness::recorded_problems(group, target);
    promotion_count(group, target, &problems, available_members(group, target).count())
}

/// The promotion of this server that is in progress, unless the record has been written since. The topology manager may change
/// the count as soon as a planned failover has released the claim, which is before the run ends.
pub(super) fn pending_promotion(group: &Group, server: ServerUuid) -> Option<&Promotion> {
    let emergency = group
        .status
        .emergency
        .as_deref()
        .filter(|run| run.is_live() && run.phase.needs_claim());
    let promotions = [
        emergency.and_then(|run| run.promotion.as_ref()),
        claim::live_run(group).and_then(|run| run.promotion.as_ref()),
    ];
    let generation = group
        .status
        .semi_sync
        .as_ref()
        .and_then(|status| status.generation.as_ref());
    promotions.into_iter().flatten().find(|promotion| {
        promotion.target_server_uuid == server && promotion.semi_sync_generation.as_ref() == generation
    })
}

/// How many acknowledgements the server's commits must wait for before it is made writable. It never opens below its recorded
/// count, on which a failover would rely.
pub fn opening_count(group: &Group, server: ServerUuid) -> u32 {
    let promised = pending_promotion(group, server).and_then(|promotion| promotion.wait_count);
    let promised = promised.min(group.spec.wait_count()).unwrap_or(0);
    floor(group).max(recorded_count(group, server)).max(promised)
}

/// Records the count with which `server` was promoted. `members` are the servers as they were before it opened: their earlier
/// acknowledgements no longer matter, because the promotion's GTID set has those writes.
pub fn record_promotion<'a>(
    group: &Group,
    status: &mut GroupStatus,
    server: ServerUuid,
    members: impl IntoIterator<Item = (&'a SiteName, MemberServer)>,
) {
    let promised = pending_promotion(group, server).and_then(|promotion| promotion.wait_count);
    let Some((semi_sync, promised)) = status.semi_sync.as_mut().zip(promised) else {
        return;
    };
    let wait_count = promised.max(recorded_count(group, server));
    semi_sync.in_force = (wait_count > 0).then_some(SemiSyncInForce {
        server_uuid: server,
        wait_count,
    });
    for (site, member) in members {
        if semi_sync.ackers.contains(site) {
            semi_sync.servers.insert(site.to_string(), member);
        }
    }
    semi_sync.generation = Some(next_generation(group));
}
