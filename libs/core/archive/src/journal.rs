//! Derives the journal's next entry from its latest one.

use std::collections::BTreeSet;

use bloodraven_gtid::{GtidSet, parse_uuid};
use bloodraven_types::Group;
use jiff::Timestamp;

use crate::format::{Cause, Commit, Entry, Owner, Promotion, Section, Segment, Timeline};

/// A new primary has none of the archived transactions. If the archive followed it, a group that has lost all of its
/// volumes would be restored to an empty database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the primary has none of the archived transactions, so nothing is archived; run `kubectl bloodraven restore`, or \
     set backup.url to a new prefix to keep the present data"
)]
pub struct UnrelatedHistory;

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The restored group.
    pub owner: Owner,
    /// Its primary, whose set includes the marker.
    pub primary: Promotion,
    /// The GTID that identifies the new timeline, and the discarded GTIDs that the restore has reserved.
    pub marker: GtidSet,
    /// The entry at which the plan ended. `None` if it belongs to another archive.
    pub parent: Option<u64>,
    /// The current time.
    pub time: Timestamp,
}

impl From<&Group> for Owner {
    fn from(group: &Group) -> Self {
        Self {
            group: group.key.to_string(),
            uid: group.uid.to_string(),
        }
    }
}

impl Promotion {
    /// The group's recorded promotions, newest first.
    pub fn all(group: &Group) -> Vec<Self> {
        let entries = group.status.lineage.iter();
        entries
            .map_while(|entry| {
                Some(Self {
                    site: entry.site.to_string(),
                    server_uuid: entry.server_uuid.to_string(),
                    gtid_set: entry.gtid_executed.parse().ok()?,
                })
            })
            .collect()
    }
}

impl Section {
    /// Whether this section may add transactions that were committed before the `complete_to` of earlier entries. That
    /// happens when a former primary returns with its tail, and when the archiver has streamed across a failback, so
    /// that the promotions discard transactions which it then archives again.
    pub(crate) fn may_add_earlier_commits(&self, parent: &Entry) -> bool {
        let promotions = std::iter::once(&self.primary).chain(&self.intermediate);
        let predecessors = self.intermediate.iter().chain([&parent.section.primary]);
        let has_returned_tail = promotions.zip(predecessors).any(|(promotion, previous)| {
            let added = promotion.gtid_set.subtract(&previous.gtid_set).subtract(&self.start);
            !parse_uuid(&previous.server_uuid).is_ok_and(|server| added.without(server).is_empty())
        });
        let may_archive_again = !self.intermediate.is_empty() && self.start != parent.end;
        self.cause == Cause::Promotion && (has_returned_tail || may_archive_again)
    }
}

impl Entry {
    /// The first entry of an archive, which begins after the transactions of `start`.
    pub fn first(owner: Owner, primary: Promotion, start: GtidSet, now: Timestamp) -> Self {
        Self {
            number: 1,
            end: start.clone(),
            section: Section {
                first_entry: 1,
                parent: None,
                cause: Cause::Start,
                timeline: Timeline {
                    number: 1,
                    first_entry: 1,
                    start_time: now,
                    owner,
                },
                primary,
                intermediate: Vec::new(),
                kept: None,
                marker: GtidSet::new(),
                start,
            },
            complete_to: None,
            last: None,
            segment: None,
            enabled_events: Vec::new(),
            warning: None,
            partial_revokes: false,
            plugins: BTreeSet::new(),
        }
    }

    /// The first entry of a new timeline.
    pub fn after_restore(latest: Option<&Self>, restored: Restored) -> Self {
        let start = restored.primary.gtid_set.clone();
        let mut entry = Self::first(restored.owner, restored.primary, start.clone(), restored.time);
        let section = &mut entry.section;
        if let Some(latest) = latest {
            entry.number = latest.number + 1;
            section.timeline.number = latest.section.timeline.number + 1;
        }
        (section.first_entry, section.timeline.first_entry) = (entry.number, entry.number);
        (section.cause, section.parent) = (Cause::Restore, restored.parent);
        // Earlier timelines have transactions with the reserved GTIDs, and this one has not kept them.
        (section.kept, section.marker) = (Some(start.subtract(&restored.marker)), restored.marker);
        entry
    }

    /// The next entry, without transactions.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self {
            number: self.number + 1,
            segment: None,
            ..self.clone()
        }
    }

    /// The next entry, with a segment that ends with `last`.
    #[must_use]
    pub fn with_segment(&self, segment: Segment, last: Commit) -> Self {
        Self {
            end: self.end.union(&segment.gtids),
            last: Some(last),
            segment: Some(segment),
            ..self.successor()
        }
    }

    /// The first entry of a section that begins with the history `start`.
    #[must_use]
    pub fn begin_section(&self, cause: Cause, start: GtidSet) -> Self {
        let mut entry = self.successor();
        entry.section = Section {
            first_entry: entry.number,
            parent: Some(self.number),
            cause,
            intermediate: Vec::new(),
            kept: None,
            marker: GtidSet::new(),
            start: start.clone(),
            ..entry.section
        };
        let is_continuous = cause == Cause::Promotion;
        entry.complete_to = entry.complete_to.filter(|_| is_continuous);
        entry.last = entry.last.filter(|last| is_continuous && start.contains(&last.gtid));
        entry.end = start;
        entry
    }

    /// The entry that records the promotions since this one, if there are any. `lineage` must have been read after this
    /// entry, and is ordered newest first.
    ///
    /// # Errors
    /// If the new primary has none of the archived transactions.
    pub fn follow(&self, lineage: &[Promotion]) -> Result<Option<Self>, UnrelatedHistory> {
        let known = &self.section.primary;
        let new: Vec<&Promotion> = lineage.iter().take_while(|promotion| *promotion != known).collect();
        let Some((&primary, intermediate)) = new.split_first() else {
            return Ok(None);
        };
        let has_nothing = |set: &GtidSet| !self.end.is_empty() && set.intersect(&self.end).is_empty();
        if has_nothing(&primary.gtid_set) && primary.server_uuid != known.server_uuid {
            return Err(UnrelatedHistory);
        }
        let kept = intermediate
            .iter()
            .fold(primary.gtid_set.clone(), |kept, other| kept.intersect(&other.gtid_set));
        let mut entry = if new.len() < lineage.len() && !has_nothing(&kept) {
            let mut entry = self.begin_section(Cause::Promotion, self.end.intersect(&kept));
            entry.section.kept = Some(kept);
            entry
        } else {
            // A promotion that the status has forgotten may have discarded GTIDs that are in use again. An empty
            // server that was the primary for a while must not discard every backup.
            self.begin_section(Cause::Break, primary.gtid_set.clone())
        };
        entry.section.primary = primary.clone();
        entry.section.intermediate = intermediate.iter().copied().cloned().collect();
        if entry.section.may_add_earlier_commits(self) {
            entry.complete_to = None;
        }
        Ok(Some(entry))
    }
}
