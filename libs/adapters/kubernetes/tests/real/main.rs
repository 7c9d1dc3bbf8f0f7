//! The adapter against a real API server.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a helper of a test fails by panicking"
)]

mod ambiguity;
mod cluster;
mod definition;
mod events;
mod holds;
mod leadership;
mod publication;
mod rbac;
mod store;
mod taints;
mod watch;
