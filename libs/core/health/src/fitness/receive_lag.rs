//! How far behind a replica's receiver is, measured from GTID sets on one clock.
//!
//! `Seconds_Behind_Source` compares the applier with the relay log, so it is 0 on a replica that receives nothing.

use std::collections::VecDeque;
use std::time::Duration;

use bloodraven_gtid::GtidSet;

/// Above this number of samples, every other sample is dropped.
const MAX_SAMPLES: usize = 64;

/// The primary's `gtid_executed` over time.
#[derive(Clone, Debug, Default)]
pub(super) struct PrimaryHistory {
    /// Each distinct set with the time at which it was first seen, oldest first.
    samples: VecDeque<(Duration, GtidSet)>,
    /// When the primary was last seen writable. The lag stops growing when the primary is lost.
    last_seen: Option<Duration>,
}

impl PrimaryHistory {
    pub(super) fn record(&mut self, now: Duration, executed: &GtidSet) {
        self.last_seen = Some(now);
        // Transactions that the present primary lacks will never reach a replica.
        self.samples.retain(|(_, earlier)| executed.contains(earlier));
        if self.samples.back().is_none_or(|(_, latest)| latest != executed) {
            self.samples.push_back((now, executed.clone()));
        }
        if self.samples.len() > MAX_SAMPLES {
            let mut keep = false;
            self.samples.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }

    /// Drops the samples for which `is_everywhere` holds.
    pub(super) fn prune(&mut self, is_everywhere: impl Fn(&GtidSet) -> bool) {
        while self.samples.front().is_some_and(|(_, set)| is_everywhere(set)) {
            self.samples.pop_front();
        }
    }

    /// The age of the oldest transaction that a replica with `received` lacked at `seen`. Absent until a primary was
    /// seen.
    pub(super) fn lag(&self, received: &GtidSet, seen: Duration) -> Option<Duration> {
        let end = self.last_seen?.min(seen);
        let oldest_missing = self.samples.iter().find(|(_, set)| !received.contains(set));
        Some(oldest_missing.map_or(Duration::ZERO, |(at, _)| end.saturating_sub(*at)))
    }
}
