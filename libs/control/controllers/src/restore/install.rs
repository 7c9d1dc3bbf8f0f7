//! The steps of a restore, in order.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::restore::{self, deferred};
use bloodraven_group::view::recorded;
use bloodraven_group::{durability, primary, site_data, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::Clock as _;
use bloodraven_reconcile::restore::record;
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, ProblemCode, SiteState, plugin};

use super::attempt::Attempt;
use super::backup::Backup;
use super::error::{RestoreError, Result};
use super::site::Site;
use super::{claim, cloning, preflight, reclones};
use crate::common::time::timeout;

/// How long the topology manager may take to report a change.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(90);
/// Long enough for a sidecar to restart, or for an emergency failover.
const WRITER_TIMEOUT: Duration = Duration::from_secs(300);

struct Installation<'a, A, B> {
    attempt: &'a A,
    backup: &'a B,
    marker: GtidSet,
}

/// Gives the group the backup's data, and waits until it accepts writes and every site has that data.
///
/// # Errors
/// With the cause. If the restore still holds the claim then, it must be attempted again.
pub async fn install<A: Attempt>(attempt: &A, backup: &impl Backup<A>) -> Result<()> {
    let marker = format!("{}:1", attempt.marker()).parse::<GtidSet>();
    let marker = marker.map_err(|error| RestoreError::other(error.to_string()))?;
    let group = attempt.read_group().await?;
    // A standby's history is its source's, which would lack the marker. Without one, every site is cloned before the release.
    let marker = if standby::is_standby(&group) {
        GtidSet::new()
    } else {
        marker
    };
    let installation = Installation {
        attempt,
        backup,
        marker,
    };
    if !record::is_complete(&group, attempt.marker())
        && let Err(error) = Box::pin(installation.replace_data()).await
    {
        claim::release_if_unchanged(attempt).await?;
        return Err(error);
    }
    installation.wait_for_writer().await?;
    installation.wait_for_replicas().await;
    Ok(())
}

/// The primary's transactions or, if its data is lost or out of reach, those of all other sites.
fn surviving_transactions<A: Attempt>(group: &Group, sites: &[Site<'_, A>]) -> GtidSet {
    let server = primary::last_promoted(group).map(|last| last.server_uuid);
    match sites.iter().find(|site| Some(site.seen.server_uuid) == server) {
        Some(primary) => primary.seen.executed.clone(),
        None => sites
            .iter()
            .fold(GtidSet::new(), |all, site| all.union(&site.seen.executed))
            .without(GIVEN_UP.as_uuid()),
    }
}

impl<A: Attempt, B: Backup<A>> Installation<'_, A, B> {
    /// The discarded GTIDs that the restored sites keep as purged ones. Empty before the point of no return.
    fn reserved(&self, group: &Group) -> GtidSet {
        let restore = group.status.restore.as_deref();
        let own = restore.filter(|restore| restore.marker == self.attempt.marker());
        own.and_then(|restore| restore.reserved_gtid.as_ref()?.parse().ok())
            .unwrap_or_default()
    }

    /// The GTIDs of a restored site that no transaction has.
    fn purged(&self, group: &Group) -> GtidSet {
        self.marker.union(&self.reserved(group))
    }

    /// The `gtid_executed` of a restored site.
    fn expected(&self, group: &Group) -> GtidSet {
        self.backup.transactions().union(&self.purged(group))
    }

    /// Whether writes must wait for this site's clone.
    fn needs_clone(&self, group: &Group, site: &Site<'_, A>) -> bool {
        site.seen.executed != self.expected(group) && !self.can_defer(group, site)
    }

    /// A site with the marker would not be recloned.
    fn can_defer(&self, group: &Group, site: &Site<'_, A>) -> bool {
        record::dispensable(group).contains(&site.name()) && !site.seen.executed.contains(&self.marker)
    }

    async fn replace_data(&self) -> Result<()> {
        let Self { attempt, backup, .. } = *self;
        attempt.begin_step("Preflight", "checking the sites and the archive");
        if site_data::has_discarded_data(backup.transactions()) {
            return Err(RestoreError::other(
                "the primary had begun to discard its data at that point; restore to an earlier one",
            ));
        }
        backup.check_ownership().await?;
        let group = attempt.read_group().await?;
        let mut sites = preflight::check_sites(attempt, backup, &group).await?;
        if sites.iter().any(|site| self.needs_clone(&group, site)) {
            preflight::read_accounts(backup, &group, &mut sites).await?;
            let needs_guard = preflight::needs_guard(&group, &mut sites).await?;
            if restore::unfinished(&group).is_none() {
                backup
                    .check_early(&group, &sites, &surviving_transactions(&group, &sites))
                    .await?;
            }
            drop(sites);
            let reserved = self.reserved(&group);
            let mut donor = Box::pin(backup.start_donor(&self.marker, &reserved, needs_guard)).await?;
            if restore::unfinished(&group).is_none() {
                // Once data is discarded, an estimate must not block the restore that brings the group back.
                backup.check_room(&donor).await?;
                let busy = preflight::rehearse(attempt, backup, &mut donor).await?;
                claim::take(attempt).await?;
                // During the wait for the claim, a disk may have filled or a site may have been resumed.
                backup.check_room(&donor).await?;
                preflight::rehearse_busy(attempt, backup, &mut donor, &busy).await?;
                backup.check_abandoned().await?;
            }
            Box::pin(self.stop_group(&mut donor)).await?;
            Box::pin(self.clone_sites(&mut donor)).await?;
        }
        Box::pin(self.complete()).await
    }

    /// Ends with the point of no return.
    async fn stop_group(&self, donor: &mut B::Donor) -> Result<()> {
        let Self { attempt, backup, .. } = *self;
        attempt.begin_step("Fencing", "stopping writes");
        let group = claim::read(attempt).await?;
        let mut sites = preflight::check_sites(attempt, backup, &group).await?;
        let allows_reclones = backup.allows_reclones(donor, &sites).await?;
        if let Some(writer) = sites
            .iter()
            .find(|site| site.seen.serves_writes() && primary::last_known(&group) == Some(site.name()))
        {
            let (site, server, now) = (writer.name(), writer.seen.server_uuid, attempt.clock().now());
            attempt
                .update_status(|group, status| record::intend_reassert(group, status, site, server, now))
                .await?;
        }
        let mut channels = Vec::new();
        for site in &mut sites {
            site.fence().await?;
            // The reclone after an earlier restore may not have given the site its channel back yet.
            let saved = restore::saved_channel(&group, site.name()).cloned();
            channels.extend(saved.or(site.read_channel().await?));
        }
        let deferrable = sites.iter().filter(|_| allows_reclones).map(Site::to_deferred);
        let deferrable = deferred::rank(&group, deferrable.collect(), &channels);
        let paused = self.fence_paused_sites(&group).await;
        record::check_writer_stopped(&group, |name| {
            sites.iter().chain(&paused).any(|site| site.name() == name)
        })?;
        let executed = sites
            .iter()
            .chain(&paused)
            .map(|site| (site.seen.server_uuid, &site.seen.executed));
        let reserved = restore::assigned_gtids(&group, executed).subtract(self.backup.transactions());
        let reserved = if self.marker.is_empty() {
            GtidSet::new()
        } else {
            reserved
        };
        backup
            .adopt(donor, preflight::read_accounts(backup, &group, &mut sites).await?)
            .await?;
        if restore::unfinished(&group).is_none() {
            attempt.begin_step("Archiving", "archiving the last transactions");
            // A paused site keeps its data, but only the primary shows which transactions belong to the history.
            sites.extend(
                paused
                    .into_iter()
                    .filter(|site| primary::last_known(&group) == Some(site.name())),
            );
            backup.archive(&group, &surviving_transactions(&group, &sites)).await?;
        }
        let now = attempt.clock().now();
        let begun = attempt.update_status(|group, status| {
            record::begin(
                group,
                status,
                self.attempt.marker(),
                &channels,
                &deferrable,
                &reserved,
                now,
            )
        });
        let begun = begun.await?;
        if restore::unfinished(&begun).is_none() {
            return Err(RestoreError::other(
                "the API server does not store status.restore; apply this release's CustomResourceDefinition",
            ));
        }
        backup.reserve_gtids(donor, &self.expected(&begun)).await
    }

    /// Returns those that respond.
    async fn fence_paused_sites(&self, group: &Group) -> Vec<Site<'_, A>> {
        let mut fenced = Vec::new();
        for spec in group
            .spec
            .sites
            .iter()
            .filter(|spec| fitness::is_paused(group, &spec.name))
        {
            if let Ok(mut site) = Site::open(self.attempt, group, spec).await
                && site.fence().await.is_ok()
            {
                fenced.push(site);
            }
        }
        fenced
    }

    async fn clone_sites(&self, donor: &mut B::Donor) -> Result<()> {
        self.attempt.begin_step("Closing", "disconnecting the applications");
        self.wait_for_sites("out of service", |site| {
            // A site that an earlier attempt has restored and attached may serve reads.
            self.has_marker(site)
                || !site.serves_reads && fitness::has_problem(&site.problems, ProblemCode::NotRestored)
        })
        .await?;
        loop {
            // A site may have been resumed, or have restarted, during the previous clone.
            let group = claim::read(self.attempt).await?;
            let mut sites = Site::open_all(self.attempt, &group).await?;
            let expected = self.expected(&group);
            sites.retain(|site| site.seen.executed != expected);
            for site in &mut sites {
                site.close().await?;
            }
            // The most complete copy of the old data is the last to go.
            let next = sites
                .into_iter()
                .filter(|site| self.needs_clone(&group, site))
                .min_by_key(|site| primary::last_known(&group) == Some(site.name()));
            let Some(site) = next else { return Ok(()) };
            let name = site.name().clone();
            self.attempt
                .begin_step("Installing", &format!("replacing the data of \"{name}\""));
            let replaced = match self.backup.offer(donor, &site).await {
                Ok(login) => Box::pin(cloning::replace_data(site, &login, &expected)).await,
                Err(error) => Err(error),
            };
            replaced.map_err(|error| error.on_site(&group, &name))?;
        }
    }

    async fn complete(&self) -> Result<()> {
        let Self { attempt, backup, .. } = *self;
        attempt.begin_step("Attaching", "starting replication");
        let group = claim::read(attempt).await?;
        let primary = record::choose_primary(&group)?;
        let expected = self.expected(&group);
        let (mut restored, mut deferred, mut promotion) = (Vec::new(), Vec::new(), None);
        for mut site in Site::open_all(attempt, &group).await? {
            if self.can_defer(&group, &site) {
                site.close().await?;
                deferred.push(site.to_deferred());
                continue;
            }
            site.fence().await?;
            if site.seen.executed != expected {
                return Err(record::Refusal::NotRestored(site.name().clone()).into());
            }
            site.attach(&group, primary).await?;
            if *site.name() == primary.name {
                promotion = Some(LineageEntry::new(
                    primary.name.clone(),
                    site.seen.server_uuid,
                    expected.to_string(),
                ));
            }
            restored.push(site.name().clone());
        }
        self.fence_paused_sites(&group).await;
        self.wait_for_sites("restored", |site| {
            site.state == SiteState::ReadOnly
                && (self.has_marker(site) || deferred.iter().any(|later| later.site.as_str() == site.name))
        })
        .await?;

        attempt.begin_step("Recording", "beginning a new timeline");
        let promotion = promotion.ok_or(record::Refusal::NoPrimary)?;
        let lineage = backup.begin_timeline(&self.purged(&group), promotion).await?;
        self.warn_about_omissions(&group);
        let result = record::Completion {
            marker: self.attempt.marker(),
            lineage,
            restored,
            deferred,
            time: attempt.clock().now(),
        };
        attempt
            .update_status(|group, status| result.record(group, status))
            .await
            .map(drop)
    }

    fn warn_about_omissions(&self, group: &Group) {
        for SiteSpec { name, .. } in group
            .spec
            .sites
            .iter()
            .filter(|site| fitness::is_paused(group, &site.name))
        {
            self.attempt.warn(format!(
                "\"{name}\" is paused and was left out; resume it, then run: {}",
                plugin!(group.key, "reclone", name, "--cold")
            ));
        }
        if group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) {
            let warning = "the cache is not restored; delete the keys that depend on discarded rows";
            self.attempt.warn(warning.to_owned());
        }
    }

    async fn wait_for_writer(&self) -> Result<()> {
        let attempt = self.attempt;
        let goal = if self.marker.is_empty() {
            "waiting for the head"
        } else {
            "waiting for the primary to accept writes"
        };
        attempt.begin_step("Opening", goal);
        let can_commit = |group: &Group| {
            let is_protected = group
                .status
                .semi_sync
                .as_ref()
                .is_some_and(|status| status.in_force.is_some());
            record::is_complete(group, self.attempt.marker())
                && (is_protected || durability::floor(group) == 0 || standby::is_standby(group))
                && primary::observed(group).is_some_and(|primary| {
                    fitness::status_of(group, primary).is_some_and(|site| self.has_marker(site))
                        && !durability::lacks_ackers_without(group, primary)
                })
        };
        if timeout(attempt.clock(), WRITER_TIMEOUT, attempt.wait_for(can_commit))
            .await
            .is_none()
        {
            return Err(RestoreError::other(
                "the data is restored, but the group does not accept writes yet; see `kubectl bloodraven status`",
            ));
        }
        Ok(())
    }

    /// A failure here must not fail the restore, which would invite a repetition that discards the new writes.
    async fn wait_for_replicas(&self) {
        let attempt = self.attempt;
        let recloned = reclones::follow(attempt).await.unwrap_or_else(|error| {
            attempt.warn(format!(
                "not every site is restored yet: {error}; see `kubectl bloodraven status`"
            ));
            Vec::new()
        });
        attempt.report("waiting for the replicas".to_owned());
        let replicating = self.wait_for_sites("replicating", |site| {
            let is_left_out = !self.has_marker(site) && !recloned.contains(&site.name.as_str().into());
            site.replicating && self.has_marker(site)
                || site.state == SiteState::Writable
                || is_left_out
                || site.divergent_gtid.is_some()
        });
        if let Err(error) = replicating.await {
            attempt.warn(error.to_string());
        }
        if let Ok(group) = attempt.read_group().await {
            for site in group
                .status
                .sites
                .iter()
                .filter(|site| site.divergent_gtid.is_some() && self.has_marker(site))
            {
                attempt.warn(format!(
                    "\"{}\" has errant transactions; see `kubectl bloodraven status`",
                    site.name
                ));
            }
        }
    }

    fn has_marker(&self, site: &SiteStatus) -> bool {
        recorded::executed(site).is_some_and(|executed| executed.contains(&self.marker))
    }

    async fn wait_for_sites(&self, what: &str, holds: impl Fn(&SiteStatus) -> bool + Sync) -> Result<()> {
        let all = |group: &Group| {
            record::participants(group).all(|site| fitness::status_of(group, &site.name).is_some_and(&holds))
        };
        let reported = timeout(self.attempt.clock(), STATUS_TIMEOUT, self.attempt.wait_for(all)).await;
        reported.ok_or_else(|| {
            RestoreError::other(format!(
                "the topology manager does not report every site as {what}; see `kubectl bloodraven status`"
            ))
        })
    }
}
