//! The outcomes of a reclone: the site replicates from the primary, has become the primary, or the reclone fails.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::primary;
use bloodraven_group::view::work;
use bloodraven_ports::{Authority, Clock, DatabaseSession, GroupStore, Ports, ServerAddress};
use bloodraven_reconcile::repair::reclone as rule;
use bloodraven_reconcile::repair::reclone::Progress;
use bloodraven_reconcile::replica::Change;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{EventReason, Group, Reclone, SiteName};

use super::cloning::restore_fence;
use super::evidence::read_tables;
use super::{RecloneProgress, write_reclone_status};
use crate::common::probe;
use crate::common::step_context::StepContext;
use crate::replica;
use crate::topology_manager::repair::{Blocked, take_claim};

/// Completes the reclone of a site that has become the primary. Its server is only probed, never changed.
pub(super) async fn complete_as_primary<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    reclone: Reclone,
) -> Result<RecloneProgress, Blocked> {
    let has_copy = match reclone.phase {
        ReclonePhase::Rejoining => true,
        ReclonePhase::Cloning => {
            rule::progress(&reclone, &probe::probe_site(ctx, group, site).await) == Progress::Cloned
        }
        ReclonePhase::Preparing | ReclonePhase::Succeeded | ReclonePhase::Failed => false,
    };
    let (phase, message) = if has_copy {
        let message = format!(
            "site \"{}\" was cloned from \"{}\" and is the primary",
            site.name,
            donor_name(&reclone)
        );
        (ReclonePhase::Succeeded, message)
    } else {
        let message = "the site has become the primary, and a primary is never recloned".to_owned();
        (ReclonePhase::Failed, message)
    };
    end_reclone(ctx, group, reclone, phase, message).await
}

/// Lets a cloned site rejoin, unless the clone left tables empty. Until then the site counts as having no data.
pub(super) async fn check_finished_clone<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: Reclone,
    overdue: bool,
) -> Result<RecloneProgress, Blocked> {
    let problem = match read_tables(ctx, group, &reclone.site).await {
        Ok(tables) => rule::check_clone(&tables).err().map(|loss| loss.to_string()),
        Err(error) if overdue => Some(format!("cannot check whether the clone left tables empty: {error}")),
        Err(error) => return Err(error),
    };
    // Listing many tables takes longer than the status stays unchanged.
    let group = ctx.store.get(&group.key).await?;
    if work::active_reclone(&group) != Some(&reclone) {
        return Ok(RecloneProgress::Waiting);
    }
    if let Some(message) = problem {
        let incomplete = Reclone {
            incomplete: true,
            ..reclone
        };
        return end_reclone(ctx, &group, incomplete, ReclonePhase::Failed, message).await;
    }
    let next = Reclone {
        phase: ReclonePhase::Rejoining,
        message: "the clone is complete; configuring the site as a replica of the primary".to_owned(),
        ..reclone
    };
    write_reclone_status(ctx, &group, next).await?;
    Ok(RecloneProgress::Waiting)
}

fn donor_name(reclone: &Reclone) -> &str {
    reclone.donor.as_ref().map_or("another site", |donor| donor.as_str())
}

/// Completes the reclone once the site replicates from the primary. Replica convergence sets up the replication.
pub(super) async fn complete_when_replicating<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    owner: &str,
    reclone: Reclone,
    overdue: bool,
) -> Result<RecloneProgress, Blocked> {
    let answers = probe::probe_sites(ctx, group, &[]).await;
    let answer = |site: &SiteName| answers.get(site).and_then(|answer| answer.as_ref().ok());
    let primary = primary::observed(group).and_then(answer);
    let follows = match (answer(&reclone.site), primary) {
        (Some(site), Some(primary)) => site
            .channels
            .first()
            .is_some_and(|channel| channel.is_running() && channel.source_uuid == Some(primary.server_uuid)),
        (None, _) | (_, None) => false,
    };
    if !follows && !overdue {
        return Ok(RecloneProgress::Waiting);
    }
    if !follows {
        let why = "the site was cloned but does not replicate from the primary";
        return fail_reclone(ctx, group, owner, reclone, why).await;
    }
    let delay = answer(&reclone.site).and_then(|site| Some(site.channels.first()?.delay_seconds));
    if let Some(wanted) = reclone.source_delay_seconds.filter(|wanted| delay != Some(*wanted)) {
        return match restore_delay(ctx, group, owner, &reclone.site, wanted).await {
            Err(Blocked::Server(error)) if overdue => {
                let why =
                    format!("the site was cloned, but its SOURCE_DELAY could not be set back to {wanted}: {error}");
                let group = ctx.store.get(&group.key).await?;
                fail_reclone(ctx, &group, owner, reclone, &why).await
            }
            restored => restored.map(|()| RecloneProgress::Waiting),
        };
    }
    let message = format!(
        "site \"{}\" was cloned from \"{}\" and replicates from the primary",
        reclone.site,
        donor_name(&reclone)
    );
    end_reclone(ctx, group, reclone, ReclonePhase::Succeeded, message).await
}

/// A clone has its donor's replication channel, and so its donor's delay.
async fn restore_delay<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    owner: &str,
    site: &SiteName,
    seconds: u64,
) -> Result<(), Blocked> {
    let taken = take_claim(ctx, group, owner, site, |status| status).await?;
    let restored = async {
        let mut session = taken.lock(ctx, site).await?.session;
        replica::apply(&mut session, &[Change::SetDelay(seconds), Change::StartApplier]).await?;
        ctx.release_role_lock(session).await;
        Ok(())
    };
    let restored = restored.await;
    taken.release(ctx, |_| {}).await;
    restored
}

/// Fails the reclone: cancels a running clone and leaves the site fenced. This takes the claim, because a run may be
/// about to make this site writable. During an automation hold no claim is needed: a hold can last for days, and no run
/// makes a site writable meanwhile.
pub(super) async fn fail_reclone<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    owner: &str,
    reclone: Reclone,
    why: &str,
) -> Result<RecloneProgress, Blocked> {
    let taken = match take_claim(ctx, group, owner, &reclone.site, |status| status).await {
        Ok(taken) => taken,
        Err(Blocked::Owned(hold @ Claim::Held { .. })) => {
            let authority = ctx.authority(&group.key, |now| {
                let holder = claim::holder(now);
                (holder == hold).then_some(()).ok_or(Blocked::Owned(holder))
            });
            cancel_clone(ctx, group, &reclone, &authority).await?;
            return end_reclone(ctx, group, reclone, ReclonePhase::Failed, why.to_owned()).await;
        }
        Err(blocked) => return Err(blocked),
    };
    let ended = async {
        cancel_clone(ctx, group, &reclone, &taken.authority(ctx)).await?;
        let group = taken.read_claimed_group(ctx).await?;
        end_reclone(ctx, &group, reclone, ReclonePhase::Failed, why.to_owned()).await
    };
    let ended = ended.await;
    taken.release(ctx, |_| {}).await;
    ended
}

/// Kills the clone session and fences the site, unless an administrator or a controller has since made it writable.
async fn cancel_clone<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: &Reclone,
    authority: &impl Authority<Error = Blocked>,
) -> Result<(), Blocked> {
    let Some(site) = group.site(&reclone.site) else {
        return Ok(());
    };
    let Ok(mut session) = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(group, site))
        .await
    else {
        return Ok(());
    };
    let Ok(seen) = session.observe().await else {
        return Ok(());
    };
    if let Some(copying) = seen.clone_session {
        session.kill(copying).await?;
    }
    // A site that was prepared for a clone that is no longer running is not fully fenced, and still blocks
    // applications.
    if !seen.serves_writes() {
        restore_fence(session, authority).await?;
    }
    Ok(())
}

pub(super) async fn end_reclone<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: Reclone,
    phase: ReclonePhase,
    message: String,
) -> Result<RecloneProgress, Blocked> {
    let site = reclone.site.clone();
    let ended = Reclone {
        phase,
        completion_time: Some(ctx.clock.now()),
        message: message.clone(),
        ..reclone
    };
    write_reclone_status(ctx, group, ended).await?;
    if phase == ReclonePhase::Failed {
        tracing::warn!(group = %group.key, %site, detail = message, "reclone failed");
        let message = format!("the reclone of site \"{site}\" failed: {message}");
        ctx.store.emit_event(group, EventReason::RecloneFailed, &message).await;
    } else {
        tracing::info!(group = %group.key, %site, detail = message, "reclone complete");
        ctx.store
            .emit_event(group, EventReason::RecoveryComplete, &message)
            .await;
    }
    Ok(RecloneProgress::Ended(site))
}
