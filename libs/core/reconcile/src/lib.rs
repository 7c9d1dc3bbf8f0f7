//! The changes between failovers: replicas, repairs, reclones, standbys, restores, the purge of binary logs, and the growth of volumes.
//!
//! Each function compares what was observed with what the object asks for, and returns the next change.

pub mod binary_logs;
pub mod repair;
pub mod replica;
pub mod restore;
pub mod standby;
pub mod volumes;
