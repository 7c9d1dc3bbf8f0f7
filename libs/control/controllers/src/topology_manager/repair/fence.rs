//! Fences a site that must not accept writes: one whose role is never promoted (PF-TOP-06), or a group's second writer
//! (PF-TOP-02). Application sessions are killed, so that connection pools do not stay on the site (report B68).

use std::time::Duration;

use bloodraven_group::standby;
use bloodraven_health::topology;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, GroupStore, Locked, Ports, ServerAddress};
use bloodraven_reconcile::repair::{self, Resolution, split};
use bloodraven_types::text::counted;
use bloodraven_types::{EventReason, Group, GroupKey, ServerUuid, SiteName, SiteRole};

use super::{Blocked, HeldClaim, address, take_claim};
use crate::common::fence_blockers::ClearedBlockers;
use crate::common::role_lock::LockedSession;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::common::{kills, lease, probe};

/// The delay before retrying a fence that could not be set or confirmed, and between rounds of killing sessions.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a fence is retried.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the candidates may take to report their server UUIDs. It is short so that the fence is not delayed.
const CANDIDATE_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to keep killing sessions on a fenced site, so that a pool that reconnects immediately is disconnected too.
const KILL_SESSIONS_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceResult {
    /// The number of application sessions killed.
    pub killed_sessions: u32,
}

/// Fences a site that is never promoted, regardless of which controller or run holds the claim. The site's role and the
/// operations in progress on it are read again under its role lock.
///
/// # Errors
/// [`Blocked`] with the reason that the site was not fenced.
pub async fn fence_foreign<P: Ports>(
    ctx: &StepContext<P>,
    key: &GroupKey,
    site: &SiteName,
) -> Result<FenceResult, Blocked> {
    let group = ctx.store.get(key).await?;
    let mut session = ctx.sessions.take_verified(&address(&group, site)?).await?;
    // Check before taking the lock, which would kill the session of a run that is working on the primary.
    let server = session.observe().await?.server_uuid;
    ensure_not_a_candidate(ctx, &group, site, server).await?;
    let authority = ctx.authority(key, |group| {
        let allowed = || Blocked::Other(format!("site \"{site}\" is now allowed to accept writes"));
        repair::must_be_fenced(group, site).then_some(()).ok_or_else(allowed)
    });
    let (mut session, group) = Locked::acquire(session, &authority).await?;
    set_fence(ctx, &mut session, &group, site).await?;
    ctx.release_role_lock(session).await;
    let ended = kill_application_sessions(ctx, &address(&group, site)?).await;
    let role = group.site(site).map_or("", |site| site.role.as_str());
    let role = if standby::is_standby(&group) {
        "the group is a standby"
    } else {
        role
    };
    let message = format!(
        "site \"{site}\" was writable but is not a primary candidate ({role}); fenced it and killed {ended}",
        ended = counted(ended, "session")
    );
    report_fence(ctx, &group, site, &message).await;
    Ok(FenceResult { killed_sessions: ended })
}

/// Fences one of several writable sites in favour of the one that is kept. Acts only under the claim, and only while
/// the kept site is confirmed to accept writes.
///
/// # Errors
/// [`Blocked`] with the reason that the site was not fenced.
pub async fn fence_second_writer<P: Ports>(
    ctx: &StepContext<P>,
    key: &GroupKey,
    owner: &str,
    resolution: &Resolution,
    site: &SiteName,
) -> Result<FenceResult, Blocked> {
    let group = ctx.store.get(key).await?;
    let taken = take_claim(ctx, &group, owner, site, |status| status).await?;
    let fenced = fence_under_claim(ctx, &taken, resolution, site).await;
    taken.release(ctx, |_| {}).await;
    let ended = fenced?;
    let message = format!(
        "site \"{site}\" was writable at the same time as \"{}\", which is kept ({}); fenced \"{site}\" and killed {ended}",
        resolution.keep,
        resolution.reason.as_str(),
        ended = counted(ended, "session")
    );
    report_fence(ctx, &group, site, &message).await;
    Ok(FenceResult { killed_sessions: ended })
}

async fn fence_under_claim<P: Ports>(
    ctx: &StepContext<P>,
    taken: &HeldClaim<'_>,
    resolution: &Resolution,
    site: &SiteName,
) -> Result<u32, Blocked> {
    let LockedSession { mut session, group } = taken.lock(ctx, site).await?;
    // Decide again which writer to keep, from the current status.
    let writers = [resolution.keep.clone(), site.clone()];
    let still = split::resolve(&group, &writers).filter(|still| still.keep == resolution.keep);
    let keep = still.and_then(|still| group.site(&still.keep)).ok_or_else(|| {
        Blocked::Other(format!(
            "the group's status no longer selects \"{}\" as the site to keep",
            resolution.keep
        ))
    })?;
    let server = session.observe().await?.server_uuid;
    match probe::probe_site(ctx, &group, keep).await {
        Ok(answer) if answer.server_uuid == server => return Err(duplicate_uuid_error(site, &keep.name, server)),
        Ok(answer) if answer.serves_writes() => {}
        Ok(_) => return Err(Blocked::Other(format!("\"{}\" no longer accepts writes", keep.name))),
        Err(error) => return Err(Blocked::Other(error.to_string())),
    }
    let group = taken.read_claimed_group(ctx).await?;
    set_fence(ctx, &mut session, &group, site).await?;
    ctx.release_role_lock(session).await;
    Ok(kill_application_sessions(ctx, &address(&group, site)?).await)
}

/// Fails if `server` also belongs to a primary candidate. The addresses of two sites can lead to one server, for
/// example through Services with overlapping selectors, and fencing the non-candidate would then fence the primary. If
/// connections alternate between two servers, the write lease identifies the primary's.
async fn ensure_not_a_candidate<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
    server: ServerUuid,
) -> Result<(), Blocked> {
    let others: Vec<&SiteName> = group
        .spec
        .sites
        .iter()
        .filter(|other| other.role != SiteRole::PrimaryCandidate || other.name == *site)
        .map(|other| &other.name)
        .collect();
    let (answers, lease) = futures::join!(
        probe::probe_sites_within(ctx, group, &others, CANDIDATE_PROBE_TIMEOUT),
        timeout(
            &ctx.clock,
            CANDIDATE_PROBE_TIMEOUT,
            lease::read_current(&ctx.store, group)
        )
    );
    let holder = lease.and_then(Result::ok).flatten().map(|lease| lease.holder);
    let holder = holder.filter(|holder| holder.server_uuid == server && holder.site != *site);
    let twin = answers
        .into_iter()
        .find(|(_, answer)| answer.as_ref().is_ok_and(|answer| answer.server_uuid == server));
    match holder.map(|holder| holder.site).or(twin.map(|(site, _)| site)) {
        Some(candidate) => Err(duplicate_uuid_error(site, &candidate, server)),
        None => Ok(()),
    }
}

fn duplicate_uuid_error(site: &SiteName, other: &SiteName, server: ServerUuid) -> Blocked {
    Blocked::Other(topology::describe_duplicate_uuid(site.as_str(), other.as_str(), server))
}

/// Sets the fence and confirms it. Sessions that block it for longer than `fenceGrace` are killed (X-FEN-01).
async fn set_fence<P: Ports>(
    ctx: &StepContext<P>,
    session: &mut Locked<P::Session>,
    group: &Group,
    site: &SiteName,
) -> Result<(), Blocked> {
    if !session.observe().await?.is_writable() {
        return Err(Blocked::Other(format!("site \"{site}\" is already read-only")));
    }
    let began = ctx.clock.monotonic();
    let mut blockers = ClearedBlockers::begin(began, group.spec.planned_failover.fence_grace.get());
    loop {
        let refused = match blockers.set_super_read_only(ctx, group, session).await {
            Ok(()) if session.observe().await?.is_fenced() => return Ok(()),
            Ok(()) => "read_only and super_read_only are not both ON right after setting super_read_only".to_owned(),
            Err(error @ DatabaseError::Refused { .. }) => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        if ctx.clock.monotonic().saturating_sub(began) >= FENCE_TIMEOUT {
            return Err(Blocked::Other(refused));
        }
        ctx.clock.sleep(RETRY_INTERVAL).await;
    }
}

/// Kills application sessions, including those that connect in the meantime, and returns their number. Sessions that
/// the account may not kill are left, since they cannot write.
async fn kill_application_sessions<P: Ports>(ctx: &StepContext<P>, address: &ServerAddress) -> u32 {
    let began = ctx.clock.monotonic();
    let mut ended = 0_u32;
    while ctx.clock.monotonic().saturating_sub(began) < KILL_SESSIONS_TIMEOUT {
        match kill_current_sessions(ctx, address).await {
            Ok(0) => break,
            Ok(count) => ended = ended.saturating_add(count),
            Err(error) => {
                tracing::warn!(%address, %error, "cannot kill the sessions on a fenced site; they cannot write");
                break;
            }
        }
        ctx.clock.sleep(RETRY_INTERVAL).await;
    }
    ended
}

async fn kill_current_sessions<P: Ports>(ctx: &StepContext<P>, address: &ServerAddress) -> Result<u32, DatabaseError> {
    let mut session = ctx.sessions.take_verified(address).await?;
    // Do not disconnect clients if the site has been made writable again.
    let ended = if session.observe().await?.is_fenced() {
        kills::drain_current_sessions(&ctx.clock, &mut session, KILL_SESSIONS_TIMEOUT).await?
    } else {
        0
    };
    ctx.sessions.put(session);
    Ok(ended)
}

async fn report_fence<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteName, message: &str) {
    tracing::warn!(group = %group.key, %site, detail = message, "fenced a site that must not accept writes");
    ctx.store.emit_event(group, EventReason::SiteFenced, message).await;
}
