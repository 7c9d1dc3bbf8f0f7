//! Runtime code shared by the controllers on top of the service framework: clients built from configuration, leader
//! election, the group watch, and command delivery.
//!
//! ```text
//! config ─► Clients { bus, store, … } ─► lead: one replica acts        inbox ─► serve ─► commands of one group ─► Work
//! ```

mod acknowledgement;
mod clients;
mod config;
mod dry_runs;
mod groups;
mod lead;
mod readiness;
pub mod rights;
mod serve;

pub use acknowledgement::Acknowledgement;
pub use clients::{Clients, DatabaseContext, GroupTools};
pub use config::{BusOnlyConfig, DatabaseConfig, SidecarsConfig};
pub use dry_runs::DryRuns;
pub use groups::group_news;
pub use lead::lead;
pub use serve::serve;
