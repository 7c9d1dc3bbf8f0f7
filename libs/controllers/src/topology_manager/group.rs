//! One group's tasks. Combines the probes of its sites into `status.sites` and `status.activeSite`.

mod inherited;
mod status;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_failover::fitness::{self, Tracker};
use bloodraven_failover::fitness::{code, has_problem};
use bloodraven_failover::health::detection::{PrimaryState, ProbeOutcome, SiteDetector};
use bloodraven_failover::health::readers::Readers;
use bloodraven_failover::repair::rejoin;
use bloodraven_failover::status::history;
use bloodraven_failover::status::summary::ConditionState;
use bloodraven_ports::{Bus, Clock, Ports, Sidecars, SitesUpdate};
use bloodraven_types::enums::{ConvergenceReason, RecoveryState};
use bloodraven_types::latest::Group;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{SiteName, SiteState, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::inherited::Inherited;
use super::converge::ConvergenceResult;
use super::data_problems;
use super::failover_slots::FailoverSlots;
use super::latest_probes::LatestProbes;
use super::log_monitor::LogMonitor;
use super::loss_detector::{LossDetector, RunIdGenerator};
use super::maintenance::Maintenance;
use super::observations::ObservationWriter;
use super::reader_locks;
use super::readiness;
use super::repairer::Repairer;
use super::report::{GaugeReset, Report, Reporter};
use super::routine::{ProbeSignal, Routine};
use super::sidecars;
use super::site::{Site, SiteChange, SiteUpdate};
use super::steps::Generation;
use crate::common::pace::Pace;
use crate::common::presence::ControllerPresence;
use crate::common::step_context::StepContext;

const UPDATE_QUEUE_CAPACITY: usize = 64;

/// Replies to presence requests on the bus: the group has a topology manager, which is ready once it has probed every
/// site.
pub trait PresenceResponder: Send + 'static {
    /// Replies to the next request. Returns `false` once no more requests can arrive. Cancel safe.
    fn reply(&mut self, is_ready: bool) -> impl Future<Output = bool> + Send;
}

/// The clients and state shared by a group's tasks.
#[derive(Clone)]
pub struct GroupContext<P: Ports, B, K> {
    /// The database sessions, the group store and the clock.
    pub ctx: StepContext<P>,
    /// The bus on which a primary loss is reported.
    pub bus: B,
    /// The sites' sidecars.
    pub sidecars: K,
    /// The latest probe results, shared with this process's command handlers.
    pub latest_probes: LatestProbes,
    /// Limits the emergency failovers that this process starts at a time.
    pub slots: FailoverSlots,
    /// Which of the other controllers respond.
    pub controllers: ControllerPresence,
    /// The pace of the group's periodic work.
    pub pace: Pace,
    /// Generates run IDs for emergency failovers.
    pub ids: RunIdGenerator,
    /// The claim owner for repairs. Unique to this process, so that two controller pods never share a claim.
    pub owner: String,
    /// Receives observations and actions, for metrics.
    pub report: Reporter,
    /// Stops the tasks.
    pub cancel: CancellationToken,
}

/// A task and its name.
pub type Task = (String, BoxFuture<'static, ()>);

/// Creates the tasks that manage one group, each with its own loop. They stop when the token is cancelled or the
/// group's sender is dropped. `watch` gives each task a receiver for the group, and `seen` receives every change in the
/// primary's observed state.
pub fn create_tasks<P: Ports, B: Bus, K: Sidecars, R: PresenceResponder>(
    context: GroupContext<P, B, K>,
    mut watch: impl FnMut() -> watch::Receiver<Arc<Group>>,
    generation: Generation,
    presence: BoxFuture<'static, Option<R>>,
    seen: watch::Sender<PrimaryState>,
) -> Vec<Task> {
    let (sender, news) = mpsc::channel(UPDATE_QUEUE_CAPACITY);
    let own = watch();
    let first = own.borrow().clone();
    let key = first.key.clone();
    let mut tasks: Vec<Task> = Vec::new();
    let GroupContext {
        ctx,
        report,
        cancel,
        pace,
        ..
    } = &context;
    for site in &first.spec.sites {
        let mut on = || Site {
            ctx: ctx.clone(),
            site: site.clone(),
            group: watch(),
            updates: sender.clone(),
            report: Reporter::clone(report),
            pace: pace.clone(),
            cancel: cancel.clone(),
        };
        // One channel per task: a channel wakes several receivers in random order, and the simulation has to be
        // reproducible.
        let [(answered, answers), (inspected, to_inspect)] = [ProbeSignal::default(); 2].map(watch::channel);
        let wake = context.latest_probes.subscribe_prober(&key, &site.name);
        tasks.push((
            format!("inspector {key} {}", site.name),
            on().run_inspections(to_inspect).boxed(),
        ));
        let follows = on().run_convergence(answers, generation.clone()).boxed();
        tasks.push((format!("follower {key} {}", site.name), follows));
        tasks.push((
            format!("prober {key} {}", site.name),
            on().run_probes([answered, inspected], wake, seen.subscribe(), generation.clone())
                .boxed(),
        ));
    }
    let maintenance = Maintenance {
        ctx: ctx.clone(),
        report: Reporter::clone(report),
        owner: context.owner.clone(),
    };
    let reclones = maintenance.clone().run_reclones(watch(), cancel.clone()).boxed();
    tasks.push((format!("reclones {key}"), reclones));
    tasks.push((
        format!("events {key}"),
        maintenance
            .run_event_reconciler(watch(), pace.clone(), cancel.clone())
            .boxed(),
    ));
    let locks = reader_locks::watch_promotions(ctx.clone(), watch(), cancel.clone());
    tasks.push((format!("locks {key}"), locks.boxed()));
    let logs = LogMonitor::new(Reporter::clone(report));
    let log_reports = logs.subscribe();
    let asked = sidecars::poll_sidecars(
        ctx.clone(),
        context.sidecars.clone(),
        watch(),
        sender.downgrade(),
        logs,
        pace.clone(),
        cancel.clone(),
    );
    tasks.push((format!("sidecars {key}"), asked.boxed()));
    let repairer = Repairer {
        ctx: ctx.clone(),
        sidecars: context.sidecars.clone(),
        report: Reporter::clone(report),
        generation,
        owner: context.owner.clone(),
    };
    let repairs = repairer.run(watch(), seen.subscribe(), cancel.clone()).boxed();
    tasks.push((format!("repairs {key}"), repairs));
    let (updates, observed) = watch::channel(None);
    let observations = ObservationWriter::new(ctx.clone(), watch(), pace.clone()).with_log_reports(log_reports);
    tasks.push((
        format!("observations {key}"),
        observations.run(observed, cancel.clone()).boxed(),
    ));
    let (ctx, pace, cancel) = (ctx.clone(), pace.clone(), cancel.clone());
    let topology = Topology::new(context, own, &first, seen, updates);
    let forecasts = readiness::write_forecasts(ctx, watch(), topology.forecasts.subscribe(), pace, cancel.clone());
    tasks.push((format!("readiness {key}"), forecasts.boxed()));
    tasks.push((format!("topology {key}"), topology.run(news, presence, cancel).boxed()));
    tasks
}

struct Topology<P: Ports, B> {
    ctx: StepContext<P>,
    losses: LossDetector<P, B>,
    report: Reporter,
    _reset: GaugeReset,
    group: watch::Receiver<Arc<Group>>,
    /// The primary's observed state, for the repair task.
    primary_sight: watch::Sender<PrimaryState>,
    detectors: BTreeMap<SiteName, SiteDetector>,
    converged: BTreeMap<SiteName, ConvergenceResult>,
    inherited: Inherited,
    /// Each site's semi-sync problem, if it cannot meet `spec.durability`.
    semi_sync: BTreeMap<SiteName, String>,
    fitness: Tracker,
    readers: Readers,
    /// The topology generation at which each site's last successful probe began.
    generations: BTreeMap<SiteName, u64>,
    /// Each site's sidecar problem, if any.
    sidecars: BTreeMap<SiteName, Option<String>>,
    /// When each sidecar's certificate expires.
    certificates: BTreeMap<SiteName, Timestamp>,
    saved_tails: BTreeMap<SiteName, Option<SavedTail>>,
    unfenced_shutdowns: BTreeMap<SiteName, bool>,
    /// When a site was last seen able to commit. Initially, when probing started.
    written_at: Duration,
    /// When to rebuild the metrics and the status although nothing has changed.
    routine: Routine,
    /// The number of updates that may have changed them, apart from GTID sets and times.
    changes: u64,
    /// The sites that have been probed since their metrics were reported.
    unreported: BTreeSet<SiteName>,
    /// Whether a site could commit when the status was last built.
    can_commit: bool,
    /// The latest site status, for the task that writes it.
    updates: watch::Sender<Option<SitesUpdate>>,
    /// Each site's last successful probe.
    probes: BTreeMap<SiteName, ProbeOutcome>,
    accounts: BTreeMap<SiteName, AccountProblems>,
    latest_probes: LatestProbes,
    controllers: ControllerPresence,
    pace: Pace,
    /// The latest state of `FailoverReady`, for the task that writes it.
    forecasts: watch::Sender<Option<ConditionState>>,
}

impl<P: Ports, B: Bus> Topology<P, B> {
    fn new<K>(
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
        let detectors = first
            .spec
            .sites
            .iter()
            .map(|site| {
                (
                    site.name.clone(),
                    SiteDetector::from_status(site, fitness::status_of(first, &site.name)),
                )
            })
            .collect();
        let inherited = Inherited::new(first, ctx.clock.monotonic());
        Self {
            written_at: ctx.clock.monotonic(),
            readers: Readers::new(first, ctx.clock.monotonic()),
            ctx,
            losses,
            report,
            _reset: reset,
            group,
            primary_sight,
            detectors,
            converged: BTreeMap::new(),
            semi_sync: inherited.field(|site| site.semi_sync_problem.clone()),
            fitness: Tracker::new(first),
            generations: BTreeMap::new(),
            sidecars: sidecars::recorded_problems(first),
            certificates: inherited.field(|site| site.sidecar_certificate_end),
            saved_tails: inherited.field(|site| Some(site.saved_tail.clone())),
            unfenced_shutdowns: inherited.field(|site| Some(has_problem(&site.problems, code::UNFENCED_SHUTDOWN))),
            inherited,
            routine: Routine::new(pace.clone()),
            changes: 0,
            unreported: BTreeSet::new(),
            can_commit: false,
            updates,
            probes: BTreeMap::new(),
            accounts: BTreeMap::new(),
            latest_probes,
            controllers,
            pace,
            forecasts: watch::Sender::default(),
        }
    }

    async fn run<R: PresenceResponder>(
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
                update = news.recv() => match update {
                    Some(update) => update,
                    None => break,
                },
            };
            if self.group.has_changed().is_err() {
                break;
            }
            self.apply_update(update);
            // The sites are probed together, so their updates often arrive together.
            for _ in 0..news.len() {
                news.try_recv().into_iter().for_each(|update| self.apply_update(update));
            }
            let group = self.group.borrow().clone();
            let sight = Box::pin(self.losses.evaluate_primary(&group, &mut self.detectors, &self.fitness)).await;
            let has_changed = self.primary_sight.send_if_modified(|known| {
                let other = *known != sight;
                *known = sight;
                other
            });
            self.changes += u64::from(has_changed);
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
        self.detectors
            .values()
            .all(|detector| detector.status().state != SiteState::Unknown)
    }

    fn apply_update(&mut self, news: SiteUpdate) {
        self.changes += u64::from(!matches!(news.change, SiteChange::Probed(..)));
        match news.change {
            SiteChange::Probed(look, generation) => {
                self.apply_probe(&news.site, &look, generation);
                if matches!(look, ProbeOutcome::Responded(_)) {
                    self.probes.insert(news.site, look);
                }
            }
            SiteChange::Inspected(inspection) => {
                let (group, clock) = (self.group.borrow().clone(), &self.ctx.clock);
                self.fitness
                    .record_inspection(&group, &news.site, *inspection, clock.now(), clock.monotonic());
            }
            SiteChange::TablesCompared(compared) => {
                let group = self.group.borrow().clone();
                self.fitness
                    .record_tables(&group, &news.site, &compared, self.ctx.clock.now());
            }
            // Divergence from a site that is no longer the primary means nothing. Keep the previous result until the
            // replica has been compared with the new primary.
            SiteChange::Converged(primary, converged) => {
                let is_moot = match self.writable_site() {
                    Some(writable) => writable != primary,
                    None => converged.divergent.is_some(),
                };
                // A failed probe of the primary does not show that a replica no longer needs a reclone.
                let was_judged = self.converged.get(&news.site).is_some_and(needs_reclone);
                let says_nothing = converged.reason == ConvergenceReason::ProbeFailed && was_judged;
                if !is_moot && !says_nothing {
                    self.inherited.forget_convergence(&news.site);
                    self.converged.insert(news.site, *converged);
                }
            }
            SiteChange::SemiSync(Some(problem)) => {
                self.semi_sync.insert(news.site, problem);
            }
            SiteChange::SemiSync(None) => {
                self.semi_sync.remove(&news.site);
            }

            SiteChange::Sidecar(problem) => {
                self.sidecars.insert(news.site, problem);
            }
            SiteChange::Accounts(problems) => {
                self.accounts.insert(news.site, problems);
            }
            SiteChange::SavedTail(saved) => {
                self.saved_tails.insert(news.site, saved);
            }
            SiteChange::UnfencedShutdown(was_seen) => {
                self.unfenced_shutdowns.insert(news.site, was_seen);
            }
            SiteChange::Certificate(end) => {
                self.certificates.insert(news.site, end);
            }
        }
    }

    fn apply_probe(&mut self, name: &SiteName, look: &ProbeOutcome, generation: u64) {
        let group = self.group.borrow().clone();
        let Some(site) = group.site(name) else { return };
        let Some(detector) = self.detectors.get_mut(name) else {
            return;
        };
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
        if detector.record_probe(&spec, site, look, now, monotonic) {
            let after = detector.status().state;
            tracing::info!(group = %group.key, site = %name, from = %before, to = %after, "state transition");
            let (site, from, to) = (name, before, after);
            (self.report)(&group.key, Report::Transition { site, from, to });
        }
        self.changes += u64::from(summary != summarize(detector));
        self.unreported.insert(name.clone());
        // One lost probe changes nothing that is known about a replica.
        let is_lost = matches!(detector.status().state, SiteState::Unreachable | SiteState::Saturated);
        match look {
            ProbeOutcome::Responded(answer) => {
                self.fitness.record_probe(&group, name, answer, now, monotonic);
                self.changes += u64::from(self.generations.insert(name.clone(), generation) != Some(generation));
                // The primary has no source to converge on.
                if answer.serves_writes() {
                    self.inherited.forget_convergence(name);
                    self.converged.remove(name);
                }
            }
            ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) => {
                self.fitness.record_failed_probe(name, monotonic);
                if is_lost {
                    self.inherited.forget_convergence(name);
                    self.converged.remove(name);
                    self.semi_sync.remove(name);
                }
            }
        }
    }
}

/// Whether the replica can only be recovered by a reclone.
fn needs_reclone(converged: &ConvergenceResult) -> bool {
    rejoin::derive_recovery_state(converged.state, converged.reason) == Some(RecoveryState::NeedsReclone)
}

#[cfg(test)]
mod tests;
