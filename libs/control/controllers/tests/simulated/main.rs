//! Simulation tests of the procedures, the record writer and whole runs: no real servers, no real sleeps, and the same
//! result for the same seed.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a helper of a test fails by panicking"
)]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test picks what it is about out of everything that happened"
)]

mod absences;
mod after_promotion;
mod annotations;
mod cache;
mod catch_up;
mod command_slot;
mod common;
mod convergence;
mod crashes;
mod deployments;
mod drain;
mod durability;
mod emergency;
mod fence;
mod fleet;
mod forgotten_claims;
mod gate;
mod grant;
mod isolated_primary;
mod last_site;
mod leading;
mod lost_volumes;
mod new_leader;
mod new_sites;
mod pace;
mod promote;
mod reclone;
mod record_writer;
mod relay_logs;
mod repair;
mod restore;
mod rollback;
mod round_trips;
mod scenario;
mod semi_sync;
mod single_writer;
mod slow_sites;
mod stale_commands;
mod writable;
