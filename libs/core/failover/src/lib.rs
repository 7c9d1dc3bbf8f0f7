//! Failover decision logic: pure functions from (record, input, now) to (next record, effects).
//!
//! ```text
//! annotation ─► Admitting ─► Fencing ─► Draining ─► WaitingForLag ─► [cache] ─► Promoting ─► Publishing ─► Succeeded
//!                   │           └──────────┴──────────────┴───────────────┴──► RollingBack ─► Failed
//!                   └──► Failed{NotStarted}
//! ```
//!
//! This crate uses no clock, I/O, randomness or async. The caller passes in `now` and any new ids. Crash recovery calls
//! the same functions again, because all the state they need is in the object.

pub mod archiver;
pub mod binary_logs;
pub mod cache_topology;
pub mod checks;
pub mod deadlines;
pub mod durability;
pub mod emergency;
pub mod encryption;
pub mod fitness;
pub mod health;
pub mod kills;
pub mod lease;
pub mod lineage;
pub mod names;
pub mod ownership;
pub mod planned;
pub mod repair;
pub mod replica;
pub mod restore;
pub mod standby;
pub mod status;
mod step;
pub mod view;

pub use bloodraven_types::Outcome;
pub use planned::{Refusal, Settlement, commands, needs_holds, needs_ticks, step};
pub use step::{Effect, IllegalInput, Input, LogLine, Step, Verdict, Write};
