//! Ends the archive's timeline, and begins the next one.

use std::time::Duration;

use anyhow::{Result, ensure};
use bloodraven_archive::{Entry, Owner, Plan, Promotion, Restored};
use bloodraven_bucket::Bucket;
use bloodraven_controllers::restore::read_claim;
use bloodraven_group::{lineage, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::Clock as _;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Group, SiteName};
use tokio::time::{Instant, sleep};

use super::site::{self, Site};
use crate::restore::present_transactions;
use crate::task::Task;
use crate::{archiver, outage};

/// An archiver with a writable primary writes the head three times in this period.
const OWNER_SILENCE: Duration = Duration::from_secs(15);
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(30);
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For a wait that can be part of the write outage.
const FENCED_POLL_INTERVAL: Duration = Duration::from_millis(150);

/// Fails unless the group may continue its archive. Returns the head if the restore takes it over from another group.
pub(super) async fn check_ownership(task: &Task, source: &Bucket) -> Result<Option<Entry>> {
    let (bucket, owner) = (&task.clients.bucket, Owner::from(&task.clients.group().await?));
    bucket.prepare().await?;
    let Some(head) = bucket.head().await?.filter(|head| head.section.timeline.owner != owner) else {
        return Ok(None);
    };
    let former = &head.section.timeline.owner.group;
    ensure!(
        source.url() == bucket.url(),
        "{} belongs to the group {former}; set backup.url to a new prefix",
        bucket.url()
    );
    task.progress.report(format!(
        "checking that the former group {former} no longer writes the archive"
    ));
    let mut deadline = outage::Deadline::after(OWNER_SILENCE);
    while !deadline.has_expired(bucket).await {
        sleep(POLL_INTERVAL).await;
        require_abandoned(task, Some(&head)).await?;
    }
    Ok(Some(head))
}

/// Fails if another group's archive has changed since it had this head.
pub(super) async fn require_abandoned(task: &Task, head: Option<&Entry>) -> Result<()> {
    let Some(head) = head else { return Ok(()) };
    let (url, Owner { group, uid }) = (task.clients.bucket.url(), &head.section.timeline.owner);
    ensure!(
        task.clients.bucket.head().await?.as_ref() == Some(head),
        "the group {group} with the UID {uid} still writes {url}; to copy its data, set backup.url to a new prefix and \
         restore with --from {url}"
    );
    Ok(())
}

/// Lets the bucket and the archiver recover while the group still accepts writes. The check after the fence decides whether
/// the archive is complete.
pub(super) async fn wait_out_outage(task: &Task) -> Result<()> {
    let clients = &task.clients;
    clients.bucket.prepare().await?;
    let group = clients.group().await?;
    if clients.bucket.last_outage().is_none() || group.status.active_site.is_none() {
        return Ok(());
    }
    task.progress.report("waiting for the archiver to catch up".to_owned());
    let present = present_transactions(clients, &group).await;
    let deadline = Instant::now() + BACKLOG_TIMEOUT;
    while own_head(task, &group)
        .await?
        .is_some_and(|head| !head.end.contains(&present))
        && Instant::now() < deadline
    {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Records a promotion from just before the claim, which may have discarded archived transactions. The archiver begins no
/// section under the claim.
pub(super) async fn record_last_promotion(task: &Task, group: &Group) -> Result<()> {
    let mut deadline = outage::Deadline::after(ARCHIVER_TIMEOUT);
    while let Some(head) = own_head(task, group).await?
        && let Ok(Some(next)) = head.successor().follow(&Promotion::all(group))
    {
        match archiver::begin_section(&task.clients, &head, &next).await {
            Err(error) if deadline.has_expired(&task.clients.bucket).await => return Err(error),
            Ok(()) | Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
    Ok(())
}

/// Refuses to replace the tables of a group that has never written the archive, such as one that was installed again on its old volumes.
pub(super) async fn require_own_archive_or_no_tables(
    task: &Task,
    group: &Group,
    sites: &[Site<'_>],
    present: &GtidSet,
) -> Result<()> {
    // A repeated attempt may find the tables that the first one has restored.
    if present.is_empty() || restore::unfinished(group).is_some() || own_head(task, group).await?.is_some() {
        return Ok(());
    }
    for site in sites {
        ensure!(
            !site::has_tables(site).await?,
            "the restore could not be undone, because \"{}\" has tables, and the archive is not this group's; accept their loss with --discard-unarchived",
            site.address.site
        );
    }
    Ok(())
}

/// Waits until another restore could bring the `present` transactions back. If none can, fails, or returns a warning if
/// the request accepts that or the group has never written the archive.
pub(super) async fn require_archived(task: &Task, group: &Group, present: &GtidSet) -> Result<Option<String>> {
    if present.is_empty() {
        return Ok(None);
    }
    task.progress
        .report("waiting for the archive to have the group's transactions".to_owned());
    let mut deadline = outage::Deadline::after(ARCHIVER_TIMEOUT);
    let problem = loop {
        let Some(head) = own_head(task, group).await? else {
            return Ok(Some(format!(
                "this restore cannot be undone: the archive lacks {present}"
            )));
        };
        let missing = present.subtract(&head.end);
        if missing.is_empty() {
            let catalog = task.clients.bucket.catalog(&head).await?;
            if catalog
                .outline(head)
                .window(&catalog.backups)
                .is_some_and(|window| window.is_open)
            {
                return Ok(None);
            }
            break "no base backup leads to the group's present state (wait for a running one, or take one)".to_owned();
        }
        if deadline.has_expired(&task.clients.bucket).await {
            break format!("the archive lacks {missing}");
        }
        sleep(FENCED_POLL_INTERVAL).await;
    };
    ensure!(
        may_discard_unarchived(task),
        "the restore could not be undone, because {problem}; see `kubectl bloodraven status`, or accept the loss with \
         --discard-unarchived"
    );
    Ok(Some(format!("this restore cannot be undone: {problem}")))
}

pub(super) fn may_discard_unarchived(task: &Task) -> bool {
    task.operation
        .request
        .as_ref()
        .is_some_and(|request| request.discard_unarchived == Some(true))
}

async fn own_head(task: &Task, group: &Group) -> Result<Option<Entry>> {
    let head = task.clients.bucket.head().await?;
    Ok(head.filter(|head| head.section.timeline.owner == Owner::from(group)))
}

/// Begins the timeline unless an earlier attempt has. Returns the lineage that continues it.
pub(super) async fn begin(
    task: &Task,
    source: &Bucket,
    plan: &Plan,
    marker: &GtidSet,
    primary: LineageEntry,
) -> Result<Vec<LineageEntry>> {
    let (clients, head) = (&task.clients, task.clients.bucket.head().await?);
    if let Some(head) = head
        .as_ref()
        .filter(|head| head.section.marker == *marker && !marker.is_empty())
    {
        // That attempt's primary may have been paused since.
        let Promotion {
            site,
            server_uuid,
            gtid_set,
        } = &head.section.primary;
        let mut entries = vec![LineageEntry::new(
            SiteName::new(site),
            server_uuid.parse()?,
            gtid_set.to_string(),
        )];
        lineage::record_promotion(&mut entries, primary);
        return Ok(entries);
    }
    let restored = Restored {
        owner: Owner::from(&read_claim(task).await?),
        primary: Promotion {
            site: primary.site.to_string(),
            server_uuid: primary.server_uuid.to_string(),
            gtid_set: primary.gtid_executed.parse()?,
        },
        marker: marker.clone(),
        parent: (source.url() == clients.bucket.url()).then_some(plan.final_entry),
        time: clients.clock.now().inner(),
    };
    let mut first = Entry::after_restore(head.as_ref().map(Entry::successor).as_ref(), restored);
    first.enabled_events.clone_from(&plan.enabled_events);
    match head {
        Some(head) => archiver::begin_section(clients, &head, &first).await?,
        None => clients.bucket.append(&first).await?,
    }
    Ok(vec![primary])
}
