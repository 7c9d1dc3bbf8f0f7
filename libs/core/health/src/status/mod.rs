//! Values derived from a group's status: its conditions, labels, write outage and last failover.

pub mod availability;
mod blocked_commits;
mod late_loss;
pub mod operations;
pub mod outage;
pub mod readiness;
pub mod roles;
pub mod run_history;
pub mod semi_sync_events;
pub mod spread;
pub mod standby_conditions;
pub mod summary;
