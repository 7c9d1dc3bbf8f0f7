//! Determines what a restore replays, and the GTID set that it must reach.
//!
//! MySQL reports no error for a missing log, a discarded tail or a target that never comes. The plan rules those out
//! before a server starts.

use std::collections::BTreeSet;

use bloodraven_gtid::GtidSet;
use bloodraven_types::backup::RestoreRequest;
use jiff::Timestamp;

use crate::format::{Blob, Cause, Commit, Entry, Manifest, Segment};
use crate::outline::Outline;

/// The state to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Point {
    /// Everything in the archive.
    Latest,
    /// A base backup, without later transactions.
    Backup,
    /// Everything before the first transaction that was committed after this time.
    Time(Timestamp),
    /// Everything before this transaction.
    Before(GtidSet),
}

/// Why a point cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The request is invalid.
    #[error("{0}")]
    Request(String),
    /// No backup precedes the point.
    #[error("no usable base backup precedes that point; {0}")]
    NoBackup(String),
    /// The transaction is not part of the history.
    #[error(
        "the archive of timeline {timeline} has no transaction {gtid} yet, or a failover or restore has discarded it; find the \
         GTID with --dry-run --time, or choose another --timeline"
    )]
    UnknownGtid {
        /// The transaction.
        gtid: GtidSet,
        /// The timeline that was searched.
        timeline: u64,
    },
    /// Transactions between the backup and the point are missing.
    #[error("the archive has a gap before that point; {0}")]
    Gap(String),
    /// The point is later than the archive.
    #[error("the archive does not reach that time; omit --time for the latest state, or {0}")]
    NotArchived(String),
    /// An entry contradicts the others.
    #[error("journal entry {0} does not continue the history before it; restore to an earlier point")]
    Inconsistent(u64),
}

/// The transactions to replay from one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The segment's file.
    pub data: Blob,
    /// Its size.
    pub bytes: u64,
    /// The transactions.
    pub gtids: GtidSet,
}

/// The steps and the result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The base backup.
    pub backup: Manifest,
    /// The transactions to apply to it, in order.
    pub replays: Vec<Replay>,
    /// The markers of the timelines that the replay enters.
    pub markers: GtidSet,
    /// The resulting `gtid_executed`.
    pub expected: GtidSet,
    /// The time of the resulting state.
    pub time: Timestamp,
    /// The entry from which a new timeline continues.
    pub final_entry: u64,
    /// The Event Scheduler events that were enabled at that point.
    pub enabled_events: Vec<String>,
    /// What to know about the result.
    pub warnings: BTreeSet<String>,
}

/// Builds a plan from the entries that the caller reads.
#[derive(Debug)]
pub struct Planner<'a> {
    outline: &'a Outline,
    point: Point,
    plan: Plan,
    is_reached: bool,
}

impl TryFrom<&RestoreRequest> for Point {
    type Error = PlanError;

    fn try_from(request: &RestoreRequest) -> Result<Self, PlanError> {
        let point = match (request.time.as_deref(), request.before_gtid.as_deref()) {
            (Some(_), Some(_)) => Err("give either a time or a GTID".to_owned()),
            (Some(time), None) => {
                let parsed = time.trim().parse().map(Self::Time);
                parsed.map_err(|_| format!("{time:?} is not a time with an offset, such as 2026-03-01T14:05:00Z"))
            }
            (None, Some(gtid)) => {
                let parsed = gtid.parse::<GtidSet>().ok().filter(|set| set.count() == 1);
                parsed
                    .map(Self::Before)
                    .ok_or_else(|| format!("{gtid:?} is not a single GTID of the form <uuid>:<number>"))
            }
            (None, None) if request.backup.is_some() => Ok(Self::Backup),
            (None, None) => Ok(Self::Latest),
        };
        point.map_err(PlanError::Request)
    }
}

impl<'a> Planner<'a> {
    /// Chooses the latest of `backups` that precedes the point.
    ///
    /// # Errors
    /// If there is none, or the history lacks the requested transaction.
    pub fn new(outline: &'a Outline, backups: &[Manifest], point: Point) -> Result<Self, PlanError> {
        let end = match &point {
            Point::Before(gtid) => [outline.locate(gtid), outline.entry_before_skipped(gtid)]
                .into_iter()
                .flatten()
                .max_by_key(|end| end.number)
                .ok_or_else(|| PlanError::UnknownGtid {
                    gtid: gtid.clone(),
                    timeline: outline.head().section.timeline.number,
                })?,
            Point::Latest | Point::Backup | Point::Time(_) => outline.head(),
        };
        let usable = || {
            backups
                .iter()
                .filter(|backup| point == Point::Backup || outline.includes_backup(backup))
        };
        let preceding = usable().filter(|backup| match &point {
            Point::Latest | Point::Backup => true,
            Point::Time(time) => backup.time <= *time,
            Point::Before(gtid) => backup.entry_before <= end.number && !backup.gtid_set.contains(gtid),
        });
        let backup = preceding
            .max_by_key(|backup| (backup.entry_before, backup.time))
            .ok_or_else(|| {
                PlanError::NoBackup(usable().map(|backup| backup.time).min().map_or_else(
                    || "check backup.url, or take one with `kubectl bloodraven backup`".to_owned(),
                    |earliest| format!("the earliest point is {earliest}"),
                ))
            })?;
        let planner = Self {
            outline,
            is_reached: point == Point::Backup,
            plan: Plan {
                backup: backup.clone(),
                replays: Vec::new(),
                markers: GtidSet::new(),
                expected: backup.gtid_set.clone(),
                time: backup.time,
                final_entry: backup.entry_after,
                enabled_events: backup.enabled_events.clone(),
                warnings: BTreeSet::new(),
            },
            point,
        };
        match planner.point {
            Point::Latest | Point::Before(_) if outline.reach(backup).number < end.number => {
                Err(PlanError::Gap(planner.describe_reach()))
            }
            Point::Latest | Point::Before(_) | Point::Backup | Point::Time(_) => Ok(planner),
        }
    }

    /// The entries to pass to [`Self::add`], until the point [is reached](Self::is_reached).
    pub fn entries(&self) -> Vec<u64> {
        let end = self.outline.reach(&self.plan.backup).number;
        let mut numbers = self.outline.entries_after(self.plan.backup.entry_before);
        numbers.retain(|number| *number <= end);
        numbers
    }

    /// Whether the plan needs no more entries.
    pub const fn is_reached(&self) -> bool {
        self.is_reached
    }

    /// The entry's segment, if the point may lie inside it. [`Self::add`] then needs its transactions.
    pub fn segment_to_scan<'e>(&self, entry: &'e Entry) -> Option<&'e Segment> {
        entry.segment.as_ref().filter(|segment| {
            let new = self.new_transactions(entry, segment);
            match &self.point {
                Point::Time(time) => segment.latest_time > *time && !new.is_empty(),
                Point::Before(gtid) => new.contains(gtid),
                Point::Latest | Point::Backup => false,
            }
        })
    }

    /// Adds the next entry. `commits` are the transactions of [`Self::segment_to_scan`] in order, or else empty.
    ///
    /// # Errors
    /// If the entry does not continue the history.
    pub fn add(&mut self, entry: &Entry, commits: &[Commit]) -> Result<(), PlanError> {
        let marker = self
            .outline
            .surviving(entry.number, &entry.section.marker)
            .subtract(&self.plan.expected);
        self.plan.markers = self.plan.markers.union(&marker);
        self.plan.expected = self.plan.expected.union(&marker);
        let own = entry
            .segment
            .as_ref()
            .map(|segment| segment.gtids.clone())
            .unwrap_or_default();
        let earlier = self.outline.surviving(entry.number, &entry.end.subtract(&own));
        if !self.outline.includes_entry(entry) || !self.plan.expected.contains(&earlier) {
            return Err(PlanError::Inconsistent(entry.number));
        }
        if let Some(segment) = &entry.segment {
            self.add_segment(entry, segment, commits);
        }
        self.plan.final_entry = self.plan.final_entry.max(entry.number);
        self.plan.warnings.extend(entry.warning.clone());
        // The archiver samples the setting, so the entry with the first partial revoke may not show it yet.
        if entry.partial_revokes || self.outline.head().partial_revokes {
            self.plan
                .backup
                .settings
                .insert("partial_revokes".to_owned(), "ON".to_owned());
        }
        self.plan.backup.plugins.extend(entry.plugins.iter().cloned());
        // An entry has the events as they were after its last transaction, which may be the mistake.
        if !self.is_reached && entry.number > entry.section.first_entry {
            self.plan.enabled_events.clone_from(&entry.enabled_events);
        }
        self.is_reached |= self.covers_time(entry);
        Ok(())
    }

    /// The complete plan.
    ///
    /// # Errors
    /// If the entries did not reach the point.
    pub fn finish(mut self) -> Result<Plan, PlanError> {
        let end = self.outline.reach(&self.plan.backup);
        let is_reached = self.is_reached
            || self
                .plan
                .expected
                .contains(&self.outline.surviving(end.number, &end.end));
        match self.point {
            Point::Time(time) if self.is_reached || (is_reached && self.covers_time(end)) => self.plan.time = time,
            Point::Time(_) if end == self.outline.head() => return Err(PlanError::NotArchived(self.describe_reach())),
            Point::Time(_) => return Err(PlanError::Gap(self.describe_reach())),
            Point::Latest if is_reached => self.plan.time = self.plan.time.max(end.complete_to.unwrap_or_default()),
            Point::Before(_) | Point::Backup if self.is_reached => {}
            Point::Before(ref gtid) if is_reached && self.outline.entry_before_skipped(gtid) == Some(end) => {}
            Point::Latest | Point::Before(_) | Point::Backup => return Err(PlanError::Inconsistent(end.number)),
        }
        let unarchived = end.section.primary.gtid_set.subtract(&self.plan.expected);
        if self.point == Point::Latest && end.section.cause == Cause::Promotion && !unarchived.is_empty() {
            let warning =
                format!("the archive lacks transactions that the group had at its last failover: {unarchived}");
            self.plan.warnings.insert(warning);
        }
        if self.outline.precedes_break(self.plan.final_entry) {
            let warning = "the archive lost track of the group's history after this point, so it is unknown whether the group \
                           kept the last transactions";
            self.plan.warnings.insert(warning.to_owned());
        }
        // Earlier releases recorded no plugins, and a sample may be older than a plugin's first use.
        self.plan
            .backup
            .plugins
            .extend(self.outline.head().plugins.iter().cloned());
        if let Some(tables) = self.plan.backup.list_incomplete_tables() {
            self.plan.warnings.insert(format!(
                "these tables may lack the rows from before the base backup: {tables}"
            ));
        }
        Ok(self.plan)
    }

    fn add_segment(&mut self, entry: &Entry, segment: &Segment, commits: &[Commit]) {
        let mut gtids = self.new_transactions(entry, segment);
        let mut excluded = commits
            .iter()
            .skip_while(|commit| !(gtids.contains(&commit.gtid) && self.excludes(commit)));
        if let Some(first) = excluded.next() {
            gtids = gtids.subtract(&excluded.fold(first.gtid.clone(), |all, commit| all.union(&commit.gtid)));
            (self.is_reached, self.plan.time) = (true, first.time);
        } else if gtids == segment.gtids {
            self.plan.time = self.plan.time.max(segment.latest_time);
        }
        if !gtids.is_empty() {
            self.plan.expected = self.plan.expected.union(&gtids);
            self.plan.replays.push(Replay {
                data: segment.data.clone(),
                bytes: segment.bytes,
                gtids,
            });
        }
    }

    fn new_transactions(&self, entry: &Entry, segment: &Segment) -> GtidSet {
        self.outline
            .surviving(entry.number, &segment.gtids)
            .subtract(&self.plan.expected)
    }

    fn excludes(&self, commit: &Commit) -> bool {
        match &self.point {
            Point::Time(time) => commit.time > *time,
            Point::Before(gtid) => commit.gtid == *gtid,
            Point::Latest | Point::Backup => false,
        }
    }

    fn covers_time(&self, entry: &Entry) -> bool {
        matches!(self.point, Point::Time(time) if self.outline.complete_to(entry) >= Some(time))
    }

    fn describe_reach(&self) -> String {
        let backup = &self.plan.backup;
        let complete_to = self.outline.complete_to(self.outline.reach(backup));
        match complete_to.filter(|to| *to >= backup.time) {
            Some(to) => format!("restore with --time {to}, up to which it is complete"),
            None => format!("restore the state of {} with --backup {}", backup.time, backup.id),
        }
    }
}
