//! Which steps on the sites are in flight, across the generations of a group's tasks (PF-CLM-09).
//!
//! A changed spec makes a group's tasks anew while a step of the former ones may still be on its way to a server. What the
//! former tasks knew is in the object, where the new ones read it; only such a step is not, so it is handed over here: the
//! new tasks leave its site alone, and no claim is granted, until it is done.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_types::fact::Waiting;
use bloodraven_types::{GroupKey, SiteName, WaitReason};

/// The steps of every group of this process.
#[derive(Clone, Debug, Default)]
pub struct Steps(Arc<Mutex<State>>);

/// One life of a group's tasks.
#[derive(Clone, Debug)]
pub struct Generation {
    steps: Steps,
    group: GroupKey,
    number: u64,
}

/// A step in flight; it is done when this is dropped.
#[derive(Debug)]
pub struct Step {
    generation: Generation,
    site: SiteName,
}

#[derive(Debug, Default)]
struct State {
    generations: HashMap<GroupKey, u64>,
    /// Until when the convergence of a group's followers rests, monotonic.
    resting_until: HashMap<GroupKey, Duration>,
    in_flight: HashMap<(GroupKey, SiteName), u64>,
}

impl Steps {
    /// A group's tasks are made anew.
    pub fn generation(&self, group: &GroupKey) -> Generation {
        let mut state = self.state();
        let number = state.generations.entry(group.clone()).or_default();
        *number += 1;
        Generation {
            steps: self.clone(),
            group: group.clone(),
            number: *number,
        }
    }

    /// What a claim would have to wait for: a step of the group's present tasks, or of replaced ones.
    pub fn waiting(&self, group: &GroupKey) -> Option<Waiting> {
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
            detail: format!("{who} is still at work on site \"{site}\""),
        })
    }

    /// Lets the convergence of the group's followers rest until then, so that a claim can be granted between two steps. Servers that take a second
    /// for an answer are never without one otherwise.
    pub fn rest(&self, group: &GroupKey, until: Duration) {
        self.state().resting_until.insert(group.clone(), until);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generation {
    /// Begins a step of the followers' convergence, which is done after each look anyway; nothing while it [rests](Steps::rest).
    pub fn begin_upkeep(&self, site: &SiteName, now: Duration) -> Option<Step> {
        let rests = self
            .steps
            .state()
            .resting_until
            .get(&self.group)
            .is_some_and(|until| now < *until);
        if rests { None } else { self.begin(site) }
    }

    /// Begins a step on a site; nothing while another one is in flight there.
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
        steps.waiting(&group(name)).map(|waiting| waiting.reason)
    }

    /// A step of replaced tasks keeps their successors off its site, and keeps the claim from being granted, until it is
    /// done; a step of the present tasks is waited for under its own name. spec: PF-CLM-09, PF-ADM-12
    #[test]
    fn a_predecessors_step_is_waited_for() {
        let steps = Steps::default();
        let (iad, pdx) = (SiteName::new("iad"), SiteName::new("pdx"));
        let former = steps.generation(&group("orders"));
        let step = former.begin(&iad).unwrap();
        assert!(former.begin(&iad).is_none(), "one step a site");
        assert_eq!(reason(&steps, "orders"), Some(WaitReason::RecoveryInFlight));
        assert_eq!(reason(&steps, "billing"), None);

        let present = steps.generation(&group("orders"));
        assert!(present.begin(&iad).is_none(), "the predecessor is still there");
        let own = present.begin(&pdx).unwrap();
        let waiting = steps.waiting(&group("orders")).unwrap();
        assert_eq!(waiting.reason, WaitReason::PredecessorBusy);
        assert!(waiting.detail.contains("\"iad\""), "{}", waiting.detail);
        drop(step);
        assert_eq!(reason(&steps, "orders"), Some(WaitReason::RecoveryInFlight));
        assert!(present.begin(&iad).is_some());
        drop(own);
        assert_eq!(reason(&steps, "orders"), None);
    }

    /// While a claim is asked for, no further convergence of that group begins, but a repair does. It goes on by itself: a target that has to be
    /// pointed at the primary could otherwise never be granted. spec: PF-ADM-12
    #[test]
    fn upkeep_rests_for_a_claim() {
        let (steps, site) = (Steps::default(), SiteName::new("iad"));
        let (orders, billing) = (steps.generation(&group("orders")), steps.generation(&group("billing")));
        let second = Duration::from_secs(1);
        steps.rest(&group("orders"), second * 10);
        assert!(orders.begin_upkeep(&site, second * 9).is_none());
        assert!(billing.begin_upkeep(&site, second * 9).is_some());
        assert!(orders.begin(&site).is_some());
        assert!(orders.begin_upkeep(&site, second * 10).is_some());
    }

    /// Steps of one group do not concern another one, also where sites have the same names. spec: PF-CLM-09
    #[test]
    fn groups_do_not_wait_for_one_another() {
        let steps = Steps::default();
        let site = SiteName::new("iad");
        let orders = steps.generation(&group("orders"));
        let billing = steps.generation(&group("billing"));
        let _step = orders.begin(&site).unwrap();
        assert!(billing.begin(&site).is_some());
    }
}
