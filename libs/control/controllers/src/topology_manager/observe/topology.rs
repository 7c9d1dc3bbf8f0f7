//! Combines what is known about a group's sites into `status.sites` and `status.activeSite`.

mod host;
mod inherited;
mod status;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::{history, primary};
use bloodraven_health::detection::{PrimaryState, ProbeOutcome, SiteDetector};
use bloodraven_health::fitness::Tracker;
use bloodraven_health::readers::Readers;
use bloodraven_health::status::summary::ConditionState;
use bloodraven_ports::{Bus, Clock, Ports, SitesUpdate};
use bloodraven_reconcile::repair::rejoin;
use bloodraven_reconcile::replica::ConvergenceResult;
use bloodraven_types::enums::{ConvergenceReason, RecoveryState};
use bloodraven_types::{Group, SiteName, SiteState};
use futures::future::{BoxFuture, Either};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::inherited::Inherited;
use super::data_problems;
use super::findings::SiteFindings;
use super::host_check::HostCheck;
use super::loss_detector::LossDetector;
use crate::common::pace::Pace;
use crate::common::presence::ControllerPresence;
use crate::common::step_context::StepContext;
use crate::topology_manager::context::{GroupContext, PresenceResponder};
use crate::topology_manager::latest_probes::LatestProbes;
use crate::topology_manager::report::{GaugeReset, Report, Reporter};
use crate::topology_manager::routine::{Check, ProbeSignal, Routine};
use crate::topology_manager::site::{SiteChange, SiteUpdate};

pub(crate) struct Topology<P: Ports, B> {
    ctx: StepContext<P>,
    losses: LossDetector<P, B>,
    host_check: HostCheck,
    report: Reporter,
    _reset: GaugeReset,
    group: watch::Receiver<Arc<Group>>,
    /// The primary's observed state, for the repair task.
    primary_sight: watch::Sender<PrimaryState>,
    sites: BTreeMap<SiteName, SiteFindings>,
    inherited: Inherited,
    fitness: Tracker,
    readers: Readers,
    /// When a site was last seen able to commit. Initially, when probing started.
    written_at: Duration,
    /// When to rebuild the metrics and the status although nothing has changed.
    routine: Routine,
    /// The number of updates that may have changed them, apart from GTID sets and times.
    changes: u64,
    /// Whether a site could commit when the status was last built.
    can_commit: bool,
    /// The latest site status, for the task that writes it.
    updates: watch::Sender<Option<SitesUpdate>>,
    latest_probes: LatestProbes,
    controllers: ControllerPresence,
    pace: Pace,
    /// The latest state of `FailoverReady`, for the task that writes it.
    pub(crate) forecasts: watch::Sender<Option<ConditionState>>,
}

impl<P: Ports, B: Bus> Topology<P, B> {
    pub(crate) fn new<K>(
        context: GroupContext<P, B, K>,
        group: watch::Receiver<Arc<Group>>,
        first: &Group,
        primary_sight: watch::Sender<PrimaryState>,
        updates: watch::Sender<Option<SitesUpdate>>,
    ) -> Self {
        let losses = LossDetector::new(&context, first);
        let GroupContext {
            ctx,
            report,
            pace,
            latest_probes,
            controllers,
            ..
        } = context;
        let reset = GaugeReset {
            group: group.borrow().clone(),
            report: Reporter::clone(&report),
        };
        let sites = first
            .spec
            .sites
            .iter()
            .map(|site| (site.name.clone(), SiteFindings::new(first, site)));
        let inherited = Inherited::new(first, ctx.clock.monotonic());
        Self {
            written_at: ctx.clock.monotonic(),
            readers: Readers::new(first, ctx.clock.monotonic()),
            ctx,
            losses,
            host_check: HostCheck::default(),
            report,
            _reset: reset,
            group,
            primary_sight,
            sites: sites.collect(),
            fitness: Tracker::new(first),
            inherited,
            routine: Routine::new(Check::Status, pace.clone()),
            changes: 0,
            can_commit: false,
            updates,
            latest_probes,
            controllers,
            pace,
            forecasts: watch::Sender::default(),
        }
    }

    pub(crate) async fn run<R: PresenceResponder>(
        mut self,
        mut news: mpsc::Receiver<SiteUpdate>,
        presence: BoxFuture<'static, Option<R>>,
        cancel: CancellationToken,
    ) {
        let Some(mut presence) = presence.await else { return };
        let first = self.group.borrow().clone();
        let key = first.key.clone();
        let restored = cancel
            .run_until_cancelled(Box::pin(data_problems::load(&self.ctx, &first)))
            .await;
        self.fitness.restore(restored.unwrap_or_default());
        drop(first);
        loop {
            let is_ready = self.has_probed_every_site();
            let update = tokio::select! {
                biased;
                () = cancel.cancelled() => break,
                // Presence requests go first. They are rare, site updates never let up when the API server is slow, and
                // a manager that does not reply counts as absent.
                open = presence.reply(is_ready) => {
                    if open {
                        continue;
                    }
                    break;
                }
                () = self.losses.wait_for_turn(&key) => continue,
                response = self.host_check.run(&self.ctx) => Either::Left(response),
                update = news.recv() => match update {
                    Some(update) => Either::Right(update),
                    None => break,
                },
            };
            if self.group.has_changed().is_err() {
                break;
            }
            let host_response = match update {
                Either::Left(response) => Some(response),
                Either::Right(update) => {
                    self.apply_update(update);
                    None
                }
            };
            // The sites are probed together, so their updates often arrive together.
            for _ in 0..news.len() {
                news.try_recv().into_iter().for_each(|update| self.apply_update(update));
            }
            let group = self.group.borrow().clone();
            if let Some(response) = host_response {
                self.apply_host_check(&group, response);
            }
            let sight = Box::pin(self.losses.evaluate_primary(&group, &mut self.sites, &self.fitness)).await;
            self.schedule_host_check(&group, &sight);
            let has_changed = self.primary_sight.send_if_modified(|known| {
                let other = *known != sight;
                *known = sight;
                other
            });
            // Without a primary, or with a problem on its way to the status, time alone changes what must be reported.
            let is_unsettled = !self.pace.is_large_fleet() && (!self.can_commit || self.fitness.has_lagging_replica());
            self.changes += u64::from(has_changed || is_unsettled);
            let (signal, now) = (ProbeSignal::after_changes(self.changes), self.ctx.clock.monotonic());
            if self.routine.is_due(signal, &group, now) {
                self.report_sites(&group);
                self.report_runs(&group);
                self.publish_status(&group);
                self.routine.record_healthy(signal, &group, now);
            } else if self.can_commit {
                self.written_at = now;
            }
        }
    }

    /// Whether every site has been probed and has a known state.
    fn has_probed_every_site(&self) -> bool {
        self.sites
            .values()
            .all(|site| site.detector.status().state != SiteState::Unknown)
    }

    /// Whether an update only confirms what is known. A probe is compared when it is applied.
    fn is_routine(&self, name: &SiteName, change: &SiteChange) -> bool {
        let Some(site) = self.sites.get(name) else { return true };
        match change {
            SiteChange::Probed(..) => true,
            SiteChange::Inspected(found) => self.can_commit && self.fitness.is_confirmed_by(name, found),
            SiteChange::Converged(_, result) => site.converged.as_ref() == Some(result),
            SiteChange::SemiSync(problem) => site.semi_sync_problem == *problem,
            SiteChange::Sidecar(problem) => site.sidecar.as_ref() == Some(problem),
            SiteChange::SavedTail(saved) => site.saved_tail == *saved,
            SiteChange::UnfencedShutdown(was_seen) => site.had_unfenced_shutdown == *was_seen,
            SiteChange::SidecarKnowsFloor(knows) => site.sidecar_knows_floor == Some(*knows),
            SiteChange::Certificate(end) => site.certificate_end == Some(*end),
            SiteChange::Accounts(_) | SiteChange::TablesCompared(_) => false,
        }
    }

    fn apply_update(&mut self, SiteUpdate { site: name, change }: SiteUpdate) {
        self.changes += u64::from(!self.is_routine(&name, &change));
        let Some(site) = self.sites.get_mut(&name) else { return };
        let (group, clock) = (self.group.borrow().clone(), &self.ctx.clock);
        match change {
            SiteChange::Probed(look, generation, took) => {
                if matches!(look, ProbeOutcome::Responded(_)) {
                    site.record_probe_time(took);
                }
                self.apply_probe(&name, look, generation);
            }
            SiteChange::Inspected(inspection) => {
                if let Some(settings) = &inspection.settings {
                    site.detector.record_channel_settings(&settings.channels);
                }
                self.fitness
                    .record_inspection(&group, &name, *inspection, clock.now(), clock.monotonic());
            }
            SiteChange::TablesCompared(compared) => self.fitness.record_tables(&group, &name, &compared, clock.now()),
            SiteChange::Converged(primary, result) => self.apply_convergence(&name, &primary, *result),
            SiteChange::SemiSync(problem) => site.semi_sync_problem = problem,
            SiteChange::Sidecar(problem) => site.sidecar = Some(problem),
            SiteChange::Accounts(problems) => site.accounts = problems,
            SiteChange::SavedTail(saved) => site.saved_tail = saved,
            SiteChange::UnfencedShutdown(was_seen) => site.had_unfenced_shutdown = was_seen,
            SiteChange::SidecarKnowsFloor(knows) => site.sidecar_knows_floor = Some(knows),
            SiteChange::Certificate(end) => site.certificate_end = Some(end),
        }
    }

    /// Divergence from a site that is no longer the primary means nothing, so the previous result stays until the replica has
    /// been compared with the new one.
    fn apply_convergence(&mut self, name: &SiteName, primary: &SiteName, result: ConvergenceResult) {
        let is_moot = self
            .writable_site()
            .map_or(result.divergent.is_some(), |writable| writable != *primary);
        let Some(site) = self.sites.get_mut(name) else { return };
        // A failed probe of the primary does not show that a replica no longer needs a reclone.
        let says_nothing =
            result.reason == ConvergenceReason::ProbeFailed && site.converged.as_ref().is_some_and(needs_reclone);
        if !is_moot && !says_nothing {
            site.set_convergence(Some(result));
        }
    }

    fn apply_probe(&mut self, name: &SiteName, look: ProbeOutcome, generation: u64) {
        let group = self.group.borrow().clone();
        let Some(site) = group.site(name) else { return };
        let Some(findings) = self.sites.get_mut(name) else {
            return;
        };
        let detector = &mut findings.detector;
        let before = detector.status().state;
        let summarize = |detector: &SiteDetector| {
            let status = detector.status();
            (
                status.state,
                status.replicating,
                status.seconds_behind_source,
                detector.is_failing(),
            )
        };
        let summary = summarize(detector);
        let mut spec = Cow::Borrowed(&group.spec);
        // The target of the durable failover record is expected to be writable, so one probe is enough.
        if history::failover_record(&group)
            .ok()
            .flatten()
            .is_some_and(|record| record.target == *name)
        {
            spec.to_mut().recovery_threshold = 1;
        }
        let (now, monotonic) = (self.ctx.clock.now(), self.ctx.clock.monotonic());
        if detector.record_probe(&spec, site, &look, now, monotonic) {
            report_transition(&self.report, &group, name, before, detector.status().state);
        }
        self.changes += u64::from(summary != summarize(detector));
        findings.is_unreported = true;
        // One lost probe changes nothing that is known about a replica.
        let is_lost = matches!(detector.status().state, SiteState::Unreachable | SiteState::Saturated);
        match &look {
            ProbeOutcome::Responded(answer) => {
                self.fitness.record_probe(&group, name, answer, now, monotonic);
                self.changes += u64::from(findings.generation.replace(generation) != Some(generation));
                // The primary has no source to converge on.
                if answer.serves_writes() || primary::is_head(&group, name) {
                    findings.set_convergence(None);
                }
                findings.probe = Some(look);
            }
            ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_) => {
                self.fitness.record_failed_probe(name, monotonic);
                if is_lost {
                    findings.set_convergence(None);
                    findings.semi_sync_problem = None;
                }
            }
        }
    }
}

fn report_transition(report: &Reporter, group: &Group, site: &SiteName, from: SiteState, to: SiteState) {
    tracing::info!(group = %group.key, %site, %from, %to, "state transition");
    report(&group.key, Report::Transition { site, from, to });
}

/// Whether the replica can only be recovered by a reclone.
fn needs_reclone(converged: &ConvergenceResult) -> bool {
    rejoin::derive_recovery_state(converged.state, converged.reason) == Some(RecoveryState::NeedsReclone)
}

#[cfg(test)]
mod tests;
