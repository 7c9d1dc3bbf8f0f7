//! The sections that lead to one entry, and which of their transactions and backups have survived.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use jiff::Timestamp;

use crate::format::{Cause, Entry, Manifest};

/// One history through the journal.
#[derive(Clone, Debug)]
pub struct Outline {
    head: Entry,
    /// Oldest first.
    spans: Vec<Span>,
}

/// The part of a section that belongs to the history.
#[derive(Clone, Debug)]
struct Span {
    last: Entry,
    /// Later sections have discarded the transactions outside this set.
    limit: Option<GtidSet>,
    /// Whether a later section may add transactions that precede the `complete_to` of these entries.
    may_be_incomplete: bool,
}

/// A period in which every point can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The earliest point.
    pub from: Timestamp,
    /// The latest point. If it equals `from`, the period is empty.
    pub to: Timestamp,
    /// False if the period ends at a gap.
    pub is_open: bool,
}

impl Window {
    /// The first and the last whole second that can be restored.
    pub fn whole_seconds(self) -> Option<(bloodraven_types::Timestamp, bloodraven_types::Timestamp)> {
        let whole = |time| bloodraven_types::Timestamp::new(time).whole_seconds();
        let (from, to) = (whole(self.from).after(Duration::from_secs(1)), whole(self.to));
        (from <= to).then_some((from, to))
    }
}

impl Span {
    fn contains(&self, number: u64) -> bool {
        (self.last.section.first_entry..=self.last.number).contains(&number)
    }

    fn surviving(&self, set: &GtidSet) -> GtidSet {
        self.limit
            .as_ref()
            .map_or_else(|| set.clone(), |limit| set.intersect(limit))
    }
}

impl Outline {
    /// `parents` are the parent of the head's section, the parent of that entry's section, and so on.
    pub fn new(head: Entry, parents: Vec<Entry>) -> Self {
        let (mut spans, mut limit) = (Vec::<Span>::new(), None);
        for last in std::iter::once(head.clone()).chain(parents) {
            let may_be_incomplete = spans.last().is_some_and(|next| {
                let section = &next.last.section;
                section.cause != Cause::Break && (next.may_be_incomplete || section.may_add_earlier_commits(&last))
            });
            let span = Span {
                last,
                limit,
                may_be_incomplete,
            };
            limit = match &span.last.section.kept {
                // Equal GTIDs on both sides of a break may be different transactions.
                _ if span.last.section.cause == Cause::Break => None,
                Some(kept) => Some(span.surviving(kept)),
                None => span.limit.clone(),
            };
            spans.push(span);
        }
        spans.reverse();
        Self { head, spans }
    }

    /// The latest entry.
    pub const fn head(&self) -> &Entry {
        &self.head
    }

    /// The numbers of the history's entries after this one, in order.
    pub fn entries_after(&self, number: u64) -> Vec<u64> {
        let ranges = self
            .spans
            .iter()
            .map(|span| span.last.section.first_entry.max(number + 1)..=span.last.number);
        ranges.flatten().collect()
    }

    /// Whether the entry is part of this history.
    pub fn includes_entry(&self, entry: &Entry) -> bool {
        self.span_of(entry.number)
            .is_some_and(|span| span.last.section == entry.section)
    }

    /// Whether the backup is a state of this history. One that has a discarded transaction is not.
    pub fn includes_backup(&self, backup: &Manifest) -> bool {
        self.span_of(backup.entry_before)
            .is_some_and(|span| backup.gtid_set.contains(&span.last.section.start))
            && self.span_of(backup.entry_after).is_some()
            && self.surviving(backup.entry_after, &backup.gtid_set) == backup.gtid_set
    }

    /// The part of an entry's transactions that no later section has discarded.
    pub fn surviving(&self, entry: u64, transactions: &GtidSet) -> GtidSet {
        self.span_of(entry)
            .map_or_else(GtidSet::new, |span| span.surviving(transactions))
    }

    /// The last entry of the latest section that has this transaction.
    pub fn locate(&self, gtid: &GtidSet) -> Option<&Entry> {
        let has_it = |span: &&Span| {
            span.surviving(&span.last.end.subtract(&span.last.section.start))
                .contains(gtid)
        };
        self.spans.iter().rfind(has_it).map(|span| &span.last)
    }

    /// The last entry before the latest gap that consists of this transaction, such as one that cannot be replayed.
    pub(crate) fn entry_before_skipped(&self, gtid: &GtidSet) -> Option<&Entry> {
        let mut links = self.spans.iter().zip(self.spans.iter().skip(1));
        let gap = links.rfind(|(before, after)| {
            let section = &after.last.section;
            section.cause == Cause::Gap && after.surviving(&section.start).subtract(&before.last.end) == *gtid
        });
        gap.map(|(before, _)| &before.last)
    }

    /// The last entry to which the backup can be rolled forward.
    pub(crate) fn reach(&self, backup: &Manifest) -> &Entry {
        let mut links = self.spans.iter().zip(self.spans.iter().skip(1));
        let barrier = links.find(|(before, after)| {
            let section = &after.last.section;
            let missing = after
                .surviving(&section.start)
                .subtract(&section.marker)
                .subtract(&before.last.end);
            section.first_entry > backup.entry_before
                && (section.cause == Cause::Break || !backup.gtid_set.contains(&missing))
        });
        barrier.map_or(&self.head, |(before, _)| &before.last)
    }

    /// The time up to which the entry has every transaction of this history.
    pub(crate) fn complete_to(&self, entry: &Entry) -> Option<Timestamp> {
        let span = self.span_of(entry.number)?;
        entry.complete_to.filter(|_| !span.may_be_incomplete)
    }

    /// Whether a break follows this entry. It can hide the loss of the transactions of any earlier section.
    pub(crate) fn precedes_break(&self, number: u64) -> bool {
        let mut sections = self.spans.iter().map(|span| &span.last.section);
        sections.any(|section| section.first_entry > number && section.cause == Cause::Break)
    }

    /// The latest period in which every point can be restored. `None` without a backup of this history.
    pub fn window(&self, backups: &[Manifest]) -> Option<Window> {
        let first = self.first_backup_of_window(backups)?;
        let (from, end) = (first.time, self.reach(first));
        // An earlier time means the previous timeline, whose archive ends some time before this one begins.
        let timeline = &end.section.timeline;
        let from = if timeline.number > 1 {
            from.max(timeline.start_time)
        } else {
            from
        };
        Some(Window {
            from,
            to: self.complete_to(end).map_or(from, |to| to.max(from)),
            is_open: end.number == self.head.number,
        })
    }

    /// The backup from which every point of the window can be restored.
    pub fn first_backup_of_window<'a>(&self, backups: &'a [Manifest]) -> Option<&'a Manifest> {
        let usable = || backups.iter().filter(|backup| self.includes_backup(backup));
        let end = usable().map(|backup| self.reach(backup)).max_by_key(|end| end.number)?;
        let reaching = usable().filter(|backup| self.reach(backup).number == end.number);
        reaching.min_by_key(|backup| backup.time)
    }

    /// Whether the current timeline lacks a backup from which its latest state can be restored. A restore changes
    /// accounts without logging, so the backups of earlier timelines only bridge the time until then.
    pub fn needs_backup(&self, backups: &[Manifest]) -> bool {
        !backups.iter().any(|backup| {
            backup.entry_before >= self.head.section.timeline.first_entry
                && self.includes_backup(backup)
                && self.reach(backup).number == self.head.number
        })
    }

    fn span_of(&self, number: u64) -> Option<&Span> {
        self.spans.iter().find(|span| span.contains(number))
    }
}
