//! What is known of the sites, written to the status: in a task of its own, since an API server that is slow to answer must not delay the
//! looks at the sites (report B39, PF-DUR-13). The newest observation counts; those in between are passed over.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::{durability, fitness, recovery};
use bloodraven_ports::{Clock, Database, GroupStore, SitesUpdate, StoreError};
use bloodraven_types::{EventReason, Group};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::step_context::StepContext;

/// Sets and lags are written this often when nothing else changed: readers of the status want them roughly.
const REFRESH: Duration = Duration::from_secs(10);

/// Writes the observations of one group.
pub(crate) struct Observations<D: Database, S: GroupStore, C: Clock> {
    ctx: StepContext<D, S, C>,
    group: watch::Receiver<Arc<Group>>,
    written: Option<SitesUpdate>,
    written_at: Duration,
}

impl<D: Database, S: GroupStore, C: Clock> Observations<D, S, C> {
    pub(crate) const fn new(ctx: StepContext<D, S, C>, group: watch::Receiver<Arc<Group>>) -> Self {
        Self {
            ctx,
            group,
            written: None,
            written_at: Duration::ZERO,
        }
    }

    /// Writes what is worth it until cancelled, or until no observation can come any more.
    pub(crate) async fn run(mut self, mut updates: watch::Receiver<Option<SitesUpdate>>, cancel: CancellationToken) {
        while matches!(cancel.run_until_cancelled(updates.changed()).await, Some(Ok(()))) {
            let update = updates.borrow_and_update().clone();
            if let Some(update) = update {
                self.write(update).await;
            }
        }
    }

    /// Writes when something that decisions read has changed, and every so often for what only administrators read.
    async fn write(&mut self, update: SitesUpdate) {
        let group = self.group.borrow().clone();
        let now = self.ctx.clock.monotonic();
        let fresh = now.saturating_sub(self.written_at) < REFRESH;
        // A planned run reads the servers itself. A write of ours now would only be a conflict on its write-outage path.
        let run_in_flight = matches!(claim::holder(&group), Claim::Planned { .. });
        if run_in_flight && fresh {
            return;
        }
        let differs_on_object = group.status.active_site != update.active_site;
        let same = self
            .written
            .as_ref()
            .is_some_and(|written| material(written) == material(&update));
        if self.written.as_ref() == Some(&update) || (same && fresh && !differs_on_object) {
            return;
        }
        match self.ctx.store.write_sites(&group.key, &group.uid, &update).await {
            Ok(()) => {
                if self.written.as_ref().map(|written| &written.active_site) != Some(&update.active_site) {
                    let active = update.active_site.as_ref().map_or("none", |site| site.as_str());
                    tracing::info!(group = %group.key, active, "the active site is known");
                }
                self.tell(&group, &update).await;
                self.written = Some(update);
                self.written_at = now;
            }
            Err(StoreError::NotFound { .. }) => {}
            Err(error) => {
                tracing::warn!(group = %group.key, %error, "the sites' status was not written; it is tried again");
            }
        }
    }
}

impl<D: Database, S: GroupStore, C: Clock> Observations<D, S, C> {
    /// What became of the sites' return to the primary, by the object as it was before.
    async fn tell(&self, group: &Group, update: &SitesUpdate) {
        for site in &update.sites {
            let before = group.status.sites.iter().find(|before| before.name == site.name);
            if let Some((reason, message)) = durability::told(before, site) {
                tracing::warn!(group = %group.key, site = site.name, event = %reason, detail = message, "semi-synchronous replication");
                self.ctx.store.emit(group, reason, &message).await;
            }
            let Some(primary) = &update.active_site else { continue };
            let blocked =
                fitness::find(&site.problems, fitness::code::COMMITS_BLOCKED).filter(|_| site.name == primary.as_str());
            if let Some(problem) =
                blocked.filter(|problem| before.is_none_or(|before| !fitness::has(&before.problems, &problem.code)))
            {
                let message = format!("primary \"{primary}\" cannot commit: {}", problem.message);
                tracing::warn!(group = %group.key, site = site.name, detail = message, "ALERT: the primary cannot commit");
                self.ctx
                    .store
                    .emit(group, EventReason::NoPrimaryDetected, &message)
                    .await;
            }
            if let Some((reason, message)) = recovery::told(before, site, primary) {
                tracing::warn!(group = %group.key, site = site.name, event = %reason, detail = message, "the return of a site");
                self.ctx.store.emit(group, reason, &message).await;
            }
        }
    }
}

/// What decisions read: everything but the sets, the lags and the times.
fn material(update: &SitesUpdate) -> SitesUpdate {
    let mut material = update.clone();
    for site in &mut material.sites {
        site.last_seen = None;
        site.gtid_executed = None;
        site.seconds_behind_source = None;
        site.message = None;
    }
    material
}
