//! One group's tasks. Combines the probes of its sites into `status.sites` and `status.activeSite`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::fitness::{self, Tracker, code};
use bloodraven_failover::health::detection::{PrimaryState, ProbeOutcome, SiteDetector};
use bloodraven_failover::health::topology;
use bloodraven_failover::ownership::claim;
use bloodraven_failover::repair::{reclone, rejoin};
use bloodraven_failover::status::history;
use bloodraven_ports::{Bus, Clock, Database, GroupStore, Sidecars, SitesUpdate};
use bloodraven_types::enums::{ConvergenceReason, RecoveryState};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EmergencyFailover, Group, Phase, SiteName, SiteState, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::converge::{self, ConvergenceResult};
use super::failover_slots::FailoverSlots;
use super::latest_probes::LatestProbes;
use super::loss_detector::{LossDetector, RunIdGenerator};
use super::maintenance::Maintenance;
use super::observations::ObservationWriter;
use super::repairer::Repairer;
use super::report::{GaugeReset, Report, Reporter};
use super::routine::ProbeSignal;
use super::sidecars;
use super::site::{Site, SiteChange, SiteUpdate};
use super::steps::Generation;
use crate::common::pace::Pace;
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
pub struct GroupContext<D: Database, S: GroupStore, C: Clock, B, K> {
    /// The database sessions, the group store and the clock.
    pub ctx: StepContext<D, S, C>,
    /// The bus on which a primary loss is reported.
    pub bus: B,
    /// The sites' sidecars.
    pub sidecars: K,
    /// The latest probe results, shared with this process's command handlers.
    pub latest_probes: LatestProbes,
    /// Limits the emergency failovers that this process starts at a time.
    pub slots: FailoverSlots,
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
pub fn create_tasks<D: Database, S: GroupStore, C: Clock, B: Bus, K: Sidecars, P: PresenceResponder>(
    context: GroupContext<D, S, C, B, K>,
    mut watch: impl FnMut() -> watch::Receiver<Arc<Group>>,
    generation: Generation,
    presence: BoxFuture<'static, Option<P>>,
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
        let lease_released = context.latest_probes.subscribe_to_release(&key, &site.name);
        tasks.push((
            format!("inspector {key} {}", site.name),
            on().run_inspections(to_inspect).boxed(),
        ));
        let follows = on().run_convergence(answers, generation.clone()).boxed();
        tasks.push((format!("follower {key} {}", site.name), follows));
        tasks.push((
            format!("prober {key} {}", site.name),
            on().run_probes([answered, inspected], lease_released).boxed(),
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
    let asked = sidecars::poll_sidecars(
        ctx.clone(),
        context.sidecars.clone(),
        watch(),
        sender.downgrade(),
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
    let observations = ObservationWriter::new(ctx.clone(), watch(), pace.clone());
    tasks.push((
        format!("observations {key}"),
        observations.run(observed, cancel.clone()).boxed(),
    ));
    let cancel = cancel.clone();
    let topology = Topology::new(context, own, &first, seen, updates);
    tasks.push((format!("topology {key}"), topology.run(news, presence, cancel).boxed()));
    tasks
}

struct Topology<D: Database, S: GroupStore, C: Clock, B> {
    ctx: StepContext<D, S, C>,
    losses: LossDetector<D, S, C, B>,
    report: Reporter,
    _reset: GaugeReset,
    group: watch::Receiver<Arc<Group>>,
    /// The primary's observed state, for the repair task.
    primary_sight: watch::Sender<PrimaryState>,
    detectors: BTreeMap<SiteName, SiteDetector>,
    converged: BTreeMap<SiteName, ConvergenceResult>,
    /// Each site's semi-sync problem, if it cannot meet `spec.durability`.
    semi_sync: BTreeMap<SiteName, String>,
    fitness: Tracker,
    /// The topology generation at which each site's last successful probe began.
    generations: BTreeMap<SiteName, u64>,
    /// Each site's sidecar problem, if any.
    sidecars: BTreeMap<SiteName, Option<String>>,
    /// When each sidecar's certificate expires.
    certificates: BTreeMap<SiteName, Timestamp>,
    /// When a site was last seen able to commit. Initially, when probing started.
    written_at: Duration,
    /// The latest site status, for the task that writes it.
    updates: watch::Sender<Option<SitesUpdate>>,
}

impl<D: Database, S: GroupStore, C: Clock, B: Bus> Topology<D, S, C, B> {
    fn new<K>(
        context: GroupContext<D, S, C, B, K>,
        group: watch::Receiver<Arc<Group>>,
        first: &Group,
        primary_sight: watch::Sender<PrimaryState>,
        updates: watch::Sender<Option<SitesUpdate>>,
    ) -> Self {
        let losses = LossDetector::new(&context, first);
        let GroupContext { ctx, report, .. } = context;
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
        Self {
            written_at: ctx.clock.monotonic(),
            ctx,
            losses,
            report,
            _reset: reset,
            group,
            primary_sight,
            detectors,
            converged: BTreeMap::new(),
            semi_sync: BTreeMap::new(),
            fitness: Tracker::new(first),
            generations: BTreeMap::new(),
            sidecars: sidecars::recorded_problems(first),
            certificates: BTreeMap::new(),
            updates,
        }
    }

    async fn run<P: PresenceResponder>(
        mut self,
        mut news: mpsc::Receiver<SiteUpdate>,
        presence: BoxFuture<'static, Option<P>>,
        cancel: CancellationToken,
    ) {
        let Some(mut presence) = presence.await else { return };
        loop {
            let update = tokio::select! {
                biased;
                () = cancel.cancelled() => break,
                // Presence requests go first. They are rare, site updates never let up when the API server is slow, and
                // a manager that does not reply counts as absent.
                open = presence.reply(self.has_probed_every_site()) => {
                    if open {
                        continue;
                    }
                    break;
                }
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
            let sight = self
                .losses
                .evaluate_primary(&group, &self.detectors, &self.fitness)
                .await;
            self.primary_sight.send_if_modified(|known| {
                let other = *known != sight;
                *known = sight;
                other
            });
            self.report_runs(&group);
            self.publish_status(&group);
        }
    }

    /// Whether every site has been probed and has a known state.
    fn has_probed_every_site(&self) -> bool {
        self.detectors
            .values()
            .all(|detector| detector.status().state != SiteState::Unknown)
    }

    fn apply_update(&mut self, news: SiteUpdate) {
        match news.change {
            SiteChange::Probed(look, generation) => self.apply_probe(&news.site, &look, generation),
            SiteChange::Inspected(inspection) => {
                let (group, clock) = (self.group.borrow().clone(), &self.ctx.clock);
                self.fitness
                    .record_inspection(&group, &news.site, *inspection, clock.now(), clock.monotonic());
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
        let mut status = detector.status().clone();
        match look {
            ProbeOutcome::Responded(answer) => {
                self.fitness.record_probe(&group, name, answer, now, monotonic);
                self.generations.insert(name.clone(), generation);
                // The primary has no source to converge on.
                if answer.serves_writes() {
                    self.converged.remove(name);
                }
            }
            ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) => {
                self.fitness.record_failed_probe(name, monotonic);
                self.converged.remove(name);
                self.semi_sync.remove(name);
            }
        }
        self.fitness.fill_site_status(&group, site, &mut status);
        (self.report)(&group.key, Report::Site(site.role, &status));
    }

    /// Reports runs in progress and holds, for alerts that must last as long as the condition does. The status writer
    /// cannot do this: it counts only completed runs, and may itself be the reason that a run is stuck.
    fn report_runs(&self, group: &Group) {
        let planned = claim::live_run(group).is_some_and(|run| run.phase != Phase::Deferred);
        let emergency = group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live);
        (self.report)(&group.key, Report::InFlight("planned", planned));
        (self.report)(&group.key, Report::InFlight("emergency", emergency));
        (self.report)(&group.key, Report::Held(claim::active_hold(group).is_some()));
    }

    /// Reports the sites' metrics and passes their status to the task that writes it.
    fn publish_status(&mut self, group: &Group) {
        if !self.has_probed_every_site() {
            return;
        }
        let update = self.build_sites_update(group);
        let writable = update
            .sites
            .iter()
            .filter(|site| site.state == SiteState::Writable)
            .count();
        (self.report)(&group.key, Report::Writable(writable));
        let now = self.ctx.clock.monotonic();
        let can_commit = |site: &SiteStatus| {
            site.state == SiteState::Writable && !fitness::has_problem(&site.problems, code::COMMITS_BLOCKED)
        };
        if update.sites.iter().any(can_commit) {
            self.written_at = now;
        }
        let without = now.saturating_sub(self.written_at);
        (self.report)(&group.key, Report::WriteOutage(without));
        let recloned = reclone::active_reclone(group).map(|reclone| reclone.site.as_str());
        for site in &update.sites {
            let name = site.name.as_str();
            let divergent = site.divergent_transaction_count.unwrap_or_default();
            (self.report)(&group.key, Report::Divergent(name, divergent));
            (self.report)(&group.key, Report::SidecarUnready(name, site.sidecar_problem.is_some()));
            let needs_reclone = site.recovery_state == Some(RecoveryState::NeedsReclone);
            (self.report)(&group.key, Report::NeedsReclone(name, needs_reclone));
            (self.report)(&group.key, Report::Recloning(name, recloned == Some(name)));
        }
        self.updates.send_replace(Some(update));
    }

    fn build_sites_update(&self, group: &Group) -> SitesUpdate {
        let mut sites: Vec<SiteStatus> = group
            .spec
            .sites
            .iter()
            .filter_map(|site| {
                let detector = self.detectors.get(&site.name)?;
                let mut status = detector.status().clone();
                self.add_convergence(group, &mut status, &site.name);
                status.semi_sync_problem = self.semi_sync.get(&site.name).cloned();
                status.topology_generation = self.generations.get(&site.name).copied();
                self.fitness.fill_site_status(group, site, &mut status);
                if status.state == SiteState::Writable && status.message.is_none() {
                    let about_guard = |problem: &&SiteProblem| {
                        [code::GUARD_NOT_RUNNING, code::EVENT_SCHEDULER_OFF].contains(&problem.code.as_str())
                    };
                    status.message = status
                        .problems
                        .iter()
                        .find(about_guard)
                        .map(|problem| problem.message.clone());
                }
                status.sidecar_problem = self.sidecars.get(&site.name).cloned().flatten();
                status.sidecar_certificate_end = self.certificates.get(&site.name).copied();
                status.serves_reads = !detector.is_offline() && topology::can_serve_reads(&group.spec, &status);
                Some(status)
            })
            .collect();
        topology::report_duplicate_uuids(&mut sites);
        SitesUpdate {
            active_site: topology::active_site(group, &sites),
            sites,
        }
    }

    /// The site that accepts writes, if any.
    fn writable_site(&self) -> Option<SiteName> {
        let sites: Vec<SiteStatus> = self
            .detectors
            .values()
            .map(|detector| detector.status().clone())
            .collect();
        topology::active_site(&self.group.borrow(), &sites)
    }

    fn add_convergence(&self, group: &Group, status: &mut SiteStatus, site: &SiteName) {
        let Some(converged) = self.converged.get(site).filter(|_| status.state == SiteState::ReadOnly) else {
            // Replicas are not compared while there is no primary. One that needed a reclone still does, and an
            // emergency failover must know that (report B14).
            let mut known = group.status.sites.iter();
            let known = known.find(|known| known.name == status.name);
            let known = known.filter(|known| known.recovery_state == Some(RecoveryState::NeedsReclone));
            if let Some(known) = known.filter(|_| status.state != SiteState::Writable) {
                status.recovery_state = known.recovery_state;
                status.source_convergence_state = known.source_convergence_state;
                status.source_convergence_reason = known.source_convergence_reason;
            }
            return;
        };
        status.source_convergence_state = Some(converged.state);
        status.source_convergence_reason = Some(converged.reason);
        status.recovery_state = rejoin::derive_recovery_state(converged.state, converged.reason);
        if let Some(divergent) = &converged.divergent {
            status.divergent_gtid = Some(divergent.to_string());
            status.divergent_transaction_count = Some(converge::count_transactions(divergent));
            status.divergent_tail = Some(rejoin::classify_divergent_tail(group, site, divergent));
        }
        if status.message.is_none() {
            status.message.clone_from(&converged.detail);
        }
    }
}

/// Whether the replica can only be recovered by a reclone.
fn needs_reclone(converged: &ConvergenceResult) -> bool {
    rejoin::derive_recovery_state(converged.state, converged.reason) == Some(RecoveryState::NeedsReclone)
}

#[cfg(test)]
mod tests;
