//! `cargo xtask bench clients` counts the errors that applications get in planned failovers, with and without the proxy,
//! and in a rolling restart of the proxies.
//! `cargo xtask bench proxy` measures what the proxy costs them the rest of the time.

pub(super) mod drivers;
pub(crate) mod overhead;
mod restarts;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_stack::ledger_report::Options;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::Clients;
use bloodraven_types::Phase;
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use serde::Serialize;

use self::drivers::{Application, DRIVERS, Pooling, run_sysbench};
use super::block_on;
use super::switchover::{HOME, REMOTE};
use crate::applications::{Probe, create_probe_table};
use crate::comparison::Release;

const RUN_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Serialize)]
struct ClientResult {
    name: &'static str,
    via: &'static str,
    failovers: u32,
    errors: u64,
    /// The longest time between two commits of one thread, less its think time.
    longest_pause_ms: f64,
    median_pause_ms: f64,
    /// The write outage that a direct client of both servers saw in the same failovers.
    median_outage_ms: f64,
    /// The most by which a pause exceeded the write outage of its failover.
    longest_excess_ms: f64,
}

/// Runs `bench clients`. Fails if a client of the proxy got an error, or an acknowledged row is missing.
pub(crate) fn run(workspace: &Workspace, options: &Clients) -> anyhow::Result<()> {
    let (results, restart) = block_on(async {
        let stack = start(stack_options(&Release::current(workspace), 2)).await?;
        let mut results = measure(&stack, "proxy", &stack.proxy_addresses(), options.failovers).await?;
        results.extend(measure(&stack, "service", &[stack.service()], options.failovers).await?);
        let (restart, rows) = restarts::measure(&stack).await?;
        verify_rows(&stack, &rows).await?;
        stack.down().await?;
        Ok((results, restart))
    })?;
    if options.json {
        println!(
            "{:#}",
            serde_json::json!({ "clients": results, "rolling_restart": restart })
        );
    } else {
        println!(
            "{:<30} {:<8} errors  median outage  median pause  longest pause",
            "client", "via"
        );
        for one in &results {
            println!(
                "{:<30} {:<8} {:>6} {:>11} ms {:>10} ms {:>11} ms",
                one.name, one.via, one.errors, one.median_outage_ms, one.median_pause_ms, one.longest_pause_ms
            );
        }
        println!("\n{:<39} errors", "in a rolling restart of the proxies");
        for one in &restart {
            println!("{:<39} {:>6}", one.name, one.errors);
        }
    }
    ensure!(
        results.iter().all(|one| one.via != "proxy" || one.errors == 0) && restart.iter().all(|one| one.errors == 0),
        "a client of the proxy got an error"
    );
    Ok(())
}

fn stack_options(release: &Release, proxies: usize) -> StackOptions {
    let options = release.stack_options("bench");
    options.with_async().with_manual_rejoin().with_proxies(proxies)
}

async fn start(options: StackOptions) -> anyhow::Result<Stack> {
    let stack = Box::pin(Stack::up(options)).await?;
    create_probe_table(stack.lab(), &stack.wait_until_settled().await?).await?;
    run_sysbench(stack.lab(), stack.service(), "oltp_read_write prepare").await?;
    Ok(stack)
}

/// Fails over to the other candidate, and returns the longest gap between the writes of a client of `probed`.
async fn fail_over(stack: &Stack, probed: &[SocketAddr]) -> anyhow::Result<f64> {
    let target = if stack.wait_until_settled().await? == HOME {
        REMOTE
    } else {
        HOME
    };
    let (probe, start) = (Probe::start(stack.lab(), probed).await?, Instant::now());
    let request = stack.request_failover_by_api(target).await?;
    let group = stack.wait_for_end(&request, RUN_TIMEOUT).await?;
    let run = request.run(&group).context("the status has no planned failover")?;
    ensure!(
        run.phase == Phase::Succeeded,
        "a failover did not succeed: {}",
        run.message
    );
    Ok(probe.longest_gap_since(start).await?.as_secs_f64() * 1000.0)
}

/// Runs all applications at once, so that they meet the same failovers.
async fn measure(
    stack: &Stack,
    via: &'static str,
    addresses: &[SocketAddr],
    failovers: u32,
) -> anyhow::Result<Vec<ClientResult>> {
    let lab = stack.lab();
    let endpoints = addresses.iter().map(ToString::to_string).collect();
    let ledger = stack
        .start_ledger_with(&Options {
            endpoints,
            writers: 1,
            ..stack.proxied_ledger_options()
        })
        .await?;
    let applications = DRIVERS.map(|driver| Application::start(lab, driver, addresses, Pooling::Keeping));
    let applications = applications.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let take_pauses = || try_join_all(applications.iter().map(Application::take_longest_pause_ms));
    // The first round waits until all have started, and the second discards the pauses that this caused.
    take_pauses().await?;
    take_pauses().await?;
    let (mut outages, mut pauses) = (Vec::new(), DRIVERS.map(|_| Vec::new()));
    for number in 1..=failovers {
        let outage = fail_over(stack, &[lab.site(HOME)?.address(), lab.site(REMOTE)?.address()]).await?;
        let latest = take_pauses().await?;
        eprintln!("{via}, failover {number} of {failovers}: write outage {outage:.0} ms, pauses {latest:.0?} ms");
        outages.push(outage);
        pauses.iter_mut().zip(latest).for_each(|(all, pause)| all.push(pause));
    }
    let (mut results, mut acknowledged) = (Vec::new(), Vec::<u64>::new());
    for (application, pauses) in applications.into_iter().zip(pauses) {
        let excesses = pauses.iter().zip(&outages).map(|(pause, outage)| pause - outage);
        results.push(ClientResult {
            name: application.name,
            via,
            failovers,
            errors: application.finish(&mut acknowledged),
            longest_pause_ms: pauses.iter().copied().fold(0.0, f64::max).round(),
            longest_excess_ms: excesses.fold(0.0, f64::max).round(),
            median_pause_ms: median(pauses).round(),
            median_outage_ms: median(outages.clone()).round(),
        });
    }
    verify_rows(stack, &acknowledged).await?;
    let report = stack.verify_ledger(ledger).await?;
    ensure!(report.is_clean(), "the ledger is not clean: {:?}", report.reasons);
    Ok(results)
}

async fn verify_rows(stack: &Stack, acknowledged: &[u64]) -> anyhow::Result<()> {
    let mut primary = stack.lab().mysql(&stack.wait_until_settled().await?).await?;
    let mut stored = BTreeSet::from_iter(primary.query::<u64, _>("SELECT id FROM app.probe").await?);
    ensure!(
        acknowledged.iter().all(|row| stored.remove(row)),
        "an acknowledged row is missing, or two have one ID"
    );
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}
