//! The operations that read the archive. All of them make the same plan, and carry it out in the same way.

mod install;
mod notable;
pub(crate) mod planning;
pub(crate) mod rebuild;
pub(crate) mod replay;
mod search;
mod tables;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_archive::{Owner, Point, Promotion, TableSelector, Verification};
use bloodraven_bucket::{Bucket, BucketError, Catalog};
use bloodraven_controllers::restore::{install, release_if_unchanged};
use bloodraven_group::primary;
use bloodraven_group::view::recorded;
use bloodraven_group::view::work::is_replacing_data;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::Clock as _;
use bloodraven_types::backup::{RestorePlan, RestoreRequest};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::text::counted;
use bloodraven_types::{ConfigDuration, Group, Timestamp};
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep};

use self::install::{PlannedBackup, has_had_accounts};
use self::planning::Planned;
use crate::clients::Clients;
use crate::outage;
use crate::progress::Metered;
use crate::scratch::check::Scope;
use crate::sites::Server;
use crate::task::Task;

const DEFAULT_AROUND: Duration = Duration::from_secs(900);
const CONCURRENT_AUDITS: usize = 3;
/// How long a plan waits for the archiver.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) async fn dry_run(task: &Task) -> Result<String> {
    let (bucket, planned) = Box::pin(plan(task)).await?;
    let request = task.operation.request.clone().unwrap_or_default();
    let around = request.around.map_or(DEFAULT_AROUND, ConfigDuration::get);
    let transactions = match TableSelector::parse_all(&request.search)
        .map_err(anyhow::Error::msg)?
        .as_slice()
    {
        [] => notable::list(&bucket, &planned, around, &task.progress).await,
        tables => search::list(&bucket, &planned, tables, around, &task.progress).await?,
    };
    let present = present_transactions(&task.clients, &task.clients.group().await?).await;
    let mut account_changes = Vec::new();
    if request.tables.is_empty() {
        if !has_had_accounts(&present, &planned.plan.expected) {
            task.progress.warn(
                "the primary has never had that state, so its accounts and privileges are added to the current ones"
                    .to_owned(),
            );
        } else if request.from.is_none() {
            account_changes = notable::list_account_changes(&bucket, &planned, &task.progress).await;
        }
    }
    task.update(|_, _, operation| {
        let plan = operation.plan.get_or_insert_default();
        (plan.transactions, plan.account_changes) = (transactions.clone(), account_changes.clone());
        Ok(())
    })
    .await?;
    Ok(format!("a restore would reach {}", describe(&planned)))
}

pub(crate) async fn verify(task: &Task) -> Result<String> {
    let (bucket, planned) = Box::pin(plan(task)).await?;
    crate::archiver::check_owner(&task.clients, planned.outline.head(), &task.clients.group().await?)?;
    let mut scratch = rebuild::rebuild(
        &task.clients.config.backup,
        &bucket,
        &planned.plan,
        &Scope::all(task.accepted_damage()?),
        &task.directory,
        &task.progress,
    )
    .await?;
    let verification = Verification {
        time: task.clients.clock.now().inner(),
        gtid_set: scratch.executed().await?,
    };
    bucket
        .record_verification(&planned.plan.backup.id, &verification)
        .await?;
    drop(scratch);
    let audit = audit(task, &bucket, &planned).await;
    audit.context("the latest state is verified, but an earlier part of the window cannot be restored")?;
    Ok(format!("restored and checked {}", describe(&planned)))
}

/// The restorable window also depends on its first backup, and on the logs before the latest one.
async fn audit(task: &Task, bucket: &Bucket, planned: &Planned) -> Result<()> {
    task.progress
        .begin("Auditing", "reading the earlier backup and binary logs");
    let mut catalog = bucket.catalog(planned.outline.head()).await?;
    while let Err(error) = read_earlier_objects(task, bucket, planned, &catalog).await {
        if !error.is_unreadable_object() {
            return Err(error.into());
        }
        // Retention may have deleted the object meanwhile. It deletes the manifests first.
        let before = std::mem::replace(&mut catalog, bucket.catalog(planned.outline.head()).await?);
        let was_pruned =
            catalog.damage.is_empty() && before.backups.iter().any(|backup| !catalog.backups.contains(backup));
        ensure!(was_pruned, error);
    }
    Ok(())
}

async fn read_earlier_objects(
    task: &Task,
    bucket: &Bucket,
    planned: &Planned,
    catalog: &Catalog,
) -> Result<(), BucketError> {
    let first = planned.outline.first_backup_of_window(&catalog.backups);
    if let Some(backup) = first.filter(|first| first.id != planned.plan.backup.id) {
        let (meter, bytes) = (task.progress.clone(), backup.bytes);
        let read = bucket.download_backup(&backup.id, move |file| {
            std::io::copy(&mut Metered::new(file, meter, bytes), &mut std::io::sink())
        });
        read.await?;
    }
    let mut numbers = planned
        .outline
        .entries_after(catalog.first_entry().unwrap_or(planned.first_entry));
    numbers.retain(|number| *number <= planned.plan.backup.entry_before);
    let reads = bucket
        .entries(numbers)
        .try_for_each_concurrent(CONCURRENT_AUDITS, |entry| async move {
            task.progress.report(format!("reading journal entry {}", entry.number));
            match entry.segment {
                Some(segment) => bucket.download(&segment.data, |_| Ok(())).await,
                None => Ok(()),
            }
        });
    reads.await
}

pub(crate) async fn restore(task: &Task) -> Result<String> {
    // An earlier attempt may have fenced the primary, which must not stay fenced while the copy is rebuilt.
    release_if_unchanged(task).await?;
    let (bucket, planned) = Box::pin(plan(task)).await?;
    Box::pin(install(task, &PlannedBackup::new(task, &bucket, &planned))).await?;
    let group = task.clients.group().await?;
    let discarded = task
        .current(&group)?
        .plan
        .as_ref()
        .map_or(0, |plan| plan.discarded_transaction_count);
    Ok(format!(
        "the group has {}; discarded {}",
        describe(&planned),
        counted(discarded, "transaction")
    ))
}

pub(crate) async fn restore_tables(task: &Task) -> Result<String> {
    let (bucket, planned) = Box::pin(plan(task)).await?;
    let loaded = Box::pin(tables::restore(task, &bucket, &planned.plan)).await?;
    Ok(format!("{loaded} in {}", describe(&planned)))
}

pub(crate) fn describe(Planned { plan, .. }: &Planned) -> String {
    let replayed = counted(replay::transaction_count(&plan.replays), "later transaction");
    format!("the state of {}: backup {} and {replayed}", plan.time, plan.backup.id)
}

/// Makes the plan and records it, or makes the recorded one again.
async fn plan(task: &Task) -> Result<(Bucket, Planned)> {
    let (clients, request) = (&task.clients, task.operation.request.clone().unwrap_or_default());
    task.progress.begin("Planning", "reading the journal");
    let bucket = open_source(task, &request)?;
    let group = clients.group().await?;
    let recorded = task.current(&group)?.plan.as_ref();
    let present = present_transactions(clients, &group).await;
    if recorded.is_none() && !is_replacing_data(&group) {
        wait_for_archiver(task, &bucket, &request, &present).await?;
    }
    let planned = planning::plan(&bucket, &request, recorded, &task.progress).await?;
    let replaced = if request.tables.is_empty() {
        present
    } else {
        GtidSet::new()
    };
    let summary = recorded.cloned().unwrap_or_else(|| summarize(&planned, &replaced));
    let problem = group
        .status
        .backup
        .as_ref()
        .and_then(|backup| backup.archive.problems.first());
    if let Some(problem) = problem
        .filter(|_| recorded.is_none() && task.operation.request.is_some() && summary.discarded_transaction_count > 0)
    {
        task.progress
            .warn(format!("it may be impossible to undo this restore: {problem}"));
    }
    task.update(|_, _, operation| {
        operation.plan = Some(summary.clone());
        Ok(())
    })
    .await?;
    Ok((bucket, planned))
}

fn open_source(task: &Task, request: &RestoreRequest) -> Result<Bucket> {
    Ok(match &request.from {
        Some(url) => outage::tolerate(&task.clients.config.backup.open_bucket(url)?, &task.progress),
        None => task.clients.bucket.clone(),
    })
}

/// The primary's transactions or, if it does not respond, those that it last reported.
async fn present_transactions(clients: &Clients, group: &Group) -> GtidSet {
    let live = async { Server::primary(clients, group).await?.state().await };
    let reported = || recorded::executed(recorded::status_of(group, &primary::last_promoted(group)?.site)?);
    live.await
        .ok()
        .map(|state| state.executed)
        .or_else(reported)
        .unwrap_or_default()
        .without(GIVEN_UP.as_uuid())
}

/// The mistake may be seconds old, and the archive may not know yet that a failover has discarded its last transactions.
async fn wait_for_archiver(task: &Task, bucket: &Bucket, request: &RestoreRequest, present: &GtidSet) -> Result<()> {
    let time = request.time.as_deref().and_then(|time| time.parse().ok());
    let (start, mut deadline) = (Instant::now(), outage::Deadline::after(CATCH_UP_TIMEOUT));
    while let Some(head) = bucket.head().await? {
        let group = task.clients.group().await?;
        let Ok(promotion) = head.follow(&Promotion::all(&group)) else {
            break;
        };
        let is_complete = time.map_or_else(|| head.end.contains(present), |time| head.complete_to >= Some(time));
        if head.section.timeline.owner != Owner::from(&group) {
            // A group that was created again on its old volumes has a new UID.
            let is_ahead = !head.end.is_empty() && present.contains(&head.end) && *present != head.end;
            ensure!(
                !is_ahead || request.from.is_some() || Point::try_from(request)? != Point::Latest,
                "the group has all archived transactions and later ones; set backup.url to a new prefix to keep them, or give --time"
            );
            break;
        }
        // The archiver no longer writes the group's former prefix.
        if (is_complete && promotion.is_none()) || bucket.url() != task.clients.bucket.url() {
            break;
        }
        let has_point = match Point::try_from(request)? {
            Point::Backup => true,
            Point::Before(gtid) => head.end.contains(&gtid),
            Point::Latest | Point::Time(_) => false,
        };
        // Later transactions only complete the plan's lists, which is not worth waiting out an outage.
        let has_expired = if has_point && promotion.is_none() {
            start.elapsed() > CATCH_UP_TIMEOUT
        } else {
            deadline.has_expired(bucket).await
        };
        if has_expired {
            task.progress
                .warn("the archive lacks the group's latest transactions".to_owned());
            ensure!(
                promotion.is_none(),
                "the archiver cannot record the last failover; see `kubectl bloodraven status`"
            );
            ensure!(
                group.status.active_site.is_none()
                    || request.discard_unarchived == Some(true)
                    || Point::try_from(request)? != Point::Latest,
                "the archive is behind the primary, so it does not have the latest state; see `kubectl bloodraven status`, or give --time \
                 or --discard-unarchived"
            );
            break;
        }
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

fn summarize(planned: &Planned, present: &GtidSet) -> RestorePlan {
    let (plan, head, mut summary) = (&planned.plan, planned.outline.head(), RestorePlan::default());
    summary.backup.clone_from(&plan.backup.id);
    (summary.timeline, summary.last_entry) = (head.section.timeline.number, head.number);
    summary.gtid_set = plan.expected.to_string();
    summary.time = Some(Timestamp::new(plan.time).whole_seconds());
    summary.data_bytes = plan.backup.bytes;
    summary.replayed_transaction_count = replay::transaction_count(&plan.replays);
    record_discarded(&mut summary, planned, present);
    summary
}

fn record_discarded(summary: &mut RestorePlan, planned: &Planned, present: &GtidSet) {
    let discarded = present.subtract(&planned.not_discarded);
    summary.discarded_gtid = discarded.to_string();
    summary.discarded_transaction_count = u64::try_from(discarded.count()).unwrap_or(u64::MAX);
}
