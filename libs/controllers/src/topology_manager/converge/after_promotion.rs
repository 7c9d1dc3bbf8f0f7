//! Repoints replicas as soon as a run has promoted its target, without waiting for the topology manager's next pass.

use bloodraven_failover::repair::reclone;
use bloodraven_failover::{durability, fitness};
use bloodraven_ports::{DatabaseError, DatabaseSession, GroupStore, Ports, ServerAddress, ServerObservation};
use bloodraven_types::RunRef;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;

use super::repoint::attach;
use super::{Urgency, read_group_if_allowed, try_converge};
use crate::common::step_context::StepContext;

/// Repoints replicas to the primary that this run has just promoted.
///
/// After an emergency failover, every site is repointed. A site still connected to the lost primary would, once the
/// link recovers, receive transactions that no other site has, and could no longer replicate from any other. After a
/// planned failover the old primary is fenced and sends nothing new, but with `spec.durability: SemiSync` the new
/// primary's clients wait until an acknowledging replica connects. Failures are left to the next pass.
pub async fn repoint_replicas<P: Ports>(ctx: &StepContext<P>, about: &RunRef) {
    let Ok(group) = ctx.store.get(&about.group).await else {
        return;
    };
    let Some(site) = durability::promotion_target(&group, about).and_then(|name| group.site(name)) else {
        return;
    };
    let may_follow = |group: &Group| durability::promotion_target(group, about) == Some(&site.name);
    let emergency = group.status.emergency.as_deref();
    let is_emergency = emergency.is_some_and(|run| run.run_id == about.run_id);
    let planned = group.run().filter(|run| run.run_id == about.run_id);
    let fenced_source = planned.and_then(|run| run.source_site.as_ref());
    let others = group.spec.sites.iter().filter(|other| other.name != site.name);
    let others = others.filter(|other| is_emergency || durability::is_acker(&group.spec, other));
    let others = others.filter(|other| reclone::replication_obstacle(&group, &other.name).is_none());
    // If it has just returned, it must not begin to acknowledge before the status excludes it.
    let others = others.filter(|other| durability::lost_former_primary(&group) != Some(&other.name));
    let attempts = others.map(|replica| async {
        let is_done = fenced_source == Some(&replica.name)
            && matches!(
                attach_fenced_source(ctx, &group, site, replica, &may_follow).await,
                Ok(true)
            );
        if !is_done
            && let Err(error) = try_converge(ctx, &group, site, replica, &may_follow, Urgency::AfterPromotion).await
        {
            tracing::debug!(site = %replica.name, %error, "could not repoint a replica to the new primary yet");
        }
    });
    futures::future::join_all(attempts).await;
}

/// Attaches the source of a planned failover if it is still as the fence left it, and returns whether it was. The gate
/// has proven that the new primary has the fenced set, so this needs none of the round trips of a comparison.
async fn attach_fenced_source<P: Ports>(
    ctx: &StepContext<P>,
    known: &Group,
    primary: &SiteSpec,
    source: &SiteSpec,
    may_act: &(impl Fn(&Group) -> bool + Sync),
) -> Result<bool, DatabaseError> {
    let mut session = ctx.sessions.take(&ServerAddress::administrative(known, source)).await?;
    let (_, observed) = session.acquire_role_lock_and_observe().await?;
    let group = read_group_if_allowed(ctx, &known.key, may_act).await;
    let is_paused = |group: &Group| fitness::is_paused(group, &source.name);
    let Some(group) = group.filter(|group| is_unchanged_since_fence(group, &observed) && !is_paused(group)) else {
        ctx.release_role_lock(session).await;
        return Ok(false);
    };
    attach(ctx, &group, primary, session).await?;
    Ok(true)
}

fn is_unchanged_since_fence(group: &Group, source: &ServerObservation) -> bool {
    group.run().and_then(|run| run.fence.as_ref()).is_some_and(|fence| {
        source.server_uuid == fence.source_server_uuid
            && source.is_fenced()
            && source.channels.is_empty()
            && fence.gtid_set.as_ref() == Some(&source.gtid_executed)
    })
}
