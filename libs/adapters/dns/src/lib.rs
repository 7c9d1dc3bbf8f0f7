//! The DNS adapter. It points a record at the primary with dynamic updates (RFC 2136) signed with a shared key (TSIG,
//! RFC 8945). An update counts as complete only once the zone's primary name server returns the new address.
//!
//! ```text
//! query ─► up to date? done
//!       └► replace, if unchanged since the query ─► query again ─► up to date? done, otherwise an error
//! ```
//!
//! All messages use TCP, so an off-path attacker cannot forge a response, and an update is applied at most once.

mod error;
mod messages;
mod server;
mod updates;

pub use updates::DnsUpdates;
