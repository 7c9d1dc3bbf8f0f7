//! Deployment holds: ending those that were not renewed or that a topology change has overtaken.
//!
//! A hold stands for as long as its Lease is there, so a program has to delete the Lease when its time is up. The admission program does:
//! it watches each Lease on its own monotonic clock, and deletes exactly the version that has stayed unchanged for its whole duration. A
//! renewal on its way wins, and a restart of this process only lets a hold stand for longer.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::hold::{self, HoldWatch};
use bloodraven_ports::{Clock, GroupStore, HoldEvent, HoldStore};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{EventReason, Group, GroupKey, ObjectUid};

/// How often holds are looked at.
pub(super) const LOOK: Duration = Duration::from_millis(500);

/// The holds that stand, as the watch has told.
pub struct Holds<H, S, C> {
    holds: H,
    store: S,
    clock: C,
    watch: HoldWatch,
    standing: BTreeMap<ObjectUid, DeploymentHold>,
}

/// Why a hold is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HoldEnd {
    Expired,
    Revoked,
}

impl<H: HoldStore, S: GroupStore, C: Clock> Holds<H, S, C> {
    /// Knows of no hold yet. `store` says of a group that a hold of it was revoked.
    pub fn new(holds: H, store: S, clock: C) -> Self {
        Self {
            holds,
            store,
            clock,
            watch: HoldWatch::default(),
            standing: BTreeMap::new(),
        }
    }

    /// Takes news in. Returns the groups that are held less than before: a request that waited may go on.
    pub(super) fn seen(&mut self, event: HoldEvent) -> Vec<GroupKey> {
        let lifted = match event {
            HoldEvent::Applied(hold) => {
                self.standing.insert(hold.uid.clone(), *hold);
                Vec::new()
            }
            HoldEvent::Deleted { uid, group } => {
                self.standing.remove(&uid);
                vec![group]
            }
            HoldEvent::Listed(all) => {
                let now: BTreeMap<ObjectUid, DeploymentHold> =
                    all.into_iter().map(|hold| (hold.uid.clone(), hold)).collect();
                let before = std::mem::replace(&mut self.standing, now);
                let gone = before
                    .into_values()
                    .filter(|hold| !self.standing.contains_key(&hold.uid));
                gone.map(|hold| hold.group).collect()
            }
        };
        self.watch.keep(self.standing.keys());
        for hold in self.standing.values() {
            // The count begins when a version is first seen.
            self.watch.left(hold, self.clock.monotonic(), self.clock.now());
        }
        lifted
    }

    /// Ends what is over, and returns the groups that it held.
    pub(super) async fn look(&mut self, groups: &BTreeMap<GroupKey, Group>) -> Vec<GroupKey> {
        let (monotonic, now) = (self.clock.monotonic(), self.clock.now());
        let mut over = Vec::new();
        for hold in self.standing.values() {
            let group = groups.get(&hold.group);
            if group.is_some_and(|group| hold::is_revoked(hold, group)) {
                over.push((hold.clone(), HoldEnd::Revoked));
            } else if self.watch.left(hold, monotonic, now).is_zero() {
                over.push((hold.clone(), HoldEnd::Expired));
            }
        }
        let mut lifted = Vec::new();
        for (hold, why) in over {
            match self.holds.end_hold(&hold).await {
                Ok(true) => {
                    self.ended(&hold, why, groups.get(&hold.group)).await;
                    lifted.push(hold.group);
                }
                // It was renewed or is gone: the watch tells.
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(group = %hold.group, hold = hold.name, %error, "a deployment hold was not ended; it is tried again");
                }
            }
        }
        lifted
    }

    async fn ended(&mut self, hold: &DeploymentHold, why: HoldEnd, group: Option<&Group>) {
        self.standing.remove(&hold.uid);
        tracing::info!(group = %hold.group, hold = hold.name, operation = hold.operation, instance = hold.instance, holder = hold.holder, ?why, "a deployment hold is over");
        if let (HoldEnd::Revoked, Some(group)) = (why, group) {
            let message = format!(
                "deployment hold of operation \"{}\" on instance \"{}\", held by {}, revoked: the primary role has moved since \
                 it was taken (topology generation {}, now {})",
                hold.operation, hold.instance, hold.holder, hold.topology_generation, group.status.topology_generation
            );
            self.store
                .emit(group, EventReason::DeploymentLeaseRevoked, &message)
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::Setting;
    use bloodraven_sim::processes::SimHolds;
    use bloodraven_types::{ConfigDuration, ResourceVersion};

    use super::*;

    /// A hold is ended when it was not renewed for its whole duration, and at once when the primary has moved since it was taken.
    /// spec: PF-TOP-07
    #[test]
    fn a_hold_ends_with_its_time_or_with_the_primary() {
        let world = Setting::new(1).build();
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
            holds.seen(HoldEvent::Applied(Box::new(hold.clone())));
            let looks = async {
                assert!(wait == 0 || holds.look(&groups).await.is_empty(), "it stands");
                world.time.sleep(Duration::from_secs(wait)).await;
                assert_eq!(holds.look(&groups).await, [group.key.clone()]);
                assert!(world.state().api.holds.is_empty());
            };
            world.run(looks).unwrap();
        }
    }
}
