//! The topology manager: runs the checks before a claim, revokes a lost primary's lease, keeps replicas replicating
//! from the primary, and repairs the topology.

mod account_check;
mod ackers;
mod cache_check;
mod commands;
pub mod converge;
mod data_problems;
pub mod dry_run;
pub mod dry_run_requests;
pub mod end_lease;
pub mod failover_slots;
pub mod grant;
pub mod group;
pub mod latest_probes;
mod lease_watch;
mod log_monitor;
pub mod loss_detector;
mod maintenance;
mod observations;
pub mod preflight;
mod reader_locks;
mod readiness;
pub mod repair;
mod repairer;
pub mod report;
mod routine;
pub mod semi_sync;
mod sidecars;
mod site;
mod spare_ackers;
pub mod steps;
pub mod survey;
mod table_comparison;
mod target_locks;

use bloodraven_types::latest::Group;

pub use commands::TopologyManager;

/// Whether a group's tasks can keep running with this new version of the group. They restart if the spec changed or the
/// group was deleted and recreated. The old tasks' state is in the object, and [`Steps`](steps::Steps) tracks any of
/// their steps still in flight (PF-CLM-09).
pub fn can_keep_tasks(known: &Group, now: &Group) -> bool {
    if known.uid != now.uid {
        tracing::info!(group = %now.key, uid = %now.uid, "group recreated, restarting topology manager");
    }
    // The tasks remember transactions that a restore discards, and would report them as lost.
    known.uid == now.uid && known.spec == now.spec && known.status.restore == now.status.restore
}
