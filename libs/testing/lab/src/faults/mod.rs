//! Fault-injecting proxies: [`HttpFaultProxy`] in front of the API server, and [`FaultNetwork`] in front of any other
//! server.
//!
//! ```text
//! process ─► HttpFaultProxy ── first rule that matches ─► kube-apiserver
//! process ─► FaultNetwork   ── faults by server, caller and direction ─► MySQL, sidecars, any TCP server
//! ```
//!
//! Without a fault, the proxies forward everything. They run in the test's process, so no fault outlives the test.

mod http;
mod network;
mod rule;
mod socket_owner;

pub use http::HttpFaultProxy;
pub use network::{Direction, FaultNetwork, LinkFault, LinkHandle, LinkRule};
pub use rule::{HttpFault, HttpRule, RuleHandle};
