//! Points in a simulation at which a test can inject an action.

use bloodraven_types::SiteName;

use crate::statement::Kind;
use crate::world::{World, WorldState};

/// A point at which a test can inject an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultPoint {
    /// Just before a statement takes effect on a site.
    Before(SiteName, Kind),
    /// Just after a statement takes effect on a site.
    After(SiteName, Kind),
    /// Just before a write of the record writer reaches the object.
    BeforeWrite,
    /// Just after a write by the record writer is committed.
    AfterWrite,
}

type Action = Box<dyn FnOnce(&mut WorldState) + Send>;

pub(crate) struct Hook {
    moment: FaultPoint,
    skip: u32,
    action: Option<Action>,
}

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
