//! Probes several sites in parallel. Each has its own result and timeout, so that a slow site never hides the others.

use std::time::Duration;

use bloodraven_failover::checks::judge::{ProbeError, ProbeResult, ProbeResults};
use bloodraven_failover::health::detection::ProbeOutcome;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress, ServerObservation};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName, SiteState};

use crate::common::sessions::SessionPool;
use crate::common::step_context::StepContext;
use crate::common::time::{timeout, timeout_allowing_for_load};

/// How long a site may take to respond to a probe. Probes run during the write outage, so a hung site must not add its
/// statement and connect timeouts to it (report B34). A caller that needs the response probes again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// `ER_CON_COUNT_ERROR` and `ER_TOO_MANY_USER_CONNECTIONS`.
const TOO_MANY_CONNECTIONS_ERRORS: [u16; 2] = [1040, 1203];

/// Probes every site of the group except those in `except`, in parallel.
pub async fn probe_sites<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    except: &[&SiteName],
) -> ProbeResults {
    probe_sites_within(ctx, group, except, PROBE_TIMEOUT).await
}

/// Like [`probe_sites`], with a custom time limit. A site that takes longer counts as unresponsive.
pub async fn probe_sites_within<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    except: &[&SiteName],
    limit: Duration,
) -> ProbeResults {
    let asked = group.spec.sites.iter().filter(|site| !except.contains(&&site.name));
    let answers =
        asked.map(|site| async move { (site.name.clone(), probe_site_within(ctx, group, site, limit).await) });
    futures::future::join_all(answers).await.into_iter().collect()
}

/// Probes one site.
pub async fn probe_site<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
) -> ProbeResult {
    probe_site_within(ctx, group, site, PROBE_TIMEOUT).await
}

/// The site state that a probe result corresponds to in the status.
pub fn site_state(answer: Option<&ProbeResult>) -> SiteState {
    match answer {
        Some(Ok(server)) if server.is_writable() => SiteState::Writable,
        Some(Ok(_)) => SiteState::ReadOnly,
        Some(Err(_)) => SiteState::Unreachable,
        None => SiteState::Unknown,
    }
}

async fn probe_site_within<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
    limit: Duration,
) -> ProbeResult {
    let address = ServerAddress::administrative(group, site);
    let answer = timeout(&ctx.clock, limit, observe_server(&ctx.sessions, &address)).await;
    match drop_sessions_if_hung(&ctx.sessions, &address, answer) {
        Some(answer) => answer.map_err(|error| ProbeError::Failed(error.to_string())),
        None => Err(ProbeError::TimedOut {
            site: site.name.clone(),
            limit,
        }),
    }
}

/// The current state of one site's server, on behalf of a controller that has no database connections.
pub async fn probe_site_state<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> SiteState {
    match group.site(site) {
        Some(site) => site_state(Some(&probe_site(ctx, group, site).await)),
        None => SiteState::Unknown,
    }
}

/// Probes one site for its failure detector, within the probe's own deadline (reports B36, B38). A server that refuses
/// the session with "too many connections", or whose version is unsupported, has responded and is therefore alive.
pub async fn probe_for_detector<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
    deadline: Duration,
) -> ProbeOutcome {
    let address = ServerAddress::administrative(group, site);
    let answer = timeout_allowing_for_load(&ctx.clock, deadline, observe_server(&ctx.sessions, &address)).await;
    match drop_sessions_if_hung(&ctx.sessions, &address, answer) {
        Some(Ok(observation)) => ProbeOutcome::Responded(Box::new(observation)),
        Some(Err(error @ DatabaseError::Refused { code, .. })) if TOO_MANY_CONNECTIONS_ERRORS.contains(&code) => {
            ProbeOutcome::TooManyConnections(error.to_string())
        }
        Some(Err(error @ DatabaseError::Unsupported { .. })) => ProbeOutcome::TooManyConnections(error.to_string()),
        Some(Err(error)) => ProbeOutcome::Unresponsive(error.to_string()),
        None => ProbeOutcome::Unresponsive(format!("{} did not respond within {deadline:?}", site.name)),
    }
}

/// After a timeout, drops the server's other idle sessions, which are hung too.
fn drop_sessions_if_hung<D: Database, T>(
    sessions: &SessionPool<D>,
    address: &ServerAddress,
    answer: Option<T>,
) -> Option<T> {
    if answer.is_none() {
        sessions.drop_idle(address);
    }
    answer
}

/// Reads the server's state. A session that was dropped while idle says nothing about the server, so the read is
/// retried on another.
async fn observe_server<D: Database>(
    sessions: &SessionPool<D>,
    address: &ServerAddress,
) -> Result<ServerObservation, DatabaseError> {
    let mut session = sessions.take(address).await?;
    match session.observe().await {
        Ok(observation) => {
            sessions.put(session);
            Ok(observation)
        }
        Err(error) if error.is_unresponsive() => {
            let mut session = sessions.take_verified(address).await?;
            let observation = session.observe().await?;
            sessions.put(session);
            Ok(observation)
        }
        Err(error) => Err(error),
    }
}
