//! Limits how many emergency failovers one process starts at a time.
//!
//! When a region is lost, hundreds of groups need a failover at once. Started together, they would share the API server
//! until every step exceeds its time limit and none completes. Started in turn, the first complete at normal speed, and
//! the write leases of the others expire while they wait.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_types::Group;
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const SLOT_COUNT: usize = 16;
/// A slow failover gives up its slot after this long. It exceeds the wait for a default write lease.
const MAX_HOLD_TIME: Duration = Duration::from_secs(15);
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

/// One group's turn to fail over.
#[derive(Debug, Default)]
pub(super) enum Turn {
    /// The primary has not been lost.
    #[default]
    NotNeeded,
    /// All slots are taken.
    Queued {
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
        if let Ok(slot) = Arc::clone(&slots.0).try_acquire_owned() {
            *self = Self::Running {
                _slot: slot,
                since: now,
            };
            return true;
        }
        if matches!(self, Self::NotNeeded) {
            let event_at = Some(now + QUEUE_EVENT_THRESHOLD);
            *self = Self::Queued { event_at };
            tracing::warn!(group = %group.key, running = SLOT_COUNT, "the emergency failover is queued behind those of other groups");
        }
        false
    }

    /// Returns the message of the Event for a long wait in the queue, once.
    pub(super) fn take_queue_event(&mut self, now: Duration) -> Option<String> {
        let Self::Queued { event_at } = self else { return None };
        event_at.take_if(|at| now >= *at).map(|_| {
            format!(
                "the primary is lost, and its emergency failover is queued: the topology manager runs {SLOT_COUNT} at a time, and starts this one when a slot is free"
            )
        })
    }

    /// Frees the slot of a failover that is slow, or that waits for anything but the write lease.
    pub(super) fn release_if_stuck(&mut self, group: &Group, now: Duration) {
        let Self::Running { since, .. } = self else { return };
        let run = group.status.emergency.as_deref().filter(|run| run.is_live());
        let is_blocked = run.is_some_and(|run| {
            run.phase == EmergencyPhase::Detected
                || run
                    .wait_reason
                    .is_some_and(|reason| reason != EmergencyWaitReason::LeaseNotEnded)
        });
        if is_blocked || now.saturating_sub(*since) >= MAX_HOLD_TIME {
            *self = Self::Passed;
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
        turns[0].release_if_stuck(&group, MAX_HOLD_TIME / 2);
        assert_eq!(started(&mut turns, MAX_HOLD_TIME / 2), SLOT_COUNT);
        turns[0].release_if_stuck(&group, MAX_HOLD_TIME);
        assert_eq!(started(&mut turns, MAX_HOLD_TIME), SLOT_COUNT + 1);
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
