//! Proxies that cause faults: between the programs and the API server ([`HttpFaultProxy`]), and before any other server
//! ([`TcpFaultProxy`]).
//!
//! ```text
//! program ─► HttpFaultProxy ── first rule that matches ─► kube-apiserver
//! program ─► TcpFaultProxy  ── one fault for each direction ─► MySQL, NATS, Valkey
//! program ─► CallerProxy    ── the same, for one caller and not the others ─► sidecars
//! ```
//!
//! Without a fault both pass everything on. They run in this process, so a fault ends at the latest with the test.

mod caller;
mod http;
mod rule;
mod tcp;

pub use caller::CallerProxy;
pub use http::HttpFaultProxy;
pub use rule::{HttpFault, HttpRule, RuleHandle};
pub use tcp::{Direction, TcpFault, TcpFaultProxy};
