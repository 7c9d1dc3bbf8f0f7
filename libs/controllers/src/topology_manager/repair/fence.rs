//! Fencing a site that must not take writes: of a role that is never promoted (PF-TOP-06), or the second writer of a group
//! (PF-TOP-02). Its applications' sessions are ended, so that pools do not keep it (report B68).

use std::time::Duration;

use bloodraven_failover::repair::{self, Resolution, split};
use bloodraven_failover::topology;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress};
use bloodraven_types::{EventReason, Group, GroupKey, ServerUuid, SiteName, SiteRole};

use super::{Blocked, Taken, address, take};
use crate::common::fence_blockers::ClearedBlockers;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::common::{lease, probe};

/// Before a fence that could not be set or proven is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// How long one fence is tried.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long the candidates may take to say which servers they are: a site that must not take writes is fenced soon.
const CANDIDATES: Duration = Duration::from_secs(1);
/// How long the sessions of a fenced site are ended: a pool that comes back at once is told so too.
const SESSIONS: Duration = Duration::from_secs(5);

/// What a fence came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionsEnded {
    /// How many sessions of applications were ended.
    pub ended: u32,
}

/// Fences a site that is never promoted, whichever program or run holds the claim; the site's role and what is at work on it are read again
/// under its authority lock.
///
/// # Errors
/// Says what is in the way.
pub async fn fence_foreign<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    site: &SiteName,
) -> Result<SessionsEnded, Blocked> {
    let group = ctx.store.get(key).await?;
    let mut session = ctx.sessions.checked(&address(&group, site)?).await?;
    // Before the lock: taking it would end the session of a run that is at work on the primary.
    let server = session.observe().await?.server_uuid;
    is_no_candidates(ctx, &group, site, server).await?;
    session.take_authority().await?;
    let group = ctx.store.get(key).await?;
    if !repair::must_not_write(&group, site) {
        return Err(Blocked::Other(format!("site \"{site}\" may be written to by now")));
    }
    set(ctx, &mut session, &group, site).await?;
    ctx.give_back(session).await;
    let ended = end_sessions(ctx, &address(&group, site)?).await;
    let role = group.site(site).map_or("", |site| site.role.as_str());
    let message = format!("site \"{site}\" took writes and is never promoted ({role}); {ended} sessions were ended");
    told(ctx, &group, site, &message).await;
    Ok(SessionsEnded { ended })
}

/// Fences one of several writers for the one that is kept: only under the claim, and only while the kept one is seen to take writes.
///
/// # Errors
/// Says what is in the way.
pub async fn fence_second_writer<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    owner: &str,
    (resolution, site): (&Resolution, &SiteName),
) -> Result<SessionsEnded, Blocked> {
    let group = ctx.store.get(key).await?;
    let taken = take(ctx, &group, owner, site, |status| status).await?;
    let fenced = second_writer(ctx, &taken, resolution, site).await;
    taken.release(ctx, |_| {}).await;
    let ended = fenced?;
    let message = format!(
        "site \"{site}\" took writes beside \"{}\", which is kept ({}); {ended} sessions were ended",
        resolution.keep,
        resolution.by.as_str()
    );
    told(ctx, &group, site, &message).await;
    Ok(SessionsEnded { ended })
}

async fn second_writer<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    taken: &Taken<'_>,
    resolution: &Resolution,
    site: &SiteName,
) -> Result<u32, Blocked> {
    let group = taken.read(ctx).await?;
    let mut session = ctx.sessions.checked(&address(&group, site)?).await?;
    session.take_authority().await?;
    let group = taken.read(ctx).await?;
    // Which writer to keep is decided once more, by the record as it is now.
    let writers = [resolution.keep.clone(), site.clone()];
    let still = split::resolve(&group, &writers).filter(|still| still.keep == resolution.keep);
    let keep = still.and_then(|still| group.site(&still.keep)).ok_or_else(|| {
        Blocked::Other(format!(
            "the record does not say any more that \"{}\" is kept",
            resolution.keep
        ))
    })?;
    let server = session.observe().await?.server_uuid;
    match probe::one(ctx, keep).await {
        Ok(answer) if answer.server_uuid == server => return Err(one_server(site, &keep.name, server)),
        Ok(answer) if answer.serves_writes() => {}
        Ok(_) => return Err(Blocked::Other(format!("\"{}\" takes no writes by now", keep.name))),
        Err(error) => return Err(Blocked::Other(error)),
    }
    let group = taken.read(ctx).await?;
    set(ctx, &mut session, &group, site).await?;
    ctx.give_back(session).await;
    Ok(end_sessions(ctx, &address(&group, site)?).await)
}

/// The addresses of two sites may lead to one server, as Services with overlapping selectors do: then a fence of the one that is never promoted
/// would be the primary's. Where connections end at either server by turns, the write lease tells which one is the primary's.
async fn is_no_candidates<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
    server: ServerUuid,
) -> Result<(), Blocked> {
    let others: Vec<&SiteName> = group
        .spec
        .sites
        .iter()
        .filter(|other| other.role != SiteRole::PrimaryCandidate)
        .map(|other| &other.name)
        .collect();
    let (answers, lease) = futures::join!(
        probe::sites_within(ctx, group, &others, CANDIDATES),
        timeout(&ctx.clock, CANDIDATES, lease::known(&ctx.store, group))
    );
    let holder = lease.and_then(Result::ok).flatten().map(|lease| lease.holder);
    let holder = holder.filter(|holder| holder.server_uuid == server && holder.site != *site);
    let twin = answers
        .into_iter()
        .find(|(_, answer)| answer.as_ref().is_ok_and(|answer| answer.server_uuid == server));
    match holder.map(|holder| holder.site).or(twin.map(|(site, _)| site)) {
        Some(candidate) => Err(one_server(site, &candidate, server)),
        None => Ok(()),
    }
}

fn one_server(site: &SiteName, other: &SiteName, server: ServerUuid) -> Blocked {
    Blocked::Other(topology::one_server(site.as_str(), other.as_str(), server))
}

/// Sets the fence and reads it back. What holds it up past the grace is ended (X-FEN-01).
async fn set<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    session: &mut D::Session,
    group: &Group,
    site: &SiteName,
) -> Result<(), Blocked> {
    if !session.observe().await?.is_writable() {
        return Err(Blocked::Other(format!("site \"{site}\" is read-only by now")));
    }
    let began = ctx.clock.monotonic();
    let mut blockers = ClearedBlockers::begin(began, group.spec.planned_failover.fence_grace.get());
    loop {
        let refused = match blockers.set_super_read_only(session, &ctx.clock).await {
            Ok(()) if session.observe().await?.is_fenced() => return Ok(()),
            Ok(()) => "read_only and super_read_only do not both read ON right after it was set".to_owned(),
            Err(error @ DatabaseError::Refused { .. }) => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        if ctx.clock.monotonic().saturating_sub(began) >= PATIENCE {
            return Err(Blocked::Other(refused));
        }
        ctx.clock.sleep(RETRY).await;
    }
}

/// Ends the sessions of applications, also of those that come while it is at it. How many; those that our account may not end
/// are left, since they cannot write.
async fn end_sessions<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    address: &ServerAddress,
) -> u32 {
    let began = ctx.clock.monotonic();
    let mut ended = 0_u32;
    while ctx.clock.monotonic().saturating_sub(began) < SESSIONS {
        match end_those_there(ctx, address).await {
            Ok(0) => break,
            Ok(count) => ended = ended.saturating_add(count),
            Err(error) => {
                tracing::warn!(%address, %error, "the sessions of a fenced site cannot be ended; they cannot write");
                break;
            }
        }
        ctx.clock.sleep(RETRY).await;
    }
    ended
}

async fn end_those_there<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    address: &ServerAddress,
) -> Result<u32, DatabaseError> {
    let mut session = ctx.sessions.checked(address).await?;
    let mut ended = 0_u32;
    // When the site was opened again meanwhile, its clients are not to be cut off.
    if session.observe().await?.is_fenced() {
        for application in session.application_sessions().await? {
            match session.kill(application.id).await {
                Ok(()) => ended = ended.saturating_add(1),
                Err(error @ DatabaseError::Refused { .. }) => {
                    tracing::debug!(session = application.id, user = application.user, %error, "a session cannot be ended");
                }
                Err(error) => return Err(error),
            }
        }
    }
    ctx.sessions.put(session);
    Ok(ended)
}

async fn told<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
    message: &str,
) {
    tracing::warn!(group = %group.key, %site, detail = message, "fenced a site that must not take writes");
    ctx.store.emit(group, EventReason::SiteFenced, message).await;
}
