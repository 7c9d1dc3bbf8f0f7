//! Write outage: the time in which no client received an acknowledgement.
//!
//! An outage lasts from one acknowledgement to the next across all writers, which is how the application as a whole
//! experiences it. If the run stops before the next acknowledgement, the outage has not ended. Time outside any run,
//! and time before a run's first acknowledgement, does not count.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::history::{AcknowledgedWrite, Activity};
use crate::{MonotonicTime, ServerUuid};

/// A time without an acknowledgement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    /// The last acknowledgement before the outage.
    pub from: MonotonicTime,
    /// The first acknowledgement after the outage, or the end of the run.
    pub to: MonotonicTime,
    /// The duration in milliseconds.
    pub ms: f64,
    /// False when the run ended before anything was acknowledged again.
    pub ended: bool,
    /// The server that acknowledged last; none when nothing was acknowledged before.
    pub before: Option<ServerUuid>,
    /// The server that acknowledged next.
    pub after: Option<ServerUuid>,
}

/// Returns every gap between acknowledgements, chronologically. `acknowledged` must be sorted by acknowledgement time.
#[must_use]
pub(crate) fn gaps(activities: &[Activity], acknowledged: &[AcknowledgedWrite]) -> Vec<Outage> {
    let mut gaps = Vec::new();
    for (started, ended) in active_intervals(activities) {
        let first = acknowledged.partition_point(|write| write.acked < started);
        let after_last = acknowledged.partition_point(|write| write.acked <= ended);
        let within = acknowledged.get(first..after_last).unwrap_or_default();
        for (earlier, later) in within.iter().zip(within.iter().skip(1)) {
            gaps.push(Outage {
                from: earlier.acked,
                to: later.acked,
                ms: earlier.acked.milliseconds_to(later.acked),
                ended: true,
                before: Some(earlier.server.clone()),
                after: Some(later.server.clone()),
            });
        }
        let from = within.last().map_or(started, |last| last.acked);
        let before = within.last().map(|last| last.server.clone());
        gaps.push(Outage {
            from,
            to: ended,
            ms: from.milliseconds_to(ended),
            ended: false,
            before,
            after: None,
        });
    }
    gaps
}

/// The longest of some outages.
pub(crate) fn longest<'a>(outages: impl Iterator<Item = &'a Outage>) -> Option<&'a Outage> {
    outages.max_by(|one, other| one.ms.partial_cmp(&other.ms).unwrap_or(Ordering::Equal))
}

/// Returns the longest outage that intersects the window from `from` to `to`.
pub(crate) fn longest_between(gaps: &[Outage], from: MonotonicTime, to: MonotonicTime) -> Option<&Outage> {
    longest(gaps.iter().filter(|gap| gap.from <= to && gap.to >= from))
}

/// Returns the intervals in which at least one run was active, in order.
fn active_intervals(activities: &[Activity]) -> Vec<(MonotonicTime, MonotonicTime)> {
    let mut times: Vec<_> = activities
        .iter()
        .map(|activity| (activity.started, activity.ended_at()))
        .collect();
    times.sort_unstable();
    let mut merged: Vec<(MonotonicTime, MonotonicTime)> = Vec::new();
    for (started, ended) in times {
        match merged.last_mut() {
            Some(last) if started <= last.1 => last.1 = last.1.max(ended),
            Some(_) | None => merged.push((started, ended)),
        }
    }
    merged
}
