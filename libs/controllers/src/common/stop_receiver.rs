//! Stops a replica's receiver after its primary is lost.

use std::time::Duration;

use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore};
use bloodraven_types::{RunRef, SiteName};

use crate::common::step_context::{CancelFlag, StepContext};

/// How long to wait for a site whose response is not required, such as an old primary that is proven to have stopped.
pub(crate) const OPTIONAL_PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Stops one replica's receiver by calling `stop` under the server's role lock. `stop` returns the session, and whether
/// the receiver is stopped.
pub(crate) async fn stop_under_role_lock<D: Database, S: GroupStore, C: Clock, F>(
    ctx: &StepContext<D, S, C>,
    about: &RunRef,
    cancel: &CancelFlag,
    site: &SiteName,
    limit: Duration,
    stop: impl FnOnce(D::Session) -> F,
) -> bool
where
    F: Future<Output = Result<(D::Session, bool), DatabaseError>>,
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
