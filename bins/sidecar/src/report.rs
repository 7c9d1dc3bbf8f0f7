//! The sidecar's metrics and log lines.

use std::time::Duration;

use bloodraven_lease::sidecar::Notice;
use bloodraven_lease::{FenceCause, Holder, ServerState};
use bloodraven_reconcile::binary_logs::Usage;
use bloodraven_types::{GroupKey, MonotonicTime, SiteName};

const LEASE_AGE: &str = "bloodraven_sidecar_lease_news_age_seconds";
const TIME_TO_DEADLINE: &str = "bloodraven_sidecar_seconds_to_deadline";
const SELF_FENCES: &str = "bloodraven_sidecar_self_fences_total";
const FENCES: &str = "bloodraven_sidecar_fences_total";
const KILLS: &str = "bloodraven_sidecar_kills_total";
const UNACKNOWLEDGED_COMMITS: &str = "bloodraven_sidecar_unacknowledged_commits_total";
const WRITABLE: &str = "bloodraven_sidecar_server_writable";
const GUARD_HELD: &str = "bloodraven_sidecar_guard_held";
const INFO: &str = "bloodraven_sidecar_info";
const PROBLEMS: &str = "bloodraven_sidecar_problems";
const BINARY_LOG_BYTES: &str = "bloodraven_sidecar_binary_log_bytes";
const FREE_BYTES: &str = "bloodraven_sidecar_volume_free_bytes";
const PURGED_BYTES: &str = "bloodraven_sidecar_purged_bytes_total";

/// Describes the metrics.
pub(crate) fn describe_metrics() {
    metrics::describe_gauge!(
        LEASE_AGE,
        "Seconds for which requests for the write lease have been failing; 0 while they succeed."
    );
    metrics::describe_gauge!(
        TIME_TO_DEADLINE,
        "Seconds until the server is fenced unless its lease is extended; 0 while it is not writable."
    );
    metrics::describe_counter!(SELF_FENCES, "Fences started by this sidecar.");
    metrics::describe_counter!(
        FENCES,
        "Fences of the local server by cause, including fences set by the guard."
    );
    metrics::describe_counter!(
        KILLS,
        "Times mysqld was killed because a fence was not confirmed in time."
    );
    metrics::describe_counter!(
        UNACKNOWLEDGED_COMMITS,
        "Commits that a fence released without semi-sync acknowledgement, after their clients were disconnected."
    );
    metrics::describe_gauge!(
        INFO,
        "Always 1. Join it to the sidecar's other metrics to name their group and site."
    );
    metrics::describe_gauge!(WRITABLE, "1 while the server is writable.");
    metrics::describe_gauge!(GUARD_HELD, "1 while the guard's lock is held.");
    metrics::describe_gauge!(
        PROBLEMS,
        "Number of problems that prevent this sidecar from holding the write lease; 0 when the site can be promoted."
    );
    metrics::describe_gauge!(
        BINARY_LOG_BYTES,
        "The size of the server's binary logs, with `spec.binaryLogs.autoPurge`."
    );
    metrics::describe_gauge!(
        FREE_BYTES,
        "The free space of the binary logs' volume, with `spec.binaryLogs.autoPurge`."
    );
    metrics::describe_counter!(
        PURGED_BYTES,
        "The size of the binary logs that this sidecar has purged."
    );
    metrics::counter!(PURGED_BYTES).absolute(0);
    metrics::counter!(SELF_FENCES).absolute(0);
    for cause in CAUSES {
        metrics::counter!(FENCES, "cause" => cause).absolute(0);
    }
    metrics::counter!(KILLS).absolute(0);
    metrics::counter!(UNACKNOWLEDGED_COMMITS).absolute(0);
}

/// Exports the sidecar's group and site.
pub(crate) fn export_identity(group: &GroupKey, site: &SiteName) {
    metrics::gauge!(INFO, "namespace" => group.namespace.clone(), "group" => group.name.clone(), "site" => site.to_string()).set(1.0);
}

/// Updates the gauges.
pub(crate) fn update_gauges(holder: &Holder, now: MonotonicTime, guard_held: bool, problems: usize) {
    let no_news = holder
        .requests_failing_since()
        .map_or(Duration::ZERO, |since| now.since(since));
    metrics::gauge!(LEASE_AGE).set(no_news.as_secs_f64());
    let (writable, left) = match holder.server_state() {
        ServerState::Writable { deadline, .. } => (1.0, deadline.since(now)),
        ServerState::Fencing(_) => (1.0, Duration::ZERO),
        ServerState::Unknown | ServerState::ReadOnly { .. } | ServerState::Exited { .. } => (0.0, Duration::ZERO),
    };
    metrics::gauge!(WRITABLE).set(writable);
    metrics::gauge!(TIME_TO_DEADLINE).set(left.as_secs_f64());
    metrics::gauge!(GUARD_HELD).set(f64::from(u8::from(guard_held)));
    metrics::gauge!(PROBLEMS).set(f64::from(u32::try_from(problems).unwrap_or(u32::MAX)));
}

/// Updates the gauges of the binary logs.
pub(crate) fn update_binary_log_gauges(usage: &Usage) {
    metrics::gauge!(BINARY_LOG_BYTES).set(usage.log_bytes() as f64);
    metrics::gauge!(FREE_BYTES).set(usage.free as f64);
}

/// Logs and counts a purge. `deprived` names what still needed the logs.
pub(crate) fn log_purge(bytes: u64, deprived: &[String]) {
    metrics::counter!(PURGED_BYTES).increment(bytes);
    match (bytes, deprived) {
        (0, _) => {}
        (_, []) => tracing::info!(bytes, "purged binary logs"),
        _ => tracing::warn!(
            bytes,
            detail = deprived.join(" and "),
            "purged binary logs that were still needed, because the volume is nearly full"
        ),
    }
}

/// Logs and counts commits that were released without an acknowledgement so that they would not block the fence.
pub(crate) fn log_released_commits(commits: u64) {
    if commits > 0 {
        metrics::counter!(UNACKNOWLEDGED_COMMITS).increment(commits);
        tracing::warn!(
            commits,
            "released commits without semi-sync acknowledgement because they blocked the fence; their clients were already disconnected"
        );
    }
}

/// Logs and counts the sidecar's actions on its server.
pub(crate) fn log_notice(notice: &Notice) {
    match notice {
        Notice::FenceStarted(cause) => {
            metrics::counter!(SELF_FENCES).increment(1);
            metrics::counter!(FENCES, "cause" => cause_label(cause)).increment(1);
            tracing::warn!(?cause, "fencing the local server");
        }
        Notice::EnablingOfflineMode => {
            tracing::warn!("fence not confirmed yet; killing application sessions");
        }
        Notice::Killing => {
            metrics::counter!(KILLS).increment(1);
            tracing::warn!("fence not confirmed in time; killing mysqld");
        }
        Notice::FenceProven => {
            tracing::info!("fence confirmed: the server reports read_only=ON and super_read_only=ON, or has exited");
        }
        Notice::GuardFenced => {
            metrics::counter!(FENCES, "cause" => GUARD_CAUSE).increment(1);
            tracing::warn!(
                "the guard inside mysqld fenced the server: no sidecar held the guard's lock, and the last lease deadline it received had passed"
            );
        }
        Notice::EpochRegressed { named, known } => tracing::warn!(
            %named,
            %known,
            "the write lease has an older epoch than this sidecar has seen: the API server was restored from a backup taken before the last failover"
        ),
        Notice::RestoringSemiSync => tracing::warn!(
            "restoring the semi-sync settings, which were changed on the server; to commit without acknowledgements, waive the floor of spec.semiSync"
        ),
        Notice::GuardOutdated => tracing::warn!(
            "the guard inside mysqld is outdated: it cannot receive the lease deadline and fences the server as soon as this sidecar exits; install this release's guard.sql"
        ),
    }
}

/// The `cause` label of fences set by the guard.
const GUARD_CAUSE: &str = "guard";
/// All values of the `cause` label.
const CAUSES: [&str; 4] = ["deadline-passed", "lease-not-ours", "no-candidate", GUARD_CAUSE];

const fn cause_label(cause: &FenceCause) -> &'static str {
    let [deadline, not_ours, no_candidate, _] = CAUSES;
    match cause {
        FenceCause::DeadlinePassed => deadline,
        FenceCause::NotOurs { .. } => not_ours,
        FenceCause::NoCandidate => no_candidate,
    }
}
