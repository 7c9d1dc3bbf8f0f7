//! The plans that enforce `spec.durability`. Each returns the problem that keeps its site from meeting the spec, if any.
//!
//! ```text
//! replica    list the site ─► enable semi-sync ─► restart the receiver
//! primary    enough replicas acknowledge ─► set wait count, no fallback, enable ─► record as in force
//! ```
//!
//! An emergency failover relies on the status. It is therefore written before a site starts acknowledging or a primary
//! waits for fewer replicas, and after the opposite changes. Nothing here stalls writes that were flowing: the primary
//! starts waiting only once enough replicas acknowledge.

mod acknowledger;
mod commits;
mod rules;

pub use acknowledger::Acknowledger;
pub use commits::Commits;
