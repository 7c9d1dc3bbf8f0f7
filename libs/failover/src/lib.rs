//! The decisions: pure functions from (record, input, now) to (next record, what to say about it).
//!
//! ```text
//! annotation ─► Admitting ─► Fencing ─► Draining ─► WaitingForLag ─► [cache] ─► Promoting ─► Publishing ─► Succeeded
//!                   │           └──────────┴──────────────┴───────────────┴──► RollingBack ─► Failed
//!                   └──► Failed{NotStarted}
//! ```
//!
//! No clock, no socket, no randomness, no async: `now` and fresh ids come in with the input. Recovery is replay
//! through the same function, since everything that it needs is in the object that it is given.

mod answers;
pub mod automation_hold;
pub mod blocked_primary;
pub mod blocker_wait;
pub mod cache_topology;
pub mod channel_tls;
pub mod claim;
pub mod claimant;
pub mod deadlines;
pub mod detection;
pub mod durability;
pub mod emergency;
pub mod fitness;
pub mod gtids;
pub mod healing;
pub mod history;
pub mod hold;
pub mod judge;
pub mod lag;
pub mod leadership;
pub mod lease;
pub mod outage;
pub mod planned;
pub mod preflight;
pub mod reclone;
pub mod recovery;
pub mod repair;
pub mod roles;
pub mod schedule;
mod step;
pub mod summary;
pub mod topology;
pub mod waits;
pub mod without_writer;

pub use bloodraven_types::Outcome;
pub use planned::{Refusal, Settlement, asks_for_holds, commands, needs_attention, step};
pub use step::{Effect, Illegal, Input, LogLine, Step, Verdict, Write};
