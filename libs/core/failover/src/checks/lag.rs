//! Measures a target's lag from GTID sets alone: sample the source's executed set, then time how long the target takes
//! to apply it (X-LAG-01, X-DDL-01).
//!
//! The servers' own estimates are unreliable. `Seconds_Behind_Source` is 0 while the I/O thread hangs, and includes the
//! whole delay of a delayed replica (reports B33, B36). Commit timestamps compare the clocks of two hosts. This
//! measurement uses only the caller's clock, and a missing response can only increase the lag.
//!
//! The target must apply the entire sample, however long that takes. A one-minute `ALTER TABLE` is a single
//! transaction, and a target that had applied everything before it would still replay it for a minute with the source
//! fenced. Transactions committed after the sample are applied after the fence. They are few if the lag is low, so the
//! run keeps waiting while the lag is shrinking, and proceeds once it is steady.

use std::time::Duration;

use bloodraven_gtid::GtidSet;

/// At or below this lag, another measurement is not worthwhile.
const NEGLIGIBLE_LAG: Duration = Duration::from_secs(1);

/// Tracks a target's progress towards samples of the source's executed set.
#[derive(Clone, Debug, Default)]
pub struct LagWatch {
    /// When the source was sampled, and the set that the target must apply next.
    goal: Option<(Duration, GtidSet)>,
    /// The lag measured when the target reached the previous goal.
    last: Option<Duration>,
}

/// The lag measured when a target reached a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagMeasurement {
    /// An upper bound on the lag.
    pub upper_bound: Duration,
    /// Whether the lag is negligible or has stopped shrinking.
    pub is_settled: bool,
}

impl LagWatch {
    /// Returns the set that the target must apply next: `executed`, unless an earlier goal is still pending. `at` is
    /// the monotonic time just before the source was queried.
    pub fn next_goal(&mut self, at: Duration, executed: GtidSet) -> GtidSet {
        self.goal.get_or_insert((at, executed)).1.clone()
    }

    /// Records that the target has applied the goal, so that the next sample becomes the new goal. `now` is a time
    /// after the target was queried. `has_all` means that the target already had all of the source's transactions when
    /// this probe began, in which case the elapsed time is query latency rather than lag.
    pub fn record_goal_reached(&mut self, now: Duration, has_all: bool) -> Option<LagMeasurement> {
        let (at, _) = self.goal.take()?;
        let by = now.saturating_sub(at);
        let is_shrinking = self.last.is_none_or(|last| by * 4 <= last * 3);
        self.last = Some(by);
        Some(LagMeasurement {
            upper_bound: by,
            is_settled: has_all || by <= NEGLIGIBLE_LAG || !is_shrinking,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn gtids_up_to(number: u64) -> GtidSet {
        format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{number}")
            .parse()
            .unwrap()
    }

    /// Returns the measurements for a target that takes the given number of seconds to reach each goal.
    fn measure_lags(takes: &[u32]) -> Vec<(u32, bool)> {
        let mut watch = LagWatch::default();
        let mut now = SECOND * 1000;
        let reached = takes.iter().map(|seconds| {
            watch.next_goal(now, gtids_up_to(now.as_secs()));
            now += SECOND * *seconds;
            let behind = watch.record_goal_reached(now, false).unwrap();
            assert_eq!(behind.upper_bound, SECOND * *seconds);
            (*seconds, behind.is_settled)
        });
        reached.collect()
    }

    /// A negligible lag settles immediately, a shrinking lag is given more time, and a steady lag settles at the second
    /// measurement.
    /// spec: X-LAG-01, X-DDL-01, X-BUSY-01
    #[test]
    fn a_target_that_comes_nearer_is_given_time() {
        assert_eq!(measure_lags(&[0]), [(0, true)]);
        assert_eq!(
            measure_lags(&[20, 8, 3, 1]),
            [(20, false), (8, false), (3, false), (1, true)]
        );
        assert_eq!(measure_lags(&[4, 4]), [(4, false), (4, true)]);
        assert_eq!(measure_lags(&[8, 7]), [(8, false), (7, true)]);
    }

    /// The first sample remains the goal until it is reached, whatever the source executes meanwhile. An idle source
    /// therefore cannot hide a broken target, and a busy source cannot cause an endless wait.
    /// spec: X-LAG-01
    #[test]
    fn a_goal_stays_until_it_is_reached() {
        let mut watch = LagWatch::default();
        for second in 0..100 {
            assert_eq!(
                watch.next_goal(SECOND * second, gtids_up_to(7 + u64::from(second))),
                gtids_up_to(7)
            );
        }
        assert_eq!(
            watch
                .record_goal_reached(SECOND * 100, false)
                .map(|behind| behind.upper_bound),
            Some(SECOND * 100)
        );
        assert_eq!(watch.record_goal_reached(SECOND * 100, false), None);
        assert_eq!(watch.next_goal(SECOND * 100, gtids_up_to(200)), gtids_up_to(200));
    }
}
