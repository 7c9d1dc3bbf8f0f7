//! The topology manager has three jobs: to [`observe`] the sites, to [`repair`] them between failovers, and to execute the
//! [`commands`] of a failover that rely on its own probes. The other modules are shared by those.

pub mod commands;
mod context;
pub mod group;
pub mod latest_probes;
pub mod observe;
pub mod repair;
pub mod report;
mod routine;
mod site;
pub mod steps;

use bloodraven_types::Group;

pub use commands::TopologyManager;

/// Whether a group's tasks can keep running with this new version of the group. They restart if the spec changed or the
/// group was deleted and recreated. The old tasks' state is in the object, and [`Steps`](steps::Steps) tracks any of
/// their steps still in flight (PF-CLM-09).
pub fn can_keep_tasks(known: &Group, now: &Group) -> bool {
    if known.uid != now.uid {
        tracing::info!(group = %now.key, uid = %now.uid, "group recreated, restarting topology manager");
    }
    // The tasks remember transactions that a restore discards, and would report them as lost.
    let restore = |group: &Group| {
        (group.status.restore.as_ref()).map(|restore| (restore.marker, restore.epoch, restore.completion_time))
    };
    known.uid == now.uid && known.spec == now.spec && restore(known) == restore(now)
}
