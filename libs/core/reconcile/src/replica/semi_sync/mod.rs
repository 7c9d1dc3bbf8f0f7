//! The plans that enforce `spec.durability`. Each returns the problem that keeps its site from meeting the spec, if any.
//!
//! They keep the invariant of [`bloodraven_group::durability`] with two procedures.
//!
//! ```text
//! weaken   role lock ─► write the record, with a new generation ─► statement
//! verify   read the generation ─► statement ─► start times ─► barrier ─► members have it ─► write if the generation is unchanged
//! ```
//!
//! Admitting a member and lowering the count weaken. Raising the count, removing a member and renewing a start time verify. So
//! the record never promises more than the servers do, wherever a pass ends, and whatever a stale second one does.

mod acknowledger;
mod commits;
mod lower;
mod rules;
mod stopped;
mod verify;

pub use acknowledger::Acknowledger;
pub use commits::Commits;
pub use stopped::StoppedMember;
