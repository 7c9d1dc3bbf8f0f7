//! Schedules the passes over one site. They have a task of their own, because their statements can be slow and must not delay a
//! probe.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{durability, primary, site_data};
use bloodraven_ports::{Clock, Ports};
use bloodraven_reconcile::repair::reclone;
use bloodraven_reconcile::replica::ConvergenceResult;
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::{Group, Phase, SiteSpec, SiteState};
use tokio::sync::watch;

use crate::common::step_context::StepContext;
use crate::replica::{self, PassError};
use crate::topology_manager::routine::{Check, ProbeSignal, Routine};
use crate::topology_manager::site::{Site, SiteChange};
use crate::topology_manager::steps::{Generation, Step};

impl<P: Ports> Site<P> {
    /// Reconciles the site's replication source and semi-sync settings after successful probes, until cancelled or
    /// until the probe task stops.
    pub(crate) async fn run_convergence(self, mut signals: watch::Receiver<ProbeSignal>, generation: Generation) {
        // Commits may wait for a lost replica, so the primary's pass begins again at once. The next probe may be a whole interval
        // away, and the pass in progress may be waiting for that replica.
        loop {
            tokio::select! {
                biased;
                () = self.run_passes(&mut signals, &generation) => return,
                Some(()) = self.wait_for_lost_replica() => signals.mark_changed(),
            }
        }
    }

    /// Waits until another site becomes unreachable while this one is the primary of a semi-synchronous group. `None` if the
    /// group's task stops.
    async fn wait_for_lost_replica(&self) -> Option<()> {
        let count_lost = |group: &Group| {
            let sites = group.status.sites.iter();
            sites.filter(|site| site.state == SiteState::Unreachable).count()
        };
        let mut groups = self.group.clone();
        let mut lost = count_lost(&groups.borrow_and_update());
        loop {
            groups.changed().await.ok()?;
            let group = groups.borrow_and_update().clone();
            let is_primary = group.spec.wait_count().is_some() && primary::observed(&group) == Some(&self.site.name);
            if std::mem::replace(&mut lost, count_lost(&group)) < lost && is_primary {
                return Some(());
            }
        }
    }

    async fn run_passes(&self, signals: &mut watch::Receiver<ProbeSignal>, generation: &Generation) {
        let mut routine = Routine::new(Check::Configuration, self.pace.clone());
        while let Some((slot, signal, known)) = self
            .next_check(signals, |signal, known, now| routine.is_due(signal, known, now))
            .await
        {
            let Some(primary) = unclaimed_primary(&known) else {
                if let Some(primary) = primary_under_claim(&known, &self.site) {
                    Box::pin(reconcile_semi_sync(&self.ctx, &known, primary, &self.site, generation)).await;
                }
                continue;
            };
            // Boxed, because these futures are large and the task is nearly always idle.
            let checks = Box::pin(async {
                let converged = converge_replica(&self.ctx, &known, primary, &self.site, generation).await;
                let kept = reconcile_semi_sync(&self.ctx, &known, primary, &self.site, generation).await;
                (converged, kept)
            });
            let (converged, kept) = slot.run(&self.ctx.clock, checks).await;
            let is_converged = converged.as_ref().map_or(primary.name == self.site.name, |converged| {
                converged.state == ConvergenceState::Converged
            });
            if is_converged && kept == Some(None) {
                routine.record_healthy(signal, &known, self.ctx.clock.monotonic());
            }

            // Discard the results if the site has stopped responding in the meantime.
            if !signals.borrow().has_responded {
                continue;
            }
            for news in [
                converged.map(|converged| SiteChange::Converged(primary.name.clone(), Box::new(converged))),
                kept.map(SiteChange::SemiSync),
            ]
            .into_iter()
            .flatten()
            {
                if !self.send_update(news).await {
                    return;
                }
            }
        }
    }
}

/// The primary, while the claim is free (PF-CLM-02).
fn unclaimed_primary(group: &Group) -> Option<&SiteSpec> {
    if claim::holder(group) != Claim::Free {
        return None;
    }
    primary::observed_site(group)
}

/// The primary, if this site has semi-sync work under a tool's claim: it is the primary itself, or commits hang.
fn primary_under_claim<'a>(group: &'a Group, site: &SiteSpec) -> Option<&'a SiteSpec> {
    primary::observed_site(group).filter(|primary| {
        if primary.name == site.name {
            group.spec.wait_count().is_some() && durability::may_change_count(group)
        } else {
            durability::needs_acker_despite_claim(group, &primary.name)
        }
    })
}

/// Begins a convergence step. Convergence pauses only while a run is waiting for the claim: after the run, every
/// replica must be repointed to the new primary immediately.
fn begin_convergence<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<Step> {
    if group.run().is_some_and(|run| run.phase == Phase::Admitting) {
        generation.begin_convergence(&site.name, ctx.clock.monotonic())
    } else {
        generation.begin(&site.name)
    }
}

/// Keeps a replica replicating from the primary (PF-TOP-04).
async fn converge_replica<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<ConvergenceResult> {
    if primary.name == site.name {
        return None;
    }
    if let Some(site_data::ConvergenceObstacle { state, reason, detail }) =
        reclone::replication_obstacle(group, &site.name)
    {
        return Some(ConvergenceResult {
            state,
            reason,
            divergent: None,
            detail: Some(detail),
        });
    }
    // Let a previous generation's step on this site finish first. Two steps that repoint one replica would undo each
    // other.
    let _step = begin_convergence(ctx, group, site, generation)?;
    if let Err(error) = replica::list_before_attaching(ctx, group, primary, site).await {
        tracing::debug!(group = %group.key, site = %site.name, %error, "could not reconcile semi-sync; retrying");
        return None;
    }
    replica::converge(ctx, group, primary, site).await
}

/// Reconciles the site's semi-sync settings.
async fn reconcile_semi_sync<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
    generation: &Generation,
) -> Option<Option<String>> {
    // The replicas of a standby acknowledge already, so that commits can begin with the cutover.
    if !durability::manages_semi_sync(group) || primary::is_head(group, &site.name) {
        return Some(None);
    }
    let _step = begin_convergence(ctx, group, site, generation)?;
    match replica::reconcile_semi_sync(ctx, group, primary, site).await {
        // `activeSite` follows a promotion one probe later. Until then the new primary looks like a faulty replica.
        Ok(Some(_)) if primary::published(group) != Some(&primary.name) => None,
        Ok(problem) => Some(problem),
        Err(error @ (PassError::Busy | PassError::Store(_))) => {
            tracing::debug!(group = %group.key, site = %site.name, %error, "could not reconcile semi-sync; retrying");
            None
        }
        Err(PassError::Server(error)) => Some(Some(error.to_string())),
    }
}
