//! Invariants that are checked throughout every simulation and at its end.
//!
//! ```text
//! statement reaches a server ─► statement.rs      record is committed ─► record.rs      simulation ends ─► ending.rs
//! ```
//!
//! The checks inspect the actual state of the world, never a process's view of it. Manual changes to a server are
//! recorded, so that a process is not blamed for a change before it could have observed it.

mod cache;
mod ending;
mod lease;
mod record;
mod statement;
mod violation;
mod witness;

pub use ending::{COMPLETION_TIMEOUT, Expectation};
pub use lease::LEASE_RECOVERY_TIMEOUT;
pub use violation::{Invariant, Violation};
pub(crate) use witness::{AcknowledgedWrite, Witness};
