//! Detects backward steps of the wall clock. The sidecar does not use the wall clock for timing, but mysqld's event
//! scheduler sleeps until the wall-clock time of its next event. A step back of one hour would leave the server
//! unguarded for that hour.

use std::time::Duration;

use bloodraven_types::{MonotonicTime, Timestamp};

/// A smaller difference between two checks is normal clock adjustment, not a step.
const STEP_THRESHOLD: Duration = Duration::from_millis(300);

/// Remembers the wall-clock time of the last check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WallClockWatch {
    last: Option<(Timestamp, MonotonicTime)>,
}

impl WallClockWatch {
    /// Records the time and returns whether the wall clock has stepped back since the last check.
    pub(super) fn detect_step_back(&mut self, wall: Timestamp, now: MonotonicTime) -> bool {
        let before = self.last.replace((wall, now));
        before.is_some_and(|(wall_before, then)| {
            let expected = wall_before.after(now.since(then));
            expected.since(wall) > STEP_THRESHOLD
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// X-LEASE-03: a backward step is detected once. Forward steps, small corrections and long pauses are ignored.
    #[test]
    fn a_step_back_is_noticed() {
        let wall = |milliseconds: i64| {
            let later = u64::try_from(milliseconds + 3_600_000).unwrap();
            Timestamp::from_unix_seconds(1_800_000_000).after(Duration::from_millis(later))
        };
        let now = |milliseconds: u64| MonotonicTime::new(Duration::from_millis(milliseconds));
        let mut watch = WallClockWatch::default();
        for (at, says, stepped) in [
            (0, 0, false),
            (250, 250, false),
            (500, 3_600_500, false),
            (750, 750, true),
            (1_000, 1_000, false),
            (1_250, 1_150, false),
            (41_250, 41_150, false),
            (41_500, -3_558_500, true),
        ] {
            assert_eq!(watch.detect_step_back(wall(says), now(at)), stepped, "at {at}");
        }
    }
}
