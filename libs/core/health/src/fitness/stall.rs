//! Detects commits that hang on a server which still responds.
//!
//! No heartbeat row is written: one that did not replicate would make every lost primary diverge. Instead a stall is a
//! commit that waits at successive probes while `gtid_executed` stays the same, or a primary with too few acknowledging
//! replicas for any commit to return.

use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::inspection::{CommitActivity, CommitWait};
use bloodraven_types::{Group, ProblemCode, Timestamp};

/// A stall on the primary is reported after this long.
const PRIMARY_STALL_THRESHOLD: Duration = Duration::from_secs(2);
/// A replica is ruled out later, since that can make an emergency failover wait.
const REPLICA_STALL_THRESHOLD: Duration = Duration::from_secs(10);
/// The default of `spec.replication.maxCommitStallSeconds`.
const DEFAULT_MAX_STALL_SECONDS: u32 = 10;
/// Writing a large transaction to the binary log blocks all other commits. It gets one more second for each this many
/// rows.
const ROWS_PER_SECOND: u64 = 10_000;

/// Commits that hang.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The resource that the commits are waiting for.
    pub cause: CommitWait,
    executed: String,
    since: Duration,
    /// Since when the commits have waited for the current cause.
    cause_since: Duration,
    seen: Duration,
    first_seen: Timestamp,
    allowance: Duration,
}

const STORAGE_MESSAGE: &str = "commits hang in the state \"waiting for handler commit\", which means that the disk is full or \
     does not respond; check the server's error log and free space on its volumes";

/// `spec.replication.maxCommitStallSeconds`, unless that is 0.
pub fn limit(group: &Group) -> Option<Duration> {
    let seconds = group
        .spec
        .replication
        .max_commit_stall_seconds
        .unwrap_or(DEFAULT_MAX_STALL_SECONDS);
    (seconds > 0).then(|| Duration::from_secs(seconds.into()))
}

impl Stall {
    /// The stall after this probe, given the one before it.
    pub(super) fn from_probe(
        before: Option<Self>,
        activity: &CommitActivity,
        is_writable: bool,
        monotonic: Duration,
        now: Timestamp,
    ) -> Option<Self> {
        let lacks_replicas = activity
            .semi_sync
            .is_some_and(|source| is_writable && source.enabled && source.lossless && source.clients < source.wait_for);
        let waiting = activity.waiting.as_ref().map(|commit| commit.cause);
        // The commits that queue behind a wait for an acknowledgement look as if they waited for the disk, and the one
        // that holds up the queue may not be listed.
        let is_queued =
            waiting == Some(CommitWait::Storage) && activity.semi_sync.is_some_and(|source| source.waiting > 0);
        let cause = if lacks_replicas || is_queued {
            CommitWait::Acknowledgement
        } else {
            waiting?
        };
        let before = before.filter(|before| before.executed == activity.gtid_executed);
        Some(Self {
            cause,
            executed: activity.gtid_executed.clone(),
            since: before.as_ref().map_or(monotonic, |before| before.since),
            cause_since: before
                .as_ref()
                .filter(|before| before.cause == cause)
                .map_or(monotonic, |before| before.cause_since),
            seen: monotonic,
            first_seen: before.map_or(now, |before| before.first_seen),
            allowance: Duration::from_secs(activity.largest_transaction_rows / ROWS_PER_SECOND),
        })
    }

    /// Whether the stall justifies an emergency failover. Only a wait for storage does. A global read lock is deliberate.
    /// Missing acknowledgements are a fault of the replicas or their links, or a large transaction in transit, and
    /// nothing shows that another primary would get them sooner.
    pub fn exceeds_limit(&self, group: &Group) -> bool {
        self.cause == CommitWait::Storage
            && limit(group).is_some_and(|limit| self.seen.saturating_sub(self.cause_since) >= limit + self.allowance)
    }

    /// The same for a replica's recorded problem, which appears only after the allowance for its largest transaction.
    pub fn has_exceeded_limit(group: &Group, problem: &SiteProblem, now: Timestamp) -> bool {
        problem.message == STORAGE_MESSAGE
            && (problem.since.zip(limit(group))).is_some_and(|(since, limit)| now.since(since) >= limit)
    }

    /// When the commits were first seen to wait.
    pub(crate) const fn first_seen(&self) -> Timestamp {
        self.first_seen
    }

    fn duration(&self) -> Duration {
        self.seen.saturating_sub(self.since)
    }

    /// Whether successive probes have found the server waiting for its disk. One probe often finds a busy applier in a commit.
    pub(super) fn is_disk_stuck(&self) -> bool {
        self.cause == CommitWait::Storage && self.seen.saturating_sub(self.cause_since) > self.allowance
    }

    /// `full_replicas` are the acknowledgers that their disks keep from receiving.
    pub(super) fn problem(&self, group: &Group, is_writable: bool, full_replicas: &[String]) -> Option<SiteProblem> {
        let (jobs, threshold): (&[SiteJob], _) = if is_writable {
            (&[], PRIMARY_STALL_THRESHOLD)
        } else {
            (&[SiteJob::Target], REPLICA_STALL_THRESHOLD + self.allowance)
        };
        let problem = || {
            let message = if self.cause == CommitWait::Acknowledgement && !full_replicas.is_empty() {
                // Writes without a second copy would fill the primary's volume too, which is usually of the same size.
                format!(
                    "commits wait for semi-sync acknowledgements, because the disk is full or does not respond at {}; free space or \
                     expand the volumes there, and check the volume of this site too",
                    full_replicas.join(", ")
                )
            } else {
                self.message(group)
            };
            SiteProblem::new(ProblemCode::CommitsBlocked, jobs, message).first_seen(self.first_seen)
        };
        (self.duration() >= threshold).then(problem)
    }

    pub(crate) fn message(&self, group: &Group) -> String {
        if self.cause == CommitWait::Acknowledgement && durability::floor(group) == 0 {
            "commits wait for semi-sync acknowledgements that do not arrive; the topology manager lowers the wait count, unless a failover, \
             a restore or an automation hold prevents that".to_owned()
        } else if self.cause == CommitWait::Acknowledgement {
            format!(
                "commits wait for semi-sync acknowledgements that do not arrive; restore replication from this site. A statement such as ALTER USER \
                 would wait there too and block all logins, so before running one, or if replication cannot be restored, {}",
                durability::waiver_advice(group)
            )
        } else if self.cause == CommitWait::GlobalLock {
            "commits wait for the global read lock (FLUSH TABLES WITH READ LOCK); let the backup finish, or KILL its session".to_owned()
        } else {
            STORAGE_MESSAGE.to_owned()
        }
    }
}
