//! Paces the periodic work of a process's groups, so that its load is even and does not grow with the fleet.
//!
//! Probes always run at the configured interval. Routine checks, which find nothing on a healthy group, run less often
//! when a process manages many groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Routine intervals grow by their nominal length for each this many groups.
const GROUPS_PER_INTERVAL: usize = 100;
/// Routine intervals are never more than this many times their nominal length.
const MAX_STRETCH: u32 = 10;
/// 2^32 divided by the golden ratio. Its multiples are evenly spread, however many of them are used.
const GOLDEN_STEP: u32 = 0x9E37_79B9;

/// One group's share of a process's time. The default is the pace of a process's only group.
#[derive(Clone, Debug, Default)]
pub struct Pace {
    group_count: Arc<AtomicUsize>,
    /// The group's place within any period, in units of 2^-32.
    phase: u32,
}

impl Pace {
    /// The pace of the next group that the same process starts.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self {
            group_count: Arc::clone(&self.group_count),
            phase: self.phase.wrapping_add(GOLDEN_STEP),
        }
    }

    /// Sets the number of groups that the process manages.
    pub fn set_group_count(&self, count: usize) {
        self.group_count.store(count, Ordering::Relaxed);
    }

    /// The interval of a routine check whose nominal interval is `nominal`.
    pub fn stretch(&self, nominal: Duration) -> Duration {
        // Rounding to the nearest step keeps the rate unchanged up to one and a half times `GROUPS_PER_INTERVAL`.
        let steps = (self.group_count.load(Ordering::Relaxed) + GROUPS_PER_INTERVAL / 2) / GROUPS_PER_INTERVAL;
        nominal * u32::try_from(steps).unwrap_or(MAX_STRETCH).clamp(1, MAX_STRETCH)
    }

    /// How far into a period this group's turn is.
    pub fn offset(&self, period: Duration) -> Duration {
        period.mul_f64(f64::from(self.phase) / 4_294_967_296.0)
    }

    /// The time from `now` until this group's next turn, which is at most `period`.
    pub fn until_turn(&self, period: Duration, now: Duration) -> Duration {
        if self.group_count.load(Ordering::Relaxed) <= 1 || period.is_zero() {
            return period;
        }
        let elapsed = (now + period - self.offset(period)).as_nanos() % period.as_nanos();
        period.saturating_sub(Duration::from_nanos_u128(elapsed))
    }

    /// The time from `now` until the next routine check with this nominal interval.
    pub fn until_routine(&self, nominal: Duration, now: Duration) -> Duration {
        self.until_turn(self.stretch(nominal), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn fleet(count: usize) -> Vec<Pace> {
        let first = Pace::default();
        first.set_group_count(count);
        let all = std::iter::successors(Some(first), |pace| Some(pace.successor()));
        all.take(count).collect()
    }

    /// Small installations keep the nominal intervals, and no fleet stretches them more than tenfold.
    #[test]
    fn intervals_grow_with_the_fleet_up_to_a_limit() {
        let stretched = [1, 149, 150, 1_000, 5_000].map(|count| fleet(count)[0].stretch(SECOND).as_secs());
        assert_eq!(stretched, [1, 1, 2, 10, 10]);
    }

    /// Groups that all start at the same instant take their turns evenly over the period.
    #[test]
    fn turns_are_spread_evenly() {
        let mut per_second = [0; 10];
        for pace in fleet(1_000) {
            let delay = pace.until_routine(SECOND, Duration::from_millis(123_456));
            assert!(!delay.is_zero() && delay <= SECOND * 10, "{delay:?}");
            per_second[usize::try_from(delay.as_secs() % 10).unwrap()] += 1;
        }
        assert!(
            per_second.iter().all(|count| (97..=103).contains(count)),
            "{per_second:?}"
        );
    }
}
