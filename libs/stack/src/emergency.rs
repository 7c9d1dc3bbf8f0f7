//! Emergencies: the group made ready for one, its end awaited, and what it came to.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use bloodraven_types::emergency::StopProof;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::words::{ConvergenceState, Durability, EmergencyOutcome};
use bloodraven_types::{EmergencyFailover, Group, RunId, SiteName, SiteState};
use serde::Serialize;

use crate::error::StackError;
use crate::ledger::RunningLedger;
use crate::stack::Stack;

/// How long the group may take until every other site follows the active site.
const SETTLE_BUDGET: Duration = Duration::from_secs(40);
/// How much of the lease must be left for its holder's sidecar to be taken for one that renews.
const RENEWED: f64 = 0.7;
/// Pause between two looks.
const INTERVAL: Duration = Duration::from_millis(50);

/// One emergency as it was played.
#[derive(Clone, Debug, Serialize)]
pub struct Drill {
    /// The site that was lost.
    pub source: String,
    /// The site that was promoted.
    pub target: String,
    /// Why the emergency began.
    pub cause: String,
    /// What proved that the old writer had stopped, as it is on the record.
    pub proof: Option<StopProof>,
    /// The longest time without an acknowledgement, in milliseconds.
    pub outage_ms: f64,
}

impl Drill {
    /// What the record says of an emergency, with the outage that the ledger measured.
    #[must_use]
    pub fn of(run: &EmergencyFailover, outage_ms: f64) -> Self {
        let site = |site: &Option<SiteName>| site.as_ref().map(ToString::to_string).unwrap_or_default();
        Self {
            source: site(&run.source_site),
            target: site(&run.target_site),
            cause: run.cause.to_string(),
            proof: run.lease.as_ref().and_then(|lease| lease.proof.clone()),
            outage_ms,
        }
    }
}

impl Stack {
    /// Waits until a site is active, every other site follows it, and the sidecars, where there are any, are sound; gives the active
    /// site.
    ///
    /// # Errors
    /// When it does not come to that.
    pub async fn settled(&self) -> Result<String, StackError> {
        let active = self.active_site().await?;
        let what = format!("{active} being active and every other site following it");
        self.wait_until(&what, SETTLE_BUDGET, |group| is_followed(group, &active))
            .await?;
        let started = Instant::now();
        loop {
            let lacking = self.lacking(&active).await;
            let Some(last) = lacking else {
                if self.record().await?.spec.durability == Durability::SemiSync {
                    self.wait_for_semi_sync().await?;
                }
                return Ok(active);
            };
            if started.elapsed() > SETTLE_BUDGET {
                return Err(StackError::TimedOut {
                    what: "sound sidecars".to_owned(),
                    waited: started.elapsed(),
                    last,
                });
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Waits until the active site's commits wait for acknowledgements, on record, and every other site that may gives them.
    ///
    /// # Errors
    /// When it does not come to that.
    pub async fn wait_for_semi_sync(&self) -> Result<(), StackError> {
        let in_force = |group: &Group| {
            let active = group.status.active_site.as_ref();
            let site = group
                .status
                .sites
                .iter()
                .find(|site| active.is_some_and(|active| active.as_str() == site.name));
            let sound = group.status.sites.iter().all(|site| site.semi_sync_problem.is_none());
            let may_acknowledge = group.spec.sites.iter().filter(|site| site.role.may_acknowledge());
            group.status.semi_sync.as_ref().is_some_and(|status| {
                let server = status.in_force.map(|seen| seen.server_uuid);
                sound
                    && server.is_some()
                    && server == site.and_then(|site| site.server_uuid)
                    && may_acknowledge
                        .into_iter()
                        .all(|site| status.ackers.contains(&site.name))
            })
        };
        self.wait_until("semi-sync in force", SETTLE_BUDGET, in_force)
            .await
            .map(drop)
    }

    /// What a sidecar lacks; nothing when all are sound and the active site's renews the lease.
    async fn lacking(&self, active: &str) -> Option<String> {
        let has_sidecars = !self.sidecars.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        if !has_sidecars {
            return None;
        }
        for node in self.lab().sites() {
            match self.sidecar_admin(&node.site, "/readyz").await {
                Ok((200, _)) => {}
                Ok((_, body)) => return Some(format!("{}: {}", node.site, body.trim())),
                Err(error) => return Some(format!("{}: {error}", node.site)),
            }
        }
        let metrics = self.sidecar_admin(active, "/metrics").await;
        let metrics = metrics.map(|(_, body)| body).unwrap_or_default();
        let left = metric(&metrics, "bloodraven_sidecar_seconds_to_deadline");
        let lease = match self.record().await {
            Ok(group) => group.spec.sidecar.lease_timeout.get().as_secs_f64(),
            Err(error) => return Some(error.to_string()),
        };
        (left.unwrap_or_default() < lease * RENEWED).then(|| format!("{active}: {left:?} s until the deadline"))
    }

    /// Waits until an emergency has ended that is not the one before, and that it promoted a site.
    ///
    /// # Errors
    /// When there is none within the limit, or it ended in another way.
    pub async fn wait_for_emergency(
        &self,
        before: Option<RunId>,
        limit: Duration,
    ) -> Result<EmergencyFailover, StackError> {
        let started = Instant::now();
        let ended = |group: &Group| latest(group, before).is_some_and(|run| run.result.is_some());
        let group = self.wait_until("the end of an emergency", limit, ended).await?;
        let run = latest(&group, before).cloned();
        run.filter(|run| {
            let outcome = run.result.as_ref().map(|result| result.outcome);
            outcome == Some(EmergencyOutcome::Promoted)
        })
        .ok_or_else(|| StackError::TimedOut {
            what: "a promotion".to_owned(),
            waited: started.elapsed(),
            last: format!("{:#?}", group.status.emergency),
        })
    }

    /// Waits until `count` more writes are acknowledged.
    ///
    /// # Errors
    /// When they are not within the limit.
    pub async fn wait_for_writes(&self, ledger: &RunningLedger, count: u64, limit: Duration) -> Result<(), StackError> {
        let wanted = ledger.running.acknowledged() + count;
        let started = Instant::now();
        while ledger.running.acknowledged() < wanted {
            if started.elapsed() > limit {
                return Err(StackError::TimedOut {
                    what: format!("{count} writes"),
                    waited: started.elapsed(),
                    last: format!("{:?}", ledger.running.counts()),
                });
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }
}

/// The value of a metric without labels.
#[must_use]
pub fn metric(metrics: &str, name: &str) -> Option<f64> {
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    line.trim().parse().ok()
}

fn latest(group: &Group, before: Option<RunId>) -> Option<&EmergencyFailover> {
    let run = group.status.emergency.as_deref()?;
    (Some(run.run_id) != before).then_some(run)
}

/// Whether the site is the active one and every other site replicates from it.
pub fn is_followed(group: &Group, active: &str) -> bool {
    let follows = |site: &SiteStatus| {
        site.state == SiteState::ReadOnly
            && site.replicating
            && site.source_convergence_state == Some(ConvergenceState::Converged)
    };
    let is_active = group
        .status
        .active_site
        .as_ref()
        .is_some_and(|site| site.as_str() == active);
    let sites = &group.status.sites;
    is_active && sites.len() == group.spec.sites.len() && sites.iter().all(|site| site.name == active || follows(site))
}
