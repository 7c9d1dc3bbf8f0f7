//! Decides when a snapshot upgrade may start, and what it does next.

use bloodraven_cache_topology::upgrade::current_snapshot;
use bloodraven_group::ownership::hold;
use bloodraven_group::standby;
use bloodraven_types::annotation::TERMINATING_PRIMARY;
use bloodraven_types::cache::{CachePhase, CacheSiteRole, CacheSiteStatus};
use bloodraven_types::cache_snapshot::SnapshotState;
use bloodraven_types::group::READY_CONDITION;
use bloodraven_types::{Group, SiteName, SiteState};

use crate::commands::rollout::members::{Member, Workload};
use crate::commands::rollout::plan::{Step, cache_status, is_left_out, settled_primary};

/// The next step of an upgrade that holds the claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::commands::rollout) enum UpgradeStep {
    /// The dragonfly promoter has not recorded that it has started.
    WaitForPromoter,
    /// The master is being saved or restarted.
    WaitForMaster(&'static str),
    /// Delete these pods together.
    Restart(Vec<Member>),
    /// The master has its data, but a restarted cache does not replicate yet.
    WaitForReplicas,
    /// Release the claim, for this reason.
    Abandon(String),
    Done,
}

/// The rollout's next step while the cache master is outdated. The usual steps do the rest.
pub(in crate::commands::rollout) fn first_step(group: &Group, members: &[Member]) -> Option<Step> {
    let status = group.status.dragonfly.as_deref()?;
    let site = status.active_site.as_ref()?;
    let master = caches(group, members).find(|cache| cache.site == *site && cache.is_outdated)?;
    let runs_mysql = |cache: &&Member| {
        members
            .iter()
            .any(|other| other.workload == Workload::Mysql && other.pod == cache.pod)
    };
    if let Some(shared) = caches(group, members).find(runs_mysql) {
        return Some(Step::Refuse(format!(
            "{shared} runs MySQL too, so its cache cannot be restarted alone; omit --cache-snapshot"
        )));
    }
    if let Some(Step::Wait(reason) | Step::Refuse(reason)) = settled_primary(group).err().map(|step| *step) {
        return Some(Step::Defer(reason));
    }
    if let Some(holding) = hold::summarize_holds(group) {
        return Some(Step::Defer(holding.detail));
    }
    if let Some(problem) = mysql_problem(group) {
        return Some(Step::Wait(problem.to_owned()));
    }
    if status.phase == CachePhase::Promoting || !is_serving(group, site) {
        return Some(Step::Wait(format!("the cache master at {site} is not in service")));
    }
    // Such as replicas that would copy the master if it came back empty.
    if let Some(problem) = cache_status(group, site).and_then(|master| master.message.as_ref()) {
        return Some(Step::Refuse(format!("the cache at {site}: {problem}")));
    }
    let mut others = status.sites.iter().filter(|cache| cache.name != site.as_str());
    if others.clone().any(|cache| cache.ready) {
        return Some(Step::UpgradeCaches(master.clone()));
    }
    let may_catch_up = others
        .any(|cache| caches(group, members).any(|member| member.site.as_str() == cache.name && member.is_outdated));
    Some(if may_catch_up {
        Step::Wait("no cache replica is in sync".to_owned())
    } else {
        Step::Refuse(
            "no cache replica is in sync, so nothing could replace the master if it did not come back with its data; \
             revert the change and run rollout, then repeat the change and run rollout --cache-snapshot"
                .to_owned(),
        )
    })
}

/// Returns the next step. `master` is the pod that the claim was taken for, and `restarted` has the status that each
/// deleted cache had.
pub(in crate::commands::rollout) fn next_step(
    group: &Group,
    members: &[Member],
    master: &Member,
    restarted: &[CacheSiteStatus],
) -> UpgradeStep {
    let snapshot = current_snapshot(group);
    if let Some(problem) = snapshot
        .and_then(|snapshot| snapshot.problem.as_deref())
        .or(mysql_problem(group))
    {
        return UpgradeStep::Abandon(problem.to_owned());
    }
    let Some(pod) = caches(group, members).find(|cache| cache.pod == master.pod) else {
        return UpgradeStep::Abandon(format!("{master} is no longer part of the group"));
    };
    match snapshot.map(|snapshot| snapshot.state) {
        Some(SnapshotState::Loaded) if !is_serving(group, &master.site) => {
            UpgradeStep::Abandon("the restarted master has stopped responding".to_owned())
        }
        Some(SnapshotState::Loaded) => replicas_step(group, members, restarted),
        Some(SnapshotState::Saved) if pod.uid == master.uid && pod.is_outdated => {
            UpgradeStep::Restart(vec![pod.clone()])
        }
        Some(SnapshotState::Saved) if pod.uid == master.uid => {
            UpgradeStep::Abandon("the change was reverted".to_owned())
        }
        Some(SnapshotState::Saved) => match &pod.start_problem {
            Some(problem) => UpgradeStep::Abandon(format!("{pod} does not start: {problem}")),
            None => UpgradeStep::WaitForMaster("the cache master is restarting"),
        },
        _ if !is_serving(group, &master.site) => UpgradeStep::Abandon("the master has stopped responding".to_owned()),
        Some(_) => UpgradeStep::WaitForMaster("the cache master is saving its data"),
        None => UpgradeStep::WaitForPromoter,
    }
}

fn replicas_step(group: &Group, members: &[Member], restarted: &[CacheSiteStatus]) -> UpgradeStep {
    // Each pod is deleted once, or a further change would restart the master without a snapshot.
    let is_due = |cache: &&Member| cache.is_outdated && restarted.iter().all(|old| old.name != cache.site.as_str());
    let outdated: Vec<Member> = caches(group, members).filter(is_due).cloned().collect();
    if !outdated.is_empty() {
        return UpgradeStep::Restart(outdated);
    }
    // The status can still describe the previous process.
    let is_back = |old: &CacheSiteStatus| {
        let status = cache_status(group, &SiteName::new(old.name.as_str()));
        status.is_some_and(|new| new.start_time != old.start_time && (new.ready || new.sync_in_progress))
    };
    if restarted.iter().all(is_back) {
        UpgradeStep::Done
    } else {
        UpgradeStep::WaitForReplicas
    }
}

/// Why MySQL needs the claim to be free. An emergency failover does not wait for that.
fn mysql_problem(group: &Group) -> Option<&'static str> {
    let has_writer =
        group.status.sites.iter().any(|site| site.state == SiteState::Writable) || standby::is_standby(group);
    if group.annotation(TERMINATING_PRIMARY).is_some() {
        Some("the MySQL primary's pod is terminating")
    } else if !has_writer
        || group
            .condition(READY_CONDITION)
            .is_some_and(|ready| ready.status == "False")
    {
        Some("MySQL is not ready")
    } else {
        None
    }
}

fn caches<'a>(group: &'a Group, members: &'a [Member]) -> impl Iterator<Item = &'a Member> {
    members
        .iter()
        .filter(|member| member.workload == Workload::Cache && !is_left_out(group, &member.site))
}

fn is_serving(group: &Group, site: &SiteName) -> bool {
    cache_status(group, site).is_some_and(|cache| cache.role == CacheSiteRole::Master)
}
