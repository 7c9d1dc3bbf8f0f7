//! The message bus on NATS: core subscriptions for immediate delivery, and one stream with durable consumers for missed
//! messages.
//!
//! ```text
//! NatsBus: publish ──subject──► core subscription ─┐
//!             │                                    ├─ same id, first wins ─► Inbox ─► handler ─► ack
//!             └─repeat, same id─► BLOODRAVEN_RUNS ─► durable pull consumer ─┘
//! ```
//!
//! No caller waits for the stream: losing an R3 leader stalls acknowledgements for seconds, which must not prolong a
//! write outage. Messages are handled as soon as they arrive on their subject. The stream's copy is for components that
//! missed them.
//!
//! This crate makes no decisions. Every message is only a hint: it may arrive twice, late, or not at all.

mod backlog;
mod connection;
mod error;
mod inbox;
mod inquiry;
mod presence;
mod publisher;
mod recent;
mod records;
mod repeat;
mod runs;
mod stream;

pub use connection::{BusOptions, Connection, Credentials, connect};
pub use error::{Error, Result};
pub use inbox::{Delivery, Inbox, InboxOptions, durable_config};
pub use inquiry::{
    request_permissions, request_site_probe, serve_cache_checks, serve_permission_inquiries, serve_site_probes,
};
pub use presence::Presence;
pub use publisher::NatsBus;
pub use records::RecordFeed;
pub use runs::read_run;
pub use stream::{STREAM, ensure_stream};
