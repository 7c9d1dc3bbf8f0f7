//! Stops the receivers of a lost primary's other replicas before a candidate is made writable.
//!
//! The primary may come back at any moment and send its replicas more transactions. Transactions that arrive before the
//! gate's probe are detected, and the target fetches them too. The target would never get those that arrive later, and
//! those replicas could no longer replicate from it.
//!
//! The next pass of [`crate::replica::converge`] restarts the receivers, whatever the outcome of the failover.

use std::time::Duration;

use bloodraven_ports::Ports;
use bloodraven_types::Group;
use bloodraven_types::emergency::PromoteCandidate;
use futures::future::join_all;

use crate::common::step_context::{CancelFlag, ReceivedCommand, StepContext};
use crate::common::stop_receiver::{
    OPTIONAL_PROBE_TIMEOUT, is_channel_from, managed_replicas, stop_receiver_if, stop_under_role_lock,
};

use crate::common::time::timeout;

/// How long a site that responds may take to stop its receiver.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the receivers of the replicas that respond quickly. Waiting longer would extend the write outage.
pub(super) async fn stop_all<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    given: &ReceivedCommand<PromoteCandidate>,
    cancel: &CancelFlag,
) {
    let source = given.command.source.as_ref().and_then(|name| group.site(name));
    // A primary that is promoted again keeps its replicas.
    let Some(source) = source.filter(|source| source.name != given.command.target) else {
        return;
    };
    let others = managed_replicas(group, &source.name).filter(|name| **name != given.command.target);
    let stop = |session| stop_receiver_if(session, |channel| is_channel_from(group, source, channel));
    let stops = others.map(|site| {
        // Stopping a receiver takes five round trips, which is worth waiting for only at a site that responded to the survey.
        let mut candidates = group.status.emergency.iter().flat_map(|run| &run.candidates);
        let responded = candidates.any(|candidate| candidate.name == *site && candidate.server_uuid.is_some());
        let limit = if responded {
            STOP_TIMEOUT
        } else {
            OPTIONAL_PROBE_TIMEOUT
        };
        timeout(
            &ctx.clock,
            limit,
            stop_under_role_lock(ctx, &given.about, cancel, site, limit, stop),
        )
    });
    join_all(stops).await;
}
