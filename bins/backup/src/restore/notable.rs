//! Lists the DDL and large transactions around a restore point, so that an administrator can find the mistake.

use std::time::Duration;

use anyhow::Result;
use bloodraven_archive::{Entry, Notable};
use bloodraven_bucket::Bucket;
use bloodraven_mysql::binlog::is_about_accounts;
use bloodraven_types::backup::NotableTransaction;
use futures::TryStreamExt as _;
use jiff::Timestamp;

use super::planning::Planned;
use crate::progress::Progress;

/// The list is stored in the status, which every failover writes.
pub(super) const MAX_ON_EACH_SIDE: usize = 20;
/// About seven hours of a busy group. Every restore waits for its dry run.
const MAX_ACCOUNT_ENTRIES: usize = 5000;

/// Damage that the restore does not depend on only shortens the list.
pub(super) async fn list(
    bucket: &Bucket,
    planned: &Planned,
    around: Duration,
    progress: &Progress,
) -> Vec<NotableTransaction> {
    let (mut earlier, later): (Vec<u64>, Vec<u64>) = planned
        .outline
        .entries_after(planned.first_entry)
        .into_iter()
        .partition(|number| *number < planned.plan.final_entry);
    earlier.reverse();
    let mut found = Vec::new();
    for (numbers, is_forward) in [(earlier, false), (later, true)] {
        if let Err(error) = collect(bucket, planned, numbers, is_forward, around, &mut found).await {
            progress.warn(format!("the list of transactions is incomplete: {error:#}"));
        }
    }
    found.sort_by_key(|(entry, _)| *entry);
    let (mut restored, discarded): (Vec<_>, Vec<_>) = found
        .into_iter()
        .map(|(entry, notable)| describe(planned, entry, notable))
        .partition(|listed| listed.restored);
    if restored.len().max(discarded.len()) > MAX_ON_EACH_SIDE {
        progress.warn(format!(
            "only the nearest {MAX_ON_EACH_SIDE} transactions on each side are listed; move the point to see others"
        ));
    }
    restored.drain(..restored.len().saturating_sub(MAX_ON_EACH_SIDE));
    restored.extend(discarded.into_iter().take(MAX_ON_EACH_SIDE));
    restored
}

pub(super) fn describe(planned: &Planned, entry: u64, notable: Notable) -> NotableTransaction {
    NotableTransaction {
        // A base backup can be ahead of the journal, and a break can reuse GTIDs.
        restored: planned.plan.expected.contains(&notable.commit.gtid)
            && (entry <= planned.plan.final_entry || notable.commit.time <= planned.plan.backup.time),
        gtid: notable.commit.gtid.to_string(),
        time: format!("{:.6}", notable.commit.time),
        bytes: notable.bytes,
        summary: notable.summary,
    }
}

/// The first statements about accounts that follow the point on its timeline.
pub(super) async fn list_account_changes(bucket: &Bucket, planned: &Planned, progress: &Progress) -> Vec<String> {
    let numbers = planned
        .outline
        .entries_after(planned.plan.final_entry.saturating_sub(1));
    let (mut unread, mut changes) = (numbers.len(), Vec::new());
    let mut entries = bucket.entries(numbers.into_iter().take(MAX_ACCOUNT_ENTRIES).collect());
    while changes.len() <= MAX_ON_EACH_SIDE
        && let Ok(Some(entry)) = entries.try_next().await
    {
        unread -= 1;
        progress.report(format!("reading journal entry {}", entry.number));
        let Some(segment) = entry.segment else { continue };
        let later = planned
            .outline
            .surviving(entry.number, &segment.gtids)
            .subtract(&planned.plan.expected);
        let found = segment
            .notable
            .into_iter()
            .filter(|one| later.contains(&one.commit.gtid) && is_about_accounts(&one.summary));
        changes.extend(found.map(|one| format!("{:.0} {}", one.commit.time, one.summary)));
    }
    if unread > 0 || changes.len() > MAX_ON_EACH_SIDE {
        changes.truncate(MAX_ON_EACH_SIDE);
        changes.push("(later statements are not listed)".to_owned());
    }
    changes
}

/// Reads entries away from the point, until they are too distant or enough transactions are found.
async fn collect(
    bucket: &Bucket,
    planned: &Planned,
    numbers: Vec<u64>,
    is_forward: bool,
    around: Duration,
    found: &mut Vec<(u64, Notable)>,
) -> Result<()> {
    let is_near = |time: Timestamp| time.duration_since(planned.plan.time).unsigned_abs() <= around;
    let (mut entries, mut count) = (bucket.entries(numbers), 0);
    while count <= MAX_ON_EACH_SIDE
        && let Some(entry) = entries.try_next().await?
    {
        let is_last = ends_scan(&entry, planned.plan.time, around, is_forward);
        if let Some(segment) = entry.segment {
            let surviving = planned.outline.surviving(entry.number, &segment.gtids);
            for notable in segment.notable {
                if surviving.contains(&notable.commit.gtid) && is_near(notable.commit.time) {
                    count += usize::from(planned.plan.expected.contains(&notable.commit.gtid) != is_forward);
                    found.push((entry.number, notable));
                }
            }
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Whether the entries beyond this one have no transaction within `around` of the point. An idle group's have no segment.
pub(super) fn ends_scan(entry: &Entry, point: Timestamp, around: Duration, is_forward: bool) -> bool {
    let reached = match &entry.segment {
        Some(segment) => Some(segment.latest_time),
        None if is_forward => entry.complete_to,
        None => entry.last.as_ref().map(|commit| commit.time),
    };
    reached.is_some_and(|time| time.duration_since(point).unsigned_abs() > around && (time > point) == is_forward)
}

#[cfg(test)]
mod tests {
    use bloodraven_archive::{Commit, Owner, Promotion};
    use bloodraven_gtid::GtidSet;

    use super::*;

    /// An entry of an idle group ends a scan once the transactions beyond it are too distant.
    #[test]
    fn an_idle_entry_can_end_a_scan() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let primary = Promotion {
            site: String::new(),
            server_uuid: String::new(),
            gtid_set: GtidSet::new(),
        };
        let owner = Owner {
            group: String::new(),
            uid: String::new(),
        };
        let mut entry = Entry::first(owner, primary, GtidSet::new(), at(0));
        (entry.last, entry.complete_to) = (
            Some(Commit {
                gtid: GtidSet::new(),
                time: at(100),
            }),
            Some(at(500)),
        );
        for (point, is_forward, expected) in [
            (100, true, true),
            (490, true, false),
            (110, false, false),
            (505, false, true),
        ] {
            assert_eq!(
                ends_scan(&entry, at(point), Duration::from_secs(60), is_forward),
                expected,
                "{point}"
            );
        }
    }
}
