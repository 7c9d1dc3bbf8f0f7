//! Reads what the planner needs from the bucket.

use anyhow::{Context as _, Result, ensure};
use bloodraven_archive::{Entry, Outline, Plan, Planner, Point};
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_types::backup::{RestorePlan, RestoreRequest};
use futures::TryStreamExt as _;

use crate::progress::Progress;
use crate::segments::list_commits;

pub(crate) struct Planned {
    pub(crate) plan: Plan,
    pub(super) outline: Outline,
    /// The earliest entry that retention keeps.
    pub(super) first_entry: u64,
    /// The GTIDs of the latest timeline that the restore keeps, or that belong to no transaction.
    pub(super) not_discarded: GtidSet,
}

/// How the timelines after the chosen one differ from it.
#[derive(Default)]
pub(crate) struct LaterTimelines {
    /// The set from which all of them began. They may use the other GTIDs for other transactions.
    fork: Option<GtidSet>,
    /// The GTIDs that their restores have added without a transaction.
    markers: GtidSet,
}

/// With `recorded`, makes the same plan as an earlier attempt, whatever has been archived since.
pub(crate) async fn plan(
    bucket: &Bucket,
    request: &RestoreRequest,
    recorded: Option<&RestorePlan>,
    progress: &Progress,
) -> Result<Planned> {
    let point = Point::try_from(request)?;
    let latest = bucket
        .head()
        .await?
        .with_context(|| format!("{} has no archive; check the URL", bucket.url()))?;
    let (head, later) = match recorded {
        Some(recorded) => {
            let mut head = bucket.entry(recorded.last_entry).await?;
            // Only the head had the proof that the archive reaches the time.
            if let Point::Time(time) = point {
                head.complete_to = head.complete_to.max(Some(time));
            }
            // Only the count of discarded transactions depends on this, so it must not stop a restore.
            let found = find_timeline(bucket, latest, Some(recorded.timeline), &point).await;
            (head, found.map(|(_, later)| later).unwrap_or_default())
        }
        None => find_timeline(bucket, latest, request.timeline, &point).await?,
    };
    let mut catalog = bucket.catalog(&head).await?;
    let (outline, first_entry) = (catalog.outline(head), catalog.first_entry().unwrap_or_default());
    if let Some(id) = recorded.map(|recorded| &recorded.backup).or(request.backup.as_ref()) {
        let known = Vec::from_iter(catalog.backups.iter().rev().take(20).map(|backup| backup.id.as_str())).join(", ");
        catalog.backups.retain(|backup| backup.id == *id);
        ensure!(
            !catalog.backups.is_empty(),
            "{} has no readable backup {id:?}; the latest are: {known}",
            bucket.url()
        );
    }
    let planner = Planner::new(&outline, &catalog.backups, point);
    let mut planner = match catalog.damage.first() {
        Some(damage) => planner.context(damage.clone())?,
        None => planner?,
    };
    let mut entries = bucket.entries(planner.entries());
    while !planner.is_reached()
        && let Some(entry) = entries.try_next().await?
    {
        let commits = match planner.segment_to_scan(&entry) {
            Some(segment) => list_commits(bucket, segment).await?,
            None => Vec::new(),
        };
        planner.add(&entry, &commits)?;
        progress.report(format!("reading journal entry {}", entry.number));
    }
    let plan = planner.finish()?;
    ensure!(
        recorded.is_none_or(|recorded| recorded.gtid_set == plan.expected.to_string()),
        "the archive no longer gives the planned result; request the restore again"
    );
    catalog
        .damage
        .iter()
        .chain(&plan.warnings)
        .for_each(|warning| progress.warn(warning.clone()));
    Ok(Planned {
        not_discarded: plan
            .expected
            .intersect(later.fork.as_ref().unwrap_or(&plan.expected))
            .union(&later.markers),
        plan,
        outline,
        first_entry,
    })
}

/// The timeline's last entry, and what follows it.
pub(crate) async fn find_timeline(
    bucket: &Bucket,
    mut head: Entry,
    wanted: Option<u64>,
    point: &Point,
) -> Result<(Entry, LaterTimelines)> {
    let latest = head.section.timeline.number;
    ensure!(
        wanted.is_none_or(|wanted| (1..=latest).contains(&wanted)),
        "there is no such timeline; the latest is {latest}"
    );
    let mut later = LaterTimelines::default();
    loop {
        let timeline = head.section.timeline.clone();
        let began_later = matches!(point, Point::Time(time) if *time < timeline.start_time);
        if timeline.number <= wanted.unwrap_or(if began_later { 1 } else { latest }) {
            return Ok((head, later));
        }
        let expired = || format!("timeline {} has expired or is damaged", timeline.number - 1);
        let first = bucket.entry(timeline.first_entry).await.with_context(expired)?;
        later.fork = Some(later.fork.as_ref().unwrap_or(&first.end).intersect(&first.end));
        later.markers = later.markers.union(
            &first
                .section
                .marker
                .intersect(later.fork.as_ref().unwrap_or(&first.end)),
        );
        head = bucket.entry(timeline.first_entry - 1).await.with_context(expired)?;
    }
}
