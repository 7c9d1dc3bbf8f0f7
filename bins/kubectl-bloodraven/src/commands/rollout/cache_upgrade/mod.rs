//! `rollout --cache-snapshot`: restarts the cache master from a snapshot and then its replicas, under one claim.
//! [`bloodraven_cache_topology::upgrade`] describes the dragonfly promoter's part.

pub(super) mod plan;

use std::time::{Duration, Instant};

use bloodraven_group::claimant::Claimant;
use bloodraven_prerequisites::BREAK_ON_RESTART;
use bloodraven_types::cache::CacheEngine;
use bloodraven_types::{EventReason, Group};

use self::plan::{UpgradeStep, first_step, next_step};
use super::members::{self, Member};
use super::plan::{Step, cache_status};
use super::{CLAIM_TTL, POLL_INTERVAL, Rollout, claimant, emit_event};
use crate::cluster::api::ApiServer;
use crate::cluster::pods::protected_caches;
use crate::operations::claim;
use crate::output::progress::print_progress;
use crate::values::Kind;

/// How long the dragonfly promoter may take to start, beyond its poll interval.
const PROMOTER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the claim is kept for replicas that do not come back. No cache can be promoted meanwhile.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(60);

/// How an attempt ended.
pub(super) enum Outcome {
    Completed,
    /// Nothing was changed, and the rollout tries again.
    Postponed(String),
    Failed(String),
}

/// Upgrades the caches whose master is `master`.
pub(super) async fn run(
    server: &ApiServer,
    options: &Rollout,
    master: &Member,
    start: Instant,
) -> anyhow::Result<Outcome> {
    let claimant = claimant(Kind::DragonflyUpgrade, Some(master.site.clone()));
    let name = &options.group;
    let mut group = server.group(name).await?;
    if let Some(problem) = find_unprotected_replicas(server, &group).await? {
        return Ok(Outcome::Failed(problem));
    }
    match claim::acquire(server, name, Kind::DragonflyUpgrade, &claimant).await? {
        Ok((claimed, _)) => group = claimed,
        Err(refusal) => return Ok(Outcome::Postponed(refusal.to_string())),
    }
    let upgrade = Upgrade {
        server,
        options,
        claimant: &claimant,
        master,
        start,
    };
    let outcome = Box::pin(upgrade.take_steps(&group)).await;
    claim::release_if_held(server, name, Kind::DragonflyUpgrade, &claimant).await?;
    match &outcome {
        Ok(Outcome::Completed) => {
            let message = "the cache master has restarted with its data, and its outdated replicas were restarted";
            emit_event(server, &group, EventReason::DragonflyUpgradeCompleted, message).await;
        }
        Ok(Outcome::Failed(problem)) => emit_event(server, &group, EventReason::DragonflyUpgradeFailed, problem).await,
        Ok(Outcome::Postponed(_)) | Err(_) => {}
    }
    outcome
}

/// The replicas are the way back, so a master that restarts empty must not erase them. Only Dragonfly's pods show that.
async fn find_unprotected_replicas(server: &ApiServer, group: &Group) -> anyhow::Result<Option<String>> {
    let caches = protected_caches(server, group, &mut Vec::new()).await?;
    let unprotected = caches.iter().find(|(site, is_protected)| {
        !**is_protected
            && cache_status(group, site)
                .is_some_and(|cache| cache.engine == Some(CacheEngine::Dragonfly) && cache.source_host.is_some())
    });
    Ok(unprotected.map(|(site, _)| {
        format!("the cache at {site} would erase its data if the master came back empty; first roll out --{BREAK_ON_RESTART}=true")
    }))
}

struct Upgrade<'a> {
    server: &'a ApiServer,
    options: &'a Rollout,
    claimant: &'a Claimant,
    master: &'a Member,
    start: Instant,
}

impl Upgrade<'_> {
    /// `before` is the group on which the claim was taken.
    async fn take_steps(&self, before: &Group) -> anyhow::Result<Outcome> {
        let (server, name) = (self.server, &self.options.group);
        let step = Step::UpgradeCaches(self.master.clone());
        if first_step(before, &members::list(server, before).await?).as_ref() != Some(&step) {
            return Ok(Outcome::Postponed("the group has changed".to_owned()));
        }
        print_progress(self.start, &step.to_string());
        emit_event(server, before, EventReason::DragonflyUpgradeStarted, &step.to_string()).await;
        let mut restarted = Vec::new();
        let mut last = (UpgradeStep::WaitForPromoter, Instant::now());
        loop {
            let renewal = tokio::time::Instant::now();
            let Some(group) = claim::renew(server, name, self.claimant).await? else {
                return Ok(abandoned(
                    "its claim has expired, or an emergency failover has taken it",
                ));
            };
            let step = next_step(&group, &members::list(server, &group).await?, self.master, &restarted);
            let is_new = step != last.0;
            if is_new {
                last = (step.clone(), Instant::now());
            }
            let waited = last.1.elapsed();
            match step {
                UpgradeStep::WaitForPromoter if waited >= PROMOTER_TIMEOUT + group.spec.poll_interval.get() => {
                    return Ok(abandoned(
                        "the dragonfly promoter did not start it; check its log, and that it and the CRD are as new as this plugin",
                    ));
                }
                UpgradeStep::WaitForMaster(what) if waited >= self.options.timeout => {
                    return Ok(abandoned(&format!("{what} for longer than --timeout")));
                }
                UpgradeStep::WaitForMaster(what) if is_new => print_progress(self.start, &format!("waiting: {what}")),
                UpgradeStep::Restart(caches) => {
                    for cache in caches {
                        // The decision is valid only while the claim is held.
                        let deadline = renewal + CLAIM_TTL.get() / 2;
                        if tokio::time::Instant::now() >= deadline {
                            return Ok(abandoned("the API server responds too slowly"));
                        }
                        print_progress(self.start, &format!("restarting {cache}"));
                        members::delete(server, &cache).await?;
                        restarted.extend(cache_status(&group, &cache.site).cloned());
                    }
                }
                UpgradeStep::Abandon(problem) => return Ok(abandoned(&problem)),
                UpgradeStep::Done => return Ok(Outcome::Completed),
                // The rollout's usual steps go on waiting for them.
                UpgradeStep::WaitForReplicas if waited >= REPLICA_TIMEOUT => return Ok(Outcome::Completed),
                UpgradeStep::WaitForPromoter | UpgradeStep::WaitForMaster(_) | UpgradeStep::WaitForReplicas => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn abandoned(problem: &str) -> Outcome {
    Outcome::Failed(format!(
        "the snapshot upgrade was abandoned: {problem}. If the master is down or lacks data, a replica now replaces it"
    ))
}
