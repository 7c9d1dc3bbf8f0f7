//! All of Bloodraven on one machine: real servers, the eight controllers as processes, and one failover group.
//!
//! ```text
//! Stack::up ─► Lab (MySQL ×3, NATS ×3, API server) ─► manifests, pods, group ─► controllers ─► settled: first site active
//! request_failover, kubectl, plugin ─► wait_for_end ─► timeline, logs, ledger report ─► down
//! ```
//!
//! A test requests a failover with kubectl, as an administrator would, and checks the state that an administrator can
//! see. It can also kill, pause and restart any component or server at any time. Dropping the [`Stack`] stops
//! everything.
//!
//! ```no_run
//! use std::time::Duration;
//! use bloodraven_stack::{Component, Stack, StackOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let stack = Stack::up(StackOptions::for_test("kill-promoter")).await?;
//! let ledger = stack.start_ledger().await?;
//! let asked = stack.request_failover("pdx").await?;
//! stack.kill(Component::Promoter).await?;
//! stack.start(Component::Promoter).await?;
//! let group = stack.wait_for_end(&asked, Duration::from_secs(60)).await?;
//! let report = stack.verify_ledger(ledger).await?;
//! assert!(report.is_clean());
//! stack.down().await?; // fails if a component logged an error
//! # Ok(())
//! # }
//! ```

mod access;
mod backup;
mod cache_objects;
pub mod certificates;
mod control;
mod emergency;
mod encryption;
mod error;
mod files;
mod gate;
mod group;
mod keyring_wrapper;
mod ledger;
mod lines;
mod log_check;
mod logs;
mod network;
mod options;
mod process;
mod program;
mod proxies;
mod replicas;
mod sessions;
mod sidecars;
mod situation;
pub mod spawner;
mod stack;
mod standby;
mod storage;
mod timeline;
mod users;

pub use backup::{Extraction, PlainServer};
pub use bloodraven_lab as lab;
pub use bloodraven_ledger as ledger_report;
pub use emergency::{Drill, is_followed, metric};
pub use error::StackError;
pub use gate::{Gate, HeldStatement, HoldPoint};
pub use group::{FailoverRequest, GroupObject};
pub use ledger::RunningLedger;
pub use lines::{SiteLink, SiteLinks};
pub use logs::LogLine;
pub use network::Network;
pub use options::StackOptions;
pub use program::Component;
pub use replicas::Replica;
pub use sessions::{SessionReport, SessionWriter};
pub use situation::{Guarantees, SITUATIONS_VARIABLE, Situation};
pub use stack::{CONTROLLERS, FIRST_SIDECAR, Stack};
pub use standby::{OutsideServer, Pair};
pub use storage::{Archive, Storage};
pub use timeline::{PhaseTime, Timeline};
pub use users::PasswordFile;
