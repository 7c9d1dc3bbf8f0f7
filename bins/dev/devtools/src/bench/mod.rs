//! `cargo xtask bench switchover`: measures the write outage of planned failovers on real servers.
//!
//! ```text
//! for each setup: start a stack and the floor's servers ─► (failover ─► floor) × runs ─► ledger ─► table, JSON, chart
//! ```

pub(crate) mod backup;
mod catch_up;
mod chart;
pub(crate) mod data;
pub(crate) mod durability;
pub(crate) mod fleet;
mod floor;
pub(crate) mod large_log;
mod memory;
mod orchestrator;
mod orders;
mod peers;
pub(crate) mod proxy;
pub(crate) mod rejoin;
mod results;
mod switchover;

use anyhow::{Context, ensure};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::{BenchCache, Switchover};
use bloodraven_tasks::heartbeat::Heartbeat;

use self::results::{Results, Setup};
use crate::comparison::compare;
use crate::demo::interruption;

/// Measures every case and prints the results. Fails if a write was lost or two sites accepted writes at once.
pub(crate) fn run(workspace: &Workspace, options: &Switchover) -> anyhow::Result<()> {
    let setups = list_setups(options);
    ensure!(!setups.is_empty(), "a cache is only measured with --rtt 0");
    let results = compare(workspace, &options.comparison, |release| {
        let mut results = Results::default();
        for &setup in &setups {
            let _heartbeat = Heartbeat::begin("measuring failovers");
            eprintln!("measuring {setup}");
            let cases = block_on(switchover::measure(release, setup, options));
            results
                .cases
                .extend(cases.with_context(|| format!("measuring {setup}"))?);
        }
        Ok(results)
    })?;
    println!("{results}");
    if let Some(path) = &options.svg {
        std::fs::write(path, chart::draw(&results)).with_context(|| format!("writing {}", path.display()))?;
    }
    ensure!(
        results.is_safe(),
        "a write was lost, or two sites accepted writes at once"
    );
    Ok(())
}

/// Runs `work` until it ends or the user interrupts it. Dropping it stops everything that it started.
fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let work = Box::pin(work);
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    runtime.block_on(async {
        tokio::select! {
            outcome = work => outcome,
            signal = interruption() => signal.and(Err(anyhow::anyhow!("interrupted; all processes were stopped"))),
        }
    })
}

fn list_setups(options: &Switchover) -> Vec<Setup> {
    let mut setups = Vec::new();
    for &rtt_ms in &options.rtt {
        // The lab cannot delay the links between caches.
        let caches = options.cache.iter().map(|cache| *cache != BenchCache::None);
        for cache in caches.filter(|cache| rtt_ms == 0 || !cache) {
            for &sessions in &options.sessions {
                setups.extend(options.inserts.iter().map(|&inserts_per_s| Setup {
                    rtt_ms,
                    sessions,
                    inserts_per_s,
                    cache,
                    semi_sync: options.semi_sync,
                }));
            }
        }
    }
    setups
}
