//! The bus on NATS: one stream, messages that are acted on at once, and durable consumers for what was missed.
//!
//! ```text
//! NatsBus: publish ──subject──► core subscription ─┐
//!             │                                    ├─ same id, first wins ─► Inbox ─► handler ─► ack
//!             └─repeat, same id─► BLOODRAVEN_RUNS ─► durable pull consumer ─┘
//! ```
//!
//! No caller waits for the stream: losing an R3 leader stalls its acknowledgements for seconds, and a write outage
//! must not. A message on the subject is acted on at once; the stream's copy of it is for programs that missed it.
//!
//! This crate decides nothing, and what it delivers is a hint: it may come twice, late, or not at all.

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
pub use inquiry::{answer_caches, answer_rights, answer_sites, ask_rights, ask_site};
pub use presence::Presence;
pub use publisher::NatsBus;
pub use records::RecordFeed;
pub use runs::read_run;
pub use stream::{STREAM, ensure_stream};
