//! Decides which binary logs a sidecar purges, so that they never fill its server's volume.
//!
//! ```text
//! free space   25 % ─────────────────► 20 % ──────────────────► 10 %
//!              unneeded logs go        needed ones are at risk  needed logs go, and readers that hold them are killed
//! ```
//!
//! Logs go oldest first, and only as many as necessary, because readers outside the group may want the others. Where data
//! or other users leave less than half of a volume, the thresholds shrink with the space that logs can have at all.
//! Otherwise a small log would be purged for space that it does not occupy.
//!
//! Relay logs cannot be purged, so a replica whose volume they fill stops receiving at 10 %, until it has applied enough of them.

mod needs;
pub mod problems;

use bloodraven_gtid::GtidSet;
use bloodraven_types::Group;
pub use needs::Needs;

/// With less space for logs than this, the volume is full of something else, and commits would soon hang without any log.
const MIN_USEFUL_ROOM: u64 = 16 << 20;
const MIN_FILE_SIZE: u64 = 1 << 20;
/// Bounds the statements of one pass. The next pass continues.
const MAX_FILES_PER_PASS: usize = 64;

/// Whether the group's sidecars purge binary logs.
pub fn is_enabled(group: &Group) -> bool {
    let spec = group.spec.binary_logs.as_ref();
    spec.is_some_and(|spec| spec.auto_purge)
}

/// How many possible holders of a backup lock to kill before the purge is tried again, given their idle times in descending
/// order. Most of them hold no lock, so a batch ends before the sessions that were used much more recently than its first.
pub fn kill_batch_size(idle_seconds: impl IntoIterator<Item = u64>, limit: usize) -> usize {
    let mut sessions = idle_seconds.into_iter().take(limit).peekable();
    let longest = sessions.peek().copied().unwrap_or_default();
    sessions.take_while(|seconds| *seconds >= longest.div_ceil(2)).count()
}

/// One server's logs and their volume. Sizes are in bytes.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The size of the volume.
    pub capacity: u64,
    /// Its free space.
    pub free: u64,
    /// The size of each binary log, oldest first. The server writes to the last one.
    pub files: Vec<u64>,
    /// The size of the relay logs, or 0 if all of their transactions are applied.
    pub relay_logs: u64,
    /// Whether the sidecar keeps the receiver stopped.
    pub is_receiver_paused: bool,
    /// `gtid_purged`.
    pub purged: GtidSet,
    /// Whether the server is writable or has a running replication thread. The logs of any other server do not grow, and
    /// may be the only copy of a former primary's last transactions.
    pub is_active: bool,
}

/// The result of [`Usage::plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// How many of the oldest logs to purge.
    pub purge: usize,
    /// What still needs some of those logs.
    pub deprived: Vec<String>,
    /// Whether the receiver must be stopped. Only the topology manager starts it again, since a failover may rely on a stopped one.
    pub pause_receiver: bool,
    /// Why the volume is still filling up afterwards.
    pub risk: Option<String>,
}

impl Usage {
    /// The size of all binary logs.
    pub fn log_bytes(&self) -> u64 {
        self.files.iter().sum()
    }

    /// The size at which to begin a new log. Only whole files can be purged, and MySQL's default of 1 GiB may exceed the volume.
    pub fn file_limit(&self) -> u64 {
        (self.capacity / 64).min(self.room() / 32).max(MIN_FILE_SIZE)
    }

    /// Whether the current log has reached [`Self::file_limit`].
    pub fn must_rotate(&self) -> bool {
        self.is_active && self.files.last().is_some_and(|size| *size >= self.file_limit())
    }

    /// How many of the oldest logs would be purged if nothing needed them.
    pub fn excess_files(&self) -> usize {
        let closed = self.files.split_last().map_or(&[][..], |(_, closed)| closed);
        let mut free = self.free;
        let is_excess = |size: &&u64| {
            let is_short = free < self.reserve();
            free += **size;
            self.is_active && is_short
        };
        closed.iter().take(MAX_FILES_PER_PASS).take_while(is_excess).count()
    }

    /// Whether so little is free that needed logs are purged, and sessions that prevent a purge are killed.
    pub fn is_critical(&self) -> bool {
        self.free < self.floor()
    }

    /// `ends` has, for each of the [excess files](Self::excess_files), the transactions that were logged up to its end.
    pub fn plan(&self, needs: &Needs, ends: &[GtidSet]) -> Plan {
        let (mut plan, mut free) = (Plan::default(), self.free);
        for (size, end) in self.files.iter().zip(ends).take(self.excess_files()) {
            let holders = needs.holders(&end.subtract(&self.purged), &self.purged);
            if !holders.is_empty() && free >= self.floor() {
                plan.risk = (free < self.warning_level()).then(|| {
                    format!(
                        "its volume is filling up with binary logs that are kept for {}, and they will be purged before \
                         commits would hang; remove that cause, or expand the volume",
                        holders.join(" and ")
                    )
                });
                break;
            }
            plan.deprived.extend(holders);
            plan.purge += 1;
            free += size;
        }
        plan.deprived.sort();
        plan.deprived.dedup();
        if free < (self.capacity / 5).min(self.relay_logs) {
            plan.pause_receiver = !needs.is_failing_over && (self.is_receiver_paused || free < self.capacity / 10);
            let risk = "its volume is filling up with relay logs, so it stops receiving at times; repair its applier, shorten \
                        its SOURCE_DELAY, or expand the volume";
            plan.risk.get_or_insert_with(|| risk.to_owned());
        }
        plan
    }

    /// The risk after `blocker` has prevented a purge.
    pub fn describe_blocked_purge(&self, blocker: &str) -> Option<String> {
        (self.free < self.warning_level()).then(|| {
            format!(
                "its volume is filling up, and {blocker} prevents the purge of binary logs; that session will be killed \
                 before commits would hang"
            )
        })
    }

    /// The space that is free or could be freed.
    fn room(&self) -> u64 {
        self.free.saturating_add(self.log_bytes())
    }

    fn reserve(&self) -> u64 {
        (self.capacity / 4).min(self.room() / 2)
    }

    fn warning_level(&self) -> u64 {
        self.reserve() / 5 * 4
    }

    fn floor(&self) -> u64 {
        if self.room() < MIN_USEFUL_ROOM {
            0
        } else {
            self.reserve() / 5 * 2
        }
    }
}
