//! Deployment holds, with which a deployment makes planned failovers, ordered updates and in-place restores wait.
//!
//! A hold is a `coordination.k8s.io/Lease`, and is in effect for as long as that object exists and is not revoked. The clocks of two
//! machines are never compared. The admission controller expires a hold after it has watched it stay unchanged for its
//! whole duration on its own monotonic clock, and it deletes exactly the version that it watched (report B42).

use std::time::Duration;

use crate::ids::{GroupKey, ObjectUid, ResourceVersion};
use crate::time::{ConfigDuration, Timestamp};

/// The bounds of a hold's duration (reference, "Deployment coordination").
pub const HOLD_DURATION_BOUNDS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(120));

/// A deployment hold, from one read of its Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentHold {
    /// The Lease's name. The Lease is in the group's namespace.
    pub name: String,
    /// The Lease's UID.
    pub uid: ObjectUid,
    /// The version that was read. Each renewal changes it.
    pub resource_version: ResourceVersion,
    /// The group that is held.
    pub group: GroupKey,
    /// The group's UID. Absent when the Lease has no owner reference.
    pub group_uid: Option<ObjectUid>,
    /// The operation that the hold protects, such as `deploy`.
    pub operation: String,
    /// The instance that the operation applies to, such as `web-7f9c`.
    pub instance: String,
    /// The identity of the holder.
    pub holder: String,
    /// How long the hold lasts after each renewal.
    pub duration: ConfigDuration,
    /// `status.topologyGeneration` when the hold was taken. A later generation revokes the hold (PF-TOP-07).
    pub topology_generation: u64,
    /// When the hold was taken, on the holder's clock. For display only.
    pub since: Option<Timestamp>,
}

/// An active hold, with the fields that admission decisions need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandingHold {
    /// The operation that the hold protects.
    pub operation: String,
    /// The instance that the operation applies to.
    pub instance: String,
    /// The identity of the holder.
    pub holder: String,
    /// The latest time at which the hold expires unless it is renewed, on the reader's clock.
    pub until: Timestamp,
}

impl DeploymentHold {
    /// Whether the hold applies to this object. A group that is recreated under the same name inherits no hold
    /// (PF-CLM-08).
    pub fn is_about(&self, key: &GroupKey, uid: &ObjectUid) -> bool {
        self.group == *key && self.group_uid.as_ref().is_none_or(|own| own == uid)
    }
}
