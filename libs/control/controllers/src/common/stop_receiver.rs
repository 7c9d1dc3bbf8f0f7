//! Stops a replica's receiver after its primary is lost.

use std::time::Duration;

use bloodraven_failover::emergency::has_errant_transactions;
use bloodraven_group::fitness::is_paused;
use bloodraven_ports::{Channel, Clock, DatabaseError, DatabaseSession, Locked, Ports, ServerAddress};
use bloodraven_types::{Group, RunRef, SiteName, SiteSpec};

use crate::common::step_context::{CancelFlag, StepContext};

/// How long to wait for a site whose response is not required, such as an old primary that is proven to have stopped.
pub(crate) const OPTIONAL_PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Stops one replica's receiver by calling `stop` under the server's role lock. `stop` returns the session, and whether
/// the receiver is stopped.
pub(crate) async fn stop_under_role_lock<P: Ports, F>(
    ctx: &StepContext<P>,
    about: &RunRef,
    cancel: &CancelFlag,
    site: &SiteName,
    limit: Duration,
    stop: impl FnOnce(Locked<P::Session>) -> F,
) -> bool
where
    F: Future<Output = Result<(Locked<P::Session>, bool), DatabaseError>>,
{
    let deadline = ctx.clock.now().after(limit);
    let Ok(taken) = ctx.acquire_role_lock(site, about, deadline, cancel).await else {
        return false;
    };
    match stop(taken.session).await {
        Ok((session, stopped)) => {
            ctx.release_role_lock(session).await;
            stopped
        }
        Err(error) => {
            tracing::debug!(%site, %error, "cannot stop the replica's receiver yet");
            false
        }
    }
}

/// The replicas whose receivers convergence restarts after an emergency failover, whatever its outcome.
pub(crate) fn managed_replicas<'a>(group: &'a Group, lost: &'a SiteName) -> impl Iterator<Item = &'a SiteName> {
    let sites = group.spec.sites.iter().map(|site| &site.name);
    sites.filter(move |name| *name != lost && !has_errant_transactions(group, name) && !is_paused(group, name))
}

/// Whether the channel's source is the primary that the group's emergency failover replaces.
pub(crate) fn is_channel_from(group: &Group, lost: &SiteSpec, channel: &Channel) -> bool {
    let ServerAddress { host, port, .. } = ServerAddress::client(group, lost);
    let uuid = group.status.emergency.as_deref().and_then(|run| run.source_server_uuid);
    (channel.source_host == host && channel.source_port == port) || (uuid.is_some() && channel.source_uuid == uuid)
}

/// Stops the receiver if the replica has exactly one channel, and that channel meets the condition.
pub(crate) async fn stop_receiver_if<S: DatabaseSession>(
    mut session: Locked<S>,
    condition: impl Fn(&Channel) -> bool,
) -> Result<(Locked<S>, bool), DatabaseError> {
    let is_met = matches!(session.observe().await?.channels.as_slice(), [channel] if condition(channel));
    if is_met {
        session.stop_receiver().await?;
    }
    Ok((session, is_met))
}
