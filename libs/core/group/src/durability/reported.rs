//! The durability of a group as the metrics and the plugin report it.

use bloodraven_types::Group;

use super::{is_alone, recorded_count};
use crate::{fitness, primary, standby};

/// The number of acknowledgements that the primary's commits are known to wait for: 0 if it is [alone](is_alone). `None` for an
/// asynchronous group, a standby, a group of one site and a group without a primary.
pub fn primary_count(group: &Group) -> Option<u32> {
    (group.spec.wait_count()).filter(|_| !standby::is_standby(group) && !group.spec.has_one_site())?;
    let server = fitness::status_of(group, primary::published(group)?)?.server_uuid?;
    // A promotion opens the server with its count shortly before the status records it.
    Some(recorded_count(group, server).max((!is_alone(group)).into()))
}

/// Whether a failover may lose any number of acknowledged writes. Such a group may have stored `Async` only because it was the
/// default of release 0.4.0: `spec.replication.maxDataLossSeconds` is the statement that a group accepts loss.
pub const fn has_unlimited_loss(group: &Group) -> bool {
    !group.spec.has_one_site()
        && group.spec.wait_count().is_none()
        && group.spec.replication.max_data_loss_seconds.is_none()
}
