//! The archive and the scratch server, as [the restore procedure](bloodraven_controllers::restore) uses them.

mod accounts;
mod attempt;
mod clone_size;
mod donor;
mod site;
mod space;
mod timeline;

use std::sync::OnceLock;
use std::time::Duration;

use bloodraven_archive::Entry;
use bloodraven_bucket::Bucket;
use bloodraven_controllers::restore::{Backup, RestoreError};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::OutsideDonor;
use bloodraven_types::Group;
use bloodraven_types::lineage::LineageEntry;

use self::accounts::Accounts;
pub(super) use self::accounts::has_had_accounts;
use self::attempt::{Result, failure};
use self::donor::Donor;
use self::site::Site;
use super::planning::Planned;
use super::record_discarded;
use crate::scratch::FILE_SETTINGS;
use crate::task::Task;

/// Enough to copy the grant tables of a server with very many accounts.
const DONOR_TIMEOUT: Duration = Duration::from_secs(600);
/// The group is fenced meanwhile, and an unreliable bucket could delay each of many requests.
const ARCHIVING_TIMEOUT: Duration = Duration::from_secs(180);

/// The point that a plan leads to.
pub(super) struct PlannedBackup<'a> {
    task: &'a Task,
    source: &'a Bucket,
    planned: &'a Planned,
    /// The head of an archive that the restore takes over from another group.
    former_head: OnceLock<Entry>,
}

impl<'a> PlannedBackup<'a> {
    pub(super) const fn new(task: &'a Task, source: &'a Bucket, planned: &'a Planned) -> Self {
        Self {
            task,
            source,
            planned,
            former_head: OnceLock::new(),
        }
    }
}

impl Backup<Task> for PlannedBackup<'_> {
    type Donor = Donor;
    type Accounts = Accounts;

    fn transactions(&self) -> &GtidSet {
        &self.planned.plan.expected
    }

    async fn check_ownership(&self) -> Result<()> {
        if let Some(head) = timeline::check_ownership(self.task, self.source)
            .await
            .map_err(failure)?
        {
            self.former_head.get_or_init(|| head);
        }
        Ok(())
    }

    async fn check_abandoned(&self) -> Result<()> {
        timeline::require_abandoned(self.task, self.former_head.get())
            .await
            .map_err(failure)
    }

    /// With another `lower_case_table_names`, the clone would succeed and the server would not start.
    async fn check_settings(&self, site: &Site<'_>) -> Result<()> {
        if self.task.clients.config.backup.keyring_dir.is_some() {
            site::require_keyring(site).await.map_err(failure)?;
        }
        for (name, found) in site::read_variables(site, &FILE_SETTINGS).await.map_err(failure)? {
            if let Some(wanted) = self
                .planned
                .plan
                .backup
                .settings
                .get(name)
                .filter(|wanted| **wanted != found)
            {
                return Err(RestoreError::Other(format!(
                    "it has {name}={found}; initialize it with {name}={wanted}, as in the backup"
                )));
            }
        }
        Ok(())
    }

    async fn check_early(&self, group: &Group, sites: &[Site<'_>], present: &GtidSet) -> Result<()> {
        space::require_known(self.task, sites).await.map_err(failure)?;
        if !timeline::may_discard_unarchived(self.task) {
            timeline::require_own_archive_or_no_tables(self.task, group, sites, present)
                .await
                .map_err(failure)?;
            timeline::require_archived(self.task, group, present)
                .await
                .map_err(failure)?;
        }
        Ok(())
    }

    async fn read_accounts(&self, site: &Site<'_>) -> Result<Accounts> {
        Accounts::read(site, self.transactions()).await.map_err(failure)
    }

    async fn start_donor(&self, marker: &GtidSet, reserved: &GtidSet, needs_guard: bool) -> Result<Donor> {
        let started = Donor::start(
            self.task,
            self.source,
            &self.planned.plan,
            marker,
            reserved,
            needs_guard,
        );
        let donor = Box::pin(started).await.map_err(failure)?;
        timeline::wait_out_outage(self.task).await.map_err(failure)?;
        Ok(donor)
    }

    async fn check_room(&self, donor: &Donor) -> Result<()> {
        space::require_room(self.task, donor.size).await.map_err(failure)
    }

    async fn rehearse(&self, donor: &mut Donor, site: &Site<'_>) -> Result<bool> {
        on_donor(donor.rehearse(site)).await
    }

    async fn allows_reclones(&self, donor: &Donor, sites: &[Site<'_>]) -> Result<bool> {
        // Data from another archive has no base backup in this one until the restore has ended.
        let is_archived = self.source.url() == self.task.clients.bucket.url();
        Ok(is_archived && !donor.has_other_engines && donor::are_alike(sites).await.map_err(failure)?)
    }

    async fn adopt(&self, donor: &mut Donor, accounts: Accounts) -> Result<()> {
        on_donor(donor.adopt(self.task, &accounts)).await
    }

    async fn archive(&self, group: &Group, present: &GtidSet) -> Result<()> {
        let archiving = tokio::time::timeout(ARCHIVING_TIMEOUT, async {
            timeline::record_last_promotion(self.task, group).await?;
            timeline::require_archived(self.task, group, present).await
        });
        let unavailable = "the last transactions cannot be archived; restore again when the bucket is available";
        let archived = archiving
            .await
            .map_err(|_| RestoreError::Other(unavailable.to_owned()))?;
        if let Some(warning) = archived.map_err(failure)? {
            self.task.progress.warn(warning);
        }
        let recorded = self.task.update(|_, _, operation| {
            record_discarded(operation.plan.get_or_insert_default(), self.planned, present);
            Ok(())
        });
        recorded.await.map(drop).map_err(failure)
    }

    async fn reserve_gtids(&self, donor: &mut Donor, expected: &GtidSet) -> Result<()> {
        on_donor(donor.reserve_gtids(expected)).await
    }

    async fn offer(&self, donor: &mut Donor, site: &Site<'_>) -> Result<OutsideDonor> {
        on_donor(donor.imitate(site)).await?;
        Ok(donor.login.clone())
    }

    async fn begin_timeline(&self, purged: &GtidSet, primary: LineageEntry) -> Result<Vec<LineageEntry>> {
        timeline::begin(self.task, self.source, &self.planned.plan, purged, primary)
            .await
            .map_err(failure)
    }
}

/// A hung scratch server must not keep the group fenced.
async fn on_donor<T>(work: impl Future<Output = anyhow::Result<T>>) -> Result<T> {
    let hung = "the restored copy does not respond; check the work volume and the pod's limits";
    let result = tokio::time::timeout(DONOR_TIMEOUT, work).await;
    result
        .map_err(|_| RestoreError::Other(hung.to_owned()))?
        .map_err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scratch server that never responds fails the attempt, while a slow one does not.
    #[tokio::test(start_paused = true)]
    async fn a_hung_donor_fails_the_attempt() {
        let slow = async {
            tokio::time::sleep(Duration::from_secs(300)).await;
            Ok(())
        };
        assert!(on_donor(slow).await.is_ok());
        let error = on_donor::<()>(std::future::pending()).await.unwrap_err();
        assert!(error.to_string().contains("does not respond"), "{error}");
    }
}
