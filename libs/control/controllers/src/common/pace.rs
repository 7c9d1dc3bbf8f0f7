//! Paces the periodic work of a process's groups, so that its load is even and does not grow with the fleet.
//!
//! A primary is always probed at the configured interval. Routine checks, which find nothing on a healthy group, run
//! less often when a process manages many groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bloodraven_ports::Clock;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::time::timeout;

/// How many groups do background work on the API server at a time. A new leader has such work for every group. Started
/// all at once, the requests would time out and be retried without end, and a failover's requests would wait behind them.
const BACKGROUND_CONCURRENCY: usize = 8;
/// Background work that takes longer than this no longer counts, so that a hung server cannot stall other groups.
const BACKGROUND_TIME_SLICE: Duration = Duration::from_secs(1);
/// Routine intervals grow by their nominal length for each this many groups.
const GROUPS_PER_INTERVAL: usize = 100;
/// Routine intervals are never more than this many times their nominal length.
const MAX_STRETCH: u32 = 10;
/// With more groups than this, their probes are sent in this many batches per interval.
const BATCHES: u8 = 10;
/// 2^32 divided by the golden ratio. Its multiples are evenly spread, however many of them are used.
const GOLDEN_STEP: u32 = 0x9E37_79B9;

/// One group's share of a process's time. The default is the pace of a process's only group.
#[derive(Clone, Debug)]
pub struct Pace {
    background: Arc<Semaphore>,
    /// Shared only by the tasks of one group.
    site_check: Arc<Semaphore>,
    /// Whether the group's emergency failover waits for its turn. Likewise.
    queue: Arc<QueueMark>,
    group_count: Arc<AtomicUsize>,
    /// The group's place within any period, in units of 2^-32.
    phase: u32,
}

/// One group's place among those that wait for their turn to fail over.
#[derive(Debug, Default)]
struct QueueMark {
    is_queued: AtomicBool,
    /// How many of the process's groups are queued.
    length: Arc<AtomicUsize>,
}

impl QueueMark {
    fn set(&self, is_queued: bool) {
        match (self.is_queued.swap(is_queued, Ordering::Relaxed), is_queued) {
            (false, true) => _ = self.length.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.length.fetch_sub(1, Ordering::Relaxed),
            (false, false) | (true, true) => {}
        }
    }
}

impl Drop for QueueMark {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// Permission for one piece of background work.
pub struct BackgroundSlot<'a>(Option<SemaphorePermit<'a>>);

impl BackgroundSlot<'_> {
    /// Runs `work`, and frees the slot when it completes or has used its time slice.
    pub async fn run<F: Future + Unpin>(self, clock: &impl Clock, mut work: F) -> F::Output {
        if self.0.is_some()
            && let Some(output) = timeout(clock, BACKGROUND_TIME_SLICE, &mut work).await
        {
            return output;
        }
        drop(self.0);
        work.await
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            background: Arc::new(Semaphore::new(BACKGROUND_CONCURRENCY)),
            site_check: Arc::new(Semaphore::new(1)),
            queue: Arc::default(),
            group_count: Arc::default(),
            phase: 0,
        }
    }
}

impl Pace {
    /// The pace of the next group that the same process starts.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self {
            phase: self.phase.wrapping_add(GOLDEN_STEP),
            site_check: Arc::new(Semaphore::new(1)),
            queue: Arc::new(QueueMark {
                is_queued: AtomicBool::new(false),
                length: Arc::clone(&self.queue.length),
            }),
            ..self.clone()
        }
    }

    /// Waits behind the background work that other groups have queued. No write outage may depend on this.
    pub async fn background_slot(&self) -> BackgroundSlot<'_> {
        BackgroundSlot(self.background.acquire().await.ok())
    }

    /// In a large fleet, waits for the group's other checks of its sites. Concurrent checks would need three sessions on
    /// each server, and sessions are most of the memory that a group costs.
    pub async fn site_check_slot(&self) -> BackgroundSlot<'_> {
        if !self.is_large_fleet() {
            return BackgroundSlot(None);
        }
        BackgroundSlot(self.site_check.acquire().await.ok())
    }

    /// Whether the process manages so many groups that routine intervals are stretched.
    pub fn is_large_fleet(&self) -> bool {
        self.factor() > 1
    }

    /// Records whether the group's emergency failover waits for its turn.
    pub fn set_queued(&self, is_queued: bool) {
        self.queue.set(is_queued);
    }

    /// Whether the group should do as little as possible. Hundreds of queued groups that kept connecting to their lost
    /// primaries would leave no time for the failovers that they are waiting for.
    pub fn is_dormant(&self) -> bool {
        self.is_large_fleet() && self.queue.is_queued.load(Ordering::Relaxed)
    }

    /// Whether groups of a large fleet are without a primary while they wait for their turn. Work that only confirms the
    /// health of other groups is then put off.
    pub fn is_congested(&self) -> bool {
        self.is_large_fleet() && self.queue.length.load(Ordering::Relaxed) > 0
    }

    /// Whether background work would have to wait now.
    pub fn is_background_busy(&self) -> bool {
        self.background.available_permits() == 0
    }

    /// Sets the number of groups that the process manages.
    pub fn set_group_count(&self, count: usize) {
        self.group_count.store(count, Ordering::Relaxed);
    }

    /// The interval of a routine check whose nominal interval is `nominal`.
    pub fn stretch(&self, nominal: Duration) -> Duration {
        nominal * self.factor()
    }

    /// Like [`Self::stretch`], for checks whose delay is more noticeable. These are stretched a third as much.
    pub fn stretch_slightly(&self, nominal: Duration) -> Duration {
        nominal * (self.factor() / 3).max(1)
    }

    fn factor(&self) -> u32 {
        // Rounding to the nearest step keeps the rate unchanged up to one and a half times `GROUPS_PER_INTERVAL`.
        let steps = (self.group_count.load(Ordering::Relaxed) + GROUPS_PER_INTERVAL / 2) / GROUPS_PER_INTERVAL;
        u32::try_from(steps).unwrap_or(MAX_STRETCH).clamp(1, MAX_STRETCH)
    }

    /// How far into a period this group's turn is.
    pub fn offset(&self, period: Duration) -> Duration {
        period.mul_f64(f64::from(self.phase) / 4_294_967_296.0)
    }

    /// The time of the batch of probes that is nearest to `due`. A process that woke for each group would spend a good part of its
    /// time on waking, and on refilling the CPU's caches.
    pub fn nearest_batch(&self, due: Duration, interval: Duration) -> Duration {
        let step = (interval / u32::from(BATCHES)).as_nanos();
        if self.group_count.load(Ordering::Relaxed) <= usize::from(BATCHES) || step == 0 {
            return due;
        }
        Duration::from_nanos_u128((due.as_nanos() + step / 2) / step * step)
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

    /// A large fleet is congested while any of its groups is queued, and no longer once that group is deleted.
    #[test]
    fn a_queued_group_congests_a_large_fleet() {
        for (count, expected) in [(100, false), (200, true)] {
            let mut groups = fleet(count);
            groups[1].set_queued(true);
            assert_eq!(groups[0].is_congested(), expected);
            groups.remove(1);
            assert!(!groups[0].is_congested());
        }
    }

    /// The probes of many groups fall into ten batches, and keep their interval even if each is sent a little late.
    #[test]
    fn probes_of_many_groups_are_batched() {
        let late = Duration::from_millis(30);
        let mut batches = std::collections::BTreeSet::new();
        for pace in fleet(100) {
            let due = pace.nearest_batch(pace.offset(SECOND), SECOND);
            assert_eq!(pace.nearest_batch(due + late + SECOND, SECOND), due + SECOND);
            batches.insert(due.subsec_nanos());
        }
        assert_eq!(batches.len(), 10);
        assert_eq!(fleet(10)[0].nearest_batch(late, SECOND), late);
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
