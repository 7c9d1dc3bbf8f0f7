//! Limits how many emergency failovers one process starts at a time.
//!
//! When a region is lost, hundreds of groups need a failover at once. Started together, they would share the API server
//! until every step exceeds its time limit and none completes. Started in the order of their losses, the first complete at normal speed, and
//! the write leases of the others expire while they wait.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::Clock;
use bloodraven_types::Group;
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use futures::FutureExt as _;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::common::pace::Pace;

const SLOT_COUNT: usize = 16;
/// A slow failover gives up its slot after this long. It exceeds the wait for a default write lease.
const MAX_HOLD_TIME: Duration = Duration::from_secs(15);
/// The waits that an overloaded process can cause itself.
const TIMEOUT_REASONS: [EmergencyWaitReason; 4] = [
    EmergencyWaitReason::ConsentMissing,
    EmergencyWaitReason::NoCandidate,
    EmergencyWaitReason::TargetUnreachable,
    EmergencyWaitReason::LeaseUnreachable,
];
/// How much longer such a wait keeps its slot for each step by which the pace is stretched.
const TIMEOUT_HOLD_TIME: Duration = Duration::from_secs(2);
/// A group that has been queued for this long gets one Event. Shorter waits would only add load to the API server.
const QUEUE_EVENT_THRESHOLD: Duration = Duration::from_secs(10);

/// The slots of one process. Clones share them.
#[derive(Clone, Debug)]
pub struct FailoverSlots(Arc<Semaphore>);

impl Default for FailoverSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SLOT_COUNT)))
    }
}

type Place = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;

/// One group's turn to fail over.
#[derive(Default)]
pub(super) enum Turn {
    /// The primary has not been lost.
    #[default]
    NotNeeded,
    /// All slots are taken.
    Queued {
        /// The group's place in the semaphore's queue, which is first in, first out.
        place: Place,
        /// When to emit the Event. `None` after it has been emitted.
        event_at: Option<Duration>,
    },
    /// The failover has had a slot since this time.
    Running {
        _slot: OwnedSemaphorePermit,
        since: Duration,
    },
    /// The failover is slow or blocked, and continues without a slot.
    Passed,
}

impl Turn {
    /// Takes a slot if the group needs one, and returns whether its loss may be reported.
    pub(super) fn try_begin(&mut self, slots: &FailoverSlots, group: &Group, now: Duration) -> bool {
        if matches!(self, Self::Running { .. } | Self::Passed) {
            return true;
        }
        // The loss of an earlier process, or of a site that has just been promoted.
        if group.status.emergency.as_deref().is_some_and(|run| run.is_live()) {
            *self = Self::Passed;
            return true;
        }
        let is_new = matches!(self, Self::NotNeeded);
        if is_new {
            *self = Self::Queued {
                place: Box::pin(Arc::clone(&slots.0).acquire_owned()),
                event_at: Some(now + QUEUE_EVENT_THRESHOLD),
            };
        }
        if let Some(slot) = self.take_slot() {
            *self = Self::Running {
                _slot: slot,
                since: now,
            };
            return true;
        }
        if is_new {
            tracing::warn!(group = %group.key, running = SLOT_COUNT, "the emergency failover is queued behind those of other groups");
        }
        false
    }

    pub(super) const fn is_queued(&self) -> bool {
        matches!(self, Self::Queued { .. })
    }

    /// Completes when a queued group has got its slot, and otherwise never. Cancel safe.
    pub(super) async fn wait_for_slot(&mut self, clock: &impl Clock) {
        let Self::Queued { place, .. } = self else {
            return std::future::pending().await;
        };
        *self = place.await.map_or(Self::Passed, |slot| Self::Running {
            _slot: slot,
            since: clock.monotonic(),
        });
    }

    fn take_slot(&mut self) -> Option<OwnedSemaphorePermit> {
        let Self::Queued { place, .. } = self else { return None };
        place.now_or_never()?.ok()
    }

    /// Returns the message of the Event for a long wait in the queue, once.
    pub(super) fn take_queue_event(&mut self, now: Duration) -> Option<String> {
        let Self::Queued { event_at, .. } = self else {
            return None;
        };
        event_at.take_if(|at| now >= *at).map(|_| {
            format!(
                "the primary is lost, and its emergency failover is queued: the topology manager runs {SLOT_COUNT} at a time, and starts this one when a slot is free"
            )
        })
    }

    /// Frees the slot of a failover that is slow, or that waits for anything but the write lease.
    /// In a large fleet, the cause may be the load of the other failovers, to which the next one would only add.
    pub(super) fn release_if_stuck(&mut self, group: &Group, has_loss: bool, pace: &Pace, now: Duration) {
        let Self::Running { since, .. } = self else { return };
        let run = group.status.emergency.as_deref().filter(|run| run.is_live());
        let after_timeouts = pace.stretch(TIMEOUT_HOLD_TIME).saturating_sub(TIMEOUT_HOLD_TIME);
        let limit = match run.map(|run| (run.phase, run.wait_reason)) {
            None if !has_loss => after_timeouts,
            Some((EmergencyPhase::Detected, _)) => Duration::ZERO,
            Some((_, Some(reason))) if TIMEOUT_REASONS.contains(&reason) => after_timeouts,
            Some((_, Some(reason))) if reason != EmergencyWaitReason::LeaseNotEnded => Duration::ZERO,
            Some(_) | None => pace.stretch(MAX_HOLD_TIME),
        };
        if now.saturating_sub(*since) >= limit {
            // A group that has not used its turn must queue again.
            *self = if has_loss || run.is_some() {
                Self::Passed
            } else {
                Self::NotNeeded
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;

    use super::*;

    /// A queued group starts when another one has recovered or has taken too long, and a slow one is never queued again.
    #[test]
    fn a_slot_is_freed_by_recovery_or_by_time() {
        let (slots, group) = (FailoverSlots::default(), WorldBuilder::new(1).build().group());
        let mut turns: Vec<Turn> = (0..SLOT_COUNT + 2).map(|_| Turn::default()).collect();
        let started = |turns: &mut [Turn], now| {
            let begun = turns.iter_mut().map(|turn| turn.try_begin(&slots, &group, now));
            begun.filter(|may_report| *may_report).count()
        };
        assert_eq!(started(&mut turns, Duration::ZERO), SLOT_COUNT);
        turns.remove(0);
        assert_eq!(started(&mut turns, Duration::ZERO), SLOT_COUNT);
        turns[0].release_if_stuck(&group, true, &Pace::default(), MAX_HOLD_TIME / 2);
        assert_eq!(started(&mut turns, MAX_HOLD_TIME / 2), SLOT_COUNT);
        turns[0].release_if_stuck(&group, true, &Pace::default(), MAX_HOLD_TIME);
        assert_eq!(started(&mut turns, MAX_HOLD_TIME), SLOT_COUNT + 1);
    }

    /// A free slot goes to the group that has waited longest, whichever asks first, unless that group no longer needs it.
    #[test]
    fn groups_start_in_the_order_of_their_losses() {
        let (slots, group) = (
            FailoverSlots(Arc::new(Semaphore::new(1))),
            WorldBuilder::new(1).build().group(),
        );
        let begins = |turn: &mut Turn| turn.try_begin(&slots, &group, Duration::ZERO);
        let mut turns = [(); 4].map(|()| Turn::default());
        assert_eq!(turns.each_mut().map(begins), [true, false, false, false]);
        let [first, mut second, mut third, mut fourth] = turns;
        drop(first);
        assert_eq!([&mut fourth, &mut third, &mut second].map(begins), [false, false, true]);
        drop(second);
        let clock = WorldBuilder::new(1).build().clock();
        assert!(third.wait_for_slot(&clock).now_or_never().is_some() && !begins(&mut fourth));
        third.release_if_stuck(&group, false, &Pace::default(), clock.monotonic());
        assert!(begins(&mut fourth));
    }

    /// A group that stays in the queue gets exactly one Event.
    #[test]
    fn a_long_wait_in_the_queue_is_reported_once() {
        let slots = FailoverSlots(Arc::new(Semaphore::new(0)));
        let (mut turn, group) = (Turn::default(), WorldBuilder::new(1).build().group());
        let is_reported = |second: &u64| {
            let now = Duration::from_secs(*second);
            !turn.try_begin(&slots, &group, now) && turn.take_queue_event(now).is_some()
        };
        assert_eq!((5..60).filter(is_reported).collect::<Vec<_>>(), [15]);
    }
}
