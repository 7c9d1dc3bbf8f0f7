//! Planned and emergency failovers, and their checks: pure functions from (record, input, now) to (next record, effects).
//!
//! ```text
//! annotation ─► Admitting ─► Fencing ─► Draining ─► WaitingForLag ─► [cache] ─► Promoting ─► Publishing ─► Succeeded
//!                   │           └──────────┴──────────────┴───────────────┴──► RollingBack ─► Failed
//!                   └──► Failed{NotStarted}
//! ```
//!
//! This crate uses no clock, I/O, randomness or async. The caller passes in `now` and any new ids. Crash recovery calls
//! the same functions again, because all the state they need is in the object.

pub mod checks;
pub mod emergency;
pub mod planned;

pub use planned::{Refusal, commands, needs_holds, needs_ticks, step};
