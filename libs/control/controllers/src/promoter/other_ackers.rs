//! Disconnects the other acknowledging replicas from a planned failover's source while its target is being promoted.
//!
//! A write that is forced on the source after the gate would otherwise reach them before they are repointed. They would
//! diverge with the source, and leave the new primary without an acknowledger.
//!
//! The promotion never waits for this work and shares no session with it, so the write outage is no longer. Failures are
//! left to convergence, which restarts or repoints every stopped receiver after the run.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::view::points_to;
use bloodraven_group::{durability, fitness, primary};
use bloodraven_ports::{Authority, Ports, RoleLock, ServerAddress};
use bloodraven_reconcile::repair::reclone;
use bloodraven_types::fact::PromotionReach;
use bloodraven_types::{Fact, Group, GroupKey, Phase, RunRef, SiteSpec};
use futures::future::{BoxFuture, Either, join_all, select};

use crate::common::step_context::{Refused, StepContext};
use crate::replica::PassError;

/// The acknowledging replicas other than the source and the target.
pub(super) struct OtherAckers<P: Ports> {
    ctx: StepContext<P>,
    /// The stops that had not completed when their promotion did.
    unfinished: Mutex<BTreeMap<GroupKey, BoxFuture<'static, ()>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Switch {
    Stop,
    Start,
}

impl<P: Ports> OtherAckers<P> {
    pub(super) fn new(ctx: &StepContext<P>) -> Self {
        let mut ctx = ctx.clone();
        ctx.sessions = ctx.sessions.separate();
        Self {
            ctx,
            unfinished: Mutex::default(),
        }
    }

    /// Opens the sessions before the write outage.
    pub(super) async fn warm(&self, group: &Group) {
        let opens = other_ackers(group).into_iter().map(|site| async move {
            if let Ok(session) = self
                .ctx
                .sessions
                .take_verified(&ServerAddress::administrative(group, site))
                .await
            {
                self.ctx.sessions.put(session);
            }
        });
        join_all(opens).await;
    }

    /// Runs the promotion, and stops the receivers at the same time.
    pub(super) async fn stop_during(
        &self,
        about: &RunRef,
        promotion: impl Future<Output = Result<Fact, Refused>>,
    ) -> Result<Fact, Refused> {
        let (ctx, run) = (self.ctx.clone(), about.clone());
        let stop: BoxFuture<'static, ()> = Box::pin(async move { switch_receivers(&ctx, &run, Switch::Stop).await });
        match select(Box::pin(promotion), stop).await {
            Either::Left((outcome, stop)) => {
                let fact = outcome?;
                self.lock().insert(about.group.clone(), stop);
                Ok(fact)
            }
            Either::Right(((), promotion)) => promotion.await,
        }
    }

    /// Completes the stops that outlasted the promotion.
    pub(super) async fn finish_stopping(&self, about: &RunRef) {
        let stop = self.lock().remove(&about.group);
        if let Some(stop) = stop {
            stop.await;
        }
    }

    /// Restarts the receivers if the fact leads to a rollback, because the source then needs acknowledgements again. They
    /// stay stopped while the target may be writable.
    pub(super) async fn resume_for_rollback(&self, about: &RunRef, fact: &Fact) {
        self.finish_stopping(about).await;
        let has_failed =
            matches!(fact, Fact::PromotionFailed(failed) if failed.reached == PromotionReach::NothingWritten);
        if has_failed || matches!(fact, Fact::TargetRestored(_)) {
            switch_receivers(&self.ctx, about, Switch::Start).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupKey, BoxFuture<'static, ()>>> {
        self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Excludes the sites whose receivers convergence would not restart.
fn other_ackers(group: &Group) -> Vec<&SiteSpec> {
    let Some(run) = group.run().filter(|run| run.result.is_none()) else {
        return Vec::new();
    };
    let is_other = |site: &&SiteSpec| {
        Some(&site.name) != run.source_site.as_ref().or(primary::observed(group))
            && site.name != run.target_site
            && durability::is_acker(&group.spec, site)
            && !fitness::is_under_maintenance(&fitness::recorded_problems(group, &site.name))
            && fitness::status_of(group, &site.name).is_none_or(durability::can_replicate)
            && reclone::replication_obstacle(group, &site.name).is_none()
    };
    group.spec.sites.iter().filter(is_other).collect()
}

/// Whether the run still holds the claim in a phase that calls for the switch.
fn is_due(group: &Group, about: &RunRef, switch: Switch) -> bool {
    let is_phase = |phase| phase == Phase::Promoting || (switch == Switch::Start && phase == Phase::RollingBack);
    group.run().is_some_and(|run| is_phase(run.phase))
        && claim::holder(group) == Claim::Planned { run_id: about.run_id }
}

async fn switch_receivers<P: Ports>(ctx: &StepContext<P>, about: &RunRef, switch: Switch) {
    let authority = &ctx.authority(&about.group, |group| {
        is_due(group, about, switch).then_some(()).ok_or(PassError::Busy)
    });
    let Ok(group) = &authority.confirm().await else {
        return;
    };
    let Some(source) = group.run().and_then(|run| group.site(run.source_site.as_ref()?)) else {
        return;
    };
    let attempts = other_ackers(group).into_iter().map(|site| async move {
        let session = ctx.sessions.take(&ServerAddress::administrative(group, site)).await?;
        let (lock, observed) = RoleLock::acquire_and_observe(session).await?;
        if !matches!(observed.channels.as_slice(), [channel] if points_to(channel, source)) {
            ctx.sessions.put(lock.release().await?);
            return Ok(());
        }
        let (mut session, _) = lock.confirm(authority).await?;
        match switch {
            Switch::Stop => session.stop_receiver().await?,
            Switch::Start => session.start_receiver().await?,
        }
        ctx.release_role_lock(session).await;
        Ok::<(), PassError>(())
    });
    for error in join_all(attempts).await.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, ?switch, "could not stop or restart a replica's receiver");
    }
}
