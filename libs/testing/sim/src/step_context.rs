//! The step context on simulated ports.

use bloodraven_controllers::StepContext;

use crate::clock::SimClock;
use crate::database::SimDatabase;
use crate::store::SimStore;
use crate::world::World;

/// The simulated adapters.
pub type SimPorts = (SimDatabase, SimStore, SimClock);

/// The context of a step in a world.
pub type SimContext = StepContext<SimPorts>;

impl World {
    /// The step context of a new process: no session is open yet.
    pub fn step_context(&self) -> SimContext {
        StepContext::new(self.database(), self.store(), self.clock())
    }
}
