//! Probes one site. The probe task has its own interval and sessions, so that an unresponsive site cannot slow
//! failure detection for another (report B38).

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_health::detection::{PrimaryState, ProbeOutcome};
use bloodraven_ports::{Clock, Ports, ServerAddress};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::{Group, SiteName};
use tokio::sync::{Notify, watch};

use crate::common::probe::Prober;
use crate::topology_manager::report::Report;
use crate::topology_manager::routine::{ChangeCounter, ProbeSignal};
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
        let (mut changes, mut probed_at) = (ChangeCounter::new(self.changes.clone()), Duration::ZERO);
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
                        due = self.pace.nearest_batch(clock.monotonic() + interval, interval);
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
            let pause = if self.pace.is_congested() {
                self.pace.stretch(interval)
            } else {
                self.pace.stretch_slightly(interval)
            };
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
                ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_) => None,
            });
            if !signal.has_responded && is_semi_sync_target(&known, site) {
                generation.resume_convergence();
            }
            if !self
                .send_update(SiteChange::Probed(look, known.status.topology_generation, took))
                .await
            {
                break;
            }
            for task in &signals {
                task.send_replace(signal);
            }
        }
    }
}

/// Whether spare acknowledgers may have moved to the site. If it is lost, commits wait until convergence brings them back.
fn is_semi_sync_target(group: &Group, site: &SiteName) -> bool {
    group.spec.wait_count().is_some() && claim::live_run(group).is_some_and(|run| run.target_site == *site)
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
