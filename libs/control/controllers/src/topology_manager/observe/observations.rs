//! Writes the sites' observed state to the status. This has its own task, because a slow API server must not delay the
//! probes (report B39, PF-DUR-13). Only the newest observation is written; intermediate ones are skipped.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::fitness;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_health::status::semi_sync_events::SemiSyncEvents;
use bloodraven_ports::{Clock, GroupStore, Ports, SitesUpdate, StoreError};
use bloodraven_reconcile::binary_logs::problems as log_problems;
use bloodraven_reconcile::binary_logs::problems::Reports;
use bloodraven_reconcile::repair::rejoin;
use bloodraven_types::data_problems::DataProblems;
use bloodraven_types::{EventReason, Group, ProblemCode, SiteState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::data_problems;
use crate::common::pace::Pace;
use crate::common::step_context::StepContext;

/// The nominal interval at which GTID sets and lag are written when nothing else has changed. Readers of the status
/// need only approximate values.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The plugin takes a status that is a minute old to mean that no controller manages the group.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(45);

/// Writes the observations of one group.
pub(crate) struct ObservationWriter<P: Ports> {
    ctx: StepContext<P>,
    group: watch::Receiver<Arc<Group>>,
    written: Option<SitesUpdate>,
    saved_problems: Option<DataProblems>,
    log_reports: Option<watch::Receiver<Reports>>,
    pace: Pace,
    refresh_at: Duration,
}

impl<P: Ports> ObservationWriter<P> {
    pub(crate) const fn new(ctx: StepContext<P>, group: watch::Receiver<Arc<Group>>, pace: Pace) -> Self {
        Self {
            ctx,
            group,
            written: None,
            saved_problems: None,
            log_reports: None,
            pace,
            refresh_at: REFRESH_INTERVAL,
        }
    }

    /// Adds the problems with binary logs to each observation.
    pub(crate) fn with_log_reports(mut self, reports: watch::Receiver<Reports>) -> Self {
        self.log_reports = Some(reports);
        self
    }

    fn latest(&self, updates: &mut watch::Receiver<Option<SitesUpdate>>) -> Option<SitesUpdate> {
        let mut update = updates.borrow_and_update().clone()?;
        if let Some(reports) = &self.log_reports {
            log_problems::apply(&self.group.borrow(), &reports.borrow(), &mut update.sites);
        }
        Some(update)
    }

    /// Writes observations until cancelled or until the sender is dropped.
    pub(crate) async fn run(mut self, mut updates: watch::Receiver<Option<SitesUpdate>>, cancel: CancellationToken) {
        let mut semi_sync = SemiSyncEvents::new(&self.group.borrow());
        while matches!(cancel.run_until_cancelled(updates.changed()).await, Some(Ok(()))) {
            let Some(mut update) = self.latest(&mut updates) else {
                continue;
            };
            // Under overload, queued refreshes would delay the changes that decisions depend on.
            let may_refresh = !self.pace.is_background_busy() && !self.pace.is_congested();
            if self.is_due(&update, may_refresh) {
                let (pace, clock) = (self.pace.clone(), self.ctx.clock.clone());
                let slot = pace.background_slot().await;
                // During the wait, the tasks of a changed spec may have replaced these.
                if updates.has_changed().is_err() || cancel.is_cancelled() {
                    break;
                }
                update = self.latest(&mut updates).unwrap_or(update);
                if self.is_due(&update, may_refresh) {
                    slot.run(&clock, Box::pin(self.write(update.clone()))).await;
                }
            }
            self.emit_semi_sync_events(&mut semi_sync, &update).await;
        }
    }

    /// A write is due immediately if a field that decisions depend on has changed, and periodically for informational
    /// fields.
    fn is_due(&self, update: &SitesUpdate, may_refresh: bool) -> bool {
        let group = self.group.borrow();
        if self.written.as_ref() == Some(update) {
            return false;
        }
        if may_refresh && self.ctx.clock.monotonic() >= self.refresh_at {
            return true;
        }
        // A planned failover reads the servers itself. A write now would only cause a conflict during its write outage,
        // but clients must not be sent to a dead replica while the run waits for it.
        if matches!(claim::holder(&group), Claim::Planned { .. }) {
            let mut lost = update.sites.iter().filter(|site| site.state == SiteState::Unreachable);
            return lost.any(|site| {
                group
                    .status
                    .sites
                    .iter()
                    .any(|known| known.name == site.name && known.serves_reads)
            });
        }
        let differs = |written| decision_fields(written) != decision_fields(update);
        group.status.active_site != update.active_site || self.written.as_ref().is_none_or(differs)
    }

    async fn write(&mut self, update: SitesUpdate) {
        let group = self.group.borrow().clone();
        let now = self.ctx.clock.monotonic();
        match self.ctx.store.write_sites(&group.key, &group.uid, &update).await {
            Ok(()) => {
                if self.written.as_ref().map(|written| &written.active_site) != Some(&update.active_site) {
                    let active = update.active_site.as_ref().map_or("none", |site| site.as_str());
                    tracing::info!(group = %group.key, active, "recorded the active site");
                }
                self.emit_site_events(&group, &update).await;
                data_problems::save(&self.ctx, &group, &update.sites, &mut self.saved_problems).await;
                self.written = Some(update);
                let period = self.pace.stretch(REFRESH_INTERVAL).min(MAX_REFRESH_INTERVAL);
                self.refresh_at = now + self.pace.until_turn(period, now);
            }
            Err(StoreError::NotFound { .. }) => {}
            Err(error) => {
                tracing::warn!(group = %group.key, %error, "could not write the sites' status; retrying");
            }
        }
    }
}

impl<P: Ports> ObservationWriter<P> {
    async fn emit_semi_sync_events(&self, events: &mut SemiSyncEvents, update: &SitesUpdate) {
        let group = self.group.borrow().clone();
        let now = self.ctx.clock.monotonic();
        for site in &update.sites {
            if let Some((reason, message)) = events.record(&group, site, now) {
                tracing::warn!(group = %group.key, site = site.name, event = %reason, detail = message, "semi-synchronous replication");
                Box::pin(self.ctx.store.emit_event(&group, reason, &message)).await;
            }
        }
    }

    /// Logs and emits Events for changes in each site's commit and recovery state, compared with the status before the
    /// write.
    async fn emit_site_events(&self, group: &Group, update: &SitesUpdate) {
        for site in &update.sites {
            let before = group.status.sites.iter().find(|before| before.name == site.name);
            if let Some((reason, message)) = log_problems::event(before, site) {
                tracing::warn!(group = %group.key, site = site.name, event = %reason, detail = message, "binary log retention");
                self.ctx.store.emit_event(group, reason, &message).await;
            }
            let Some(primary) = &update.active_site else { continue };
            let blocked = fitness::find_problem(&site.problems, ProblemCode::CommitsBlocked)
                .filter(|_| site.name == primary.as_str());
            if let Some(problem) = blocked
                .filter(|problem| before.is_none_or(|before| !fitness::has_problem(&before.problems, &problem.code)))
            {
                let message = format!("primary \"{primary}\" cannot commit: {}", problem.message);
                tracing::warn!(group = %group.key, site = site.name, detail = message, "ALERT: the primary cannot commit");
                self.ctx
                    .store
                    .emit_event(group, EventReason::NoPrimaryDetected, &message)
                    .await;
            }
            if let Some((reason, message)) = rejoin::recovery_event(before, site, primary) {
                tracing::warn!(group = %group.key, site = site.name, event = %reason, detail = message, "site recovery state changed");
                self.ctx.store.emit_event(group, reason, &message).await;
            }
        }
    }
}

/// The fields that decisions depend on: everything except GTID sets, lag, timestamps and messages.
fn decision_fields(update: &SitesUpdate) -> SitesUpdate {
    let mut material = update.clone();
    for site in &mut material.sites {
        site.last_seen = None;
        site.gtid_executed = None;
        site.seconds_behind_source = None;
        site.message = None;
        // It only shortens a wait, and must not cost a write for each slow probe.
        site.probe_timed_out = false;
    }
    material
}
