//! `cargo xtask bench node-loss`: measures the outages after the primary's node loses power.
//!
//! A NATS server always dies with the node. `Async` is measured within the cooldown, and `SemiSync` outside it.

use anyhow::{Context, ensure};
use bloodraven_tasks::bench::{NodeLoss, NodeLossCase};
use bloodraven_types::components::CONTROLLERS;
use bloodraven_types::enums::Durability;
use clap::ValueEnum as _;
use serde::Serialize;
use serde_json::json;

use super::clients::{Clients, Experience};
use super::testbed::Testbed;

/// A group that the baseline's chart can install too.
pub(crate) const VALUES: [&str; 2] = [
    "sites[0].role=PrimaryCandidate,sites[1].role=PrimaryCandidate,sites[2].role=DisasterRecovery",
    "spec.durability=SemiSync,spec.replication.rejoin=Automatic",
];

/// The results of all cases.
#[derive(Serialize)]
pub(crate) struct Results {
    cases: Vec<Case>,
}

#[derive(Clone, Copy, Serialize)]
struct Setup {
    durability: Durability,
    poll_interval: &'static str,
    /// Whether every controller's leader dies with the node. Otherwise none does.
    leaders_on_node: bool,
}

#[derive(Serialize)]
struct Case {
    #[serde(flatten)]
    setup: Setup,
    write_outage_ms: Spread,
    /// The longest of all runs.
    read_outage_ms: u128,
    /// The acknowledged writes that were lost in all runs.
    gone: u64,
}

#[derive(Serialize)]
struct Spread {
    p50: f64,
    max: f64,
}

impl Setup {
    const fn of(case: NodeLossCase) -> Self {
        let (durability, poll_interval, leaders_on_node) = match case {
            NodeLossCase::SemiSync => (Durability::SemiSync, "1s", false),
            NodeLossCase::FastPolling => (Durability::SemiSync, "250ms", false),
            NodeLossCase::SemiSyncWithLeaders => (Durability::SemiSync, "1s", true),
            NodeLossCase::Async => (Durability::Async, "1s", false),
            NodeLossCase::AsyncWithLeaders => (Durability::Async, "1s", true),
        };
        Self {
            durability,
            poll_interval,
            leaders_on_node,
        }
    }
}

/// Measures the cases. Fails if a guarantee was violated.
pub(crate) fn run(bed: &Testbed<'_>, options: &NodeLoss) -> anyhow::Result<Results> {
    let is_wanted = |case: &&NodeLossCase| options.only.is_empty() || options.only.contains(case);
    let cases = NodeLossCase::value_variants().iter().filter(is_wanted);
    let cases = cases.map(|case| measure_case(bed, Setup::of(*case), options.runs));
    let cases = cases.collect::<anyhow::Result<_>>()?;
    bed.group.patch(&json!({ "spec": { "pollInterval": null } }))?;
    Ok(Results { cases })
}

fn measure_case(bed: &Testbed<'_>, setup: Setup, runs: u16) -> anyhow::Result<Case> {
    bed.group
        .patch(&json!({ "spec": { "pollInterval": setup.poll_interval } }))?;
    let runs = (0..runs)
        .map(|_| measure(bed, setup))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut outages: Vec<f64> = runs.iter().map(|run| run.writes.write_outage_ms.round()).collect();
    outages.sort_by(f64::total_cmp);
    let (&p50, &max) = outages
        .get(outages.len() / 2)
        .zip(outages.last())
        .context("there was no run")?;
    let read_outages = runs.iter().map(|run| run.read_outage.as_millis());
    Ok(Case {
        setup,
        write_outage_ms: Spread { p50, max },
        read_outage_ms: read_outages.max().unwrap_or_default(),
        gone: runs.iter().map(|run| run.writes.gone + run.writes.stolen).sum(),
    })
}

fn measure(bed: &Testbed<'_>, setup: Setup) -> anyhow::Result<Experience> {
    let Setup {
        durability,
        poll_interval,
        leaders_on_node,
    } = setup;
    bed.configure(Some(durability), "0s")?;
    bed.gather_leaders(bed.primary()?.1)?;
    if !leaders_on_node {
        bed.switch_primary()?;
    }
    if durability == Durability::Async {
        bed.configure(Some(durability), "1h")?;
    }
    let (site, node) = bed.primary()?;
    let clients = Clients::start(bed)?;
    let survivors = bed.leaders_outside(node)?;
    let expected = if leaders_on_node { 0 } else { CONTROLLERS.len() };
    ensure!(
        survivors.len() == expected,
        "a leader has moved; those on other nodes are {survivors:?}"
    );
    bed.cluster.power_off(node)?;
    // Polling the API server meanwhile would take CPU from the failover.
    clients.wait_for_writes()?;
    bed.wait_until_replaced(&site)?;
    let run = clients.finish()?;
    let Experience { writes, read_outage } = &run;
    eprintln!(
        "{durability}, polls every {poll_interval}, leaders on the node: {leaders_on_node}: no writes for {:.0} ms, no reads for {} ms",
        writes.write_outage_ms,
        read_outage.as_millis()
    );
    ensure!(
        writes.is_clean() || durability == Durability::Async && writes.overlaps.is_empty(),
        "{writes}"
    );
    bed.cluster.boot(node)?;
    bed.rejoin(&site)?;
    Ok(run)
}
