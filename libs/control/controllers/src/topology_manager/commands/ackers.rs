//! Stops the replicas that acknowledge the old primary's commits. Once too few remain, the old primary can no longer
//! confirm a write as durable, even to clients that still reach it.
//!
//! The receivers stay stopped while the emergency failover holds the claim. Whatever the outcome, the next pass of
//! [`crate::replica::converge`] restarts them on every site that is still a replica.

use std::time::Duration;

use bloodraven_group::{durability, fitness};
use bloodraven_lease::AckersStopped;
use bloodraven_ports::{DatabaseError, DatabaseSession, Locked, Ports, SemiSyncReplica, ServerAddress};
use bloodraven_types::{Group, HolderIdentity, RunRef, SiteName, SiteState};
use futures::future::join_all;

use crate::common::step_context::{CancelFlag, StepContext};
use crate::common::stop_receiver::stop_under_role_lock;
use crate::common::time::timeout;

/// Timeout for stopping one acknowledging replica. It is short because the proof waits for these replicas while the
/// lease is expiring anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops every reachable replica that acknowledges the former holder's commits, and returns the proof if enough of them
/// are stopped. Replicas that were stopped earlier are checked again, because all must be stopped at the same time.
pub(super) async fn stop_ackers<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    about: &RunRef,
    cancel: &CancelFlag,
    former: &HolderIdentity,
) -> Option<AckersStopped> {
    let quorum = durability::quorum(group, &former.site, former.server_uuid)?;
    let stops = quorum.ackers.iter().map(|site| async move {
        let stop = stop_under_role_lock(ctx, about, cancel, site, STOP_TIMEOUT, stop_acknowledging);
        timeout(&ctx.clock, STOP_TIMEOUT, stop).await?.then(|| site.clone())
    });
    let (stopped, unlisted) = futures::join!(join_all(stops), find_unlisted_ackers(ctx, group, &former.site));
    let stopped: Vec<SiteName> = stopped.into_iter().flatten().collect();
    // An unlisted acknowledger is left as it is, so that the survey finds it too. The wait for the lease covers it.
    (stopped.len() >= quorum.needed && !unlisted.iter().any(|(_, replica)| replica.active)).then(|| AckersStopped {
        stopped,
        ackers: u32::try_from(quorum.ackers.len()).unwrap_or(u32::MAX),
        wait_count: quorum.wait_count,
    })
}

/// The replicas that are configured to acknowledge although the status rules that out, as far as they respond.
pub(super) async fn find_unlisted_ackers<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteName,
) -> Vec<(SiteName, SemiSyncReplica)> {
    let possible = durability::possible_ackers(group, primary);
    let unlisted = group.spec.sites.iter().filter(|site| {
        durability::is_acker(&group.spec, site)
            && site.name != *primary
            && !possible.contains(&site.name)
            && fitness::status_of(group, &site.name).is_none_or(|status| status.state != SiteState::Unreachable)
    });
    let checks = unlisted.map(|site| {
        let check = async move {
            let address = ServerAddress::administrative(group, site);
            let mut session = ctx.sessions.take_verified(&address).await.ok()?;
            let replica = session.read_semi_sync().await.ok()?.replica;
            let replica = replica.filter(|replica| replica.enabled || replica.active);
            let has_channel = replica.is_some() && !session.observe().await.ok()?.channels.is_empty();
            ctx.sessions.put(session);
            Some((site.name.clone(), replica.filter(|_| has_channel)?))
        };
        timeout(&ctx.clock, STOP_TIMEOUT, check)
    });
    join_all(checks).await.into_iter().flatten().flatten().collect()
}

/// Stops one replica's acknowledgements. A server without a channel sends none. Semi-sync is also disabled, so that a
/// restarted receiver sends none either.
async fn stop_acknowledging<S: DatabaseSession>(mut session: Locked<S>) -> Result<(Locked<S>, bool), DatabaseError> {
    if session.observe().await?.channels.is_empty() {
        return Ok((session, true));
    }
    session.set_semi_sync_replica(false).await?;
    session.stop_receiver().await?;
    let observed = session.observe().await?;
    let is_stopped = observed.channels.iter().all(|channel| !channel.io_running);
    Ok((session, is_stopped))
}
