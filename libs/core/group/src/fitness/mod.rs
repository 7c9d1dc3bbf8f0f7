//! Assesses each site's fitness for each job that it can have.
//!
//! ```text
//! settings ─► rules ─────► settings::assess ─┐
//! probes over time ──────► Tracker ──────────┴─► status.sites[].problems ─► conditions, doctor, acknowledgers, clone donors
//! settings read just now + the recorded problems ─► merged ─► admission, dry run, the choice of an emergency failover
//! ```
//!
//! Equal GTID sets mean equal data only if no server skips, rewrites or hides changes. A filtered transaction still
//! gets its GTID, and a server that was reset uses its GTIDs a second time. Removing the cause does not bring the rows
//! back, so such a problem is remembered until the site is recloned or an administrator accepts its data.

pub mod annotations;
pub mod suspect_data;

pub use annotations::is_paused;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName, SiteRole};

pub use crate::view::recorded::status_of;

/// The values of `status.sites[].problems[].code`.
pub mod code {
    /// A replication filter or `IGNORE_SERVER_IDS` skips or rewrites changes.
    pub const REPLICATION_FILTER: &str = "ReplicationFilter";
    /// The applier skips transactions or errors, or truncates values.
    pub const APPLIER_SKIPS_CHANGES: &str = "ApplierSkipsChanges";
    /// Some changes are not written to the binary log.
    pub const BINLOG_FILTER: &str = "BinlogFilter";
    /// Replicas cannot rely on the binary log.
    pub const BINLOG_UNUSABLE: &str = "BinlogUnusable";
    /// A power failure can lose transactions that the server has committed.
    pub const NOT_CRASH_SAFE: &str = "NotCrashSafe";
    /// A channel that a failover cannot move.
    pub const UNSUPPORTED_CHANNEL: &str = "UnsupportedChannel";
    /// The replication credentials cannot be configured.
    pub const UNUSABLE_CREDENTIALS: &str = "UnusableCredentials";
    /// A setting conflicts with that of another site.
    pub const SETTINGS_CONFLICT: &str = "SettingsConflict";
    /// The keyring lacks the key of encrypted tables.
    pub const CANNOT_DECRYPT: &str = "CannotDecrypt";
    /// A semi-sync plugin is not loaded.
    pub const SEMI_SYNC_PLUGIN_MISSING: &str = "SemiSyncPluginMissing";
    /// Other replicas have channel options that this one lacks.
    pub const CHANNEL_OPTIONS_MISSING: &str = "ChannelOptionsMissing";
    /// The event scheduler is off, and can be started.
    pub const EVENT_SCHEDULER_OFF: &str = "EventSchedulerOff";
    /// The guard does not run, or could not run.
    pub const GUARD_NOT_RUNNING: &str = "GuardNotRunning";
    /// The site lost the write lease right after it was made writable, and its sidecar is not ready. Only the survey of
    /// an emergency failover sets this code.
    pub const LEASE_NOT_KEPT: &str = "LeaseNotKept";
    /// The applier was started with an `UNTIL` condition.
    pub const UNTIL_CONDITION: &str = "UntilCondition";
    /// An administrator has paused the site.
    pub const PAUSED: &str = "Paused";
    /// A setting that skipped changes is gone, but the data may still lack them.
    pub const DATA_MAY_DIFFER: &str = "DataMayDiffer";
    /// The server's own `gtid_executed` lost transactions.
    pub const HISTORY_SHRANK: &str = "HistoryShrank";
    /// The primary's history shrank, so equal GTIDs no longer name equal transactions.
    pub const SOURCE_HISTORY_SHRANK: &str = "SourceHistoryShrank";
    /// The group was restored, and the site still has its earlier data.
    pub const NOT_RESTORED: &str = "NotRestored";
    /// The site has a new server, which has not caught up with its predecessor.
    pub const SERVER_REPLACED: &str = "ServerReplaced";
    /// The replica lacks tables of the primary that replication does not deliver.
    pub const TABLES_MISSING: &str = "TablesMissing";
    /// The site may have transactions that a reclone discarded on their origin, and whose GTIDs the primary may have.
    pub const DISCARDED_TRANSACTIONS: &str = "DiscardedTransactions";
    /// The site belonged to a standby whose object was deleted, and applied again without its source.
    pub const WAS_STANDBY: &str = "WasStandby";
    /// A former primary has committed transactions after it was seen to be fenced.
    pub const WRITTEN_AFTER_FENCE: &str = "WrittenAfterFence";
    /// A former primary was shut down while it accepted writes.
    pub const UNFENCED_SHUTDOWN: &str = "UnfencedShutdown";
    /// A session has set `sql_log_bin`, so the site may have rows that no other site has.
    pub const UNLOGGED_WRITES: &str = "UnloggedWrites";
    /// The site's volume is filling up with binary logs that are still needed.
    pub const BINARY_LOGS_AT_RISK: &str = "BinaryLogsAtRisk";
    /// `spec.binaryLogs.autoPurge` is set, but the site's sidecar does not purge logs.
    pub const BINARY_LOGS_UNMANAGED: &str = "BinaryLogsUnmanaged";
    /// The site is unreachable, and the primary has purged logs that it needs. A reachable one has the recovery state
    /// `NeedsReclone` instead.
    pub const TRANSACTIONS_PURGED: &str = "TransactionsPurged";
    /// Commits hang.
    pub const COMMITS_BLOCKED: &str = "CommitsBlocked";
    /// The primary refuses new connections of applications.
    pub const TOO_MANY_CONNECTIONS: &str = "TooManyConnections";
    /// The replica receives nothing although the primary commits.
    pub const RECEIVER_STALLED: &str = "ReceiverStalled";
    /// The replica applies none of the transactions that it has received, although its applier is running.
    pub const APPLIER_STALLED: &str = "ApplierStalled";
    /// The replica is further behind than `spec.replication.maxDataLossSeconds`.
    pub const STALE: &str = "Stale";
    /// The site runs an older MySQL release series than the target of a planned failover. Only findings have this code.
    pub const OLDER_RELEASE_SERIES: &str = "OlderReleaseSeries";
}

/// The problems of a site. `live` are those that its settings showed just now, if they were read. They replace the
/// recorded ones, except for those that one probe cannot rule out.
pub fn merge_problems(group: &Group, site: &SiteName, live: Option<&[SiteProblem]>) -> Vec<SiteProblem> {
    let recorded = status_of(group, site).into_iter().flat_map(|status| &status.problems);
    let still_holds = |problem: &&SiteProblem| {
        problem.code != code::PAUSED
            && live.is_none_or(|live| problem.since.is_some() && !has_problem(live, &problem.code))
    };
    // The annotation takes effect before the status shows it.
    let paused = annotations::pause_problem(group, site);
    let known = live.into_iter().flatten().chain(recorded.filter(still_holds));
    let mut problems: Vec<SiteProblem> = paused.into_iter().chain(known.cloned()).collect();
    if !has_problem(&problems, code::DATA_MAY_DIFFER) {
        let server = status_of(group, site).and_then(|status| status.server_uuid);
        problems.extend(suspect_data::incomplete_clone_problem(group, site, server));
    }
    if let Some(spec) = group.site(site) {
        apply_role(&mut problems, spec.role);
    }
    problems
}

/// Adds the jobs of the site's current role. A problem may have been recorded under another role, and data that no
/// site may copy must not be promoted or relied on for acknowledgements either.
pub fn apply_role(problems: &mut [SiteProblem], role: SiteRole) {
    let jobs: &[SiteJob] = match role {
        SiteRole::PrimaryCandidate => &[SiteJob::Target, SiteJob::Acknowledger],
        SiteRole::DisasterRecovery => &[SiteJob::Acknowledger],
        SiteRole::ReadOnly => &[],
    };
    for problem in problems {
        if problem.prevents(SiteJob::Donor) && !problem.prevents(SiteJob::Source) {
            problem.unfit_for.extend(jobs);
            problem.unfit_for.sort();
            problem.unfit_for.dedup();
        }
    }
}

/// Whether the problem may be an administrator's choice, and so is reported without making the group `Degraded`. A long
/// `ALTER TABLE` stalls every applier, and must not fail the deployment that runs it. Open sessions keep writing at the
/// connection limit. Problems with binary logs have alerts of their own.
pub fn is_warning(problem: &SiteProblem) -> bool {
    [
        code::CHANNEL_OPTIONS_MISSING,
        code::NOT_CRASH_SAFE,
        code::APPLIER_STALLED,
        code::TOO_MANY_CONNECTIONS,
        code::BINARY_LOGS_AT_RISK,
        code::BINARY_LOGS_UNMANAGED,
        code::TRANSACTIONS_PURGED,
    ]
    .contains(&problem.code.as_str())
}

/// The recorded problems of a site.
pub fn recorded_problems(group: &Group, site: &SiteName) -> Vec<SiteProblem> {
    merge_problems(group, site, None)
}

/// The first problem that rules out the job.
pub fn blocking_problem(problems: &[SiteProblem], job: SiteJob) -> Option<&SiteProblem> {
    problems.iter().find(|problem| problem.prevents(job))
}

/// Whether no recorded problem rules out the job.
pub fn is_fit(group: &Group, site: &SiteName, job: SiteJob) -> bool {
    blocking_problem(&recorded_problems(group, site), job).is_none()
}

/// The problem with this code.
pub fn find_problem<'a>(problems: &'a [SiteProblem], code: &str) -> Option<&'a SiteProblem> {
    problems.iter().find(|problem| problem.code == code)
}

/// Whether one of the problems has this code.
pub fn has_problem(problems: &[SiteProblem], code: &str) -> bool {
    find_problem(problems, code).is_some()
}

/// Whether an administrator is working on the site, so that automation must not start or re-point its replication.
pub fn is_under_maintenance(problems: &[SiteProblem]) -> bool {
    has_problem(problems, code::PAUSED) || has_problem(problems, code::UNTIL_CONDITION)
}

/// Whether the site cannot be promoted for another reason than an administrator's work on it.
pub fn is_unfit_target(problems: &[SiteProblem]) -> bool {
    blocking_problem(problems, SiteJob::Target).is_some() && !is_under_maintenance(problems)
}

/// Whether a planned failover needs the site to respond.
pub fn must_respond(group: &Group, site: &SiteSpec) -> bool {
    site.role.must_answer() && !is_paused(group, &site.name)
}

/// Whether the problem is about the site's data, so that a reclone or an administrator's acceptance clears it.
pub fn is_persistent(problem: &SiteProblem) -> bool {
    [
        code::DATA_MAY_DIFFER,
        code::HISTORY_SHRANK,
        code::SOURCE_HISTORY_SHRANK,
        code::SERVER_REPLACED,
        code::TABLES_MISSING,
        code::DISCARDED_TRANSACTIONS,
        code::WAS_STANDBY,
    ]
    .contains(&problem.code.as_str())
}

/// Whether `accept-data` clears the problem. Unlogged writes are only a suspicion, so they are not [persistent](is_persistent)
/// evidence against a site in an emergency failover.
pub fn can_be_accepted(problem: &SiteProblem) -> bool {
    is_persistent(problem) || problem.code == code::UNLOGGED_WRITES
}

/// Whether the setting behind this problem leaves data missing after it is removed.
pub fn skips_changes(problem: &SiteProblem) -> bool {
    [
        code::REPLICATION_FILTER,
        code::APPLIER_SKIPS_CHANGES,
        code::BINLOG_FILTER,
    ]
    .contains(&problem.code.as_str())
}

/// The problem that keeps an emergency failover from promoting a site. The promoter starts a stopped event scheduler,
/// and resets a channel that it could not have moved.
pub fn obstacle_to_promotion(problems: &[SiteProblem]) -> Option<&SiteProblem> {
    let is_repaired =
        |problem: &SiteProblem| [code::EVENT_SCHEDULER_OFF, code::UNSUPPORTED_CHANNEL].contains(&problem.code.as_str());
    let obstacles = problems
        .iter()
        .filter(|problem| problem.prevents(SiteJob::Target) && !is_repaired(problem));
    obstacles.min_by_key(|problem| can_be_overridden(problem))
}

/// An administrator may accept missing data, but not a primary without a guard. A pause or an `UNTIL` condition must be
/// removed first.
pub fn can_be_overridden(problem: &SiteProblem) -> bool {
    ![
        code::GUARD_NOT_RUNNING,
        code::LEASE_NOT_KEPT,
        code::SEMI_SYNC_PLUGIN_MISSING,
        code::PAUSED,
        code::UNTIL_CONDITION,
    ]
    .contains(&problem.code.as_str())
}
