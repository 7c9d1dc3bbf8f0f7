//! Publishes the restorable window, and starts a base backup when one is due.

use std::time::Duration;

use anyhow::Result;
use bloodraven_archive::{Entry, Manifest, Outline, Window, due_backup};
use bloodraven_bucket::Catalog;
use bloodraven_ports::Clock as _;
use bloodraven_types::backup::{ArchiveStatus, OperationKind};
use bloodraven_types::{Group, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::archiver::State;
use crate::clients::Clients;
use crate::metric::{self, Continuity};

const TICK: Duration = Duration::from_secs(1);
const STATUS_INTERVAL: Duration = Duration::from_secs(25);
const CATALOG_INTERVAL: Duration = Duration::from_secs(600);
/// A failover interrupts the archiver for less than this.
const TOLERATED_LAG: Duration = Duration::from_secs(20);
const MAX_PROBLEMS: usize = 5;

/// The catalog changes only with the section and with the end of an operation.
#[derive(Clone, Debug, Default, PartialEq)]
struct CatalogVersion {
    section: u64,
    completions: [Option<Timestamp>; 2],
}

impl CatalogVersion {
    fn of(head: &Entry, group: &Group) -> Self {
        Self {
            section: head.section.first_entry,
            completions: [OperationKind::Backup, OperationKind::Verification]
                .map(|kind| group.latest_operation(kind)?.completion_time),
        }
    }
}

/// The archive as last read.
#[derive(Clone)]
struct Contents {
    catalog: std::sync::Arc<Catalog>,
    outline: Outline,
    version: CatalogVersion,
    read_at: Instant,
}

/// The three loops are separate, so that the lag is still measured while the bucket or the API server does not respond.
pub(crate) async fn run(clients: Clients, states: watch::Receiver<State>) {
    let (contents, status) = (watch::Sender::new(None), watch::Sender::new(None));
    tokio::join!(
        repeat(|| read_contents(&clients, &states, &contents)),
        measure(&clients, &states, &contents, &status),
        repeat(|| write_status(&clients, &states, &contents, &status)),
    );
}

async fn repeat<F: Future<Output = Result<()>>>(step: impl Fn() -> F) {
    loop {
        if let Err(error) = step().await {
            tracing::warn!(error = format!("{error:#}"), "cannot report the restorable window");
            sleep(TICK * 5).await;
        }
        sleep(TICK / 2).await;
    }
}

async fn read_contents(
    clients: &Clients,
    states: &watch::Receiver<State>,
    contents: &watch::Sender<Option<Contents>>,
) -> Result<()> {
    let Some((head, group)) = states.borrow().head.clone().zip(clients.watched.borrow().clone()) else {
        contents.send_replace(None);
        return Ok(());
    };
    let version = CatalogVersion::of(&head, &group);
    let known = contents.borrow().clone();
    let (catalog, read_at) =
        match known.filter(|known| known.version == version && known.read_at.elapsed() < CATALOG_INTERVAL) {
            Some(known) => (known.catalog, known.read_at),
            None => (clients.bucket.catalog(&head).await?.into(), Instant::now()),
        };
    contents.send_replace(Some(Contents {
        outline: catalog.outline(head),
        catalog,
        version,
        read_at,
    }));
    Ok(())
}

async fn measure(
    clients: &Clients,
    states: &watch::Receiver<State>,
    contents: &watch::Sender<Option<Contents>>,
    status: &watch::Sender<Option<ArchiveStatus>>,
) {
    let (mut complete_to, mut last_gap) = (clients.clock.now(), None);
    loop {
        sleep(TICK / 2).await;
        let Some(group) = clients.watched.borrow().clone() else {
            continue;
        };
        let (state, contents, now) = (states.borrow().clone(), contents.borrow().clone(), clients.clock.now());
        let own_head = state
            .head
            .as_ref()
            .filter(|head| head.section.timeline.owner == (&*group).into());
        complete_to = own_head
            .and_then(|head| head.complete_to)
            .map_or(complete_to, Timestamp::new);
        let (lag, mut archive) = (now.since(complete_to), ArchiveStatus::default());
        clients.bucket.url().clone_into(&mut archive.url);
        archive.gtid_set = own_head.map(|head| head.end.to_string());
        archive.complete_time = own_head.map(|_| complete_to.whole_seconds());
        if lag > TOLERATED_LAG {
            let behind =
                || "the archive is behind; check that the group has a writer, and that the bucket responds".to_owned();
            archive.problems.push(state.problem.clone().unwrap_or_else(behind));
        } else if own_head.is_none() {
            archive.problems.extend(state.problem.clone());
        }
        let is_open = contents
            .as_ref()
            .and_then(|contents| describe_contents(contents, &mut archive));
        last_gap = (is_open == Some(false)).then_some(now).or(last_gap);
        let has_gap = is_open != Some(true);
        metric::record(&group, &archive, &Continuity { lag, has_gap, last_gap });
        // After a restart, the previous status is better than an empty one.
        status.send_replace((contents.is_some() || !archive.problems.is_empty()).then_some(archive));
    }
}

/// Returns whether the window reaches the end of the archive, or `None` if there is no window.
fn describe_contents(Contents { catalog, outline, .. }: &Contents, archive: &mut ArchiveStatus) -> Option<bool> {
    let whole = |time| Timestamp::new(time).whole_seconds();
    let window = outline.window(&catalog.backups);
    archive.timeline = Some(outline.head().section.timeline.number);
    (archive.restorable_from, archive.restorable_to) = window.and_then(Window::whole_seconds).unzip();
    archive.last_backup_time = catalog.backups.iter().map(|backup| whole(backup.time)).max();
    archive.incomplete_tables = catalog.backups.last().and_then(Manifest::list_incomplete_tables);
    archive.last_verification_time = catalog
        .verifications
        .values()
        .map(|verification| whole(verification.time))
        .max();
    let problem = match window {
        None => Some("the archive has no usable base backup yet"),
        Some(window) if !window.is_open => {
            Some("the archive has a gap; later points become restorable with the next base backup")
        }
        Some(_) => None,
    };
    archive.problems.extend(problem.map(str::to_owned));
    archive
        .problems
        .extend(outline.head().warning.iter().chain(&catalog.damage).cloned());
    archive.problems.truncate(MAX_PROBLEMS);
    window.map(|window| window.is_open)
}

async fn write_status(
    clients: &Clients,
    states: &watch::Receiver<State>,
    contents: &watch::Sender<Option<Contents>>,
    status: &watch::Sender<Option<ArchiveStatus>>,
) -> Result<()> {
    let Some((mut archive, group)) = status.borrow().clone().zip(clients.watched.borrow().clone()) else {
        return Ok(());
    };
    let now = clients.clock.now().whole_seconds();
    let contents = contents.borrow().clone().filter(|_| states.borrow().problem.is_none());
    let due = |group: &Group| {
        let Contents {
            catalog,
            outline,
            version,
            ..
        } = contents.as_ref()?;
        due_backup(group, outline, &catalog.backups, now)
            .filter(|_| *version == CatalogVersion::of(outline.head(), group))
    };
    let mut written = group
        .status
        .backup
        .as_ref()
        .map(|backup| backup.archive.clone())
        .unwrap_or_default();
    let is_recent = written
        .update_time
        .take()
        .is_some_and(|time| now.since(time) < STATUS_INTERVAL);
    // These advance all the time, and do not justify a write of their own.
    (written.restorable_to, written.complete_time) = (archive.restorable_to, archive.complete_time);
    written.gtid_set.clone_from(&archive.gtid_set);
    if is_recent && written == archive && due(&group).is_none() {
        return Ok(());
    }
    archive.update_time = Some(now);
    let change = |group: &Group, status: &mut bloodraven_types::GroupStatus| {
        let backup = status.backup.get_or_insert_default();
        backup.archive = archive.clone();
        if let Some(operation) = due(group) {
            backup.record(operation);
        }
        Ok(())
    };
    clients.update_status(change).await.map(drop)
}
