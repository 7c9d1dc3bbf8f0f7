//! Proxies that cause faults: between the programs and the API server ([`HttpFaultProxy`]), and before any other server
//! ([`TcpFaultProxy`]).
//!
//! ```text
//! program ─► HttpFaultProxy ── first rule that matches ─► kube-apiserver
//! program ─► TcpFaultProxy  ── one fault for each direction ─► MySQL, NATS, Valkey
//! program ─► CallerProxy    ── the same, for one caller and not the others ─► sidecars
//! program ─► FaultNetwork   ── cuts and delays by server and by caller ─► any number of servers
//! ```
//!
//! Without a fault they pass everything on. They run in this process, so a fault ends at the latest with the test.

mod caller;
mod http;
mod network;
mod rule;
mod tcp;

pub use caller::CallerProxy;
pub use http::HttpFaultProxy;
pub use network::{FaultNetwork, LinkFault, LinkHandle, LinkRule};
pub use rule::{HttpFault, HttpRule, RuleHandle};
pub use tcp::{Direction, TcpFault, TcpFaultProxy};
