//! One look at several sites at once, each with its own answer: the slowest never hides the others.

use std::time::Duration;

use bloodraven_failover::detection::Look;
use bloodraven_failover::judge::{Answer, Answers};
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress, ServerObservation};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName, SiteState};

use crate::common::sessions::Sessions;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;

/// How long a site may take to answer a look. Looks are taken while no application can write, so a hung site must not add its statement and
/// connect timeouts to the outage (report B34); a caller that needs the answer asks again.
const PATIENCE: Duration = Duration::from_secs(2);
/// What the sites answered is asked again when a server would be opened on it later than this: the slowest answer, and a claim that was read at
/// once. While an API server is silent another site may have been opened.
const ANSWERS_HOLD_FOR: Duration = Duration::from_secs(3);
/// How long a site may take to answer again, on the session that its first answer left open.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(400);
/// `ER_CON_COUNT_ERROR` and `ER_TOO_MANY_USER_CONNECTIONS`.
const TOO_MANY_SESSIONS: [u16; 2] = [1040, 1203];

/// Asks every site of the group but `except`, in parallel.
pub async fn sites<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    except: &[&SiteName],
) -> Answers {
    sites_within(ctx, group, except, PATIENCE).await
}

/// The same for a caller that has less time: a site that needs longer than this counts as silent.
pub async fn sites_within<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    except: &[&SiteName],
    patience: Duration,
) -> Answers {
    let asked = group.spec.sites.iter().filter(|site| !except.contains(&&site.name));
    let answers = asked.map(|site| async move { (site.name.clone(), one_within(ctx, site, patience).await) });
    futures::future::join_all(answers).await.into_iter().collect()
}

/// Asks one site.
pub async fn one<D: Database, S: GroupStore, C: Clock>(ctx: &StepContext<D, S, C>, site: &SiteSpec) -> Answer {
    one_within(ctx, site, PATIENCE).await
}

/// New answers, if those that were asked for at `began` are too old to open a server on. A slow API server ages them on every attempt, so
/// the sites are asked again after the lease was written, and briefly: the time to open the server is running.
pub(crate) async fn refreshed<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    except: &[&SiteName],
    began: Duration,
) -> Option<Answers> {
    if ctx.clock.monotonic().saturating_sub(began) <= ANSWERS_HOLD_FOR {
        return None;
    }
    Some(sites_within(ctx, group, except, REFRESH_TIMEOUT).await)
}

/// What an answer says of a site's server, as the status tells it.
pub fn state(answer: Option<&Answer>) -> SiteState {
    match answer {
        Some(Ok(server)) if server.is_writable() => SiteState::Writable,
        Some(Ok(_)) => SiteState::ReadOnly,
        Some(Err(_)) => SiteState::Unreachable,
        None => SiteState::Unknown,
    }
}

async fn one_within<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    site: &SiteSpec,
    patience: Duration,
) -> Answer {
    match within(ctx, site, patience).await {
        Some(answer) => answer.map_err(|error| error.to_string()),
        None => Err(format!("{} does not answer within {patience:?}", site.name)),
    }
}

/// What the server of one site does now, for a program that reaches none.
pub async fn state_now<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> SiteState {
    match group.site(site) {
        Some(site) => state(Some(&one(ctx, site).await)),
        None => SiteState::Unknown,
    }
}

/// Looks at one site for its detector, within the look's own deadline (reports B36, B38). A server that refuses a session for
/// having too many answers, and so lives; one that is too old does too.
pub async fn detect<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    site: &SiteSpec,
    deadline: Duration,
) -> Look {
    match within(ctx, site, deadline).await {
        Some(Ok(observation)) => Look::Answered(Box::new(observation)),
        Some(Err(error @ DatabaseError::Refused { code, .. })) if TOO_MANY_SESSIONS.contains(&code) => {
            Look::Saturated(error.to_string())
        }
        Some(Err(error @ DatabaseError::Unsupported { .. })) => Look::Saturated(error.to_string()),
        Some(Err(error)) => Look::Silent(error.to_string()),
        None => Look::Silent(format!("{} does not answer within {deadline:?}", site.name)),
    }
}

async fn within<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    site: &SiteSpec,
    deadline: Duration,
) -> Option<Result<ServerObservation, DatabaseError>> {
    let address = ServerAddress::administrative(site);
    let answer = timeout(&ctx.clock, deadline, look(&ctx.sessions, &address)).await;
    if answer.is_none() {
        // What is idle there hangs as well.
        ctx.sessions.forget(&address);
    }
    answer
}

/// A session that was cut while it was idle is no answer of the server: then a new one is opened.
async fn look<D: Database>(
    sessions: &Sessions<D>,
    address: &ServerAddress,
) -> Result<ServerObservation, DatabaseError> {
    let mut session = sessions.take(address).await?;
    match session.observe().await {
        Ok(observation) => {
            sessions.put(session);
            Ok(observation)
        }
        Err(error) if error.is_no_answer() => {
            let mut session = sessions.checked(address).await?;
            let observation = session.observe().await?;
            sessions.put(session);
            Ok(observation)
        }
        Err(error) => Err(error),
    }
}
