//! Emergency failover helpers: wait for a healthy group, wait for the failover, and summarize the result.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use bloodraven_lab::{TimedOut, Wait};
use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::{ConvergenceState, EmergencyOutcome};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EmergencyFailover, Group, RunId, SiteName, SiteState};
use serde::Serialize;

use crate::error::StackError;
use crate::ledger::RunningLedger;
use crate::stack::Stack;

/// Time allowed for every other site to replicate from the active site.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);
/// The fraction of the lease that must remain for the holder's sidecar to count as renewing it.
const MIN_LEASE_FRACTION: f64 = 0.7;

/// The result of one emergency failover drill.
#[derive(Clone, Debug, Serialize)]
pub struct Drill {
    /// The site that was lost.
    pub source: String,
    /// The site that was promoted.
    pub target: String,
    /// The cause of the failover.
    pub cause: String,
    /// The recorded proof that the old primary had stopped accepting writes.
    pub proof: Option<StopProof>,
    /// The longest time without an acknowledgement, in milliseconds.
    pub outage_ms: f64,
}

impl Drill {
    /// Summarizes an emergency failover's record together with the outage that the ledger measured.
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
    /// Waits until a site is active, every other site replicates from it, and any sidecars are healthy. Returns the
    /// active site.
    ///
    /// # Errors
    /// If the group does not settle in time.
    pub async fn wait_until_settled(&self) -> Result<String, StackError> {
        let active = self.active_site().await?;
        let what = format!("{active} to be active with every other site replicating from it");
        self.wait_until(&what, SETTLE_TIMEOUT, |group| is_followed(group, &active))
            .await?;
        let wait = Wait::new("healthy sidecars", SETTLE_TIMEOUT);
        while let Some(problem) = self.sidecar_problem(&active).await {
            wait.retry_after(problem).await?;
        }
        let spec = self.read_group().await?.spec;
        if spec.wait_count().is_some() && !spec.has_one_site() {
            self.wait_for_semi_sync().await?;
        }
        Ok(active)
    }

    /// Waits until the status shows semi-synchronous replication active on the primary, with every eligible site
    /// acknowledging.
    ///
    /// # Errors
    /// If the wait times out.
    pub async fn wait_for_semi_sync(&self) -> Result<(), StackError> {
        let in_force = |group: &Group| {
            let active = group.status.active_site.as_ref();
            let site = group
                .status
                .sites
                .iter()
                .find(|site| active.is_some_and(|active| active.as_str() == site.name));
            let healthy = group.status.sites.iter().all(|site| site.semi_sync_problem.is_none());
            let may_be_excluded = |name: &str| {
                group.status.sites.iter().any(|site| {
                    site.name == name
                        && (site.source_delay_seconds > 0 || site.state == bloodraven_types::SiteState::Unreachable)
                })
            };
            let may_acknowledge = group
                .spec
                .sites
                .iter()
                .filter(|site| site.role.may_acknowledge() && !may_be_excluded(site.name.as_str()));
            group.status.semi_sync.as_ref().is_some_and(|status| {
                let server = status.in_force.map(|seen| seen.server_uuid);
                healthy
                    && server.is_some()
                    && server == site.and_then(|site| site.server_uuid)
                    && may_acknowledge
                        .into_iter()
                        .all(|site| status.ackers.contains(&site.name))
            })
        };
        self.wait_until("semi-synchronous replication to be active", SETTLE_TIMEOUT, in_force)
            .await
            .map(drop)
    }

    /// Describes a sidecar problem, or returns `None` if all are ready and the active site's sidecar renews the lease.
    async fn sidecar_problem(&self, active: &str) -> Option<String> {
        let has_sidecars = !self.sidecars.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        if !has_sidecars {
            return None;
        }
        let group = self.read_group().await.ok();
        let is_listed = |site: &str| group.as_ref().is_none_or(|group| group.site(&site.into()).is_some());
        for node in self.lab().sites().iter().filter(|node| is_listed(&node.site)) {
            match self.fetch_sidecar_admin(&node.site, "/readyz").await {
                Ok((200, _)) => {}
                Ok((_, body)) => return Some(format!("{}: {}", node.site, body.trim())),
                Err(error) => return Some(format!("{}: {error}", node.site)),
            }
        }
        let metrics = self.fetch_sidecar_admin(active, "/metrics").await;
        let metrics = metrics.map(|(_, body)| body).unwrap_or_default();
        let left = metric(&metrics, "bloodraven_sidecar_seconds_to_deadline");
        let lease = match self.read_group().await {
            Ok(group) => group.spec.sidecar.lease_timeout.get().as_secs_f64(),
            Err(error) => return Some(error.to_string()),
        };
        (left.unwrap_or_default() < lease * MIN_LEASE_FRACTION)
            .then(|| format!("{active}: {left:?} s until the deadline"))
    }

    /// Waits for an emergency failover other than `before` to complete, and checks that it promoted a site.
    ///
    /// # Errors
    /// If none completes within `limit`, or the outcome is not a promotion.
    pub async fn wait_for_emergency(
        &self,
        before: Option<RunId>,
        limit: Duration,
    ) -> Result<EmergencyFailover, StackError> {
        let started = Instant::now();
        let ended = |group: &Group| emergency_after(group, before).is_some_and(|run| run.result.is_some());
        let group = self
            .wait_until("an emergency failover to complete", limit, ended)
            .await?;
        let run = emergency_after(&group, before).cloned();
        run.filter(|run| {
            let outcome = run.result.as_ref().map(|result| result.outcome);
            outcome == Some(EmergencyOutcome::Promoted)
        })
        .ok_or_else(|| {
            StackError::from(TimedOut {
                what: "a promotion".to_owned(),
                waited: started.elapsed(),
                last: Some(format!("{:#?}", group.status.emergency)),
            })
        })
    }

    /// Waits until `count` more writes are acknowledged.
    ///
    /// # Errors
    /// If `limit` elapses first.
    pub async fn wait_for_writes(&self, ledger: &RunningLedger, count: u64, limit: Duration) -> Result<(), StackError> {
        let wanted = ledger.running.acknowledged() + count;
        let wait = Wait::new(format!("{count} writes"), limit);
        while ledger.running.acknowledged() < wanted {
            wait.retry_after(format!("{:?}", ledger.running.counts())).await?;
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

fn emergency_after(group: &Group, before: Option<RunId>) -> Option<&EmergencyFailover> {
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
