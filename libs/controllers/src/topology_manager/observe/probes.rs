//! Probes and inspects one site. The probe task has its own interval and sessions, so that an unresponsive site cannot slow
//! failure detection for another (report B38).

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_failover::fitness::{self, Inspection};
use bloodraven_failover::health::detection::{PrimaryState, ProbeOutcome};
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_ports::{Clock, Ports, ServerAddress};
use bloodraven_types::SiteName;
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::latest::Group;
use tokio::sync::{Notify, watch};

use super::account_check::AccountCheck;
use super::table_comparison::TableComparison;
use crate::common::inspection;
use crate::common::probe::Prober;
use crate::topology_manager::report::Report;
use crate::topology_manager::routine::{ChangeCounter, ProbeSignal, Routine};
use crate::topology_manager::site::{Site, SiteChange};
use crate::topology_manager::steps::Generation;

/// The probe timeout is the poll interval, clamped to these bounds. A site that drops packets is then detected as
/// quickly as one that refuses connections.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a large fleet closes the sessions that it has not needed. Longer than the interval of a site's routine
/// checks, so that they do not have to log in again.
const SESSION_CLEANUP_INTERVAL: Duration = Duration::from_secs(45);

impl<P: Ports> Site<P> {
    /// Probes the site until cancelled, and signals each probe to the site's other tasks. `wake` asks for a probe
    /// ahead of time.
    pub(crate) async fn run_probes(
        mut self,
        signals: [watch::Sender<ProbeSignal>; 2],
        wake: Arc<Notify>,
        primary: watch::Receiver<PrimaryState>,
        generation: Generation,
    ) {
        let interval = self
            .group
            .borrow()
            .spec
            .poll_interval
            .get()
            .max(Duration::from_millis(100));
        let clock = self.ctx.clock.clone();
        let mut due = clock.monotonic() + self.pace.offset(interval);
        let (mut changes, mut probed_at) = (ChangeCounter::default(), Duration::ZERO);
        let (mut prober, mut cleanup_at) = (Prober::default(), due);
        let mut recorded = recorded_primary(&self.group.borrow());
        let (cancel, releases) = (self.cancel.clone(), self.group.clone());
        loop {
            // Probe immediately when a failover is recorded or the active site changes. A replica that is not repointed
            // yet could receive transactions that the new primary never had from a returning former primary.
            let mut is_regular = false;
            let next = async {
                tokio::select! {
                    biased;
                    () = clock.sleep(due.saturating_sub(clock.monotonic())) => {
                        due = clock.monotonic() + interval;
                        is_regular = true;
                        true
                    }
                    changed = wait_for_primary_change(&mut self.group, &mut recorded) => changed,
                    () = wait_for_wakeup(&wake, &releases) => true,
                }
            };
            match cancel.run_until_cancelled(next).await {
                Some(true) => {}
                Some(false) | None => break,
            }
            let began = clock.monotonic();
            let known = self.group.borrow().clone();
            let pause = self.pace.stretch_slightly(interval);
            let is_early = pause > interval && began + interval / 2 < probed_at + pause;
            if is_regular && is_early && changes.can_skip_probe(&known.spec, &self.site.name, &primary.borrow()) {
                continue;
            }
            if is_regular && self.pace.is_dormant() && began < probed_at + self.pace.stretch(interval) {
                continue;
            }
            probed_at = began;
            let deadline = known
                .spec
                .poll_interval
                .get()
                .clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
            if began >= cleanup_at && self.pace.is_large_fleet() {
                cleanup_at = began + SESSION_CLEANUP_INTERVAL;
                let address = ServerAddress::administrative(&known, &self.site);
                self.ctx.sessions.close_unused(&address);
            }
            let look = Box::pin(prober.probe(&self.ctx, &known, &self.site, deadline)).await;
            let took = clock.monotonic().saturating_sub(began);
            let site = &self.site.name;
            (self.report)(&known.key, Report::Polled { site, took });
            let signal = changes.record(match &look {
                ProbeOutcome::Responded(observation) => Some(observation),
                ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) => None,
            });
            if !signal.has_responded && is_semi_sync_target(&known, site) {
                generation.resume_convergence();
            }
            if !self
                .send_update(SiteChange::Probed(look, known.status.topology_generation))
                .await
            {
                break;
            }
            for task in &signals {
                task.send_replace(signal);
            }
        }
    }

    /// Reads the site's commits and settings after successful probes. This is a task of its own, so that a statement
    /// that hangs delays neither the probes nor the repairs.
    pub(crate) async fn run_inspections(self, mut signals: watch::Receiver<ProbeSignal>) {
        let mut routine = Routine::new(self.pace.clone());
        let (mut tables, mut accounts) = (TableComparison::default(), AccountCheck::default());
        let mut reported = AccountProblems::default();
        while let Some((slot, signal, known)) = self.next_check(&mut signals, &mut routine).await {
            let inspection = Box::pin(inspection::inspect_for_status(&self.ctx, &known, &self.site));
            match slot.run(&self.ctx.clock, inspection).await {
                Ok(mut found) => {
                    if let Some(settings) = &mut found.settings {
                        let problems = Box::pin(accounts.apply(&self.ctx, &known, &self.site, settings)).await;
                        if std::mem::replace(&mut reported, problems.clone()) != problems {
                            self.send_update(SiteChange::Accounts(problems)).await;
                        }
                    }
                    if is_unremarkable(&found)
                        && fitness::recorded_problems(&known, &self.site.name)
                            .iter()
                            .all(fitness::is_warning)
                    {
                        routine.record_healthy(signal, &known, self.ctx.clock.monotonic());
                    }
                    let has_responded = signals.borrow().has_responded;
                    if has_responded && !self.send_update(SiteChange::Inspected(Box::new(found))).await {
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(group = %known.key, site = %self.site.name, %error, "could not read the site's settings")
                }
            }
            match Box::pin(tables.advance(&self.ctx, &known, &self.site)).await {
                Ok(Some(compared)) => _ = self.send_update(SiteChange::TablesCompared(compared)).await,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(group = %known.key, site = %self.site.name, %error, "could not compare the site's tables");
                }
            }
        }
    }
}

/// Whether spare acknowledgers may have moved to the site. If it is lost, commits wait until convergence brings them back.
fn is_semi_sync_target(group: &Group, site: &SiteName) -> bool {
    durability::wait_count(&group.spec).is_some() && claim::live_run(group).is_some_and(|run| run.target_site == *site)
}

/// Whether an inspection shows none of the conditions that become a problem by lasting for several probes.
fn is_unremarkable(inspection: &Inspection) -> bool {
    let Inspection { commits, settings } = inspection;
    let lacks_replicas = commits
        .semi_sync
        .is_some_and(|source| source.enabled && source.clients < source.wait_for);
    let is_guarded = settings
        .as_ref()
        .is_some_and(|settings| settings.guard.is_none_or(|guard| guard.problem().is_none()));
    let is_full = settings
        .as_ref()
        .is_some_and(|settings| settings.is_at_connection_limit);
    commits.waiting.is_none() && !lacks_replicas && is_guarded && !is_full
}

/// The last failover and the active site.
type RecordedPrimary = (Option<FailoverRecord>, Option<SiteName>);

fn recorded_primary(group: &Group) -> RecordedPrimary {
    (group.status.last_failover.clone(), group.status.active_site.clone())
}

/// Waits until the recorded primary changes. Returns whether the group still exists.
async fn wait_for_primary_change(group: &mut watch::Receiver<Arc<Group>>, known: &mut RecordedPrimary) -> bool {
    loop {
        if group.changed().await.is_err() {
            return false;
        }
        let now = recorded_primary(&group.borrow_and_update());
        if now != *known {
            *known = now;
            return true;
        }
    }
}

/// Waits for a request for an early probe, except during a planned failover. Its fence releases the write lease, and a
/// probe would only compete with it during its write outage.
async fn wait_for_wakeup(wake: &Notify, group: &watch::Receiver<Arc<Group>>) {
    loop {
        wake.notified().await;
        if !matches!(claim::holder(&group.borrow()), Claim::Planned { .. }) {
            return;
        }
    }
}
