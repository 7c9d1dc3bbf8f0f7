//! The clock of a world: virtual time, and a wall clock that can be set.

use std::time::Duration;

use bloodraven_ports::Clock;
use bloodraven_types::Timestamp;

use crate::mutant::Mutant;
use crate::process_names::PROBER;
use crate::world::World;

/// The clock of a world.
#[derive(Clone)]
pub struct SimClock(World);

impl World {
    /// The clock of this world.
    pub fn clock(&self) -> SimClock {
        SimClock(self.clone())
    }
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        self.0.wall_clock()
    }

    fn monotonic(&self) -> Duration {
        let now = self.0.time.now();
        let state = self.0.state();
        let who = self.0.process_name();
        let is_mutated = match who {
            PROBER => state.has_mutant(Mutant::WaiterOnWallClock),
            _ => who.starts_with("sidecar-") && state.has_mutant(Mutant::SidecarOnWallClock),
        };
        if !is_mutated {
            return now;
        }
        let skew = state.skews.get(who).copied().unwrap_or_default();
        let (now, size) = (
            now + Duration::from_secs(7_200),
            Duration::from_millis(skew.unsigned_abs()),
        );
        if skew < 0 { now.saturating_sub(size) } else { now + size }
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        self.0.time.sleep(duration)
    }
}
