//! Replaces the data of a group's sites with a restored copy.
//!
//! ```text
//! check ─► rebuild ─► rehearse ─► claim ─► fence ═► status.restore ═► close all ─► clone each ─► journal ─► release
//! ```
//!
//! Before `status.restore` is written, an error gives the group back unchanged. After that, the claim is kept until this
//! restore or a later one is complete. Each attempt derives the remaining work from the servers.
//!
//! The restore makes no server writable. It records a primary, which the topology manager then re-asserts.

mod accounts;
mod claim;
mod clone_size;
mod donor;
mod preflight;
mod record;
mod site;
mod space;
mod timeline;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_archive::Plan;
use bloodraven_bucket::Bucket;
use bloodraven_failover::fitness::{self, code};
use bloodraven_failover::repair::reclone;
use bloodraven_failover::{durability, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::Clock as _;
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::latest::Group;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{ServerUuid, SiteName, SiteState};
use tokio::time::timeout;

use self::accounts::Accounts;
pub(super) use self::claim::release_if_unchanged;
use self::donor::Donor;
pub(crate) use self::record::release_unused_claim;
use self::site::Site;
use crate::task::Task;

/// How long the topology manager may take to report a change.
const STATUS_TIMEOUT: Duration = Duration::from_secs(90);
/// Long enough for a sidecar to restart, or for an emergency failover.
const WRITER_TIMEOUT: Duration = Duration::from_secs(300);

struct Installation<'a> {
    task: &'a Task,
    source: &'a Bucket,
    plan: &'a Plan,
    marker: GtidSet,
}

pub(super) async fn install(task: &Task, source: &Bucket, plan: &Plan) -> Result<()> {
    let marker: GtidSet = format!("{}:1", task.uuid).parse()?;
    let installation = Installation {
        task,
        source,
        plan,
        marker,
    };
    if !record::is_complete(&task.clients.group().await?, installation.id())
        && let Err(error) = Box::pin(installation.replace_data()).await
    {
        release_if_unchanged(task).await?;
        return Err(error);
    }
    installation.wait_for_writer().await
}

/// The primary's transactions or, if its data is lost or out of reach, those of all other sites.
fn surviving_transactions(group: &Group, sites: &[Site<'_>]) -> GtidSet {
    let server = group.status.lineage.first().map(|last| last.server_uuid);
    match sites.iter().find(|site| Some(site.seen.server_uuid) == server) {
        Some(primary) => primary.executed.clone(),
        None => sites
            .iter()
            .fold(GtidSet::new(), |all, site| all.union(&site.executed))
            .without(GIVEN_UP.as_uuid()),
    }
}

impl Installation<'_> {
    const fn id(&self) -> ServerUuid {
        ServerUuid::new(self.task.uuid)
    }

    /// The discarded GTIDs that the restored sites keep as purged ones. Empty before the point of no return.
    fn reserved(&self, group: &Group) -> GtidSet {
        let restore = group.status.restore.as_deref();
        let own = restore.filter(|restore| restore.marker == self.id());
        own.and_then(|restore| restore.reserved_gtid.as_ref()?.parse().ok())
            .unwrap_or_default()
    }

    /// The GTIDs of a restored site that no transaction has.
    fn purged(&self, group: &Group) -> GtidSet {
        self.marker.union(&self.reserved(group))
    }

    /// The `gtid_executed` of a restored site.
    fn expected(&self, group: &Group) -> GtidSet {
        self.plan.expected.union(&self.purged(group))
    }

    async fn replace_data(&self) -> Result<()> {
        let Self { task, source, plan, .. } = *self;
        task.progress.begin("Preflight", "checking the sites and the archive");
        ensure!(
            !reclone::has_discarded_data(&plan.expected),
            "the primary had begun to discard its data at that point; restore to an earlier one"
        );
        let former_head = timeline::check_ownership(task, source).await?;
        let group = task.clients.group().await?;
        let mut sites = preflight::check_sites(task, &group, plan).await?;
        let expected = self.expected(&group);
        if sites.iter().any(|site| site.executed != expected) {
            Accounts::read(&group, &mut sites).await?;
            let needs_guard = preflight::needs_guard(&group, &mut sites).await?;
            // Only the later checks are conclusive. These save the time of the rebuild, and an outage.
            if restore::unfinished(&group).is_none() {
                space::require_known(task, &sites).await?;
                if !timeline::may_discard_unarchived(task) {
                    timeline::require_archived(task, &group, &surviving_transactions(&group, &sites)).await?;
                }
            }
            drop(sites);
            let reserved = self.reserved(&group);
            let mut donor = Box::pin(Donor::start(task, source, plan, &self.marker, &reserved, needs_guard)).await?;
            if restore::unfinished(&group).is_none() {
                // Once data is discarded, an estimate must not block the restore that brings the group back.
                space::require_room(task, donor.size).await?;
                let busy = preflight::rehearse(task, &mut donor).await?;
                claim::take(task).await?;
                // During the wait for the claim, a disk may have filled or a site may have been resumed.
                space::require_room(task, donor.size).await?;
                preflight::rehearse_busy(task, &mut donor, &busy).await?;
                timeline::require_abandoned(task, former_head.as_ref()).await?;
            }
            Box::pin(self.stop_group(&mut donor)).await?;
            Box::pin(self.clone_sites(&mut donor)).await?;
        }
        Box::pin(self.complete()).await
    }

    /// Ends with the point of no return.
    async fn stop_group(&self, donor: &mut Donor) -> Result<()> {
        let task = self.task;
        task.progress.begin("Fencing", "stopping writes");
        let group = claim::read(task).await?;
        let mut sites = preflight::check_sites(task, &group, self.plan).await?;
        if let Some(writer) = sites
            .iter()
            .find(|site| site.seen.serves_writes() && record::last_primary(&group) == Some(site.name()))
        {
            let (site, server, now) = (writer.name(), writer.seen.server_uuid, task.clients.clock.now());
            task.update(|group, status, _| record::intend_reassert(group, status, site, server, now))
                .await?;
        }
        let mut channels = Vec::new();
        for site in &mut sites {
            site.fence().await?;
            channels.extend(site.read_channel().await?);
        }
        let paused = self.fence_paused_sites(&group).await;
        record::check_writer_stopped(&group, |name| {
            sites.iter().chain(&paused).any(|site| site.name() == name)
        })?;
        let executed = sites
            .iter()
            .chain(&paused)
            .map(|site| (site.seen.server_uuid, &site.executed));
        let reserved = restore::assigned_gtids(&group, executed).subtract(&self.plan.expected);
        donor.adopt(task, &Accounts::read(&group, &mut sites).await?).await?;
        if restore::unfinished(&group).is_none() {
            task.progress.begin("Archiving", "archiving the last transactions");
            timeline::record_last_promotion(task, &group).await?;
            // A paused site keeps its data, but only the primary shows which transactions belong to the history.
            sites.extend(
                paused
                    .into_iter()
                    .filter(|site| record::last_primary(&group) == Some(site.name())),
            );
            let present = surviving_transactions(&group, &sites);
            if let Some(warning) = timeline::require_archived(task, &group, &present).await? {
                task.progress.warn(warning);
            }
        }
        let now = task.clients.clock.now();
        let begun = task.update(|group, status, _| record::begin(group, status, self.id(), &channels, &reserved, now));
        let begun = begun.await?;
        ensure!(
            restore::unfinished(&begun).is_some(),
            "the API server does not store status.restore; apply this release's CustomResourceDefinition"
        );
        donor.reserve_gtids(&self.expected(&begun)).await
    }

    /// Returns those that respond.
    async fn fence_paused_sites(&self, group: &Group) -> Vec<Site<'_>> {
        let mut fenced = Vec::new();
        for spec in group
            .spec
            .sites
            .iter()
            .filter(|spec| fitness::is_paused(group, &spec.name))
        {
            if let Ok(mut site) = Site::open(self.task, group, spec).await
                && site.fence().await.is_ok()
            {
                fenced.push(site);
            }
        }
        fenced
    }

    async fn clone_sites(&self, donor: &mut Donor) -> Result<()> {
        self.task.progress.begin("Closing", "disconnecting the applications");
        self.wait_for_sites("out of service", |site| {
            !site.serves_reads && (self.has_marker(site) || fitness::has_problem(&site.problems, code::NOT_RESTORED))
        })
        .await?;
        loop {
            // A site may have been resumed, or have restarted, during the previous clone.
            let group = claim::read(self.task).await?;
            let mut sites = Site::open_all(self.task, &group).await?;
            let expected = self.expected(&group);
            sites.retain(|site| site.executed != expected);
            for site in &mut sites {
                site.close().await?;
            }
            // The most complete copy of the old data is the last to go.
            let next = sites
                .into_iter()
                .min_by_key(|site| record::last_primary(&group) == Some(site.name()));
            let Some(site) = next else { return Ok(()) };
            let name = site.name().clone();
            let replaced = Box::pin(site.replace_data(donor, &expected)).await;
            replaced.map_err(|error| site::with_pause_advice(&group, &name, &error))?;
        }
    }

    async fn complete(&self) -> Result<()> {
        let Self { task, source, plan, .. } = *self;
        task.progress.begin("Attaching", "starting replication");
        let group = claim::read(task).await?;
        let primary = record::choose_primary(&group)?;
        let expected = self.expected(&group);
        let (mut restored, mut promotion) = (Vec::new(), None);
        for mut site in Site::open_all(task, &group).await? {
            site.fence().await?;
            ensure!(site.executed == expected, "\"{}\" is not restored yet", site.name());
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
            site.state == SiteState::ReadOnly && self.has_marker(site)
        })
        .await?;

        task.progress.begin("Recording", "beginning a new timeline");
        let promotion = promotion.context("the new primary is not restored")?;
        let lineage = timeline::begin(task, source, plan, &self.purged(&group), promotion).await?;
        self.warn_about_omissions(&group, &restored);
        let result = record::Completion {
            marker: self.id(),
            lineage,
            restored,
            time: task.clients.clock.now(),
        };
        task.update(|group, status, _| result.record(group, status))
            .await
            .map(drop)
    }

    fn warn_about_omissions(&self, group: &Group, restored: &[SiteName]) {
        for SiteSpec { name, .. } in group.spec.sites.iter().filter(|site| !restored.contains(&site.name)) {
            self.task.progress.warn(format!(
                "\"{name}\" is paused and was left out; resume it, then run: kubectl bloodraven reclone {} {name} --cold",
                group.key.name
            ));
        }
        if group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) {
            let warning = "the cache is not restored; delete the keys that depend on discarded rows";
            self.task.progress.warn(warning.to_owned());
        }
    }

    async fn wait_for_writer(&self) -> Result<()> {
        let Task { clients, progress, .. } = self.task;
        progress.begin("Opening", "waiting for the primary to accept writes");
        let can_commit = |group: &Group| {
            let is_protected = group
                .status
                .semi_sync
                .as_ref()
                .is_some_and(|status| status.in_force.is_some());
            record::is_complete(group, self.id())
                && (is_protected || durability::wait_count(&group.spec).is_none())
                && group.status.active_site.as_ref().is_some_and(|primary| {
                    fitness::status_of(group, primary).is_some_and(|site| self.has_marker(site))
                        && !durability::lacks_ackers_without(group, primary)
                })
        };
        let opened = timeout(WRITER_TIMEOUT, clients.wait_for(can_commit)).await.ok();
        opened.context(
            "the data is restored, but the group does not accept writes yet; see `kubectl bloodraven status`",
        )?;
        let replicating = self.wait_for_sites("replicating", |site| {
            site.replicating || site.state == SiteState::Writable || !self.has_marker(site)
        });
        if let Err(error) = replicating.await {
            progress.warn(error.to_string());
        }
        Ok(())
    }

    fn has_marker(&self, site: &SiteStatus) -> bool {
        let executed = site.gtid_executed.as_deref().unwrap_or_default();
        executed
            .parse()
            .is_ok_and(|executed: GtidSet| executed.contains(&self.marker))
    }

    async fn wait_for_sites(&self, what: &str, holds: impl Fn(&SiteStatus) -> bool) -> Result<()> {
        let all = |group: &Group| {
            record::participants(group).all(|site| fitness::status_of(group, &site.name).is_some_and(&holds))
        };
        let reported = timeout(STATUS_TIMEOUT, self.task.clients.wait_for(all)).await.ok();
        reported.with_context(|| {
            format!("the topology manager does not report every site as {what}; see `kubectl bloodraven status`")
        })
    }
}
