//! From probes to the status: which site is the primary, whether it is lost, each site's problems, and the conditions.
//!
//! This crate only judges. A change to a server is decided in `bloodraven-failover` or `bloodraven-reconcile`.

pub mod blocked_primary;
pub mod detection;
pub mod fitness;
pub mod kills;
pub mod last_working;
pub mod readers;
pub mod renewals;
pub mod status;
pub mod topology;
pub mod without_writer;
