//! Lists the changes to certain tables around a restore point. The journal does not have them, so this reads the segments.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use bloodraven_archive::{Commit, Notable, Segment, TableSelector};
use bloodraven_bucket::Bucket;
use bloodraven_mysql::binlog::{Subject, search};
use bloodraven_types::backup::NotableTransaction;
use futures::TryStreamExt as _;
use jiff::Timestamp;

use super::notable::{MAX_ON_EACH_SIDE, describe, ends_scan};
use super::planning::Planned;
use crate::progress::Progress;

const MAX_LISTED: usize = 2 * MAX_ON_EACH_SIDE;

/// The likeliest mistakes come first: DDL, then the most rows, then the nearest to the point.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    rows: Option<Reverse<u64>>,
    distance: Duration,
    /// The entry, and the position in it.
    position: (u64, u64),
}

struct Search {
    tables: Vec<TableSelector>,
    point: Timestamp,
    around: Duration,
    total: u64,
    best: BTreeMap<Rank, Notable>,
}

pub(super) async fn list(
    bucket: &Bucket,
    planned: &Planned,
    tables: &[TableSelector],
    around: Duration,
    progress: &Progress,
) -> Result<Vec<NotableTransaction>> {
    let numbers = planned.outline.entries_after(planned.first_entry).into_iter();
    let (mut earlier, later): (Vec<u64>, Vec<u64>) = numbers.partition(|number| *number < planned.plan.final_entry);
    earlier.reverse();
    let point = planned.plan.time;
    let mut found = Search {
        tables: tables.to_vec(),
        point,
        around,
        total: 0,
        best: BTreeMap::new(),
    };
    for (numbers, is_forward) in [(earlier, false), (later, true)] {
        let mut entries = bucket.entries(numbers);
        while let Some(entry) = entries.try_next().await? {
            progress.report(format!("searching journal entry {}", entry.number));
            if let Some(segment) = &entry.segment {
                found = found.read(bucket, planned, entry.number, segment).await?;
            }
            if ends_scan(&entry, point, around, is_forward) {
                break;
            }
        }
    }
    if found.total > MAX_LISTED as u64 {
        progress.warn(format!(
            "of {} transactions, only {MAX_LISTED} are listed: DDL, and those with the most rows; narrow the search with --time and --around",
            found.total
        ));
    }
    let mut listed = Vec::from_iter(found.best);
    listed.sort_by_key(|(rank, _)| rank.position);
    Ok(listed
        .into_iter()
        .map(|(rank, notable)| describe(planned, rank.position.0, notable))
        .collect())
}

impl Search {
    async fn read(mut self, bucket: &Bucket, planned: &Planned, entry: u64, segment: &Segment) -> Result<Self> {
        let surviving = planned.outline.surviving(entry, &segment.gtids);
        let read = bucket.download(&segment.data, move |file| {
            let is_wanted = |subject: Subject<'_>| {
                self.tables.iter().any(|wanted| match subject {
                    Subject::Rows(schema, table) => wanted.selects(schema, table),
                    Subject::Statement(schema, text) => wanted.is_mentioned(schema, text),
                })
            };
            search(file, is_wanted, |found| {
                let distance = found.header.time.duration_since(self.point).unsigned_abs();
                if distance <= self.around && surviving.contains(&found.header.gtid) {
                    self.total += 1;
                    let rank = Rank {
                        rows: found.row_count().map(Reverse),
                        distance,
                        position: (entry, self.total),
                    };
                    let (summary, header) = (found.to_string(), found.header);
                    let commit = Commit {
                        gtid: header.gtid,
                        time: header.time,
                    };
                    self.best.insert(
                        rank,
                        Notable {
                            commit,
                            bytes: header.bytes,
                            summary,
                        },
                    );
                    if self.best.len() > MAX_LISTED {
                        self.best.pop_last();
                    }
                }
            })?;
            Ok(self)
        });
        Ok(read.await?)
    }
}
