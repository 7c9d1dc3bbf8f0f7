//! `cargo xtask bench node-loss`: measures the outages after the primary's node loses power.
//!
//! A NATS server always dies with the node. `Async` is measured within the cooldown, and `SemiSync` outside it.

use anyhow::{Context, ensure};
use bloodraven_tasks::nodes::NodeLoss;
use bloodraven_types::components::CONTROLLERS;
use bloodraven_types::enums::Durability;
use serde::Serialize;
use serde_json::json;

use super::clients::{Clients, Experience};
use super::testbed::Testbed;

#[derive(Serialize)]
struct Case {
    durability: Durability,
    /// Whether every controller's leader dies with the node. Otherwise none does.
    leaders_on_node: bool,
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

/// Measures every case and prints the results. Fails if a guarantee was violated.
pub(crate) fn run(bed: &Testbed<'_>, options: &NodeLoss) -> anyhow::Result<()> {
    let mut cases = Vec::new();
    for durability in [Durability::SemiSync, Durability::Async] {
        for leaders_on_node in [false, true] {
            let runs = (0..options.runs).map(|_| measure(bed, durability, leaders_on_node));
            let runs = runs.collect::<anyhow::Result<Vec<_>>>()?;
            let mut outages: Vec<f64> = runs.iter().map(|run| run.writes.write_outage_ms.round()).collect();
            outages.sort_by(f64::total_cmp);
            let (&p50, &max) = outages
                .get(outages.len() / 2)
                .zip(outages.last())
                .context("there was no run")?;
            cases.push(Case {
                durability,
                leaders_on_node,
                write_outage_ms: Spread { p50, max },
                read_outage_ms: runs
                    .iter()
                    .map(|run| run.read_outage.as_millis())
                    .max()
                    .unwrap_or_default(),
                gone: runs.iter().map(|run| run.writes.gone + run.writes.stolen).sum(),
            });
        }
    }
    let results = format!("{:#}\n", json!({ "cases": cases }));
    print!("{results}");
    if let Some(path) = &options.json {
        std::fs::write(path, results).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

fn measure(bed: &Testbed<'_>, durability: Durability, leaders_on_node: bool) -> anyhow::Result<Experience> {
    bed.configure(durability, "0s")?;
    bed.gather_leaders(bed.primary()?.1)?;
    if !leaders_on_node {
        bed.switch_primary()?;
    }
    if durability == Durability::Async {
        bed.configure(durability, "1h")?;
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
        "{durability}, leaders on the node: {leaders_on_node}: no writes for {:.0} ms, no reads for {} ms",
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
