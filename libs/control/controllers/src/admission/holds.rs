//! Deletes deployment holds that have expired, and reports those that were revoked.
//!
//! A hold is in effect as long as its Lease exists, so the admission controller must delete expired Leases. It times
//! each Lease on its own monotonic clock, and deletes exactly the version that stayed unchanged for the full duration.
//! A concurrent renewal wins, and a restart of this process can only extend a hold.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::hold::{self, HoldWatch};
use bloodraven_ports::{Clock, GroupStore, HoldEvent, HoldStore};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{EventReason, Group, GroupKey, ObjectUid};

/// How often holds are checked for expiry.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the Lease of a revoked hold stays, so that its owner's renewals fail instead of creating a new hold.
const REVOKED_RETENTION: Duration = Duration::from_secs(600);

/// The active holds, as reported by the watch.
pub struct Holds<H, S, C> {
    holds: H,
    store: S,
    clock: C,
    watch: HoldWatch,
    active: BTreeMap<ObjectUid, DeploymentHold>,
    /// When each revocation was reported, on the monotonic clock.
    revoked: BTreeMap<ObjectUid, Duration>,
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
            revoked: BTreeMap::new(),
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
        self.revoked.retain(|uid, _| self.active.contains_key(uid));
        for hold in self.active.values() {
            // The expiry timer starts when a version is first seen.
            self.watch
                .remaining_time(hold, self.clock.monotonic(), self.clock.now());
        }
        lifted
    }

    /// Ends the expired and the revoked holds, and returns their groups.
    pub(super) async fn delete_expired(&mut self, groups: &BTreeMap<GroupKey, Group>) -> Vec<GroupKey> {
        let (monotonic, now) = (self.clock.monotonic(), self.clock.now());
        let (mut obsolete, mut lifted) = (Vec::new(), Vec::new());
        for hold in self.active.values() {
            if let Some(group) = groups.get(&hold.group)
                && let Some(cause) = hold::describe_revocation(hold, group)
            {
                if let Some(since) = self.revoked.get(&hold.uid) {
                    obsolete.extend((monotonic >= *since + REVOKED_RETENTION).then(|| hold.clone()));
                    continue;
                }
                self.revoked.insert(hold.uid.clone(), monotonic);
                log_end(hold, HoldEndReason::Revoked);
                let (operation, instance, owner) = (&hold.operation, &hold.instance, hold::owner_of(hold));
                let message = format!(
                    "deployment hold of operation \"{operation}\" on instance \"{instance}\", held by {owner}, revoked: {cause}"
                );
                self.store
                    .emit_event(group, EventReason::DeploymentLeaseRevoked, &message)
                    .await;
                lifted.push(hold.group.clone());
            } else if self.watch.remaining_time(hold, monotonic, now).is_zero() {
                obsolete.push(hold.clone());
            }
        }
        for hold in obsolete {
            match self.holds.delete_hold(&hold).await {
                Ok(true) => {
                    self.active.remove(&hold.uid);
                    if self.revoked.remove(&hold.uid).is_none() {
                        log_end(&hold, HoldEndReason::Expired);
                        lifted.push(hold.group);
                    }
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
}

fn log_end(hold: &DeploymentHold, why: HoldEndReason) {
    tracing::info!(group = %hold.group, hold = hold.name, operation = hold.operation, instance = hold.instance, holder = hold.holder, ?why, "deployment hold ended");
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::processes::SimHolds;
    use bloodraven_types::{ConfigDuration, ResourceVersion};

    use super::*;

    /// A hold ends when it is not renewed for its full duration, and at once when the primary changes, which keeps its
    /// Lease for a while.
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
                assert_eq!(world.state().api.holds.is_empty(), moved == 0);
                world.time.sleep(REVOKED_RETENTION).await;
                assert!(holds.delete_expired(&groups).await.is_empty());
                assert!(world.state().api.holds.is_empty());
            };
            world.run(scenario).unwrap();
        }
    }
}
