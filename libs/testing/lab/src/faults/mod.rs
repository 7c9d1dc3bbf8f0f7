//! Fault-injecting proxies: [`HttpFaultProxy`] in front of the API server, and [`TcpFaultProxy`] in front of any other
//! server.
//!
//! ```text
//! process ─► HttpFaultProxy ── first rule that matches ─► kube-apiserver
//! process ─► TcpFaultProxy  ── one fault for each direction ─► MySQL, NATS, Valkey
//! process ─► CallerProxy    ── the same, for one caller and not the others ─► sidecars
//! process ─► FaultNetwork   ── cuts and delays by server and by caller ─► any number of servers
//! ```
//!
//! Without a fault, the proxies forward everything. They run in the test's process, so no fault outlives the test.

mod caller;
mod http;
mod network;
mod rule;
mod socket_owner;
mod tcp;

pub use caller::CallerProxy;
pub use http::HttpFaultProxy;
pub use network::{FaultNetwork, LinkFault, LinkHandle, LinkRule};
pub use rule::{HttpFault, HttpRule, RuleHandle};
pub use tcp::{Direction, TcpFault, TcpFaultProxy};
