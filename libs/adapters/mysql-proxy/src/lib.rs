//! A MySQL proxy that moves client sessions to the new primary during a failover.
//!
//! ```text
//! client ─► client_login ─► session ─► upstream ─► primary
//!                              ▲▼ shared              ▲
//!            Route ─► proxy ─► View ◄─► monitor ──────┘  registers, surveys session state, reports pinned sessions
//! ```
//!
//! Each client has at most one server connection. A command is sent once: if its response is lost, the client's
//! connection is closed. A session is *pinned* while it has state that cannot move, and *detached* while it has no
//! server connection. [`bloodraven_ports::proxy`] describes how the fencer waits for the proxy.

mod budget;
mod catalog;
mod client_login;
mod error;
mod former_ids;
mod instruments;
mod login_checks;
mod metric;
mod monitor;
mod mutex;
mod options;
mod passwords;
mod proxy;
mod rsa;
mod session;
mod shared;
mod shedding;
mod survey;
mod surveyor;
mod tls;
mod upstream;
mod wire;

pub use metric::describe_metrics;
pub use options::{KeyPair, Options, Primary, Route, TlsOptions};
pub use proxy::Proxy;
pub use tls::TlsError;
