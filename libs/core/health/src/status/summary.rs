//! Derives the `Ready`, `Degraded`, `CacheReady` and `Archiving` conditions from the observed state, and records when an
//! unattributed fence has been lifted.
//!
//! ```text
//! status.sites, status.activeSite, the spec's problems, who holds the claim ─► Ready, Degraded ─► kubectl wait --for=condition=Ready
//! ```
//!
//! The messages never contain a lag or the current time, so that a group in steady state causes no status writes.

use bloodraven_cache_topology as cache_topology;
use bloodraven_group::deadlines::MAX_HOST_CLOCK_SKEW;
use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::run::follow_up;
use bloodraven_group::run::step::{Step, Verdict, Write};
use bloodraven_group::standby::{self, after_cutover};
use bloodraven_group::{archiver, durability, encryption, lineage, primary};
use bloodraven_types::cache::CachePhase;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::group::{
    ARCHIVING_CONDITION, CACHE_READY_CONDITION, ClaimKind, Condition, DEGRADED_CONDITION, FAILOVER_READY_CONDITION,
    GroupStatus, READY_CONDITION, SiteSpec, SiteStatus, UnattributedFence,
};
use bloodraven_types::source::FOLLOWING_CONDITION;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteRole, SiteState, Timestamp};

use crate::status::{blocked_commits, late_loss, readiness, standby_conditions};

/// An emergency failover that has waited this long is considered stuck. Shorter waits are normal.
const EMERGENCY_STUCK_THRESHOLD: std::time::Duration = std::time::Duration::from_secs(3);

/// The computed state of one condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionState {
    /// Whether the condition is true.
    pub holds: bool,
    /// The condition's reason.
    pub reason: &'static str,
    /// The condition's message.
    pub message: String,
}

/// A site's spec and its observed status.
type ObservedSite<'a> = (&'a SiteSpec, &'a SiteStatus);

/// Returns the status with an updated summary, or `None` if it is up to date. Also returns `None` while a run owns the
/// sites, because the run writes the summary along with its own record.
pub fn updated_summary(group: &Group, now: Timestamp) -> Option<GroupStatus> {
    // The reclone still holds the claim, and the primary may die before it is released.
    if let Some(semi_sync) = durability::with_recipient_excluded(group) {
        return Some(GroupStatus {
            semi_sync: Some(semi_sync),
            ..group.status.clone()
        });
    }
    if is_owned(group) && !is_emergency_stuck(group, now) {
        return None;
    }
    let (precise, now) = (now, now.whole_seconds());
    let mut status = GroupStatus {
        lineage: lineage::with_observed_primary(group),
        conditions: conditions(group, now),
        unattributed_fence: fence_with_lift_time(group, now),
        ..group.status.clone()
    };
    late_loss::add_late_loss(group, &mut status);
    blocked_commits::record(&mut status.history, group, precise);
    (status != group.status).then_some(status)
}

/// The conditions of the object, with `Ready` and `Degraded` as they are at `now`.
pub fn conditions(group: &Group, now: Timestamp) -> Vec<Condition> {
    let mut conditions = group.status.conditions.clone();
    if group.status.sites.is_empty() && group.problems.is_empty() {
        // No site has been probed yet. The conditions can be omitted, because clients that wait for one keep waiting.
        return conditions;
    }
    set_condition(&mut conditions, group, READY_CONDITION, ready_condition(group), now);
    // Transitional site states during a planned failover are not faults.
    if primary::published(group).is_some() || !matches!(claim::holder(group), Claim::Planned { .. }) {
        set_condition(
            &mut conditions,
            group,
            DEGRADED_CONDITION,
            degraded_condition(group),
            now,
        );
    }
    if let Some(finding) = readiness::withdrawal(group) {
        set_condition(&mut conditions, group, FAILOVER_READY_CONDITION, finding, now);
    }
    match cache_ready_condition(group) {
        Some(finding) => set_condition(&mut conditions, group, CACHE_READY_CONDITION, finding, now),
        None if group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) => {}
        None => conditions.retain(|condition| condition.kind != CACHE_READY_CONDITION),
    }
    match standby_conditions::following(group) {
        Some(finding) => set_condition(&mut conditions, group, FOLLOWING_CONDITION, finding, now),
        None => conditions.retain(|condition| condition.kind != FOLLOWING_CONDITION),
    }
    if group.status.backup.is_some() {
        set_condition(
            &mut conditions,
            group,
            ARCHIVING_CONDITION,
            archiving_condition(group, now),
            now,
        );
    } else {
        conditions.retain(|condition| condition.kind != ARCHIVING_CONDITION);
    }
    conditions
}

fn archiving_condition(group: &Group, now: Timestamp) -> ConditionState {
    let outage = archiver::outage(group, now);
    ConditionState {
        holds: outage.is_none(),
        reason: if outage.is_none() { "Archiving" } else { "NotBackedUp" },
        message: outage.map_or_else(String::new, |outage| format!("{}; {}", outage.problem, outage.fix)),
    }
}

/// The state of the caches; none without a cache, and while it is being determined.
fn cache_ready_condition(group: &Group) -> Option<ConditionState> {
    group.spec.dragonfly.as_ref().filter(|cache| cache.enabled)?;
    let status = group.status.dragonfly.as_deref()?;

    // While a run or a hold owns the group, the sites are updated but the phase is not.
    if let Some(site) = status.sites.iter().find(|site| !site.ready)
        && matches!(status.phase, CachePhase::Ready | CachePhase::Reconciling)
    {
        return Some(ConditionState {
            holds: false,
            reason: if cache_topology::has_master(status) {
                "Degraded"
            } else {
                "NoMaster"
            },
            message: format!("the cache at \"{}\" is not ready", site.name),
        });
    }
    let (holds, reason) = match status.phase {
        CachePhase::Disabled | CachePhase::Reconciling => return None,
        CachePhase::Ready => (true, "Replicating"),
        CachePhase::Promoting => (false, "Promoting"),
        CachePhase::ConfiguringReplication => (false, "AttachingReplicas"),
        CachePhase::Degraded if cache_topology::has_master(status) => (false, "Degraded"),
        CachePhase::Degraded => (false, "NoMaster"),
    };
    let message = match &status.active_site {
        Some(master) if status.message.is_empty() => format!("the cache at \"{master}\" is the master"),
        Some(_) | None => status.message.clone(),
    };
    Some(ConditionState { holds, reason, message })
}

/// Whether the sites are owned by a run, which writes the summary itself, or by a brief repair. During a hold or a long
/// operation by another component, the summary is still written.
pub fn is_owned(group: &Group) -> bool {
    match claim::holder(group) {
        Claim::Planned { .. } => true,
        Claim::Other { kind, .. } => matches!(kind, ClaimKind::Emergency | ClaimKind::Recovery),
        Claim::Free | Claim::Held { .. } => false,
    }
}

/// Whether an emergency failover is stuck. A waiting run writes nothing, so it would leave the summary stale.
fn is_emergency_stuck(group: &Group, now: Timestamp) -> bool {
    let run = group.status.emergency.as_deref().filter(|run| run.is_live());
    run.and_then(|run| run.wait_time)
        .is_some_and(|since| now >= since.after(EMERGENCY_STUCK_THRESHOLD))
}

/// Whether this object has summary conditions. If so, a run's own writes keep them up to date.
fn has_summary(status: &GroupStatus) -> bool {
    status
        .conditions
        .iter()
        .any(|condition| condition.kind == READY_CONDITION)
}

/// Sets a condition. Its transition time changes only when its status does.
pub(super) fn set_condition(
    conditions: &mut Vec<Condition>,
    group: &Group,
    kind: &str,
    finding: ConditionState,
    now: Timestamp,
) {
    let status = if finding.holds { "True" } else { "False" };
    let known = conditions.iter_mut().find(|condition| condition.kind == kind);
    let since = known
        .as_ref()
        .filter(|condition| condition.status == status)
        .map_or(now, |condition| condition.last_transition_time);
    let condition = Condition {
        kind: kind.to_owned(),
        status: status.to_owned(),
        reason: finding.reason.to_owned(),
        message: finding.message,
        observed_generation: Some(group.generation),
        last_transition_time: since,
    };
    match known {
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}

/// Computes `Ready`: exactly one promotable site accepts writes and can commit them, and every replica that a failover
/// may need replicates from it.
fn ready_condition(group: &Group) -> ConditionState {
    let not = |reason, message: String| ConditionState {
        holds: false,
        reason,
        message,
    };
    if !group.problems.is_empty() {
        let problems: Vec<String> = group.problems.iter().map(ToString::to_string).collect();
        return not("InvalidSpec", problems.join("; "));
    }
    let following = standby_conditions::following(group).filter(|_| standby::is_standby(group));
    if let Some(state) = following.as_ref().filter(|state| !state.holds) {
        return not("SourceNotFollowed", state.message.clone());
    }
    let role = if following.is_some() {
        "follows the source"
    } else {
        "accepts writes"
    };
    let Some(primary) = primary::published(group) else {
        return not("TopologyPolled", "no site is known to accept writes".to_owned());
    };
    let sites = observed_sites(group);
    let writable: Vec<&SiteName> = sites_in_state(&sites, SiteState::Writable);
    if writable != [primary] && following.is_none() {
        let message = if writable.is_empty() {
            format!("\"{primary}\" has not been observed accepting writes yet")
        } else {
            format!(
                "writable sites: {}; expected only \"{primary}\"",
                format_site_list(&writable)
            )
        };
        return not("TopologyPolled", message);
    }
    if let Some(message) = describe_blocked_commits(&sites, primary) {
        return not(ProblemCode::CommitsBlocked.as_str(), message);
    }
    let behind: Vec<&SiteName> = needed_replicas(&sites, primary)
        .filter(|(_, site)| !is_converged_replica(site))
        .map(|(spec, _)| &spec.name)
        .collect();
    if behind.is_empty() {
        let paused = sites
            .iter()
            .filter(|(spec, site)| spec.name != *primary && fitness::is_under_maintenance(&site.problems));
        let except = match Vec::from_iter(paused.map(|(spec, _)| &spec.name)).as_slice() {
            [] => String::new(),
            paused => format!(", except those under maintenance: {}", format_site_list(paused)),
        };
        return ConditionState {
            holds: true,
            reason: "TopologyPolled",
            message: format!("\"{primary}\" {role} and all replicas replicate from it{except}"),
        };
    }
    not(
        "TopologyPolled",
        format!(
            "\"{primary}\" {role}; not yet replicating from it: {}",
            format_site_list(&behind)
        ),
    )
}

/// Computes `Degraded` from the most severe problem with the sites.
fn degraded_condition(group: &Group) -> ConditionState {
    let is = |reason, message: String| ConditionState {
        holds: true,
        reason,
        message,
    };
    let sites = observed_sites(group);
    let core: Vec<ObservedSite<'_>> = sites
        .iter()
        .copied()
        .filter(|(spec, site)| is_needed(spec, site))
        .collect();
    let writable = sites_in_state(&sites, SiteState::Writable);
    let promotable = |name: &&&SiteName| group.site(name).map(|site| site.role) == Some(SiteRole::PrimaryCandidate);
    let foreign: Vec<&SiteName> = writable
        .iter()
        .filter(|name| !promotable(name) || standby::is_standby(group))
        .copied()
        .collect();
    if !foreign.is_empty() {
        return is(
            "Degraded",
            format!(
                "sites that must be read-only are writable: {}",
                format_site_list(&foreign)
            ),
        );
    }
    if writable.len() > 1 {
        return is(
            "SplitBrain",
            format!("multiple sites accept writes: {}", format_site_list(&writable)),
        );
    }
    let silent = sites_in_state(&core, SiteState::Unreachable);
    if !core.is_empty() && silent.len() == core.len() {
        return is("TotalLoss", "all sites are unreachable".to_owned());
    }
    if let Some((reason, message)) = standby_conditions::source_problem(group) {
        return is(reason, message);
    }
    let Some(primary) = writable.first().copied().or(primary::head(group)) else {
        return match silent.as_slice() {
            [] => is("NoPrimary", "no site accepts writes".to_owned()),
            silent => is(
                "Degraded",
                format!(
                    "no site is known to accept writes; unreachable sites: {}",
                    format_site_list(silent)
                ),
            ),
        };
    };
    if let Some(message) = describe_blocked_commits(&sites, primary) {
        return is(ProblemCode::CommitsBlocked.as_str(), message);
    }
    if let Some(message) = after_cutover::describe_late_writes(group) {
        return is("FormerSourceWritten", message);
    }
    if durability::is_alone(group) {
        let cause = Some(&silent)
            .filter(|silent| !silent.is_empty())
            .map(|silent| format!("unreachable sites: {}", format_site_list(silent)));
        let cause = cause
            .or_else(|| describe_unfit_site(group, &sites, primary))
            .or_else(|| describe_replica_problem(group, &sites, primary).map(|(_, message)| message));
        let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
        return is(
            "PrimaryAlone",
            format!(
                "\"{primary}\" is alone: its writes have no second copy, and no site replaces it automatically{cause}"
            ),
        );
    }
    if !silent.is_empty() {
        return is("Degraded", format!("unreachable sites: {}", format_site_list(&silent)));
    }
    if let Some(message) = describe_unfit_site(group, &sites, primary) {
        return is("SiteUnfit", message);
    }
    describe_replica_problem(group, &sites, primary)
        .map(|(reason, message)| is(reason, message))
        .or_else(|| encryption::describe_missing_key(group).map(|message| is("EncryptionKeyMissing", message)))
        .unwrap_or(ConditionState {
            holds: false,
            reason: "Healthy",
            message: String::new(),
        })
}

/// The reason and the message for the first replica that is unhealthy.
fn describe_replica_problem(
    group: &Group,
    sites: &[ObservedSite<'_>],
    primary: &SiteName,
) -> Option<(&'static str, String)> {
    let limit = u64::from(group.spec.replication.max_lag_seconds);
    needed_replicas(sites, primary).find_map(|(spec, site)| {
        let (reason, what) = replica_problem(site, limit)?;
        Some((reason, format!("\"{}\" {what}", spec.name)))
    })
}

fn describe_blocked_commits(sites: &[ObservedSite<'_>], primary: &SiteName) -> Option<String> {
    let (_, status) = sites.iter().find(|(spec, _)| spec.name == *primary)?;
    let problem = fitness::find_problem(&status.problems, ProblemCode::CommitsBlocked)?;
    Some(format!("\"{primary}\" cannot commit: {}", problem.message))
}

/// Returns the first problem on a site that a failover may need, starting with the primary. A site under maintenance
/// counts only if no other site could be promoted.
fn describe_unfit_site(group: &Group, sites: &[ObservedSite<'_>], primary: &SiteName) -> Option<String> {
    let is_successor = |spec: &SiteSpec| spec.role == SiteRole::PrimaryCandidate && spec.name != *primary;
    let has_successor = sites
        .iter()
        .any(|(spec, site)| is_successor(spec) && is_needed(spec, site));
    let mut relevant: Vec<&ObservedSite<'_>> = sites
        .iter()
        .filter(|(spec, site)| is_needed(spec, site) || is_successor(spec) && !has_successor)
        .collect();
    relevant.sort_by_key(|(spec, _)| spec.name != *primary);
    relevant.into_iter().find_map(|(spec, site)| {
        let problem = site.problems.iter().find(|problem| !fitness::is_warning(problem))?;
        // The clone causes some problems and ends others, so their advice would mislead.
        if durability::is_being_cloned(group, &spec.name) {
            return Some(format!("\"{}\" is being cloned", spec.name));
        }
        Some(format!("\"{}\" ({}): {}", spec.name, problem.code, problem.message))
    })
}

/// Whether a failover may need the site: it is neither a reader nor under maintenance.
fn is_needed(spec: &SiteSpec, site: &SiteStatus) -> bool {
    spec.role.must_answer() && (site.state == SiteState::Writable || !fitness::is_under_maintenance(&site.problems))
}

/// Returns the condition reason and a description if a replica is unhealthy.
pub(super) fn replica_problem(site: &SiteStatus, limit: u64) -> Option<(&'static str, &'static str)> {
    match (site.source_convergence_state, site.source_convergence_reason) {
        (Some(ConvergenceState::Blocked), Some(ConvergenceReason::GTIDDiverged)) => {
            Some(("ReplicationError", "has errant transactions that the primary lacks"))
        }
        (Some(ConvergenceState::Blocked), _) => Some(("ReplicationError", "cannot replicate from the primary")),
        (Some(ConvergenceState::Pending), Some(ConvergenceReason::SourceMismatch)) => Some((
            "ReplicationSourceMismatch",
            "does not replicate directly from the primary",
        )),
        (Some(ConvergenceState::Pending | ConvergenceState::Converged) | None, _) if !site.replicating => {
            Some(("ReplicationBroken", "is not replicating"))
        }
        (Some(ConvergenceState::Pending | ConvergenceState::Converged) | None, _) => site
            .seconds_behind_source
            .filter(|behind| behind.saturating_sub(site.source_delay_seconds) > limit)
            .map(|_| ("ReplicationLagging", "lags by more than spec.replication.maxLagSeconds")),
    }
}

fn is_converged_replica(site: &SiteStatus) -> bool {
    site.state == SiteState::ReadOnly
        && site.replicating
        && site.source_convergence_state == Some(ConvergenceState::Converged)
}

/// Pairs each site in the spec with its status, skipping sites that have none.
fn observed_sites(group: &Group) -> Vec<ObservedSite<'_>> {
    let sites = group.spec.sites.iter();
    sites
        .filter_map(|spec| Some((spec, fitness::status_of(group, &spec.name)?)))
        .collect()
}

fn sites_in_state<'a>(sites: &[ObservedSite<'a>], state: SiteState) -> Vec<&'a SiteName> {
    let found = sites.iter().filter(|(_, site)| site.state == state);
    found.map(|(spec, _)| &spec.name).collect()
}

/// Returns the sites other than the primary that a failover may need. Readers are excluded.
fn needed_replicas<'a, 'b>(
    sites: &'b [ObservedSite<'a>],
    primary: &'b SiteName,
) -> impl Iterator<Item = ObservedSite<'a>> + use<'a, 'b> {
    let core = sites.iter().copied().filter(|(spec, site)| is_needed(spec, site));
    core.filter(move |(spec, _)| spec.name != *primary)
}

fn format_site_list(sites: &[&SiteName]) -> String {
    let names: Vec<String> = sites.iter().map(|site| format!("\"{site}\"")).collect();
    names.join(", ")
}

/// Returns the unattributed fence, with its lift time set once a site has been seen writable again.
fn fence_with_lift_time(group: &Group, now: Timestamp) -> Option<UnattributedFence> {
    let standing = follow_up::unattributed_fence(group);
    let opened = |fence: &UnattributedFence| {
        let active = primary::observed(group)?;
        let site = fitness::status_of(group, active)?;
        let seen = site.last_seen.filter(|_| site.state == SiteState::Writable)?;
        (seen > fence.time.after(MAX_HOST_CLOCK_SKEW)).then_some(now)
    };
    match standing {
        Some(fence) => match opened(&fence) {
            Some(lift_time) => Some(UnattributedFence {
                lift_time: Some(lift_time),
                ..fence
            }),
            None => group.status.unattributed_fence.clone(),
        },
        None => group.status.unattributed_fence.clone(),
    }
}

/// Adds the updated conditions to a run's status write, if the object has summary conditions. A separate write could
/// conflict with the run's next one.
pub fn with_summary(group: &Group, verdict: Verdict, now: Timestamp) -> Verdict {
    match verdict {
        Verdict::Write(Step {
            write: Write::Status(mut status),
            effects,
            next_input: then,
        }) if has_summary(&status) => {
            let after = group.with_status((*status).clone());
            status.conditions = conditions(&after, now);
            Verdict::Write(Step {
                write: Write::Status(status),
                effects,
                next_input: then,
            })
        }
        other @ (Verdict::Write(_) | Verdict::Nothing(_)) => other,
    }
}
