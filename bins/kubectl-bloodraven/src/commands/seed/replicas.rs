//! Recloning the other sites from a seeded head.

use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use bloodraven_group::fitness;
use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::view::recorded;
use bloodraven_group::view::work::active_reclone;
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::{ConvergenceState, ReclonePhase};
use bloodraven_types::text::escape_controls;
use bloodraven_types::{EventReason, SiteName};
use tokio::time::sleep;

use super::{POLL_INTERVAL, Seeding};
use crate::cluster::api::WriteOutcome;
use crate::cluster::reclone;
use crate::cluster::wait::RESPONSE_TIMEOUT;
use crate::output::progress::{PROGRESS_INTERVAL, print_progress};

impl Seeding<'_> {
    /// Requests the reclone of a site, unless the group begins it on its own, and waits until the site replicates.
    pub(super) async fn reclone(&self, site: &SiteName) -> anyhow::Result<()> {
        print_progress(self.start, &format!("recloning \"{site}\""));
        let (name, before) = (&self.options.group, self.group.status.reclone.as_deref());
        let mut requested: Option<(Instant, String)> = None;
        let mut deadline = Instant::now() + RESPONSE_TIMEOUT;
        let mut printed = Instant::now();
        let rejections = [EventReason::RecloneRejected.as_str()];
        let mut rejected = self
            .server
            .newest_event(self.group, &rejections)
            .await
            .unwrap_or_default();
        loop {
            let group = self.server.group(name).await?;
            let status = fitness::status_of(&group, site).context("it has left the group")?;
            let own = group
                .status
                .reclone
                .as_deref()
                .filter(|reclone| reclone.site == *site && Some(*reclone) != before);
            if status.replicating
                && status.source_convergence_state == Some(ConvergenceState::Converged)
                && own.is_none_or(|own| own.phase == ReclonePhase::Succeeded)
                && recorded::executed(status)
                    .is_some_and(|executed| !has_discarded_data(&executed) && (!executed.is_empty() || own.is_some()))
            {
                return Ok(());
            }
            if let Some(failed) = own.filter(|own| own.phase == ReclonePhase::Failed) {
                bail!("{}", failed.message);
            }
            let is_idle = active_reclone(&group).is_none() && group.annotation(RECLONE_SITE).is_none();
            if is_idle
                && own.is_none()
                && requested
                    .as_ref()
                    .is_none_or(|(at, _)| at.elapsed() > RESPONSE_TIMEOUT / 12)
            {
                let request = reclone::build_request(
                    name,
                    site.as_str(),
                    status.divergent_gtid.as_deref().map(reclone::gtid_prefix),
                )?;
                let newest = self.server.newest_event(&group, &rejections).await.unwrap_or_default();
                // A request confirms the site's errant transactions. If those have changed since, its rejection says nothing about the next.
                let is_repeated = requested.as_ref().is_some_and(|(_, sent)| *sent == request.to_string());
                if let Some(event) = newest.as_ref().filter(|_| is_repeated && newest != rejected) {
                    bail!("{}", event.message);
                }
                rejected = newest;
                let is_due = status.source_convergence_state.is_some()
                    && reclone::is_needed(&group, &request).unwrap_or_default();
                if is_due
                    && self
                        .server
                        .annotate(&group, RECLONE_SITE, Some(&request.to_string()))
                        .await?
                        == WriteOutcome::Done
                {
                    requested = Some((Instant::now(), request.to_string()));
                }
            }
            if let Some(running) = active_reclone(&group) {
                deadline = Instant::now() + RESPONSE_TIMEOUT;
                if printed.elapsed() >= PROGRESS_INTERVAL {
                    printed = Instant::now();
                    let message = escape_controls(&running.message);
                    print_progress(self.start, &format!("\"{}\": {message}", running.site));
                }
            }
            ensure!(
                Instant::now() < deadline,
                "it is neither being recloned nor replicating"
            );
            sleep(POLL_INTERVAL).await;
        }
    }
}
