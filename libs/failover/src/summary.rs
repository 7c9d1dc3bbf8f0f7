//! What the status says in summary of what was observed: the conditions `Ready`, `Degraded` and `CacheReady`, and that a fence of others is history.
//!
//! ```text
//! status.sites, status.activeSite, the spec's problems, who holds the claim ─► Ready, Degraded ─► kubectl wait --for=condition=Ready
//! ```
//!
//! The messages hold only what administrators and decisions need, never a lag or a time, so that the status of a group at rest is not
//! written.

use bloodraven_types::cache::CachePhase;
use bloodraven_types::group::{
    CACHE_READY_CONDITION, ClaimKind, Condition, DEGRADED_CONDITION, GroupStatus, READY_CONDITION, SiteSpec,
    SiteStatus, UnattributedFence,
};
use bloodraven_types::words::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, Timestamp};

use crate::claim::{self, Claim};
use crate::deadlines::CLOCKS_APART;
use crate::fitness::{self, code};
use crate::step::{Step, Verdict, Write};
use crate::{cache_topology, healing, roles};

/// Shorter waits of an emergency failover are part of its normal course.
const STUCK_AFTER: std::time::Duration = std::time::Duration::from_secs(3);

/// What is found of one condition.
struct Finding {
    holds: bool,
    reason: &'static str,
    message: String,
}

/// A site and what is known of it.
type Known<'a> = (&'a SiteSpec, &'a SiteStatus);

/// The status with its summary as the object shows it now; none when it says so already. A run that owns the sites writes the
/// summary with its own record, so nothing is written beside it.
pub fn due(group: &Group, now: Timestamp) -> Option<GroupStatus> {
    if is_owned(group) && !is_emergency_stuck(group, now) {
        return None;
    }
    let now = now.whole_seconds();
    let status = GroupStatus {
        conditions: conditions(group, now),
        unattributed_fence: lifted(group, now),
        ..group.status.clone()
    };
    (status != group.status).then_some(status)
}

/// The conditions of the object, with `Ready` and `Degraded` as they are at `now`.
pub fn conditions(group: &Group, now: Timestamp) -> Vec<Condition> {
    let mut conditions = group.status.conditions.clone();
    if group.status.sites.is_empty() && group.problems.is_empty() {
        // No site was looked at yet: a program that waits for a condition goes on waiting while it is not there.
        return conditions;
    }
    put(&mut conditions, group, READY_CONDITION, ready(group), now);
    // What the sites show while a planned run moves the role is not counted as a fault.
    if roles::published_primary(group).is_some() || !matches!(claim::holder(group), Claim::Planned { .. }) {
        put(&mut conditions, group, DEGRADED_CONDITION, degraded(group), now);
    }
    match cache_ready(group) {
        Some(finding) => put(&mut conditions, group, CACHE_READY_CONDITION, finding, now),
        None if group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) => {}
        None => conditions.retain(|condition| condition.kind != CACHE_READY_CONDITION),
    }
    conditions
}

/// The state of the caches; none without a cache, and while it is being determined.
fn cache_ready(group: &Group) -> Option<Finding> {
    group.spec.dragonfly.as_ref().filter(|cache| cache.enabled)?;
    let status = group.status.dragonfly.as_deref()?;

    // The phase is not updated while a run or a hold owns the group. The sites are.
    if let Some(site) = status.sites.iter().find(|site| !site.ready)
        && matches!(status.phase, CachePhase::Ready | CachePhase::Reconciling)
    {
        return Some(Finding {
            holds: false,
            reason: if cache_topology::has_master(status) {
                "Degraded"
            } else {
                "NoMaster"
            },
            message: format!("the cache of \"{}\" is not ready", site.name),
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
        Some(master) if status.message.is_empty() => format!("the cache of \"{master}\" is the master"),
        Some(_) | None => status.message.clone(),
    };
    Some(Finding { holds, reason, message })
}

/// Whether a run owns the sites that writes the summary itself, or a repair that takes moments. During a hold, or while another program
/// works for long, the summary is still written.
fn is_owned(group: &Group) -> bool {
    match claim::holder(group) {
        Claim::Planned { .. } => true,
        Claim::Other { kind, .. } => matches!(kind, ClaimKind::Emergency | ClaimKind::Recovery),
        Claim::Free | Claim::Held { .. } => false,
    }
}

/// An emergency failover that waits writes nothing, so it would leave the summary as it was.
fn is_emergency_stuck(group: &Group, now: Timestamp) -> bool {
    let run = group.status.emergency.as_deref().filter(|run| run.is_live());
    run.and_then(|run| run.wait_time)
        .is_some_and(|since| now >= since.after(STUCK_AFTER))
}

/// Whether the summary is kept on this object: then a run's own writes carry it along.
fn is_kept(status: &GroupStatus) -> bool {
    status
        .conditions
        .iter()
        .any(|condition| condition.kind == READY_CONDITION)
}

/// Puts a finding in the place of the former one. The time is that of the last change of the status itself.
fn put(conditions: &mut Vec<Condition>, group: &Group, kind: &str, finding: Finding, now: Timestamp) {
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

/// Exactly one promotable site accepts writes and can commit them, and every follower that a failover may need follows it.
fn ready(group: &Group) -> Finding {
    let not = |reason, message: String| Finding {
        holds: false,
        reason,
        message,
    };
    if !group.problems.is_empty() {
        let problems: Vec<String> = group.problems.iter().map(ToString::to_string).collect();
        return not("InvalidSpec", problems.join("; "));
    }
    let Some(primary) = roles::published_primary(group) else {
        return not("TopologyPolled", "no site is known to take writes".to_owned());
    };
    let sites = known(group);
    let writable: Vec<&SiteName> = in_state(&sites, SiteState::Writable);
    if writable != [primary] {
        let message = if writable.is_empty() {
            format!("\"{primary}\" has not been seen to take writes yet")
        } else {
            format!("{} take writes, \"{primary}\" is to", list(&writable))
        };
        return not("TopologyPolled", message);
    }
    if let Some(message) = blocked_commits(&sites, primary) {
        return not(code::COMMITS_BLOCKED, message);
    }
    let behind: Vec<&SiteName> = followers(&sites, primary)
        .filter(|(_, site)| !follows(site))
        .map(|(spec, _)| &spec.name)
        .collect();
    if behind.is_empty() {
        return Finding {
            holds: true,
            reason: "TopologyPolled",
            message: format!("\"{primary}\" takes writes and every follower follows it"),
        };
    }
    not(
        "TopologyPolled",
        format!("\"{primary}\" takes writes; not following it yet: {}", list(&behind)),
    )
}

/// What is wrong with the sites, the worst first.
fn degraded(group: &Group) -> Finding {
    let is = |reason, message: String| Finding {
        holds: true,
        reason,
        message,
    };
    let sites = known(group);
    let core: Vec<Known<'_>> = sites
        .iter()
        .copied()
        .filter(|(spec, site)| is_needed(spec, site))
        .collect();
    let writable = in_state(&sites, SiteState::Writable);
    let promotable = |name: &&&SiteName| group.site(name).map(|site| site.role) == Some(SiteRole::PrimaryCandidate);
    let foreign: Vec<&SiteName> = writable.iter().filter(|name| !promotable(name)).copied().collect();
    if !foreign.is_empty() {
        return is("Degraded", format!("{} take writes and must not", list(&foreign)));
    }
    if writable.len() > 1 {
        return is("SplitBrain", format!("{} take writes", list(&writable)));
    }
    let silent = in_state(&core, SiteState::Unreachable);
    if !core.is_empty() && silent.len() == core.len() {
        return is("TotalLoss", "no site answers".to_owned());
    }
    let Some(primary) = writable.first() else {
        return match silent.as_slice() {
            [] => is("NoPrimary", "no site takes writes".to_owned()),
            silent => is(
                "Degraded",
                format!("no site takes writes; {} do not answer", list(silent)),
            ),
        };
    };
    if let Some(message) = blocked_commits(&sites, primary) {
        return is(code::COMMITS_BLOCKED, message);
    }
    if !silent.is_empty() {
        return is("Degraded", format!("{} do not answer", list(&silent)));
    }
    if let Some(message) = unfit_site(&sites, primary) {
        return is("SiteUnfit", message);
    }
    let limit = u64::from(group.spec.replication.max_lag_seconds);
    followers(&sites, primary)
        .find_map(|(spec, site)| {
            let (reason, what) = trouble(site, limit)?;
            Some(is(reason, format!("\"{}\" {what}", spec.name)))
        })
        .unwrap_or(Finding {
            holds: false,
            reason: "Healthy",
            message: String::new(),
        })
}

fn blocked_commits(sites: &[Known<'_>], primary: &SiteName) -> Option<String> {
    let (_, status) = sites.iter().find(|(spec, _)| spec.name == *primary)?;
    let problem = fitness::find(&status.problems, code::COMMITS_BLOCKED)?;
    Some(format!("\"{primary}\" cannot commit: {}", problem.message))
}

/// The first problem of a site that a failover may need, beginning with the primary. A site that an administrator works on counts only when
/// it is the last one that could be promoted.
fn unfit_site(sites: &[Known<'_>], primary: &SiteName) -> Option<String> {
    let is_heir = |spec: &SiteSpec| spec.role == SiteRole::PrimaryCandidate && spec.name != *primary;
    let has_heir = sites.iter().any(|(spec, site)| is_heir(spec) && is_needed(spec, site));
    let mut relevant: Vec<&Known<'_>> = sites
        .iter()
        .filter(|(spec, site)| is_needed(spec, site) || is_heir(spec) && !has_heir)
        .collect();
    relevant.sort_by_key(|(spec, _)| spec.name != *primary);
    relevant.into_iter().find_map(|(spec, site)| {
        let problem = site
            .problems
            .iter()
            .find(|problem| problem.code != code::CHANNEL_OPTIONS_MISSING)?;
        Some(format!("\"{}\" ({}): {}", spec.name, problem.code, problem.message))
    })
}

/// Whether a failover may need the site: it is no reader, and no administrator works on it.
fn is_needed(spec: &SiteSpec, site: &SiteStatus) -> bool {
    spec.role.must_answer() && (site.state == SiteState::Writable || !fitness::is_left_alone(&site.problems))
}

/// What keeps a follower from being a good one.
fn trouble(site: &SiteStatus, limit: u64) -> Option<(&'static str, &'static str)> {
    match (site.source_convergence_state, site.source_convergence_reason) {
        (Some(ConvergenceState::Blocked), Some(ConvergenceReason::GTIDDiverged)) => {
            Some(("ReplicationError", "holds transactions that the primary does not"))
        }
        (Some(ConvergenceState::Blocked), _) => Some(("ReplicationError", "cannot follow the primary")),
        (Some(ConvergenceState::Pending), Some(ConvergenceReason::SourceMismatch)) => {
            Some(("ReplicationSourceMismatch", "does not follow the primary directly"))
        }
        (Some(ConvergenceState::Pending | ConvergenceState::Converged) | None, _) if !site.replicating => {
            Some(("ReplicationBroken", "does not replicate"))
        }
        (Some(ConvergenceState::Pending | ConvergenceState::Converged) | None, _) => site
            .seconds_behind_source
            .filter(|behind| behind.saturating_sub(site.source_delay_seconds) > limit)
            .map(|_| {
                (
                    "ReplicationLagging",
                    "is further behind than spec.replication.maxLagSeconds",
                )
            }),
    }
}

fn follows(site: &SiteStatus) -> bool {
    site.state == SiteState::ReadOnly
        && site.replicating
        && site.source_convergence_state == Some(ConvergenceState::Converged)
}

/// What is known of the sites that the spec has.
fn known(group: &Group) -> Vec<Known<'_>> {
    let of = |name: &SiteName| group.status.sites.iter().find(|site| site.name == name.as_str());
    let sites = group.spec.sites.iter();
    sites.filter_map(|spec| Some((spec, of(&spec.name)?))).collect()
}

fn in_state<'a>(sites: &[Known<'a>], state: SiteState) -> Vec<&'a SiteName> {
    let found = sites.iter().filter(|(_, site)| site.state == state);
    found.map(|(spec, _)| &spec.name).collect()
}

/// Every site but the primary that a failover may need; readers are left out.
fn followers<'a, 'b>(sites: &'b [Known<'a>], primary: &'b SiteName) -> impl Iterator<Item = Known<'a>> + use<'a, 'b> {
    let core = sites.iter().copied().filter(|(spec, site)| is_needed(spec, site));
    core.filter(move |(spec, _)| spec.name != *primary)
}

fn list(sites: &[&SiteName]) -> String {
    let names: Vec<String> = sites.iter().map(|site| format!("\"{site}\"")).collect();
    names.join(", ")
}

/// The fence that only an administrator lifts, with the moment at which a site was seen to take writes again.
fn lifted(group: &Group, now: Timestamp) -> Option<UnattributedFence> {
    let standing = healing::unattributed_fence(group);
    let opened = |fence: &UnattributedFence| {
        let active = group.status.active_site.as_ref()?;
        let site = group.status.sites.iter().find(|site| site.name == active.as_str())?;
        let seen = site.last_seen.filter(|_| site.state == SiteState::Writable)?;
        (seen > fence.time.after(CLOCKS_APART)).then_some(now)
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

/// Puts the conditions, as a run's own write leaves them, into that same write where they are kept: a separate write could conflict with
/// the run's next one.
pub(crate) fn summarised(group: &Group, verdict: Verdict, now: Timestamp) -> Verdict {
    match verdict {
        Verdict::Write(Step {
            write: Write::Status(mut status),
            effects,
            then,
        }) if is_kept(&status) => {
            let after = Group {
                status: (*status).clone(),
                ..group.clone()
            };
            status.conditions = conditions(&after, now);
            Verdict::Write(Step {
                write: Write::Status(status),
                effects,
                then,
            })
        }
        other @ (Verdict::Write(_) | Verdict::Nothing(_)) => other,
    }
}
