//! Moves the primary away from a terminating pod, so that an eviction, a deletion or a node shutdown is not an emergency failover.
//!
//! ```text
//! pod stopped ─► kubelet calls the preStop hook, and the sidecar delays its response   (stop_delay)
//!             ─► admission sets terminating-primary and requests a planned failover    (triggers)
//!             ─► the run completes ─► the hook returns ─► mysqld receives SIGTERM
//! ```
//!
//! If the hook gives up, it fences a semi-synchronous primary. mysqld then stops, and an emergency failover follows.

use std::time::Duration;

use bloodraven_group::durability::{self, Quorum};
use bloodraven_group::fitness;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::ownership::hold::{self, HoldSummary};
use bloodraven_group::primary::{self, is_primary_terminating};
use bloodraven_group::view::work::is_terminating;
use bloodraven_health::status::availability;
use bloodraven_types::annotation::TERMINATING_PRIMARY;
use bloodraven_types::enums::{Check, OnSyncTimeout, Severity};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::preflight::Finding;
use bloodraven_types::record::DragonflySettings;
use bloodraven_types::{ConfigDuration, Group, ProblemCode, SiteName, SiteRole, Timestamp};

/// The longest delay of a shutdown. It leaves mysqld half of the chart's termination grace period.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay while no failover can begin. It covers a leader election of the admission controller, which may run on
/// the node that is being drained, and a replica that is reconnecting after an earlier failover.
pub const HANDOVER_START_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a handover waits for the cache. It must proceed before the admission controller tries another candidate.
const HANDOVER_MAX_SYNC_WAIT: ConfigDuration = ConfigDuration::seconds(3);
/// How long a handover waits for locks on its target while there are other candidates. If one of those could take over,
/// the admission controller has switched to it by then.
pub const TARGET_LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// How long an emergency failover waits for [`stopped_with_only_copy`]. It covers the restart of a pod on another node.
pub const RETURN_TIMEOUT: Duration = Duration::from_secs(300);

/// A terminating primary that may have unlogged writes. No handover moves it, and its pod is expected back with those rows.
pub fn stopped_with_only_copy(group: &Group) -> Option<&SiteName> {
    let marked = group.annotation(TERMINATING_PRIMARY)?;
    let site = &group.spec.sites.iter().find(|site| site.name.as_str() == marked)?.name;
    fitness::has_problem(&fitness::recorded_problems(group, site), ProblemCode::UnloggedWrites).then_some(site)
}

/// Whether commits may wait for a terminating replica, although the group can do without it. The topology manager is then about
/// to remove it from the in-sync set, or to lower the wait count.
fn is_awaited_member(group: &Group, primary: &SiteName, site: &SiteName) -> bool {
    let others: Vec<_> = durability::available_members(group, primary).collect();
    let fit = (others.iter()).filter(|other| fitness::is_fit(group, &other.name, SiteJob::Acknowledger));
    let fit = fit.count();
    // An unfit member acknowledges, which keeps the count up, but it cannot vouch for the one that leaves.
    let will_change = |quorum: Quorum| {
        let count = quorum.wait_count as usize;
        quorum.ackers.contains(site) && (fit >= count || others.len() < count)
    };
    is_terminating(group, site)
        && !is_terminating(group, primary)
        && durability::may_change_count(group)
        && !durability::lacks_ackers_without(group, site)
        && durability::observed_quorum(group, primary).is_some_and(will_change)
}

/// The deployment holds that a planned failover waits for. No hold can keep a terminating primary running.
pub(super) fn blocking_holds(group: &Group) -> Option<HoldSummary> {
    hold::summarize_holds(group).filter(|_| !is_primary_terminating(group))
}

/// Keeps the cache from preventing a handover. The emergency failover that would follow does not wait for it either.
pub(super) fn limit_cache_wait(group: &Group, settings: DragonflySettings) -> DragonflySettings {
    if !is_primary_terminating(group) {
        return settings;
    }
    DragonflySettings {
        max_sync_wait: settings.max_sync_wait.min(HANDOVER_MAX_SYNC_WAIT),
        on_sync_timeout: OnSyncTimeout::Proceed,
    }
}

/// The findings whose sessions must be killed on the target of a handover, because their locks are its last obstacle
/// and no other site can take over. An emergency failover would kill them too, and could also lose writes.
pub fn target_locks_to_kill<'a>(group: &Group, findings: &'a [Finding], now: Timestamp) -> Vec<&'a Finding> {
    let Some(run) = claim::live_run(group).filter(|run| run.settings.end_blockers && is_primary_terminating(group))
    else {
        return Vec::new();
    };
    let timeout = if availability::ranked_candidates(group) == [&run.target_site] {
        run.settings.fence_grace.get()
    } else {
        TARGET_LOCK_TIMEOUT
    };
    let is_target_lock = |finding: &Finding| {
        matches!(finding.check, Check::BackupLockHeld | Check::TableLockHeld)
            && finding.site.as_ref() == Some(&run.target_site)
    };
    let blocking = findings.iter().filter(|finding| finding.severity == Severity::Blocks);
    if now.since(run.start_time) >= timeout && blocking.clone().all(is_target_lock) {
        blocking.collect()
    } else {
        Vec::new()
    }
}

/// How long the site's server should keep running, counted from the start of its pod's termination.
pub fn stop_delay(group: &Group, site: &SiteName) -> Duration {
    match claim::holder(group) {
        // A run needs its source and the other replicas until it releases the claim.
        Claim::Planned { .. } => return HANDOVER_TIMEOUT,
        Claim::Held { .. } => return Duration::ZERO,
        Claim::Free | Claim::Other { .. } => {}
    }
    // Right after a failover, `status.activeSite` still names the former primary.
    let primary = primary::published(group);
    if primary.is_some_and(|primary| group.annotation(TERMINATING_PRIMARY) == Some(primary.as_str())) {
        // This includes a replica on the primary's node, because a planned failover needs every site to respond.
        let has_candidate = !availability::ranked_candidates(group).is_empty();
        return if has_candidate {
            HANDOVER_TIMEOUT
        } else {
            HANDOVER_START_TIMEOUT
        };
    }
    let mut others = group.spec.sites.iter().filter(|other| other.name != *site);
    if primary == Some(site) && others.any(|other| other.role == SiteRole::PrimaryCandidate)
        || primary.is_some_and(|primary| is_awaited_member(group, primary, site))
    {
        HANDOVER_START_TIMEOUT
    } else {
        Duration::ZERO
    }
}
