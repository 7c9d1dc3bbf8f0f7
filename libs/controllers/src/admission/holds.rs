//! Deletes deployment holds that have expired or were revoked by a topology change.
//!
//! A hold is in effect as long as its Lease exists, so the admission controller must delete expired Leases. It times
//! each Lease on its own monotonic clock, and deletes exactly the version that stayed unchanged for the full duration.
//! A concurrent renewal wins, and a restart of this process can only extend a hold.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::ownership::hold::{self, HoldWatch};
use bloodraven_ports::{Clock, GroupStore, HoldEvent, HoldStore};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{EventReason, Group, GroupKey, ObjectUid};

/// How often holds are checked for expiry.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The active holds, as reported by the watch.
pub struct Holds<H, S, C> {
    holds: H,
    store: S,
    clock: C,
    watch: HoldWatch,
    active: BTreeMap<ObjectUid, DeploymentHold>,
}

/// Why a hold ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HoldEndReason {
    Expired,
    Revoked,
}

impl<H: HoldStore, S: GroupStore, C: Clock> Holds<H, S, C> {
    /// Creates an empty set of holds. `store` emits an Event on the group when one of its holds is revoked.
    pub fn new(holds: H, store: S, clock: C) -> Self {
        Self {
            holds,
            store,
            clock,
            watch: HoldWatch::default(),
            active: BTreeMap::new(),
        }
    }

    /// Applies a watch event. Returns the groups that lost a hold, whose waiting requests may now proceed.
    pub(super) fn apply_event(&mut self, event: HoldEvent) -> Vec<GroupKey> {
        let lifted = match event {
            HoldEvent::Applied(hold) => {
                self.active.insert(hold.uid.clone(), *hold);
                Vec::new()
            }
            HoldEvent::Deleted { uid, group } => {
                self.active.remove(&uid);
                vec![group]
            }
            HoldEvent::Listed(all) => {
                let now: BTreeMap<ObjectUid, DeploymentHold> =
                    all.into_iter().map(|hold| (hold.uid.clone(), hold)).collect();
                let before = std::mem::replace(&mut self.active, now);
                let gone = before.into_values().filter(|hold| !self.active.contains_key(&hold.uid));
                gone.map(|hold| hold.group).collect()
            }
        };
        self.watch.retain(self.active.keys());
        for hold in self.active.values() {
            // The expiry timer starts when a version is first seen.
            self.watch
                .remaining_time(hold, self.clock.monotonic(), self.clock.now());
        }
        lifted
    }

    /// Deletes expired and revoked holds, and returns their groups.
    pub(super) async fn delete_expired(&mut self, groups: &BTreeMap<GroupKey, Group>) -> Vec<GroupKey> {
        let (monotonic, now) = (self.clock.monotonic(), self.clock.now());
        let mut finished = Vec::new();
        for hold in self.active.values() {
            let group = groups.get(&hold.group);
            if group.is_some_and(|group| hold::is_revoked(hold, group)) {
                finished.push((hold.clone(), HoldEndReason::Revoked));
            } else if self.watch.remaining_time(hold, monotonic, now).is_zero() {
                finished.push((hold.clone(), HoldEndReason::Expired));
            }
        }
        let mut lifted = Vec::new();
        for (hold, why) in finished {
            match self.holds.delete_hold(&hold).await {
                Ok(true) => {
                    self.report_ended(&hold, why, groups.get(&hold.group)).await;
                    lifted.push(hold.group);
                }
                // The hold was renewed or already deleted; the watch reports which.
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(group = %hold.group, hold = hold.name, %error, "cannot delete a deployment hold; retrying");
                }
            }
        }
        lifted
    }

    async fn report_ended(&mut self, hold: &DeploymentHold, why: HoldEndReason, group: Option<&Group>) {
        self.active.remove(&hold.uid);
        tracing::info!(group = %hold.group, hold = hold.name, operation = hold.operation, instance = hold.instance, holder = hold.holder, ?why, "deployment hold ended");
        if let (HoldEndReason::Revoked, Some(group)) = (why, group) {
            let message = format!(
                "deployment hold of operation \"{}\" on instance \"{}\", held by {}, revoked: the primary has changed since \
                 the hold was taken (topology generation {}, now {})",
                hold.operation, hold.instance, hold.holder, hold.topology_generation, group.status.topology_generation
            );
            self.store
                .emit_event(group, EventReason::DeploymentLeaseRevoked, &message)
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::processes::SimHolds;
    use bloodraven_types::{ConfigDuration, ResourceVersion};

    use super::*;

    /// A hold is deleted when it is not renewed for its full duration, and immediately when the primary has changed
    /// since it was taken.
    /// spec: PF-TOP-07
    #[test]
    fn a_hold_ends_with_its_time_or_with_the_primary() {
        let world = WorldBuilder::new(1).build();
        let mut group = world.group();
        let hold = DeploymentHold {
            name: "hold.deploy.web.orders".to_owned(),
            uid: ObjectUid::new("lease-1"),
            resource_version: ResourceVersion::new("1"),
            group: group.key.clone(),
            group_uid: Some(group.uid.clone()),
            operation: "deploy".to_owned(),
            instance: "web".to_owned(),
            holder: "ci".to_owned(),
            duration: ConfigDuration::seconds(30),
            topology_generation: 0,
            since: None,
        };
        for (moved, wait) in [(0, 30), (1, 0)] {
            group.status.topology_generation = moved;
            let groups = BTreeMap::from([(group.key.clone(), group.clone())]);
            let mut holds = Holds::new(SimHolds(world.clone()), world.store(), world.clock());
            world.state().api.holds = vec![hold.clone()];
            holds.apply_event(HoldEvent::Applied(Box::new(hold.clone())));
            let scenario = async {
                assert!(
                    wait == 0 || holds.delete_expired(&groups).await.is_empty(),
                    "the hold is still active"
                );
                world.time.sleep(Duration::from_secs(wait)).await;
                assert_eq!(holds.delete_expired(&groups).await, [group.key.clone()]);
                assert!(world.state().api.holds.is_empty());
            };
            world.run(scenario).unwrap();
        }
    }
}
