//! Runs the actions that tests register at fault points.

use crate::fault_point::FaultPoint;
use crate::world::{Hook, World, WorldState};

impl World {
    /// Runs `action` the next time this point is reached.
    pub fn at(&self, moment: FaultPoint, action: impl FnOnce(&mut WorldState) + Send + 'static) {
        self.at_occurrence(moment, 0, action);
    }

    /// Runs `action` at this point, after skipping `skip` occurrences.
    pub fn at_occurrence(&self, moment: FaultPoint, skip: u32, action: impl FnOnce(&mut WorldState) + Send + 'static) {
        self.state().hooks.push(Hook {
            moment,
            skip,
            action: Some(Box::new(action)),
        });
    }
}

impl WorldState {
    /// Runs the hooks that are due at this point.
    pub(crate) fn fire(&mut self, moment: &FaultPoint) {
        if self.hooks.is_empty() {
            return;
        }
        let mut due = Vec::new();
        for hook in &mut self.hooks {
            if hook.moment != *moment {
                continue;
            }
            if hook.skip > 0 {
                hook.skip -= 1;
            } else {
                due.extend(hook.action.take());
            }
        }
        self.hooks.retain(|hook| hook.action.is_some());
        due.into_iter().for_each(|action| action(self));
    }
}
