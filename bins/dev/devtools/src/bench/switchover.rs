//! Measures one setup: planned failovers back and forth between two sites, each followed by the floor.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_stack::lab::CacheImplementation;
use bloodraven_stack::{Stack, StackOptions, Timeline};
use bloodraven_tasks::bench::Switchover;
use bloodraven_types::Phase;
use serde_json::json;

use super::floor::Floor;
use super::orchestrator::Orchestrator;
use super::results::{Case, Controllers, Sample, Setup};
use crate::applications::{self, Probe};
use crate::comparison::Release;

/// The site of the controllers, and the first primary.
pub(super) const HOME: &str = "iad";
/// The other candidate.
pub(super) const REMOTE: &str = "pdx";
const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// Connections for the controllers, the sidecar, the load and the probes.
const SPARE_CONNECTIONS: u32 = 300;

/// Returns one case on loopback. Otherwise returns two, because the controllers are at the source in one direction and
/// at the target in the other.
pub(super) async fn measure(release: &Release, setup: Setup, options: &Switchover) -> anyhow::Result<Vec<Case>> {
    let runs = options.runs;
    let config = vec![format!("max_connections={}", setup.sessions + SPARE_CONNECTIONS)];
    let floor = Floor::start(setup, config.clone()).await?;
    let peer = match options
        .orchestrator
        .as_deref()
        .filter(|_| setup.rtt_ms == 0 && !setup.cache)
    {
        Some(binary) => Some(Box::pin(Orchestrator::start(binary, setup, config.clone())).await?),
        None => None,
    };
    let stack = Box::pin(Stack::up(stack_options(release, setup, config))).await?;
    let network = stack.network().ok();
    let _distance = network.map(|network| network.spread_sites(HOME, setup.round_trip()));
    applications::create_probe_table(stack.lab(), HOME).await?;

    let mut samples: BTreeMap<Controllers, Vec<Sample>> = BTreeMap::new();
    let directions = [(HOME, REMOTE, Controllers::Source), (REMOTE, HOME, Controllers::Target)];
    let count = if network.is_some() { runs * 2 } else { runs };
    for (_, (source, target, controllers)) in (0..count).zip(directions.into_iter().cycle()) {
        let mut sample = stack.with_cache_supervisor(fail_over(&stack, setup, target)).await??;
        // The repointing of replicas would compete with the floor for the processors.
        stack.wait_until_settled().await?;
        sample.floor = floor.measure(source, target).await?;
        if let Some(peer) = &peer {
            sample.orchestrator = Some(peer.measure(source, target).await?);
        }
        let controllers = network.map_or(Controllers::Both, |_| controllers);
        samples.entry(controllers).or_default().push(sample);
    }

    let report = stack.verify_ledger(stack.start_ledger().await?).await?;
    stack.down().await?;
    let cases = samples.iter();
    Ok(cases
        .map(|(controllers, samples)| Case::new(setup, *controllers, samples, &report))
        .collect())
}

fn stack_options(release: &Release, setup: Setup, mysqld_config: Vec<String>) -> StackOptions {
    let mut options = StackOptions {
        network: setup.rtt_ms > 0,
        ..release.stack_options("bench").with_manual_rejoin()
    };
    options.lab.mysqld_config = mysqld_config;
    if setup.cache {
        options = options.with_cache(CacheImplementation::Valkey, json!({ "onSyncTimeout": "Fail" }));
    }
    if setup.semi_sync {
        options.with_semi_sync()
    } else {
        options.with_async()
    }
}

/// Runs one planned failover under load. The load stops afterwards, so that it does not slow the floor down.
async fn fail_over(stack: &Stack, setup: Setup, target: &str) -> anyhow::Result<Sample> {
    let (lab, source) = (stack.lab(), stack.wait_until_settled().await?);
    let _idle = applications::open_idle_sessions(lab, &source, setup.sessions).await?;
    let load = applications::load_options(lab, &[stack.service()], setup.inserts_per_s);
    let load = stack.start_ledger_with(&load).await?;
    let direct = Probe::start(lab, &[lab.site(&source)?.address(), lab.site(target)?.address()]).await?;
    let service = Probe::start(lab, &[stack.service()]).await?;

    let start = Instant::now();
    let request = stack.request_failover_by_api(target).await?;
    let group = stack.wait_for_end(&request, RUN_TIMEOUT).await?;
    let run = request.run(&group).context("the status has no planned failover")?;
    ensure!(
        run.phase == Phase::Succeeded,
        "a failover did not succeed: {}",
        run.message
    );
    let (direct, service) = tokio::try_join!(direct.longest_gap_since(start), service.longest_gap_since(start))?;
    load.running.stop().await?;
    Ok(Sample {
        floor: Duration::ZERO,
        orchestrator: None,
        direct,
        service,
        steps: time_steps(&stack.timeline(run.run_id).await?),
    })
}

/// When each kind of message was first sent, counted from the command to fence.
fn time_steps(timeline: &Timeline) -> BTreeMap<&'static str, Duration> {
    let messages = timeline.messages.iter();
    let mut outage = messages
        .skip_while(|message| message.payload.name() != "fence")
        .peekable();
    let mut steps = BTreeMap::new();
    if let Some(start) = outage.peek().map(|message| message.time) {
        for message in outage {
            steps.entry(message.payload.name()).or_insert(message.time.since(start));
        }
    }
    steps
}
