//! Takes a base backup: clones a site, starts and checks the copy, uploads it, and writes the manifest last.

mod clone;
mod other_engines;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bloodraven_archive::{
    Cause, DEFAULT_RETENTION_DAYS, Entry, Manifest, expired_backups, retention_days, spare_backups_in_use,
};
use bloodraven_group::view::work::active_reclone;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::Clock as _;
use bloodraven_types::SiteName;

use self::clone::Donor;
use crate::archiver;
use crate::clients::Clients;
use crate::progress::Metered;
use crate::scratch::check::Scope;
use crate::scratch::{Launcher, check, disk, keyring, tar_file};
use crate::sites::{self, Server};
use crate::sql;
use crate::task::Task;

/// A failover or a damaged donor spoils one copy, but rarely the next.
const ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(crate) async fn take(task: &Task) -> Result<String> {
    let (mut failed_donors, mut retries) = (Vec::new(), 1..ATTEMPTS);
    let (mut manifest, copy) = loop {
        task.progress.begin("Preparing", "choosing a site to clone");
        let (head, group) = archiver::wait_until_current(&task.clients).await?;
        // Another site may have the table undamaged. If two have not, the primary is spared the clone.
        let accepted = if retries.is_empty() {
            task.accepted_damage()?
        } else {
            Vec::new()
        };
        if !accepted.is_empty() {
            failed_donors.clear();
        }
        let (donor, error) = match Donor::choose(&task.clients, &group, &head, &failed_donors).await {
            Ok(mut donor) => {
                check::refuse_unsupported(&task.clients.config.backup, &mut donor.session).await?;
                other_engines::check_access(task, &mut donor).await?;
                let site: SiteName = donor.address.site.clone();
                match Box::pin(make_copy(task, &head, donor, &Scope::all(accepted))).await {
                    Ok(made) => break made,
                    Err(error) => (Some(site.clone()), error.context(format!("cannot back up \"{site}\""))),
                }
            }
            Err(error) => (None, error),
        };
        // A reclone may occupy every donor for hours, and several may follow one another, so none uses up an attempt.
        if let Some(reclone) = active_reclone(&task.clients.group().await?) {
            task.progress
                .begin("Preparing", format!("waiting for the reclone of \"{}\"", reclone.site));
            tokio::time::sleep(RETRY_DELAY).await;
            task.clients.wait_for(|group| active_reclone(group).is_none()).await;
            continue;
        }
        failed_donors.extend(donor);
        if retries.next().is_none() {
            return Err(error);
        }
        task.progress.warn(format!("an attempt failed: {error:#}"));
        tokio::time::sleep(RETRY_DELAY).await;
    };
    if let Some(tables) = manifest.list_incomplete_tables() {
        task.progress.warn(format!("the backup may lack the rows of {tables}"));
    }
    task.progress.begin("Uploading", "compressing and encrypting the copy");
    let (bucket, progress, bytes) = (&task.clients.bucket, task.progress.clone(), manifest.bytes);
    let upload = bucket.upload_backup(&manifest.id, move |output| {
        tar_file::pack(Metered::new(output, progress, bytes), &copy.data, copy.keyring.as_ref())
    });
    manifest.data = upload.await?;
    // A later attempt may have deleted these parts as remains.
    task.current(&task.clients.group().await?)?;
    bucket.commit_backup(&manifest).await?;
    task.progress.begin("Pruning", "deleting expired backups and logs");
    if let Err(error) = prune(&task.clients).await {
        task.progress.warn(format!("cannot delete expired backups: {error:#}"));
    }
    Ok(format!(
        "backup {} of \"{}\" has {} MiB, stored in {} MiB",
        manifest.id,
        manifest.donor,
        manifest.bytes.div_ceil(1 << 20),
        manifest.data.stored_bytes.div_ceil(1 << 20)
    ))
}

/// Returns a stopped, checked copy, and its manifest without the data.
async fn make_copy(task: &Task, before: &Entry, mut donor: Donor, scope: &Scope) -> Result<(Manifest, Launcher)> {
    let (clients, config) = (&task.clients, &task.clients.config.backup);
    keyring::recreate_with(config, &task.directory).await?;
    let mut manifest = Manifest {
        donor: donor.address.site.to_string(),
        settings: donor.settings().await?,
        time_zone_offsets: Some(sql::time_zone_offsets(&mut donor.session).await?),
        plugins: sql::split_plugins(&sql::value::<String>(&mut donor.session, sql::REPLAY_PLUGINS).await?),
        entry_before: before.number,
        retention_days: retention_days(config.retention_days, &clients.bucket.catalog(before).await?.backups),
        ..Manifest::default()
    };
    let copy = Launcher::for_backup(config, task.directory.join("data"), &manifest)?
        .for_replay(config, &manifest.plugins)?
        .with_small_redo_log();
    donor.clone_into(task, &manifest.settings, &copy.data).await?;
    task.progress.begin("Recovering", "starting the copy");
    let mut scratch = copy.start().await?;
    // The channel has the replication password in plain text.
    scratch.session.query("RESET REPLICA ALL").await?;
    Box::pin(other_engines::fill(
        task,
        &donor,
        &mut scratch,
        &mut manifest,
        &scope.accepted,
    ))
    .await?;
    manifest.gtid_set = scratch.executed().await?;
    let (after, time) = place_in_history(clients, before, &manifest.gtid_set).await?;
    manifest.id = format!("{}-{:06}", time.strftime("%Y%m%dT%H%M%SZ"), time.subsec_microsecond());
    (manifest.entry_after, manifest.time) = (after.number, time);
    // The controllers' account may not see every table, and one may be new.
    check::refuse_unsupported(config, &mut scratch.session).await?;
    manifest.enabled_events = sites::enabled_events(&clients.group().await?);
    manifest
        .incomplete_tables
        .extend(check::read_tables(&mut scratch, scope, &task.progress).await?);
    scratch.require_exactly(&manifest.gtid_set).await?;
    manifest.server_version = sql::value(&mut scratch.session, "@@version").await?;
    let copy = scratch.stop().await?;
    manifest.bytes = disk::size(&copy.data)?;
    Ok((manifest, copy))
}

/// Proves that the copy is a state of the archived history. Returns the head at which that holds, and the primary's time.
async fn place_in_history(clients: &Clients, before: &Entry, copied: &GtidSet) -> Result<(Entry, jiff::Timestamp)> {
    let (after, group) = archiver::wait_until_current(clients).await?;
    let primary = Server::primary(clients, &group).await?.state().await?;
    ensure!(
        copied.contains(&before.end),
        "the copy lacks transactions that the site had"
    );
    let errant = copied.subtract(&primary.logged);
    ensure!(
        errant.is_empty(),
        "the copy has transactions that the primary lacks: {errant}"
    );
    // GTIDs are reused only when a former primary is promoted again, which takes two failovers.
    let section = &after.section;
    let is_next_primary = match section.parent.filter(|_| *section != before.section) {
        Some(parent) if section.cause == Cause::Promotion && section.intermediate.is_empty() => {
            section.primary.server_uuid != before.section.primary.server_uuid
                && clients.bucket.entry(parent).await?.section == before.section
        }
        Some(_) | None => false,
    };
    ensure!(
        *section == before.section || is_next_primary,
        "the group's history has changed during the clone"
    );
    Ok((after, primary.time))
}

async fn prune(clients: &Clients) -> Result<()> {
    let head = clients.bucket.head().await?.context("the journal is missing")?;
    let catalog = clients.bucket.catalog(&head).await?;
    let group = clients.group().await?;
    archiver::check_owner(clients, &head, &group)?;
    // Both clocks must agree, so that a wrong one cannot expire everything.
    let latest = catalog.backups.last().context("the new backup is not listed")?.time;
    let days = retention_days(clients.config.backup.retention_days, &catalog.backups);
    let retention = jiff::SignedDuration::from_hours(24 * i64::from(days.unwrap_or(DEFAULT_RETENTION_DAYS)));
    let cutoff = latest.min(clients.clock.now().inner()).checked_sub(retention)?;
    let mut expired = expired_backups(&catalog.outline(head), &catalog.backups, &catalog.verifications, cutoff);
    spare_backups_in_use(&group, &mut expired).map_err(|kind| anyhow!("a {kind} that is running may need them"))?;
    Ok(clients.bucket.prune(&catalog, &expired).await?)
}
