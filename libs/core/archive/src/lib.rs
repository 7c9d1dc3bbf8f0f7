//! The format of a backup archive, and the decisions about it: how it follows a group's history, what a restore
//! replays, and what may be deleted.
//!
//! ```text
//! journal   1 ─ 2 ─ 3 ─ 4 │ 5 ─ 6 ─ 7 ─ 8     a promotion begins section 5, and discards the end of entry 4
//!               ▲             └─ 9 ─ 10       a restore to entry 6 begins timeline 2
//!             backup
//! ```
//!
//! The journal is a sequence of entries that are never changed. A server reuses the GTIDs of discarded transactions, so
//! a GTID identifies a transaction only together with its section.

mod automatic;
mod format;
mod journal;
mod outline;
mod plan;
mod requests;
mod retention;
mod tables;

pub use automatic::due_backup;
pub use format::{
    Blob, Cause, Commit, Entry, FORMAT_VERSION, Manifest, Notable, Owner, Promotion, Section, Segment, Timeline,
    Verification,
};
pub use journal::{Restored, UnrelatedHistory};
pub use outline::{Outline, Window};
pub use plan::{Plan, PlanError, Planner, Point, Replay};
pub use requests::{
    RequestStep, can_cancel, check_request, check_url, must_finish, next_request_step, operation_uuid,
    running_operation,
};
pub use retention::{DEFAULT_RETENTION_DAYS, expired_backups, retention_days, spare_backups_in_use};
pub use tables::TableSelector;
