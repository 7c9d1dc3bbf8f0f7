//! Invariants that are checked throughout every simulation and at its end.
//!
//! ```text
//! statement reaches a server ─► statement.rs      record is committed ─► record.rs      simulation ends ─► completion.rs
//! ```
//!
//! The checks inspect the actual state of the world, never a process's view of it. Manual changes to a server are
//! recorded, so that a process is not blamed for a change before it could have observed it.

mod cache;
mod completion;
mod contents;
mod in_sync;
mod lease;
mod record;
mod restore;
mod statement;

pub use crate::violation::{Invariant, Violation};
pub use completion::{COMPLETION_TIMEOUT, Expectation};
pub use lease::LEASE_RECOVERY_TIMEOUT;
