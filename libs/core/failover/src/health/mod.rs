//! Determines from site probes which site is the primary, and whether it is lost.

pub mod blocked_primary;
pub mod detection;
pub mod host_silence;
pub mod last_working;
pub mod readers;
pub mod renewals;
pub mod topology;
pub mod without_writer;
