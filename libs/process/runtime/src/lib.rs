//! Runtime code shared by the controllers on top of the service framework: clients built from configuration, leader
//! election, the group watch, and command delivery.
//!
//! ```text
//! config ─► Clients { bus, store, … } ─► lead: one replica acts        inbox ─► serve ─► commands of one group ─► handler
//! ```

mod acknowledgement;
mod clients;
mod config;
mod dry_runs;
mod groups;
mod lead;
pub mod permissions;
mod readiness;
mod security;
mod serve;

pub use acknowledgement::Acknowledgement;
pub use clients::{Clients, DatabaseContext, ProductionPorts, TopologyContext, mysql_options};
pub use config::{BusOnlyConfig, DatabaseConfig, SidecarsConfig};
pub use dry_runs::DryRuns;
pub use groups::{follow_write_leases, watch_group_events};
pub use lead::run_as_leader;
pub use serve::serve;
