//! Runs scenarios on a cluster: Chaos Mesh injects the objects, and clients in a pod record their acknowledged writes.
//!
//! ```text
//! primary at iad ─► clients' pod ─► failover held in its phase ─► objects ─► AllInjected ─► AllRecovered ─► Ready ─► the ledger's verdict
//! ```

mod clients;
mod group;
mod hold;
mod objects;
pub(crate) mod stand_in;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_stack::FailoverRequest;
use bloodraven_types::Group;
use bloodraven_types::enums::Durability;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

use self::clients::Clients;
use self::group::{Cluster, STEP_TIMEOUT};
use self::hold::Hold;
use crate::environment::ErrantCounts;
use crate::execution::{SECOND, describe_run, find_wrong_outcome};
use crate::lifecycle::was_promoted;
use crate::outcome::{Outcome, Result as ScenarioResult, Verdict};
use crate::scenario::object::{Fault, Object};
use crate::scenario::{Activity, Load, Scenario, Shape};

/// A crashed server can be back before an emergency failover reaches the scenario's phase. A failure is never retried.
const MAX_ATTEMPTS: usize = 2;

/// Connects to the cluster in this file, or else to the one that `KUBECONFIG` selects.
pub(crate) async fn connect(kubeconfig: Option<&Path>) -> anyhow::Result<Client> {
    let Some(file) = kubeconfig else {
        return Client::try_default()
            .await
            .context("finding the cluster; check KUBECONFIG");
    };
    let config = Config::from_custom_kubeconfig(Kubeconfig::read_from(file)?, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// Runs the scenarios that need only Chaos Mesh.
pub(crate) fn run_all(
    scenarios: &[Scenario],
    kubeconfig: Option<&Path>,
    namespace: &str,
) -> anyhow::Result<Vec<Outcome>> {
    let mut chosen = Vec::new();
    for scenario in scenarios {
        match container_only_reason(scenario) {
            None => chosen.push(scenario),
            Some(why) => println!("skipped: {:<52} {why}", scenario.name),
        }
    }
    if chosen.is_empty() {
        bail!("none of the selected scenarios can run on a cluster");
    }
    println!("{} of {} scenarios can run on a cluster", chosen.len(), scenarios.len());
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    runtime.block_on(async {
        let cluster = Cluster::new(connect(kubeconfig).await?, kubeconfig, namespace);
        let mut outcomes = Vec::new();
        for scenario in chosen {
            println!("\n{}: {}", scenario.name, scenario.breaks());
            let outcome = Box::pin(run_with_retries(&cluster, scenario)).await;
            println!("{outcome}");
            outcomes.push(outcome);
        }
        hold::uninstall(&cluster).await?;
        Ok(outcomes)
    })
}

/// Returns why a scenario can run only on containers, or `None` if Chaos Mesh can run it on the charts' pods.
fn container_only_reason(scenario: &Scenario) -> Option<&'static str> {
    if (scenario.load, scenario.shape) != (Load::None, Shape::AsWritten) {
        return Some("loads and other shapes cannot be expressed as Chaos Mesh objects");
    }
    let needs_no_hold = matches!(
        scenario.during,
        Activity::Rest | Activity::BeforePlannedFailover | Activity::FailoverAfterwards
    );
    if !needs_no_hold && Hold::of(scenario.during).is_none() {
        return Some("only the runner for containers can bring a group to that moment");
    }
    scenario.objects.iter().find_map(|object| match &object.fault {
        _ if !object.is_for_chaos_mesh() => Some("Chaos Mesh cannot inject one of the faults"),
        Fault::IoChaos(_) | Fault::DnsChaos(_) => {
            Some("Chaos Mesh must write into the container for this fault, but the root file system is read-only")
        }
        Fault::NetworkChaos(_) | Fault::PodChaos(_) | Fault::StressChaos(_) | Fault::TimeChaos(_) => None,
    })
}

async fn run_with_retries(cluster: &Cluster<'_>, scenario: &Scenario) -> Outcome {
    let (began, mut earlier_tries) = (Instant::now(), Vec::new());
    loop {
        let outcome = Box::pin(run_scenario(cluster, scenario)).await;
        let mut outcome = outcome.unwrap_or_else(|error| Outcome::inconclusive(scenario, format!("{error:#}")));
        match &outcome.result {
            ScenarioResult::Inconclusive(why) if earlier_tries.len() + 1 < MAX_ATTEMPTS => {
                println!("inconclusive, retrying: {why}");
                earlier_tries.push(why.clone());
            }
            ScenarioResult::Inconclusive(_) | ScenarioResult::Passed | ScenarioResult::Failed(_) => {
                (outcome.took_s, outcome.earlier_tries) = (began.elapsed().as_secs_f64(), earlier_tries);
                return outcome;
            }
        }
    }
}

/// Runs a scenario. An error means that the scenario could not start.
async fn run_scenario(cluster: &Cluster<'_>, scenario: &Scenario) -> anyhow::Result<Outcome> {
    let (mut faults, mut length) = (Vec::new(), Duration::ZERO);
    for object in &scenario.objects {
        let after = object.start_delay()?;
        length = length.max(after + object.fault_duration(scenario.shape)?);
        faults.push((after, object));
    }
    faults.sort_by_key(|(after, _)| *after);
    // An interrupted run may have left its faults.
    remove_faults(cluster, scenario).await?;
    let before = cluster.reset_group(scenario.durability).await?;
    let clients = Clients::start(cluster, &before, length, length + scenario.bounds.whole_again).await?;
    let mut request = None;
    let injected = inject_faults(cluster, scenario, &faults, &mut request).await;
    let evaluated = Box::pin(evaluate(cluster, scenario, &before, &clients, request)).await;
    clients.delete().await?;
    Ok(match evaluated {
        Ok(verdict) => Outcome::from_measurements(scenario, verdict, injected.err()),
        Err(error) => Outcome::failed(scenario, format!("the group cannot be evaluated: {error:#}")),
    })
}

/// Creates the objects when they are due, simultaneous ones together, and waits until all faults have ended.
async fn inject_faults(
    cluster: &Cluster<'_>,
    scenario: &Scenario,
    faults: &[(Duration, &Object)],
    request: &mut Option<FailoverRequest>,
) -> anyhow::Result<()> {
    if let Some(hold) = Hold::of(scenario.during) {
        hold.start_failover(cluster, request).await?;
    }
    let began = Instant::now();
    for (index, due) in faults.chunk_by(|(one, _), (next, _)| one == next).enumerate() {
        let after = due.first().map(|(after, _)| *after).unwrap_or_default();
        tokio::time::sleep(after.saturating_sub(began.elapsed())).await;
        futures::future::try_join_all(due.iter().map(|(_, object)| objects::inject(cluster, object))).await?;
        if index == 0 {
            hold::release(cluster).await?;
            if scenario.during == Activity::BeforePlannedFailover {
                *request = Some(cluster.request_failover(SECOND).await?);
            }
        }
    }
    for (_, object) in faults {
        objects::wait_until_over(cluster, object).await?;
    }
    Ok(())
}

async fn remove_faults(cluster: &Cluster<'_>, scenario: &Scenario) -> anyhow::Result<()> {
    let mut removed = hold::release(cluster).await;
    for object in scenario.objects.iter().chain([&hold::crash()?]) {
        removed = removed.and(objects::delete(cluster, object).await);
    }
    removed
}

/// Waits for the group to recover, and compares its data with the acknowledged writes.
async fn evaluate(
    cluster: &Cluster<'_>,
    scenario: &Scenario,
    before: &Group,
    clients: &Clients<'_>,
    mut request: Option<FailoverRequest>,
) -> anyhow::Result<Verdict> {
    remove_faults(cluster, scenario).await?;
    let (healed, limit, mut errant_counts) = (Instant::now(), scenario.bounds.whole_again, ErrantCounts::new());
    let recovered = async {
        if scenario.during == Activity::FailoverAfterwards {
            cluster.wait_for_recovery(limit, &mut errant_counts).await?;
            request = Some(cluster.request_failover(SECOND).await?);
        }
        if let Some(request) = &request {
            let has_ended = |group: &Group| request.has_ended(group);
            cluster
                .group
                .wait_until("the end of the planned failover", limit.max(STEP_TIMEOUT), has_ended)
                .await?;
        }
        cluster
            .wait_for_recovery(limit.saturating_sub(healed.elapsed()), &mut errant_counts)
            .await?;
        let whole_again = healed.elapsed();
        clients.wait_for_writes().await.map(|()| whole_again)
    };
    let recovered = recovered.await;
    let after = cluster.group.read().await?;
    let measured = clients.verify_writes(&after).await?;
    let was_promoted = was_promoted(before, &after);
    let may_lose = before.spec.durability == Some(Durability::Async) && was_promoted;
    let mut verdict = Verdict::new(&scenario.bounds, may_lose.then_some(&errant_counts), &measured);
    verdict.check_promotion(&scenario.bounds, was_promoted);
    if let Some(run) = request.as_ref().and_then(|request| request.run(&after)) {
        verdict.runs.push(describe_run(run));
        verdict
            .violated_invariants
            .extend(find_wrong_outcome(run, scenario.bounds.runs_end));
    }
    match recovered {
        Ok(took) => verdict.whole_again_s = Some(took.as_secs_f64()),
        Err(error) => verdict
            .violated_invariants
            .push(format!("the group did not recover: {error:#}")),
    }
    Ok(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::SCENARIO_DIR;

    /// A cluster can run partitions that begin during both kinds of failover.
    #[test]
    fn partitions_begin_during_failovers() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut scenarios = Scenario::read_directory(&root.join(SCENARIO_DIR)).unwrap();
        scenarios.retain(|scenario| scenario.name.starts_with("cut-") && container_only_reason(scenario).is_none());
        let holds: Vec<_> = scenarios
            .iter()
            .filter_map(|scenario| Hold::of(scenario.during))
            .collect();
        assert!(holds.iter().any(|hold| matches!(hold, Hold::Planned(_))));
        assert!(holds.iter().any(|hold| matches!(hold, Hold::Emergency(_))));
    }
}
