//! Tracks the steps in flight on the sites, across generations of a group's tasks (PF-CLM-09).
//!
//! A spec change restarts a group's tasks, possibly while a step of the old tasks is still running on a server. The new
//! tasks read all other state from the object, but such a step is not stored there, so it is tracked here. Until it
//! completes, the new tasks leave its site alone and no claim is granted.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_types::fact::Waiting;
use bloodraven_types::{GroupKey, SiteName, WaitReason};

/// The steps in flight for all groups of this process.
#[derive(Clone, Debug, Default)]
pub struct Steps(Arc<Mutex<State>>);

/// One generation of a group's tasks, from their start until they are replaced.
#[derive(Clone, Debug)]
pub struct Generation {
    steps: Steps,
    group: GroupKey,
    number: u64,
}

/// A step in flight. Dropping the value marks the step as complete.
#[derive(Debug)]
pub struct Step {
    generation: Generation,
    site: SiteName,
}

#[derive(Debug, Default)]
struct State {
    generations: HashMap<GroupKey, u64>,
    /// Until when each group's replica convergence is paused, on the monotonic clock.
    paused_until: HashMap<GroupKey, Duration>,
    in_flight: HashMap<(GroupKey, SiteName), u64>,
}

impl Steps {
    /// Starts a new generation of a group's tasks.
    pub fn start_generation(&self, group: &GroupKey) -> Generation {
        let mut state = self.state();
        let number = state.generations.entry(group.clone()).or_default();
        *number += 1;
        Generation {
            steps: self.clone(),
            group: group.clone(),
            number: *number,
        }
    }

    /// The reason that a claim must wait, if a step of the group's current or replaced tasks is in flight.
    pub fn wait_reason(&self, group: &GroupKey) -> Option<Waiting> {
        let state = self.state();
        let present = state.generations.get(group).copied().unwrap_or_default();
        let mut in_flight: Vec<(&SiteName, u64)> = state
            .in_flight
            .iter()
            .filter(|((of, _), _)| of == group)
            .map(|((_, site), number)| (site, *number))
            .collect();
        in_flight.sort();
        let replaced = in_flight.iter().find(|(_, number)| *number < present);
        let (site, reason, who) = match (replaced, in_flight.first()) {
            (Some((site, _)), _) => (site, WaitReason::PredecessorBusy, "a replaced topology manager"),
            (None, Some((site, _))) => (site, WaitReason::RecoveryInFlight, "the topology manager"),
            (None, None) => return None,
        };
        Some(Waiting {
            reason,
            detail: format!("{who} still has an operation in progress on site \"{site}\""),
        })
    }

    /// Pauses the group's replica convergence until the given time, so that a claim can be granted between two steps.
    /// With servers that take a second to respond, some step would otherwise always be in flight.
    pub fn pause_convergence(&self, group: &GroupKey, until: Duration) {
        self.state().paused_until.insert(group.clone(), until);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generation {
    /// Ends a pause of replica convergence.
    pub(super) fn resume_convergence(&self) {
        self.steps.state().paused_until.remove(&self.group);
    }

    /// Begins a convergence step, which is repeated after every probe anyway. Returns `None` while convergence is
    /// [paused](Steps::pause_convergence).
    pub fn begin_convergence(&self, site: &SiteName, now: Duration) -> Option<Step> {
        let is_paused = self
            .steps
            .state()
            .paused_until
            .get(&self.group)
            .is_some_and(|until| now < *until);
        if is_paused { None } else { self.begin(site) }
    }

    /// Begins a step on a site. Returns `None` while another step is in flight there.
    pub fn begin(&self, site: &SiteName) -> Option<Step> {
        let mut state = self.steps.state();
        let key = (self.group.clone(), site.clone());
        if state.in_flight.contains_key(&key) {
            return None;
        }
        state.in_flight.insert(key, self.number);
        Some(Step {
            generation: self.clone(),
            site: site.clone(),
        })
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        let key = (self.generation.group.clone(), self.site.clone());
        self.generation.steps.state().in_flight.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str) -> GroupKey {
        GroupKey::new("default", name)
    }

    fn reason(steps: &Steps, name: &str) -> Option<WaitReason> {
        steps.wait_reason(&group(name)).map(|waiting| waiting.reason)
    }

    /// Until it completes, a step of replaced tasks keeps their successors off its site and blocks the claim. A step of
    /// the current tasks blocks the claim with a different wait reason.
    /// spec: PF-CLM-09, PF-ADM-12
    #[test]
    fn a_predecessors_step_is_waited_for() {
        let steps = Steps::default();
        let (iad, pdx) = (SiteName::new("iad"), SiteName::new("pdx"));
        let former = steps.start_generation(&group("orders"));
        let step = former.begin(&iad).unwrap();
        assert!(former.begin(&iad).is_none(), "one step per site");
        assert_eq!(reason(&steps, "orders"), Some(WaitReason::RecoveryInFlight));
        assert_eq!(reason(&steps, "billing"), None);

        let present = steps.start_generation(&group("orders"));
        assert!(present.begin(&iad).is_none(), "the predecessor is still there");
        let own = present.begin(&pdx).unwrap();
        let waiting = steps.wait_reason(&group("orders")).unwrap();
        assert_eq!(waiting.reason, WaitReason::PredecessorBusy);
        assert!(waiting.detail.contains("\"iad\""), "{}", waiting.detail);
        drop(step);
        assert_eq!(reason(&steps, "orders"), Some(WaitReason::RecoveryInFlight));
        assert!(present.begin(&iad).is_some());
        drop(own);
        assert_eq!(reason(&steps, "orders"), None);
    }

    /// While a claim is requested, the group starts no convergence step, but repairs still start. The pause expires
    /// automatically; otherwise a target that must first be repointed to the primary would block the grant forever.
    /// spec: PF-ADM-12
    #[test]
    fn upkeep_rests_for_a_claim() {
        let (steps, site) = (Steps::default(), SiteName::new("iad"));
        let (orders, billing) = (
            steps.start_generation(&group("orders")),
            steps.start_generation(&group("billing")),
        );
        let second = Duration::from_secs(1);
        steps.pause_convergence(&group("orders"), second * 10);
        assert!(orders.begin_convergence(&site, second * 9).is_none());
        assert!(billing.begin_convergence(&site, second * 9).is_some());
        assert!(orders.begin(&site).is_some());
        assert!(orders.begin_convergence(&site, second * 10).is_some());
    }

    /// One group's steps do not affect another group, even if their sites have the same names. spec: PF-CLM-09
    #[test]
    fn groups_do_not_wait_for_one_another() {
        let steps = Steps::default();
        let site = SiteName::new("iad");
        let orders = steps.start_generation(&group("orders"));
        let billing = steps.start_generation(&group("billing"));
        let _step = orders.begin(&site).unwrap();
        assert!(billing.begin(&site).is_some());
    }
}
