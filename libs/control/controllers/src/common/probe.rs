//! Probes several sites in parallel. Each has its own result and timeout, so that a slow site never hides the others.

use std::time::Duration;

use bloodraven_group::probe_results::{ProbeError, ProbeResult, ProbeResults};
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerObservation};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::released_text::TIMED_OUT;
use bloodraven_types::{Group, SiteName, SiteState};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::common::sessions::SessionPool;
use crate::common::step_context::StepContext;
use crate::common::time::{timeout, timeout_allowing_for_load};

/// How long a site may take to respond to a probe. Probes run during the write outage, so a hung site must not add its
/// statement and connect timeouts to it (report B34). A caller that needs the response probes again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// `ER_CON_COUNT_ERROR` and `ER_TOO_MANY_USER_CONNECTIONS`.
const TOO_MANY_CONNECTIONS_ERRORS: [u16; 2] = [1040, 1203];

/// Probes every site of the group except those in `except`, in parallel.
pub async fn probe_sites<P: Ports>(ctx: &StepContext<P>, group: &Group, except: &[&SiteName]) -> ProbeResults {
    probe_sites_within(ctx, group, except, PROBE_TIMEOUT).await
}

/// Like [`probe_sites`], with a custom time limit. A site that takes longer counts as unresponsive.
pub async fn probe_sites_within<P: Ports>(
    ctx: &StepContext<P>,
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
pub async fn probe_site<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteSpec) -> ProbeResult {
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

async fn probe_site_within<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    limit: Duration,
) -> ProbeResult {
    let address = ServerAddress::administrative(group, site);
    let mut prober = Prober::default();
    let Some(answer) = timeout(&ctx.clock, limit, prober.observe(&ctx.sessions, &address)).await else {
        prober.handle_timeout(&ctx.sessions, &address);
        let site = site.name.clone();
        return Err(ProbeError::TimedOut { site, limit });
    };
    answer.map_err(|error| ProbeError::Failed(error.to_string()))
}

/// The current state of one site's server, on behalf of a controller that has no database connections.
pub async fn probe_site_state<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteName) -> SiteState {
    match group.site(site) {
        Some(site) => site_state(Some(&probe_site(ctx, group, site).await)),
        None => SiteState::Unknown,
    }
}

/// Probes one site for its failure detector, within the probe's own deadline (reports B36, B38). A server that refuses
/// the session with "too many connections", or whose version is unsupported, has responded and is therefore alive.
pub async fn probe_for_detector<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    deadline: Duration,
) -> ProbeOutcome {
    Prober::default().probe(ctx, group, site, deadline).await
}

/// Probes one server repeatedly.
///
/// A login takes about six round trips, and may outlast the deadline of a probe that takes one. The next probe then
/// waits for that login. If each probe started its own, a distant or busy server would stay unreachable for ever.
#[derive(Default)]
pub(crate) struct Prober {
    /// An unfinished login with its first read, which adds the session to the pool.
    login: Option<BoxFuture<'static, Result<ServerObservation, DatabaseError>>>,
}

impl Prober {
    /// See [`probe_for_detector`].
    pub(crate) async fn probe<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        site: &SiteSpec,
        deadline: Duration,
    ) -> ProbeOutcome {
        let address = ServerAddress::administrative(group, site);
        let answer = match self.finish_login(&ctx.clock, deadline).await {
            Some(limit) => timeout_allowing_for_load(&ctx.clock, limit, self.observe(&ctx.sessions, &address)).await,
            None => None,
        };
        match answer {
            Some(Ok(observation)) => ProbeOutcome::Responded(Box::new(observation)),
            Some(Err(error @ DatabaseError::Refused { code, .. })) if TOO_MANY_CONNECTIONS_ERRORS.contains(&code) => {
                ProbeOutcome::TooManyConnections(error.to_string())
            }
            Some(Err(error @ DatabaseError::Unsupported { .. })) => ProbeOutcome::TooManyConnections(error.to_string()),
            Some(Err(error)) => ProbeOutcome::Unresponsive(error.to_string()),
            None => {
                self.handle_timeout(&ctx.sessions, &address);
                ProbeOutcome::TimedOut(format!("{} {TIMED_OUT} {deadline:?}", site.name))
            }
        }
    }

    /// Waits for an earlier probe's login, whose own result is outdated. Returns the time limit for a new read, or `None`
    /// if the login continues. Only a server that has responded gets the full time again.
    async fn finish_login(&mut self, clock: &impl Clock, deadline: Duration) -> Option<Duration> {
        let Some(login) = &mut self.login else {
            return Some(deadline);
        };
        let end = clock.monotonic() + deadline;
        let has_responded = timeout(clock, deadline, login).await?.is_ok();
        self.login = None;
        Some(if has_responded {
            deadline
        } else {
            end.saturating_sub(clock.monotonic())
        })
    }

    /// If an idle session hung, so do the server's other ones. A slow login says nothing about them.
    fn handle_timeout<D: Database>(&self, sessions: &SessionPool<D>, address: &ServerAddress) {
        if self.login.is_none() {
            sessions.drop_idle(address);
        }
    }

    /// Reads the server's state. A session that was dropped while idle says nothing about the server, so the read is
    /// retried on another.
    async fn observe<D: Database>(
        &mut self,
        sessions: &SessionPool<D>,
        address: &ServerAddress,
    ) -> Result<ServerObservation, DatabaseError> {
        if let Some(session) = sessions.pop_idle(address) {
            match observe_and_keep(sessions, session).await {
                Err(error) if error.is_unresponsive() => {}
                answer => return answer,
            }
        }
        let (sessions, address) = (sessions.clone(), address.clone());
        let login = async move { observe_and_keep(&sessions, sessions.take_verified(&address).await?).await };
        let answer = self.login.insert(login.boxed()).await;
        self.login = None;
        answer
    }
}

async fn observe_and_keep<D: Database>(
    sessions: &SessionPool<D>,
    mut session: D::Session,
) -> Result<ServerObservation, DatabaseError> {
    let observation = session.observe().await?;
    sessions.put(session);
    Ok(observation)
}
