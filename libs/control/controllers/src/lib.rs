//! The logic of the controllers, written against the ports. Each directory holds the procedures of one controller.
//!
//! ```text
//! command ─► procedure ─► Database (live reads, role changes) + GroupStore (uncached claim) ─► fact
//! fact ─► status writer ─► decision of libs/core/failover ─► conditional write ─► commands, events
//! ```
//!
//! The same code runs in production and in simulation. No procedure acts on a message alone: before each statement that
//! changes a role, it reads the claim again, uncached, under the server's role lock.

pub mod admission;
pub mod common;
pub mod dragonfly_promoter;
pub mod fencer;
pub mod lag_watcher;
pub mod promoter;
pub mod publisher;
pub mod replica;
pub mod restore;
pub mod sidecar;
pub mod status_writer;
pub mod topology_manager;

pub use common::sessions::SessionPool;
pub use common::step_context::{CancelFlag, LossWindow, ReceivedCommand, StepContext};
