//! Observes a group's sites, writes their status, and detects a lost primary.

pub(super) mod account_check;
mod data_problems;
pub mod failover_slots;
mod findings;
mod host_check;
mod inspections;
mod keys;
mod lease_watch;
pub(super) mod log_monitor;
pub mod loss_detector;
pub(super) mod observations;
mod probes;
pub(super) mod readiness;
pub(super) mod sidecars;
pub(super) mod table_comparison;
pub(super) mod topology;
