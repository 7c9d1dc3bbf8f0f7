//! The topology manager: answers for claims, ends the lease of a lost primary, keeps followers at the primary, and repairs.

mod ackers;
mod cache_check;
mod commands;
pub mod converge;
pub mod dry_run;
pub mod dry_run_requests;
pub mod end_lease;
pub mod grant;
pub mod group;
pub mod latest_probes;
mod lease_sight;
pub mod loss_detector;
mod maintenance;
mod observations;
pub mod preflight;
pub mod repair;
mod repairer;
pub mod report;
pub mod semi_sync;
mod sidecars;
mod site;
pub mod steps;
pub mod survey;

use bloodraven_types::Group;

pub use commands::TopologyManager;

/// Whether the tasks that look after a group go on with its next version. For another spec, and for a group that was deleted and made again,
/// they begin anew: what the former ones knew is in the object, and a step of theirs that is still in flight is told by
/// [`Steps`](steps::Steps) (PF-CLM-09).
pub fn goes_on(known: &Group, now: &Group) -> bool {
    if known.uid != now.uid {
        tracing::info!(group = %now.key, uid = %now.uid, "group recreated, restarting topology manager");
    }
    known.uid == now.uid && known.spec == now.spec
}
