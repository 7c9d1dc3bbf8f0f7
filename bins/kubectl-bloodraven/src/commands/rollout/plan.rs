//! Derives a rollout's next step from the group and its pods alone, so that an interrupted rollout needs no record.

use std::fmt;
use std::time::Duration;

use bloodraven_cache_topology::is_vacated;
use bloodraven_failover::planned::{self, Refusal};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::ownership::hold;
use bloodraven_group::view::work;
use bloodraven_group::{durability, fitness, primary};
use bloodraven_health::status::availability::{is_caught_up, ranked_candidates, unavailability};
use bloodraven_types::annotation::{PLANNED_FAILOVER, ROLLING_OUT};
use bloodraven_types::cache::{CachePhase, CacheSiteStatus};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::released_text::SETTINGS_REJECTION;
use bloodraven_types::requirements::Version;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, Timestamp, expiring, kubectl};

use super::members::{Member, Workload};
use crate::operations::promotion::request::no_candidate_message;

/// How long the cache master stays away after a rollout is killed. The request is renewed when half of that is left.
pub(super) const VACATE_PERIOD: Duration = Duration::from_secs(120);

/// The next step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing may be restarted yet, for this reason.
    Wait(String),
    /// Delete this pod, so that its StatefulSet replaces it.
    Restart(Member),
    /// Give this pod's running server its new settings.
    Reconfigure(Member),
    /// Move the primary, and with it the cache master.
    FailOver { source: SiteName, target: SiteName },
    /// Ask for the cache master alone to leave this site.
    MoveCache(SiteName),
    /// Restart this cache master from a snapshot, and then its replicas.
    UpgradeCaches(Member),
    /// The snapshot upgrade waits for this run or hold.
    Defer(String),
    /// The rollout cannot continue until an administrator acts.
    Refuse(String),
    /// Every pod is up to date and healthy, except those of paused sites.
    Done,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait(reason) | Self::Defer(reason) => write!(f, "waiting: {reason}"),
            Self::Restart(
                member @ Member {
                    next_key: Some(key), ..
                },
            ) => write!(f, "restarting {member} to rotate to {key}"),
            Self::Restart(member) => write!(f, "restarting {member}"),
            Self::Reconfigure(member) => write!(f, "applying the settings to {member} without a restart"),
            Self::FailOver { source, target } => write!(f, "failing over from {source} to {target}"),
            Self::MoveCache(site) => write!(f, "moving the cache master away from {site}"),
            Self::UpgradeCaches(master) => write!(f, "upgrading the caches from a snapshot of {master}"),
            Self::Refuse(reason) => write!(f, "refused: {reason}"),
            Self::Done => f.write_str("the rollout is complete"),
        }
    }
}

/// Returns the next step. `group` must include its deployment holds.
pub(super) fn next_step(group: &Group, members: &[Member], now: Timestamp) -> Step {
    // The change may be the fix for the only site, which then has no primary to wait for.
    let is_stuck = |member: &&Member| member.is_outdated && !member.is_ready && group.spec.has_one_site();
    if let Some(member) = members.iter().find(is_stuck) {
        return check_series(group, member).unwrap_or_else(|| Step::Restart(member.clone()));
    }
    let primary = match settled_primary(group) {
        Ok(primary) => primary,
        Err(step) => return *step,
    };
    let members = members.iter().filter(|member| !is_left_out(group, &member.site));
    let mut members: Vec<&Member> = members.collect();
    // Sites that cannot be promoted go first, so that a bad change stops the rollout before it costs a candidate.
    members.sort_by_key(|member| {
        let role = group.site(&member.site).map(|site| site.role);
        (member.workload, role == Some(SiteRole::PrimaryCandidate))
    });
    // During a promotion, any cache may be the master.
    let cache_master = group
        .status
        .dragonfly
        .as_ref()
        .filter(|cache| cache.phase != CachePhase::Promoting)
        .and_then(|cache| cache.active_site.as_ref());
    // A pod can run both workloads, so it is judged by its name.
    let accepts_writes = |member: &Member| {
        let mut same_pod = members.iter().filter(|other| other.pod == member.pod);
        same_pod.any(|other| match other.workload {
            Workload::Mysql => other.site == *primary,
            Workload::Cache => cache_master.is_none_or(|master| *master == other.site),
        })
    };
    let outdated = || members.iter().copied().filter(|member| member.is_outdated);
    // After an interrupted snapshot upgrade, no old cache may be able to replicate from the master.
    let trails_master = |member: &Member| {
        let is_master = |other: &&Member| other.workload == Workload::Cache && Some(&other.site) == cache_master;
        let mut same_pod = members.iter().filter(|other| other.pod == member.pod);
        same_pod.all(|other| other.workload == Workload::Cache)
            && members
                .iter()
                .copied()
                .filter(is_master)
                .any(|master| !master.is_outdated)
    };

    if let Some(refusal) = outdated().find_map(|member| check_series(group, member)) {
        return refusal;
    }
    let mut current = members.iter().filter(|member| !member.is_outdated);
    if let Some(Member { pod, .. }) = current.clone().find(|member| member.has_rejected_settings) {
        return Step::Refuse(format!(
            "{SETTINGS_REJECTION} in pod {pod}, and falls back to its previous ones. For the error, run: {}\n\
             Correct the settings and upgrade again, or delete the pod to retry them",
            kubectl!(group.key.namespace, "logs", pod, "--container", "mysql", "--previous")
        ));
    }
    if let Some(problem) = current.find_map(|member| problem(group, member)) {
        return Step::Wait(problem);
    }
    // A site that runs elsewhere, such as in another cluster, is needed just as much while one of ours restarts.
    let sites = group.spec.sites.iter().map(|site| &site.name);
    let mut external =
        sites.filter(|site| !fitness::is_paused(group, site) && members.iter().all(|member| member.site != **site));
    if let Some(problem) = external.find_map(|site| mysql_problem(group, site)) {
        return Step::Wait(problem);
    }
    // The change may be the fix for a pod that is out of service, such as a former primary that cannot replicate from
    // a later MySQL release. Restarting it takes nothing away. A reclone must not be interrupted.
    let broken: Vec<(&Member, String)> = outdated()
        .filter_map(|member| Some((member, problem(group, member)?)))
        .collect();
    if let Some((_, problem)) = broken.first() {
        let mut members = broken.iter().map(|(member, _)| *member);
        let member = members.find(|member| {
            !accepts_writes(member) && (broken.len() == 1 || is_down(group, member) || trails_master(member))
        });
        return match member.filter(|_| work::active_reclone(group).is_none()) {
            Some(member) => restart(group, member),
            None => Step::Wait(problem.clone()),
        };
    }
    if let Some(member) = outdated().find(|member| !accepts_writes(member)) {
        return restart(group, member);
    }
    match outdated().next() {
        None => Step::Done,
        Some(member) if member.live_change.is_some() || group.spec.has_one_site() => restart(group, member),
        Some(member) if member.workload == Workload::Mysql && member.site == *primary => fail_over(group, primary, now),
        Some(member) if member.site == *primary => move_cache(group, primary, now),
        Some(member) => Step::Wait(format!("the cache master in {member} has not followed the primary yet")),
    }
}

/// Whether the site's pods are not restarted because it is paused. The primary is restarted even then.
pub(super) fn is_left_out(group: &Group, site: &SiteName) -> bool {
    fitness::is_paused(group, site) && primary::published(group) != Some(site)
}

/// Returns the primary if no failover is requested or in progress.
pub(super) fn settled_primary(group: &Group) -> Result<&SiteName, Box<Step>> {
    let wait = |reason: &str| Box::new(Step::Wait(reason.to_owned()));
    match claim::holder(group) {
        Claim::Held { run_id } => return Err(Box::new(Step::Refuse(claim::describe_hold(run_id)))),
        Claim::Other {
            kind: ClaimKind::Emergency,
            ..
        } => return Err(wait("an emergency failover is in progress")),
        Claim::Free | Claim::Planned { .. } | Claim::Other { .. } => {}
    }
    if group.annotation(PLANNED_FAILOVER).is_some() || claim::live_run(group).is_some() {
        return Err(wait("a planned failover is pending or in progress"));
    }
    let primary = primary::published(group).filter(|primary| group.status.active_site.as_ref() == Some(primary));
    primary.ok_or_else(|| wait("the primary has not been confirmed"))
}

/// Why the member is not in service.
fn problem(group: &Group, member: &Member) -> Option<String> {
    let site = &member.site;
    if member.uid.is_none() {
        return Some(format!("{member} is being replaced"));
    }
    let reported = match member.workload {
        Workload::Mysql => mysql_problem(group, site).or_else(|| sidecar_problem(group, member)),
        Workload::Cache => cache_problem(group, site),
    };
    reported.or_else(|| (!member.is_ready).then(|| format!("{member} is not ready")))
}

/// What the dragonfly promoter reports about the site's cache.
pub(super) fn cache_status<'a>(group: &'a Group, site: &SiteName) -> Option<&'a CacheSiteStatus> {
    let caches = group.status.dragonfly.as_deref()?;
    caches.sites.iter().find(|cache| cache.name == site.as_str())
}

fn cache_problem(group: &Group, site: &SiteName) -> Option<String> {
    if cache_status(group, site).is_some_and(|cache| cache.ready) {
        return None;
    }
    let version = |site: &SiteName| cache_status(group, site)?.version.as_ref();
    let master = group
        .status
        .dragonfly
        .as_deref()
        .and_then(|caches| caches.active_site.as_ref());
    Some(match version(site).zip(master.and_then(version)) {
        Some((own, masters)) if own != masters => format!(
            "the cache of {site} is not in sync; if {own} cannot replicate from {masters}, use --cache-snapshot"
        ),
        Some(_) | None => format!("the cache of {site} is not in sync"),
    })
}

fn mysql_problem(group: &Group, site: &SiteName) -> Option<String> {
    let Some(status) = fitness::status_of(group, site) else {
        return Some(format!("{site} has not been observed yet"));
    };
    if let Some(problem) = unavailability(group, site) {
        return Some(format!("{site} {problem}"));
    }
    let is_behind = status.state == SiteState::ReadOnly && !is_caught_up(group, status);
    is_behind.then(|| format!("{site} has not caught up with the primary"))
}

/// Only an up-to-date replica must have a ready sidecar. During an adoption, the other pods have none yet.
fn sidecar_problem(group: &Group, member: &Member) -> Option<String> {
    let status = fitness::status_of(group, &member.site)?;
    let problem = status.sidecar_problem.clone();
    problem.filter(|_| !member.is_outdated && status.state == SiteState::ReadOnly)
}

/// Whether the pod serves nothing.
fn is_down(group: &Group, member: &Member) -> bool {
    !member.is_ready
        && match member.workload {
            Workload::Cache => true,
            Workload::Mysql => {
                let status = fitness::status_of(group, &member.site);
                status.is_some_and(|status| status.state == SiteState::Unreachable)
            }
        }
}

fn restart(group: &Group, member: &Member) -> Step {
    if member.live_change.is_some() {
        return Step::Reconfigure(member.clone());
    }
    let refusal = (member.workload == Workload::Mysql).then(|| check_acknowledgers(group, &member.site));
    refusal.flatten().unwrap_or_else(|| Step::Restart(member.clone()))
}

/// Refuses an image that cannot open the site's data.
fn check_series(group: &Group, member: &Member) -> Option<Step> {
    let version = fitness::status_of(group, &member.site)?.version.as_deref()?;
    let Version(major, minor, _) = Version::read(version)?;
    let (next_major, next_minor) = member.next_series.filter(|next| *next < (major, minor))?;
    Some(Step::Refuse(format!(
        "{member} would restart with MySQL {next_major}.{next_minor}, which cannot open the data of MySQL {version}; set the image \
         back to {major}.{minor} or later. To go back on a replica, give it an empty volume"
    )))
}

/// Refuses if commits would wait without the acknowledgements of `site`.
fn check_acknowledgers(group: &Group, site: &SiteName) -> Option<Step> {
    (durability::is_acknowledging(group, site) && durability::lacks_ackers_without(group, site)).then(|| {
        Step::Refuse(format!(
            "writes would stop while a replica restarts, because too few other sites acknowledge commits \
             (the floor of spec.semiSync is {}); add a site, or {}",
            durability::floor(group),
            durability::waiver_advice(group)
        ))
    })
}

fn fail_over(group: &Group, primary: &SiteName, now: Timestamp) -> Step {
    let Some(target) = ranked_candidates(group).first().copied() else {
        return Step::Refuse(format!("the primary is outdated, but {}", no_candidate_message(group)));
    };
    // After the failover the target no longer acknowledges, and the former primary restarts.
    if let Some(refusal) = check_acknowledgers(group, target) {
        return refusal;
    }
    let mut marked = group.clone();
    let mark = rollout_mark(group, primary, now);
    marked.annotations.insert(ROLLING_OUT.to_owned(), mark);
    match planned::validate(&marked, target, now.max(controller_time(group, now))) {
        Ok(()) => Step::FailOver {
            source: primary.clone(),
            target: target.clone(),
        },
        Err(Refusal::Cooldown { until }) => Step::Wait(format!("spec.failoverCooldown expires at {until}")),
        Err(Refusal::Hold { detail, .. } | Refusal::Wait { detail, .. }) => Step::Wait(detail),
        Err(Refusal::Reject { detail, .. }) => Step::Refuse(detail),
    }
}

/// The value of [`ROLLING_OUT`]. It lasts for the two minutes that a run may wait in admission, on either machine's clock.
pub(super) fn rollout_mark(group: &Group, primary: &SiteName, now: Timestamp) -> String {
    expiring::request(
        primary,
        now.max(controller_time(group, now)).after(Duration::from_secs(150)),
    )
}

fn move_cache(group: &Group, site: &SiteName, now: Timestamp) -> Step {
    // The restart would wait for a hold too, and the master would move back and forth meanwhile.
    if let Some(holding) = hold::summarize_holds(group) {
        return Step::Wait(holding.detail);
    }
    if !is_vacated(group, site, controller_time(group, now).after(VACATE_PERIOD / 2)) {
        return Step::MoveCache(site.clone());
    }
    Step::Wait(format!("no other candidate's cache has taken over from {site} yet"))
}

/// The time of the latest probe. The controllers judge a request's expiry, and this machine's clock may differ from theirs.
pub(super) fn controller_time(group: &Group, now: Timestamp) -> Timestamp {
    let probes = group.status.sites.iter().filter_map(|site| site.last_seen);
    probes.max().unwrap_or(now)
}
