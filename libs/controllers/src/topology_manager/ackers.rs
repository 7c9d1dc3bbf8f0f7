//! Stopping the sites that acknowledge the old primary's commits: once too few are left, it can tell no client any more that a write is
//! durable, whether or not clients still reach it.
//!
//! The receivers stay stopped while the emergency holds the claim. A site that is a follower afterwards is started again by the next pass
//! of [`crate::topology_manager::converge`], however the emergency ends.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_failover::lease::AckersStopped;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore};
use bloodraven_types::{Group, HolderIdentity, RunRef, SiteName};

use crate::common::step_context::{CancelFlag, StepContext};
use crate::common::stop_receiver::stop_one;
use crate::common::time::timeout;

/// How long one acker may take. A proof needs them, and the lease ends meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

/// Stops every acker of the former holder's server that can be reached, and says so when they are enough. Those that are stopped
/// already are looked at again: all of them have to be at the same time.
pub(super) async fn stop<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    (about, cancel): (&RunRef, &CancelFlag),
    former: &HolderIdentity,
) -> Option<AckersStopped> {
    let quorum = durability::revocable(group, &former.site, former.server_uuid)?;
    let stops = quorum.ackers.iter().map(|site| async move {
        let stop = stop_one(ctx, (about, cancel), (site, PATIENCE), silence);
        timeout(&ctx.clock, PATIENCE, stop).await?.then(|| site.clone())
    });
    let stopped: Vec<SiteName> = futures::future::join_all(stops).await.into_iter().flatten().collect();
    (stopped.len() >= quorum.needed).then(|| AckersStopped {
        stopped,
        ackers: u32::try_from(quorum.ackers.len()).unwrap_or(u32::MAX),
        wait_count: quorum.wait_count,
    })
}

/// A server without a channel acknowledges nothing; nor does a receiver that is started again, since it no longer asks for semi-sync.
async fn silence<S: DatabaseSession>(mut session: S) -> Result<(S, bool), DatabaseError> {
    if session.observe().await?.channels.is_empty() {
        return Ok((session, true));
    }
    session.set_semi_sync_replica(false).await?;
    session.stop_receiver().await?;
    let observed = session.observe().await?;
    let is_silent = observed.channels.iter().all(|channel| !channel.io_running);
    Ok((session, is_silent))
}
