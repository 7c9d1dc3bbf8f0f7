//! The format of a backup archive, and the decisions about it: how it follows a group's history, what a restore
//! replays, and what may be deleted.
//!
//! ```text
//! journal   1 ─ 2 ─ 3 ─ 4 │ 5 ─ 6 ─ 7 ─ 8     a promotion begins section 5, and discards the end of entry 4
//!               ▲                 └─ 9 ─ 10   a restore that ends in entry 7 begins timeline 2
//!             backup
//! ```
//!
//! The journal is a sequence of entries that are never changed. A server may reuse the GTIDs of discarded transactions,
//! so a GTID identifies a transaction only together with its section.
//!
//! # Why GTIDs are not enough
//!
//! The archiver may receive a transaction that the group then loses, and a restore discards transactions on purpose. Replaying
//! everything that was ever archived would produce a database that never existed. Deleting the discarded transactions would make a
//! restore impossible to undo. So nothing is changed, and the journal records where the history forks:
//!
//! - A *section* begins when the archiver finds that one or more promotions have happened. It names its parent entry, and which of
//!   the earlier transactions were kept.
//! - A *timeline* begins with each restore. Its first section has the entry at which the restore ended as its parent.
//!
//! ```text
//! entry 4    iad:31-41 is archived. iad fails, and pdx is promoted with iad:1-40
//! entry 5    begins a section with the parent 4, which keeps iad:1-40
//! entry 6    pdx:1-20
//! entry 7    pdx:21-30, where pdx:21 drops a table by mistake
//! entry 9    a restore to just before pdx:21 begins timeline 2, with the parent 7, and keeps iad:1-40 and pdx:1-20
//! ```
//!
//! A plan follows the parents back from its goal, and leaves out what a section on that path has not kept. A restore to entry 10
//! replays neither `iad:41` nor `pdx:21`, and cannot begin with a backup that contains either. One to the time of entry 8 still follows
//! timeline 1, which undoes the first restore.
//!
//! If the status no longer lists every promotion since the last entry, nobody knows what was kept. The section then begins with a
//! break, which no plan crosses. The archiver also records a break if the primary lacks archived transactions or has reused the
//! last archived GTID. Transactions that were purged before they were archived begin a section with a gap, which a plan crosses
//! only if its backup contains them.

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
