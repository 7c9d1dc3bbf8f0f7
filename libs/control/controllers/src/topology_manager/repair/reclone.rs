//! Reclones: replacing a site's data with a clone of another site, at an administrator's request or by the group's policy.
//!
//! ```text
//! begin:   probe ─► tables ─► annotation removed ─► claim + Preparing
//! reserve: claim ─► role lock ─► recipient marked ─► release ─► empty transactions on the primary
//! advance: claim ─► donor ─► role lock ─► probe ─► close ─► Cloning recorded ─► CLONE INSTANCE ─► release
//!          poll until the server is back with its new data ─► tables ─► Rejoining ─► convergence ─► Succeeded
//! ```
//!
//! The claim is held while the old data is discarded, but not during the clone, so an emergency failover or any other
//! action that keeps the group writable never waits for a clone. Each step is derived from the status and the server,
//! so that a new process continues where the last one stopped.

mod begin;
mod cloning;
mod ending;
mod evidence;
mod reservation;

pub use begin::{begin, begin_automatic};
use bloodraven_group::fitness::is_paused;
use bloodraven_group::primary;
use bloodraven_group::restore::deferred;
use bloodraven_group::view::work;
use bloodraven_ports::{Clock, GroupStore, Ports};
use bloodraven_reconcile::repair::reclone as rule;
use bloodraven_reconcile::repair::reclone::{Progress, Survey, SurveyError};
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::{Group, GroupKey, Reclone, SiteName};

use self::cloning::{attempt, end_idle_session, report_progress};
use self::ending::{check_finished_clone, complete_as_primary, complete_when_replicating, end_reclone, fail_reclone};
use super::Blocked;
use crate::common::probe;
use crate::common::step_context::StepContext;

/// The result of one reclone step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecloneProgress {
    /// No reclone is requested or in progress.
    Idle,
    /// The reclone is in progress and will be checked again.
    Waiting,
    /// A clone was started.
    CloneStarted(SiteName),
    /// The reclone has succeeded or failed.
    Ended(SiteName),
}

/// Advances the reclone in progress by one step.
///
/// # Errors
/// [`Blocked`] with the reason. The step is retried until `spec.cloneTimeout` expires.
pub async fn advance<P: Ports>(ctx: &StepContext<P>, key: &GroupKey, owner: &str) -> Result<RecloneProgress, Blocked> {
    let group = ctx.store.get(key).await?;
    let Some(reclone) = work::active_reclone(&group).cloned() else {
        return Ok(RecloneProgress::Idle);
    };
    let Some(site) = group.site(&reclone.site) else {
        let message = "the site is no longer in spec.sites".to_owned();
        return end_reclone(ctx, &group, reclone, ReclonePhase::Failed, message).await;
    };
    // An emergency failover can promote the site before or after the clone, and a primary is never touched. The status
    // cannot be stale here: a reclone starts while another site is the primary, with a write that fails if that has
    // changed, and a site is named primary only while applications can write to it. So a controller or an administrator
    // has made this site writable since.
    if primary::may_be(&group, &reclone.site) {
        return complete_as_primary(ctx, &group, site, reclone).await;
    }
    let overdue = ctx.clock.now() >= rule::deadline(&group, &reclone);
    if !overdue
        && reclone.phase != ReclonePhase::Rejoining
        && Box::pin(end_idle_session(ctx, &group, owner, &reclone.site)).await?
    {
        return Ok(RecloneProgress::Waiting);
    }
    let progress = match reclone.phase {
        ReclonePhase::Preparing if overdue => {
            return fail_reclone(
                ctx,
                &group,
                owner,
                reclone,
                "the clone could not be started within spec.cloneTimeout",
            )
            .await;
        }
        ReclonePhase::Preparing => return attempt(ctx, &group, owner, &reclone).await,
        // The other sites that lack the restored data must not wait for this one.
        ReclonePhase::Rejoining
            if is_paused(&group, &reclone.site) && deferred::server(&group, &reclone.site).is_some() =>
        {
            let message =
                "the site was paused after its clone; resume it, and check its replication settings".to_owned();
            return end_reclone(ctx, &group, reclone, ReclonePhase::Failed, message).await;
        }
        ReclonePhase::Rejoining => return complete_when_replicating(ctx, &group, owner, reclone, overdue).await,
        ReclonePhase::Cloning => rule::progress(&reclone, &probe::probe_site(ctx, &group, site).await),
        ReclonePhase::Succeeded | ReclonePhase::Failed => return Ok(RecloneProgress::Idle),
    };
    match progress {
        Progress::Cloned => check_finished_clone(ctx, &group, reclone, overdue).await,
        Progress::Cloning if overdue => {
            fail_reclone(
                ctx,
                &group,
                owner,
                reclone,
                "the clone made no progress within spec.cloneTimeout and was cancelled",
            )
            .await
        }
        Progress::Unresponsive(error) if overdue => {
            let why = format!("the server did not come back after the clone; start it manually: {error}");
            fail_reclone(ctx, &group, owner, reclone, &why).await
        }
        Progress::Cloning => report_progress(ctx, &group, reclone).await,
        Progress::Unresponsive(_) => Ok(RecloneProgress::Waiting),
        Progress::Failed if overdue => {
            fail_reclone(
                ctx,
                &group,
                owner,
                reclone,
                "no clone attempt completed within spec.cloneTimeout",
            )
            .await
        }
        Progress::Failed => attempt(ctx, &group, owner, &reclone).await,
        Progress::Replaced(server) => {
            let why = format!("the site is now a different server ({server})");
            fail_reclone(ctx, &group, owner, reclone, &why).await
        }
    }
}

/// Probes every site and then the primary again, so that the primary's GTID set includes anything that was in transit
/// to the others.
async fn survey_sites<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteName) -> Result<Survey, SurveyError> {
    let mut answers = probe::probe_sites(ctx, group, &[]).await;
    if let Some(primary) = primary::observed_site(group) {
        answers.insert(primary.name.clone(), probe::probe_site(ctx, group, primary).await);
    }
    rule::survey(group, site, &answers)
}

async fn write_reclone_status<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    reclone: Reclone,
) -> Result<Group, Blocked> {
    let mut status = group.status.clone();
    let was_cloned = work::active_reclone(group).is_some_and(|before| before.phase == ReclonePhase::Rejoining);
    if was_cloned || reclone.incomplete || reclone.phase == ReclonePhase::Succeeded {
        deferred::remove(&mut status, &reclone.site);
    }
    status.reclone = Some(Box::new(reclone));
    Ok(ctx.store.write_status(group, &status).await?)
}
