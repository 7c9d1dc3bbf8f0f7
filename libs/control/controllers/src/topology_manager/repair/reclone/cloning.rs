//! The clone step: chooses a donor, closes the site to applications, and starts `CLONE INSTANCE`.

use std::pin::pin;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::restore::deferred;
use bloodraven_group::view::{recorded, work};
use bloodraven_group::{durability, primary, site_data};
use bloodraven_ports::{
    Authority, Clock, DatabaseError, DatabaseSession, GroupStore, Locked, Ports, ReplicationSource, ServerAddress,
};
use bloodraven_reconcile::repair::reclone as rule;
use bloodraven_reconcile::repair::reclone::{Inventories, Survey, automatic};
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::progress::Completion;
use bloodraven_types::{Group, Reclone, SiteName};
use futures::future::{Either, select};

use super::ending::{end_reclone, fail_reclone};
use super::evidence::{await_second_copy, read_inventories};
use super::reservation::{check_reservation, reserve_gtids};
use super::{RecloneProgress, survey_sites, write_reclone_status};
use crate::common::partial_transaction;
use crate::common::step_context::StepContext;
use crate::topology_manager::commands::preflight::INIT_CONNECT_FAILED;
use crate::topology_manager::repair::{Blocked, HeldClaim, address, take_claim};

/// How long a replica may take to catch up with the primary before it is skipped as a donor.
const DONOR_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// A clone that cannot start fails within this time.
const CLONE_START_TIMEOUT: Duration = Duration::from_secs(2);
/// `ER_ENGINE_CANT_DROP_MISSING_TABLE`. An earlier clone of an ARCHIVE or MERGE table leaves such a table behind.
const TABLE_FILES_MISSING: u16 = 3605;

/// Starts a clone under the claim. Fails the reclone if the clone would lose data or can never succeed.
pub(super) async fn attempt<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    owner: &str,
    reclone: &Reclone,
) -> Result<RecloneProgress, Blocked> {
    if let Some(why) = find_reason_to_give_up(ctx, group, reclone).await? {
        return fail_reclone(ctx, group, owner, reclone.clone(), why).await;
    }
    if Box::pin(reserve_gtids(ctx, group, reclone)).await? {
        return Ok(RecloneProgress::Waiting);
    }
    // Listing many tables is slow, and an emergency failover would wait for the claim.
    let tables = read_inventories(ctx, group, &reclone.site).await?;
    let current = ctx.store.get(&group.key).await?;
    if work::active_reclone(&current) != Some(reclone) {
        return Ok(RecloneProgress::Waiting);
    }
    let taken = take_claim(ctx, &current, owner, &reclone.site, |status| status).await?;
    let progress = async {
        let why = match clone_under_claim(ctx, &taken, reclone, &tables).await {
            Ok(progress) => return Ok(progress),
            Err(Blocked::DataLoss(loss)) => loss.to_string(),
            Err(Blocked::Server(
                error @ DatabaseError::Refused {
                    code: TABLE_FILES_MISSING,
                    ..
                },
            )) => format!(
                "the site has a table without files, which no clone can drop: {error}; start the site with an empty data directory, \
                 and request the reclone again"
            ),
            Err(error) => return Err(error),
        };
        let group = taken.read_claimed_group(ctx).await?;
        let latest = work::active_reclone(&group).unwrap_or(reclone).clone();
        end_reclone(ctx, &group, latest, ReclonePhase::Failed, why).await
    };
    let progress = progress.await;
    taken.release(ctx, |_| {}).await;
    progress
}

/// Why an automatic reclone makes no further attempt. An administrator who requested one can remove the obstacle meanwhile.
async fn find_reason_to_give_up<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: &Reclone,
) -> Result<Option<&'static str>, Blocked> {
    Ok(if automatic::has_given_up(reclone, ctx.clock.now()) {
        Some("no clone has succeeded; see the topology manager's log, and performance_schema.clone_status on the site")
    } else if reclone.automatic_retries.is_some() && read_progress(ctx, group, &reclone.site).await?.is_none() {
        Some("the site lacks the clone plugin; run kubectl bloodraven prepare")
    } else {
        None
    })
}

async fn read_progress<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
) -> Result<Option<Completion>, Blocked> {
    let mut session = ctx.sessions.take_verified(&address(group, site)?).await?;
    let progress = session.clone_progress().await?;
    ctx.sessions.put(session);
    Ok(progress)
}

/// A session whose clone has failed or never began keeps its lock until the server notices that the client is gone, which can
/// take hours.
async fn find_idle_session<P: Ports>(ctx: &StepContext<P>, address: &ServerAddress) -> Result<Option<u64>, Blocked> {
    let mut session = ctx.sessions.take_verified(address).await?;
    let holder = session.observe().await?.clone_session;
    let is_idle = holder.is_some() && !session.is_clone_running().await?;
    ctx.sessions.put(session);
    Ok(holder.filter(|_| is_idle))
}

/// Ends such a session, after which the clone counts as failed. The claim keeps another process from being about to use it.
pub(super) async fn end_idle_session<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    owner: &str,
    site: &SiteName,
) -> Result<bool, Blocked> {
    let address = address(group, site)?;
    // The server may be restarting already.
    let Ok(Some(id)) = find_idle_session(ctx, &address).await else {
        return Ok(false);
    };
    let taken = take_claim(ctx, group, owner, site, |status| status).await?;
    let ended = async {
        if find_idle_session(ctx, &address).await? == Some(id) {
            ctx.sessions.take_verified(&address).await?.kill(id).await?;
            restore_fence(ctx.sessions.take_verified(&address).await?, &taken.authority(ctx)).await?;
        }
        Ok(true)
    };
    let ended = ended.await;
    taken.release(ctx, |_| {}).await;
    ended
}

/// Shows the progress of a running clone in the status.
pub(super) async fn report_progress<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: Reclone,
) -> Result<RecloneProgress, Blocked> {
    // The server may be restarting already. During a failover, a write would conflict with the status writer's.
    if claim::holder(group) == Claim::Free
        && let Ok(Some(completion)) = read_progress(ctx, group, &reclone.site).await
        && let Some(next) = rule::with_progress(&reclone, completion, ctx.clock.now())
        && let Err(error) = write_reclone_status(ctx, group, next).await
    {
        tracing::debug!(group = %group.key, %error, "could not record the progress of a clone");
    }
    Ok(RecloneProgress::Waiting)
}

async fn clone_under_claim<P: Ports>(
    ctx: &StepContext<P>,
    taken: &HeldClaim<'_>,
    reclone: &Reclone,
    tables: &Inventories,
) -> Result<RecloneProgress, Blocked> {
    let group = taken.read_claimed_group(ctx).await?;
    let address = address(&group, &reclone.site)?;
    if reclone.phase == ReclonePhase::Cloning {
        // The process that prepared the site for a clone may have exited before the clone started.
        restore_fence(ctx.sessions.take_verified(&address).await?, &taken.authority(ctx)).await?;
    }
    let survey = survey_sites(ctx, &group, &reclone.site).await;
    let mut survey = survey.map_err(|error| Blocked::Other(error.to_string()))?;
    if survey.server_uuid != reclone.server_uuid {
        return Err(Blocked::Other(format!(
            "the site is now a different server ({})",
            survey.server_uuid
        )));
    }
    rule::check_discarded(&group, reclone, &survey)?;
    check_reservation(ctx, &group, &survey.reservation).await?;
    if reclone.automatic_retries.is_some() && reclone.phase == ReclonePhase::Preparing {
        automatic::check_evidence(&group, &reclone.site, &survey, tables)?;
    }
    survey.donors = rule::check_tables(&group, &reclone.site, &survey, tables)?;
    let (donor, source) = choose_donor(ctx, &group, &survey).await?;
    let mut session = taken.lock(ctx, &reclone.site).await?.session;
    let seen = session.observe().await?;
    if seen.server_uuid != reclone.server_uuid || seen.is_writable() {
        return Err(Blocked::Other(format!(
            "site \"{}\" has been made writable or replaced since it was checked",
            reclone.site
        )));
    }
    let is_receiving = seen.channels.iter().any(|channel| channel.io_running);
    // A stopped receiver does not prove that an earlier attempt passed the check. Only the `Cloning` phase does.
    let is_unchecked = is_receiving || reclone.phase == ReclonePhase::Preparing;
    if is_unchecked && rule::needs_second_copy(&group, &reclone.site, &survey) {
        if durability::will_run_alone_without(&group, &reclone.site) {
            // The primary's pass is about to record that it is alone. Until then the site has the promised second copy.
            return Ok(RecloneProgress::Waiting);
        }
        // The site acknowledges commits until its receiver stops. If the reclone fails, convergence restarts it.
        if !seen.channels.is_empty() {
            session.stop_receiver().await?;
        }
        await_second_copy(ctx, &group, &reclone.site).await?;
    }
    if !survey.reservation.gtids.is_empty() {
        // Once the primary has the reserved GTIDs, only the mark keeps this site from passing as a sound replica.
        let marked = session.prepare_for_clone().await;
        let fenced = set_fence(&group, &mut session).await;
        return Ok(marked.and(fenced).map(|()| RecloneProgress::Waiting)?);
    }
    let begun = Reclone {
        phase: ReclonePhase::Cloning,
        attempts: reclone.attempts.saturating_add(1),
        least_transaction_count: recorded::count_transactions(&survey.primary),
        message: format!("cloning from site \"{donor}\""),
        donor: Some(donor),
        ..reclone.clone()
    };
    let sent = start_clone(ctx, taken, &mut session, begun, &source).await;
    // The error may be the API server's, so a session that still holds the lock does not read the claim again.
    if sent.is_err() && set_fence(&group, &mut session).await.is_err() {
        restore_fence(session.into_session(), &taken.authority(ctx)).await?;
    }
    sent.map(|()| RecloneProgress::CloneStarted(reclone.site.clone()))
}

/// Closes the site to applications, records the `Cloning` phase, and starts the clone.
async fn start_clone<P: Ports>(
    ctx: &StepContext<P>,
    taken: &HeldClaim<'_>,
    session: &mut Locked<P::Session>,
    begun: Reclone,
    source: &ReplicationSource,
) -> Result<(), Blocked> {
    session.prepare_for_clone().await?;
    let seen = session.observe().await?;
    let is_marked = seen
        .gtid_executed
        .parse()
        .is_ok_and(|executed| site_data::has_discarded_data(&executed));
    if !seen.is_shut_for_clone() || !is_marked {
        return Err(Blocked::Other(
            "the site is not in the expected state right after it was prepared for the clone".to_owned(),
        ));
    }
    let group = taken.read_claimed_group(ctx).await?;
    let (site, donor) = (begun.site.clone(), begun.donor.clone());
    write_reclone_status(ctx, &group, begun).await?;
    tracing::warn!(group = %group.key, %site, ?donor, "replacing the data of a site");
    let clone = session.release_for_clone(source).await?;
    match select(pin!(clone), pin!(ctx.clock.sleep(CLONE_START_TIMEOUT))).await {
        Either::Left((Err(error @ DatabaseError::Refused { .. }), _)) => Err(error.into()),
        // The clone is running, or the server has already shut down to restart.
        Either::Left((Ok(()) | Err(_), _)) | Either::Right(((), _)) => Ok(()),
    }
}

/// Chooses the donor: the first that has caught up with the primary's surveyed GTID set.
async fn choose_donor<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    survey: &Survey,
) -> Result<(SiteName, ReplicationSource), Blocked> {
    let wanted = survey.primary.to_string();
    for name in &survey.donors {
        let Some(site) = group.site(name) else { continue };
        let has_all = async {
            // An `init_connect` that writes fails on a replica. Other login errors may concern only this host.
            if primary::observed(group) != Some(name) {
                let login = ctx
                    .sessions
                    .try_replication_login(&ServerAddress::client(group, site))
                    .await;
                if let Err(
                    error @ DatabaseError::Refused {
                        code: INIT_CONNECT_FAILED,
                        ..
                    },
                ) = login
                {
                    return Err(error);
                }
            }
            let mut session = ctx
                .sessions
                .take_verified(&ServerAddress::administrative(group, site))
                .await?;
            let has_all = session.wait_for_executed(&wanted, DONOR_CATCH_UP_TIMEOUT).await?;
            ctx.sessions.put(session);
            Ok::<bool, DatabaseError>(has_all)
        };
        match has_all.await {
            Ok(true) => return Ok((name.clone(), partial_transaction::replication_source(site))),
            Ok(false) => tracing::debug!(site = %name, "skipping a donor that is too far behind"),
            Err(error) => tracing::debug!(site = %name, %error, "skipping a donor that cannot be checked"),
        }
    }
    Err(Blocked::Other("no up-to-date donor is reachable".to_owned()))
}

/// Restores the normal fence on a site that is not being cloned into. If the server fails, its sidecar fences it. Any other error
/// is returned, so that the reclone does not end without the fence.
pub(super) async fn restore_fence(
    session: impl DatabaseSession,
    authority: &impl Authority<Error = Blocked>,
) -> Result<(), Blocked> {
    let fenced = async {
        authority.confirm().await?;
        let (mut session, group) = Locked::acquire(session, authority).await?;
        set_fence(&group, &mut session).await?;
        session.release().await?;
        Ok::<(), Blocked>(())
    };
    match fenced.await {
        Err(Blocked::Server(error)) => {
            tracing::debug!(%error, "could not fence a site again after preparing it for a clone");
            Ok(())
        }
        outcome => outcome,
    }
}

async fn set_fence(group: &Group, session: &mut Locked<impl DatabaseSession>) -> Result<(), DatabaseError> {
    session.set_super_read_only().await?;
    // A restore has closed the site, so that no client reads the discarded data.
    if session.observe().await?.is_fenced() && !deferred::awaits_reclone(group, &session.address().site) {
        session.disable_offline_mode().await?;
    }
    Ok(())
}
