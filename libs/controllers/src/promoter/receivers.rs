//! The other followers of a lost primary, whose receivers are stopped before a candidate is opened.
//!
//! The primary may come back at any moment, and sends its followers what it has in addition. What reaches them before the look at them is
//! found by it, and the target gets it too. What reached them later the target would never have: they could not follow it any more.
//!
//! The next pass of [`crate::topology_manager::converge`] starts them again, however the emergency ends; so one that has parted before, and is
//! left as it is, stays out of this.

use std::time::Duration;

use bloodraven_failover::emergency::has_parted;
use bloodraven_failover::fitness::is_paused;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress};
use bloodraven_types::emergency::PromoteCandidate;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ServerUuid};
use futures::future::join_all;

use crate::common::step_context::{CancelFlag, GivenCommand, StepContext};
use crate::common::stop_receiver::{STOPPED, stop_one};

use crate::common::time::timeout;

/// How long a site that responds may take to stop its receiver.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops those that answer soon: no site takes writes meanwhile.
pub(super) async fn stop<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    (given, cancel): (&GivenCommand<PromoteCandidate>, &CancelFlag),
) {
    let source = given.command.source.as_ref().and_then(|name| group.site(name));
    // A primary that gets its role back keeps its followers.
    let Some(source) = source.filter(|source| source.name != given.command.target) else {
        return;
    };
    let lost = group.status.emergency.as_deref().and_then(|run| run.source_server_uuid);
    let others = group.spec.sites.iter().map(|site| &site.name);
    let others = others.filter(|name| **name != source.name && **name != given.command.target);
    let others = others.filter(|name| !has_parted(group, name) && !is_paused(group, name));
    let stop = |session: D::Session| stop_receiver(session, (source, lost));
    let stops = others.map(|site| {
        // Stopping a receiver takes five round trips, which is worth waiting for only at a site that responded to the survey.
        let mut candidates = group.status.emergency.iter().flat_map(|run| &run.candidates);
        let responded = candidates.any(|candidate| candidate.name == *site && candidate.server_uuid.is_some());
        let limit = if responded { STOP_TIMEOUT } else { STOPPED };
        timeout(
            &ctx.clock,
            limit,
            stop_one(ctx, (&given.about, cancel), (site, limit), stop),
        )
    });
    join_all(stops).await;
}

/// One that replicates from elsewhere, or from elsewhere too, is left alone.
async fn stop_receiver<S: DatabaseSession>(
    mut session: S,
    (source, lost): (&SiteSpec, Option<ServerUuid>),
) -> Result<(S, bool), DatabaseError> {
    let ServerAddress { host, port, .. } = ServerAddress::client(source);
    let seen = session.observe().await?;
    let [channel] = seen.channels.as_slice() else {
        return Ok((session, false));
    };
    let is_at_address = channel.source_host == host && channel.source_port == port;
    let is_at_lost = is_at_address || lost.is_some() && channel.source_uuid == lost;
    if is_at_lost {
        session.stop_receiver().await?;
    }
    Ok((session, is_at_lost))
}
