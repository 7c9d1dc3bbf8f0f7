//! Tracks which controllers respond, once for all groups of a process.
//!
//! The status writer has no presence subject, and existing NATS servers would not permit it one. It may ask for any
//! group's topology manager, though, so it asks about [`heartbeat_key`]. The question shows the topology manager that the
//! status writer runs, and the reply shows the converse.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_health::status::readiness::{self, NEEDED_CONTROLLERS, STATUS_WRITER, TOPOLOGY_MANAGER, reason};
use bloodraven_health::status::summary::ConditionState;
use bloodraven_ports::{Actor, Bus, Clock, PresenceReply};
use bloodraven_types::GroupKey;

use super::pace::Pace;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A controller that has not responded for this long is absent. A standby pod takes over sooner.
const ABSENCE_THRESHOLD: Duration = Duration::from_secs(6);
/// An overloaded topology manager misses replies, and would then add a status write for every group to its load.
const FLEET_ABSENCE_THRESHOLD: Duration = Duration::from_secs(10);
/// The status writer waits longest, because only the topology manager can tell when the bus is the cause.
const MANAGER_ABSENCE_THRESHOLD: Duration = Duration::from_secs(13);

/// The key in the status writer's presence requests. No group can have it.
pub fn heartbeat_key() -> GroupKey {
    GroupKey::new("_", STATUS_WRITER)
}

/// The presence of the controllers that a process checks. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ControllerPresence(Arc<Mutex<BTreeMap<&'static str, Silence>>>);

#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    has_responded: bool,
    /// Counted in checks, so that a process that was frozen itself does not blame the others.
    length: Duration,
}

/// Whether the controllers allow an emergency failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    /// Some have neither responded nor been silent for long.
    Unknown,
    Complete,
    Blocked(ConditionState),
}

impl ControllerPresence {
    /// Checks the controllers for the topology manager, forever. It checks itself too, which tests the bus.
    pub async fn check_controllers(self, bus: impl Bus, clock: impl Clock) {
        loop {
            let checks = NEEDED_CONTROLLERS.map(async |name| {
                let is_present = name != STATUS_WRITER && responds(&bus, Actor::Controller(name)).await;
                self.record(name, is_present);
            });
            futures::join!(futures::future::join_all(checks), clock.sleep(CHECK_INTERVAL));
        }
    }

    /// Records a request about [`heartbeat_key`].
    pub fn record_heartbeat(&self) {
        self.record(STATUS_WRITER, true);
    }

    /// Checks the topology manager for the status writer, forever.
    pub async fn check_topology_manager(self, bus: impl Bus, clock: impl Clock) {
        let key = heartbeat_key();
        loop {
            let check = async { self.record(TOPOLOGY_MANAGER, responds(&bus, Actor::TopologyManager(&key)).await) };
            futures::join!(check, clock.sleep(CHECK_INTERVAL));
        }
    }

    /// The topology manager's view.
    pub(crate) fn availability(&self, pace: &Pace) -> Availability {
        let (known, limit) = (
            self.lock(),
            pace.stretch(ABSENCE_THRESHOLD).min(FLEET_ABSENCE_THRESHOLD),
        );
        let silence = |name: &str| known.get(name).copied().unwrap_or_default();
        let absent = NEEDED_CONTROLLERS
            .into_iter()
            .filter(|name| silence(name).length >= limit);
        let absent: Vec<&str> = absent.collect();
        if absent.contains(&TOPOLOGY_MANAGER) {
            let message = "bloodraven-topology-manager cannot reach the bus; check the NATS servers";
            Availability::Blocked(readiness::not_ready(reason::BUS_UNAVAILABLE, message))
        } else if !absent.is_empty() {
            Availability::Blocked(readiness::without_controllers(&absent))
        } else if NEEDED_CONTROLLERS.iter().all(|name| silence(name).has_responded) {
            Availability::Complete
        } else {
            Availability::Unknown
        }
    }

    /// The status writer's view.
    pub(crate) fn is_topology_manager_absent(&self) -> bool {
        let silence = self.lock().get(TOPOLOGY_MANAGER).copied();
        silence.is_some_and(|silence| silence.length >= MANAGER_ABSENCE_THRESHOLD)
    }

    fn record(&self, name: &'static str, is_present: bool) {
        let mut known = self.lock();
        let silence = known.entry(name).or_default();
        silence.has_responded |= is_present;
        silence.length = if is_present {
            Duration::ZERO
        } else {
            silence.length + CHECK_INTERVAL
        };
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Silence>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn responds(bus: &impl Bus, actor: Actor<'_>) -> bool {
    bus.check_liveness(actor).await != PresenceReply::Absent
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A controller is absent only after several checks in a row, and a topology manager that cannot reach itself blames the
    /// bus.
    #[test]
    fn only_a_lasting_silence_is_an_absence() {
        let presence = ControllerPresence::default();
        let reason_after = |checks: u32, silent: &[&str]| {
            for name in (0..checks).flat_map(|_| NEEDED_CONTROLLERS) {
                presence.record(name, !silent.contains(&name));
            }
            match presence.availability(&Pace::default()) {
                Availability::Unknown => "unknown",
                Availability::Complete => "complete",
                Availability::Blocked(state) => state.reason,
            }
        };
        assert_eq!(reason_after(1, &["promoter"]), "unknown");
        assert_eq!(reason_after(1, &[]), "complete");
        assert_eq!(reason_after(5, &["promoter"]), "complete");
        assert_eq!(reason_after(1, &["promoter"]), reason::CONTROLLER_ABSENT);
        assert_eq!(reason_after(6, &NEEDED_CONTROLLERS), reason::BUS_UNAVAILABLE);
        assert_eq!(reason_after(1, &[]), "complete");
    }
}
