//! Replaces the data of a group's sites with a restored copy.
//!
//! ```text
//! check ─► rebuild ─► rehearse ─► claim ─► fence ═► status.restore ═► close all ─► clone ─► journal ─► release ─► reclones
//! ```
//!
//! Before `status.restore` is written, an error gives the group back unchanged. After that, the claim is kept until this
//! restore or a later one is complete. Each attempt derives the remaining work from the servers.
//!
//! The restore makes no server writable. It records a primary, which the topology manager then re-asserts. The topology manager
//! also reclones the sites that commits do not need.

mod attempt;
mod backup;
mod claim;
mod cloning;
mod error;
mod install;
mod preflight;
mod reclones;
mod site;

pub use attempt::{Attempt, Session};
pub use backup::Backup;
pub use claim::{read as read_claim, release_if_unchanged};
pub use error::RestoreError;
pub use install::install;
pub use site::Site;
