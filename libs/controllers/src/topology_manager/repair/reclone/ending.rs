//! The outcomes of a reclone: the site replicates from the primary, has become the primary, or the reclone fails.

use bloodraven_failover::ownership::claim::Claim;
use bloodraven_failover::repair::reclone::{self as rule, Progress};
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, ServerAddress};
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{EventReason, Group, Reclone, SiteName};

use super::copy::fence_again;
use super::{Advanced, record};
use crate::common::probe;
use crate::common::step_context::StepContext;
use crate::topology_manager::repair::{Blocked, take};

/// Completes the reclone of a site that has become the primary. Its server is only probed, never changed.
pub(super) async fn promoted<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteSpec,
    reclone: Reclone,
) -> Result<Advanced, Blocked> {
    let has_copy = match reclone.phase {
        ReclonePhase::Rejoining => true,
        ReclonePhase::Cloning => rule::progress(&reclone, &probe::one(ctx, site).await) == Progress::Copied,
        ReclonePhase::Preparing | ReclonePhase::Succeeded | ReclonePhase::Failed => false,
    };
    let (phase, message) = if has_copy {
        let message = format!(
            "site \"{}\" was cloned from \"{}\" and is the primary",
            site.name,
            donor_of(&reclone)
        );
        (ReclonePhase::Succeeded, message)
    } else {
        let message = "the site has become the primary, and a primary is never recloned".to_owned();
        (ReclonePhase::Failed, message)
    };
    end(ctx, group, reclone, phase, message).await
}

fn donor_of(reclone: &Reclone) -> &str {
    reclone.donor.as_ref().map_or("another site", |donor| donor.as_str())
}

/// Completes the reclone once the site replicates from the primary. Replica convergence sets up the replication.
pub(super) async fn rejoin<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    owner: &str,
    reclone: Reclone,
    overdue: bool,
) -> Result<Advanced, Blocked> {
    let answers = probe::sites(ctx, group, &[]).await;
    let answer = |site: &SiteName| answers.get(site).and_then(|answer| answer.as_ref().ok());
    let primary = group.status.active_site.as_ref().and_then(answer);
    let follows = match (answer(&reclone.site), primary) {
        (Some(site), Some(primary)) => site
            .channels
            .first()
            .is_some_and(|channel| channel.is_running() && channel.source_uuid == Some(primary.server_uuid)),
        (None, _) | (_, None) => false,
    };
    if !follows && !overdue {
        return Ok(Advanced::Waiting);
    }
    if !follows {
        let why = "the site was cloned but does not replicate from the primary";
        return give_up(ctx, group, owner, reclone, why).await;
    }
    let message = format!(
        "site \"{}\" was cloned from \"{}\" and replicates from the primary",
        reclone.site,
        donor_of(&reclone)
    );
    end(ctx, group, reclone, ReclonePhase::Succeeded, message).await
}

/// Fails the reclone: cancels a running clone and leaves the site fenced. This takes the claim, because a run may be
/// about to make this site writable. During an automation hold no claim is needed: a hold can last for days, and no run
/// makes a site writable meanwhile.
pub(super) async fn give_up<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    owner: &str,
    reclone: Reclone,
    why: &str,
) -> Result<Advanced, Blocked> {
    let taken = match take(ctx, group, owner, &reclone.site, |status| status).await {
        Ok(taken) => taken,
        Err(Blocked::Owned(Claim::Held { .. })) => {
            cancel_clone(ctx, group, &reclone).await?;
            return end(ctx, group, reclone, ReclonePhase::Failed, why.to_owned()).await;
        }
        Err(blocked) => return Err(blocked),
    };
    let ended = async {
        cancel_clone(ctx, group, &reclone).await?;
        let group = taken.read(ctx).await?;
        end(ctx, &group, reclone, ReclonePhase::Failed, why.to_owned()).await
    };
    let ended = ended.await;
    taken.release(ctx, |_| {}).await;
    ended
}

/// Kills the clone session and fences the site, unless an administrator or a controller has since made it writable.
async fn cancel_clone<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    reclone: &Reclone,
) -> Result<(), Blocked> {
    let Some(site) = group.site(&reclone.site) else {
        return Ok(());
    };
    let Ok(mut session) = ctx.sessions.checked(&ServerAddress::administrative(site)).await else {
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
        fence_again(&mut session).await;
    }
    Ok(())
}

pub(super) async fn end<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    reclone: Reclone,
    phase: ReclonePhase,
    message: String,
) -> Result<Advanced, Blocked> {
    let site = reclone.site.clone();
    let ended = Reclone {
        phase,
        completion_time: Some(ctx.clock.now()),
        message: message.clone(),
        ..reclone
    };
    record(ctx, group, ended).await?;
    if phase == ReclonePhase::Failed {
        tracing::warn!(group = %group.key, %site, detail = message, "reclone failed");
        let message = format!("the reclone of site \"{site}\" failed: {message}");
        ctx.store.emit(group, EventReason::RecloneFailed, &message).await;
    } else {
        tracing::info!(group = %group.key, %site, detail = message, "reclone complete");
        ctx.store.emit(group, EventReason::RecoveryComplete, &message).await;
    }
    Ok(Advanced::Ended(site))
}
