//! Runs one scenario, from a healthy group until the group has recovered, and evaluates the result.
//!
//! ```text
//! primary at iad ─► start clients ─► start load, inject and remove faults ─► recovery ─► verify acknowledged writes
//! ```

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_ledger::MonotonicTime;
use bloodraven_types::Group;
use bloodraven_types::enums::{EmergencyOutcome, Phase};

use crate::certificates::NotReloaded;
use crate::clients::Clients;
use crate::environment::{ComposeGroup, Container, SITES, docker};
use crate::execution::{FIRST, ScenarioRun, Window};
use crate::fault;
use crate::load;
use crate::measurements::Measurements;
use crate::observer::{Observations, Observer};
use crate::outcome::{Outcome, Verdict};
use crate::scenario::{Load, Scenario};

/// The services that each site must reach, in addition to the other sites.
const REQUIRED_SERVICES: [&str; 3] = ["topology-manager", "kube-apiserver", "nats-1"];
/// MySQL repeats a write to a full disk after a minute, and can abort only then, although the disk has space again.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(65);

/// The group was unhealthy before the scenario, for example because of an earlier one.
#[derive(Debug, thiserror::Error)]
#[error("the group was unhealthy before the scenario: {source:#}")]
pub(crate) struct UnhealthyGroup {
    source: anyhow::Error,
}

/// Runs a scenario. An error means that the scenario could not start.
pub(crate) async fn run_scenario(group: &ComposeGroup<'_>, scenario: &Scenario, dir: &Path) -> anyhow::Result<Outcome> {
    let not_whole = |source| UnhealthyGroup { source };
    reset_group(group, scenario).await.map_err(not_whole)?;
    group.take_errant_counts();
    let before = group.object.read().await?;
    // A group that reports ready but accepts no writes has failed, and a retry would hide that.
    let clients = Clients::start(group, scenario, FIRST, dir).await.map_err(not_whole)?;
    tokio::try_join!(clients.wait_for_writes(), clients.wait_for_proxied_writes()).map_err(not_whole)?;
    let site_opts = SITES.into_iter().map(|site| Ok((site, group.client_opts(site)?)));
    let site_opts = site_opts.collect::<anyhow::Result<_>>()?;
    let observer = Observer::start(group.object.clone(), group.write_lease(), site_opts);
    let begun = clients.now();
    let mut scenario_run = ScenarioRun::new(group, scenario, &clients, &observer);
    let run_result = scenario_run.run().await;
    let not_reloaded = run_result
        .as_ref()
        .err()
        .and_then(anyhow::Error::downcast_ref::<NotReloaded>);
    scenario_run.failures.extend(not_reloaded.map(ToString::to_string));
    // Remove every fault, whatever the result.
    if let Err(error) = scenario_run
        .remove_all_faults()
        .and_then(|()| check_no_leftover_faults(group))
    {
        scenario_run.failures.push(format!("removing the faults: {error:#}"));
    }
    if run_result.is_ok() {
        scenario_run.await_promotion().await;
    }
    let end = EndState {
        windows: std::mem::take(&mut scenario_run.windows),
        runs: std::mem::take(&mut scenario_run.runs),
        failures: std::mem::take(&mut scenario_run.failures),
        healed: scenario_run.faults_ended_at,
        run_result,
        begun,
    };
    drop(scenario_run);
    // A group that cannot be evaluated after the faults counts as a failure.
    let verified = end.verify_outcome(group, scenario, &before, clients, observer).await;
    Ok(verified.unwrap_or_else(|error| Outcome::failed(scenario, format!("the group cannot be evaluated: {error:#}"))))
}

/// A scenario's state after its faults have ended.
struct EndState {
    /// An error here makes the scenario inconclusive.
    run_result: anyhow::Result<()>,
    windows: Vec<Window>,
    runs: Vec<String>,
    failures: Vec<String>,
    healed: Instant,
    begun: MonotonicTime,
}

impl EndState {
    /// Waits for the group to recover, and compares its data with the acknowledged writes.
    async fn verify_outcome(
        mut self,
        group: &ComposeGroup<'_>,
        scenario: &Scenario,
        before: &Group,
        clients: Clients,
        observer: Observer,
    ) -> anyhow::Result<Outcome> {
        let mut recovered = wait_for_recovery(group, &clients, self.healed, scenario.bounds.whole_again).await;
        if recovered.is_ok()
            && scenario.fills_disk()
            && let Some(until_retry) = DISK_RETRY_INTERVAL.checked_sub(self.healed.elapsed())
        {
            tokio::time::sleep(until_retry).await;
            recovered = wait_for_recovery(group, &clients, self.healed, scenario.bounds.whole_again).await;
        }
        let ended = clients.now();
        if recovered.is_ok()
            && let Err(error) = clients.wait_for_proxied_writes().await
        {
            self.failures.push(error.to_string());
        }
        let after = group.object.read().await?;
        let primary = after.status.active_site.as_ref().map_or(FIRST, |site| site.as_str());
        if let Err(error) = load::roll_back(group, primary).await {
            self.failures
                .push(format!("cannot stop the load on {primary}: {error:#}"));
        }
        let verified = clients.verify_writes(group, primary, recovered.is_ok()).await?;
        if verified.has_repeated_write() {
            self.failures.push("a write was sent twice".to_owned());
        }
        let (errant_counts, seen) = (group.take_errant_counts(), observer.stop());
        let was_promoted = was_promoted(before, &after) || seen.has_promoted_since(before);
        let excused = (was_promoted && scenario.may_lose_writes()).then_some(&errant_counts);
        let measured = Measurements::of(&verified, self.begun, ended);
        let mut verdict = Verdict::new(&scenario.bounds, excused, &measured);
        // A load runs transactions that no client records.
        if scenario.load == Load::None {
            verdict
                .violated_invariants
                .extend(measured.overstated_divergence(&errant_counts));
        }
        verdict.check_promotion(&scenario.bounds, was_promoted);
        verdict.check_writable_overlap(&seen.probes, allowed_writable_overlap(scenario, before, &seen));
        match recovered {
            Ok(took) => verdict.whole_again_s = Some(took.as_secs_f64()),
            Err(error) => self.failures.push(format!("the group did not recover: {error:#}")),
        }
        verdict.violated_invariants.extend(self.failures);
        verdict.runs = self.runs;
        let inconclusive_reason = self.run_result.err();
        Ok(Outcome::new(
            scenario,
            verdict,
            inconclusive_reason,
            self.windows,
            seen,
            &verified,
        ))
    }
}

/// Returns how long two servers may be writable at once. A primary that is replaced before its lease expires, because
/// no site acknowledges its writes, stays writable until the expiry. A frozen primary is fenced when it resumes.
fn allowed_writable_overlap(scenario: &Scenario, before: &Group, seen: &Observations) -> Duration {
    let lease = before.spec.sidecar.lease_timeout.get();
    let is_fenced_later = scenario.resumes_frozen_server() || seen.has_promoted_before_the_lease(before);
    scenario
        .bounds
        .overlap
        .max(if is_fenced_later { lease } else { Duration::ZERO })
}

/// Whether an emergency failover promoted a site between the two snapshots.
pub(crate) fn was_promoted(before: &Group, after: &Group) -> bool {
    let latest = |group: &Group| group.status.emergency.as_ref().map(|run| run.run_id);
    let outcome = |group: &Group| Some(group.status.emergency.as_ref()?.result.as_ref()?.outcome);
    latest(before) != latest(after) && outcome(after) == Some(EmergencyOutcome::Promoted)
}

/// Waits until all replicas replicate, and moves the primary to the site where scenarios start.
async fn reset_group(group: &ComposeGroup<'_>, scenario: &Scenario) -> anyhow::Result<()> {
    start_servers(group)?;
    group.set_durability(scenario.durability).await?;
    group.wait_for_all_replicas(&SITES).await?;
    group.reconnect_caches().await?;
    // Only groups that run these scenarios have had skewed clocks. In any other group, a timestamp in the future is a
    // bug that must stay visible.
    if scenario.needs_hardware() {
        group.correct_failover_time().await?;
    }
    if group.wait_for_active_site().await?.as_str() != FIRST {
        let run = group.planned_failover(FIRST).await?;
        if run.phase != Phase::Succeeded {
            bail!("the planned failover back to {FIRST} failed: {}", run.message);
        }
        group.wait_for_all_replicas(&SITES).await?;
    }
    // A reclone or a failover may have left the primary alone, and no site would replace it.
    group.set_durability(scenario.durability).await
}

/// Starts stopped servers, and waits until one site accepts writes and all others replicate from it. Returns the time
/// since the last fault ended.
async fn wait_for_recovery(
    group: &ComposeGroup<'_>,
    clients: &Clients,
    healed: Instant,
    limit: Duration,
) -> anyhow::Result<Duration> {
    start_servers(group)?;
    let left = limit.saturating_sub(healed.elapsed());
    let recovered = tokio::time::timeout(left, group.wait_for_all_replicas(&SITES)).await;
    recovered.with_context(|| format!("not all replicas are replicating after {limit:?}"))??;
    clients.wait_for_writes().await?;
    let took = healed.elapsed();
    if took > limit {
        bail!("recovery took {took:?}");
    }
    Ok(took)
}

/// Docker does not restart a server or a sidecar that was killed by hand.
fn start_servers(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let mut arguments = vec!["start".to_owned()];
    for site in SITES {
        for part in ["mysql", "sidecar"] {
            arguments.push(group.project.container(&format!("{part}-{site}"))?);
        }
    }
    docker(arguments).map(drop)
}

/// Fails if a fault's rule remains in a site's network or a site cannot reach a service that it needs. Either would
/// affect the next scenario.
pub(crate) fn check_no_leftover_faults(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let container = |service: &str| Container::of(group.project, service);
    let sites: Vec<Container> = SITES.into_iter().map(container).collect::<Result<_, _>>()?;
    let others: Vec<Container> = REQUIRED_SERVICES.into_iter().map(container).collect::<Result<_, _>>()?;
    for site in &sites {
        let left = fault::leftover_rules(site)?;
        if !left.is_empty() {
            bail!("{} still has {}", site.service, left.join(", "));
        }
        for other in sites
            .iter()
            .chain(&others)
            .filter(|other| other.service != site.service)
        {
            fault::verify_connectivity(site, other)?;
        }
    }
    Ok(())
}
