//! Runs the demo's failovers in sequence while an application writes.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use bloodraven_stack::lab::CacheImplementation;
use bloodraven_stack::ledger_report::{MonotonicTime, Options, Report};
use bloodraven_stack::{
    FailoverRequest, PhaseTime, RunningLedger, SessionReport, SessionWriter, Stack, StackOptions, Timeline,
};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Demo;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Group, Phase};
use serde_json::json;

use super::outcome::{CacheOutcome, ClientErrors, LedgerOutcome, Outcome, PhaseOutcome, RunOutcome};
use super::proxy::ProxiedWriters;
use super::{emergency, output};

/// How many writes are acknowledged before the first run and between two runs, so that each run meets steady traffic.
pub(super) const WRITES_BETWEEN_RUNS: u64 = 200;
/// The minimum total number of acknowledged writes.
const MIN_TOTAL_WRITES: u64 = 2_500;
/// The contended transactions per second, besides the inserts.
const TRANSACTION_RATE: u32 = 50;
/// The interval of each of the four writers. On two slow cores, more writes add replication lag to the outage.
const WRITE_INTERVAL: Duration = Duration::from_millis(40);
/// How long to wait for a run, which normally takes one or two seconds.
pub(super) const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the next batch of writes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the count of acknowledged writes is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A completed run, before the ledger has been evaluated.
struct CompletedRun {
    group: Group,
    timeline: Timeline,
    /// The ledger's time before the request and after the traffic was steady again.
    window: (MonotonicTime, MonotonicTime),
}

/// Runs all failovers and verifies the writes. The returned stack is still running.
pub(crate) async fn run_demo(
    workspace: &Workspace,
    programs: PathBuf,
    options: &Demo,
) -> anyhow::Result<(Stack, Outcome)> {
    let servers = match (options.without_cache, CacheImplementation::real_dragonfly()) {
        (true, _) => "MySQL",
        (false, Some(_)) => "MySQL and Dragonfly",
        (false, None) => "MySQL and Valkey",
    };
    output::print_heading(&format!(
        "starting {servers} at three sites, NATS, an API server and the controllers"
    ));
    let stack = start(workspace, programs, options).await?;
    let outcome = stack.with_cache_supervisor(run_failovers(&stack, options)).await??;
    Ok((stack, outcome))
}

async fn run_failovers(stack: &Stack, options: &Demo) -> anyhow::Result<Outcome> {
    let ledger = Options {
        transaction_rate: TRANSACTION_RATE,
        tick: WRITE_INTERVAL,
        ..stack.ledger_options()
    };
    let ledger = stack.start_ledger_with(&ledger).await?;
    wait_for_writes(&ledger, WRITES_BETWEEN_RUNS).await?;
    println!(
        "four writers insert through the primary's Service at {}",
        stack.service()
    );
    println!("other clients run {TRANSACTION_RATE} contended transactions per second, in which order matters");

    let proxied = ProxiedWriters::start(stack).await?;

    let sessions = match options.without_cache {
        true => None,
        false => Some(stack.start_sessions()?),
    };
    if sessions.is_some() {
        println!("another writer stores sessions in the cache");
    }

    let mut completed = Vec::new();
    let mut keys_before = 0;
    for number in 0..options.switchovers {
        keys_before = sessions.as_ref().map_or(0, SessionWriter::acknowledged);
        completed.push(fail_over(stack, &ledger, number).await?);
    }
    let missing = MIN_TOTAL_WRITES.saturating_sub(ledger.running.acknowledged());
    wait_for_writes(&ledger, missing).await?;

    let client_errors = proxied.compare(stack, &ledger).await?;

    // Only planned failovers promise to keep the cache's sessions, so they are counted before the emergency failover.
    let cache = match sessions {
        None => None,
        Some(sessions) => {
            let leading = stack.active_site().await?;
            let sessions = sessions.stop(stack, &leading).await?;
            let engine = engine(&stack.read_group().await?, &leading)?;
            Some(cache_outcome(engine, keys_before, &sessions, &completed))
        }
    };
    let emergency = match options.without_sidecars {
        true => None,
        false => Some(emergency::kill_primary(stack, &ledger).await?),
    };

    verify_writes(stack, ledger, &completed, cache, client_errors, emergency).await
}

/// Starts the servers and the controllers.
async fn start(workspace: &Workspace, programs: PathBuf, options: &Demo) -> anyhow::Result<Stack> {
    let begin = Instant::now();
    let mut stack_options = StackOptions {
        binary_dir: Some(programs),
        checkout: Some(workspace.root().to_owned()),
        ..StackOptions::new(&format!("demo-{}", std::process::id())).with_proxies(1)
    };
    if !options.without_cache {
        let program = CacheImplementation::real_dragonfly().unwrap_or(CacheImplementation::Valkey);
        stack_options = stack_options.with_cache(program, json!({ "onSyncTimeout": "Fail" }));
    }
    if options.without_sidecars {
        stack_options = stack_options.without_sidecars();
    }
    let heartbeat = Heartbeat::begin("starting the servers");
    let stack = Box::pin(Stack::up(stack_options)).await?;
    if !options.without_sidecars {
        stack.wait_until_settled().await?;
        println!("each server has a sidecar and a guard, and the primary holds the write lease");
    }
    drop(heartbeat);
    println!(
        "everything is up after {:.1?}; the files are in {}",
        begin.elapsed(),
        stack.dir().display()
    );
    Ok(stack)
}

/// Compares the acknowledged writes with the stored rows, and prints the results.
async fn verify_writes(
    stack: &Stack,
    ledger: RunningLedger,
    completed: &[CompletedRun],
    cache: Option<CacheOutcome>,
    client_errors: ClientErrors,
    emergency: Option<emergency::Completed>,
) -> anyhow::Result<Outcome> {
    let heartbeat = Heartbeat::begin("verifying the acknowledged writes");
    let active = stack.active_site().await?;
    let killed = emergency.as_ref().map(emergency::Completed::killed_site);
    let sites = stack.lab().sites().iter().map(|node| node.site.as_str());
    let replicas: Vec<&str> = sites.filter(|site| *site != active && Some(*site) != killed).collect();
    let report = stack.verify_ledger_against(ledger, &active, &replicas).await?;
    drop(heartbeat);
    let runs = completed
        .iter()
        .map(|completed| outcome(completed, &report))
        .collect::<anyhow::Result<Vec<_>>>()?;
    for (run, completed) in runs.iter().zip(completed) {
        output::print_heading(&format!("{} ─► {}", run.source, run.target));
        output::run(run, &completed.timeline);
    }
    let mut outcome = Outcome {
        runs,
        emergency: emergency.map(|emergency| emergency.measure(&report)).transpose()?,
        cache,
        client_errors,
        ledger: LedgerOutcome::from(&report),
        reasons: report.reasons.clone(),
    };
    output::print_verdict(&outcome, &report);
    let compared = report.order.as_ref().map_or(0, |order| order.contents.compared.len());
    if compared <= replicas.len() {
        let reason = format!(
            "the sites' contents were not compared, because a replica has not reached the GTID set of {active}"
        );
        outcome.reasons.push(reason);
    }
    Ok(outcome)
}

/// Fails over to the other candidate, alternating between the annotation and the kubectl plugin.
async fn fail_over(stack: &Stack, ledger: &RunningLedger, number: u32) -> anyhow::Result<CompletedRun> {
    let source = stack.active_site().await?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    output::print_heading(&format!("run {}: {source} ─► {target}", number + 1));
    let before = ledger.running.now();
    let asked = if number.is_multiple_of(2) {
        println!(
            "$ kubectl annotate mysqlfailovergroup {} {}={target}",
            stack.key().name,
            PLANNED_FAILOVER
        );
        stack.request_failover(target).await?
    } else {
        promote(stack, target).await?
    };
    let heartbeat = Heartbeat::begin("waiting for the failover to complete");
    let group = stack.wait_for_end(&asked, RUN_TIMEOUT).await?;
    drop(heartbeat);
    let run = asked
        .run(&group)
        .context("the group's status has no planned failover")?;
    println!("{}: {}", run.phase, run.message);
    wait_for_writes(ledger, WRITES_BETWEEN_RUNS).await?;
    let after = ledger.running.now();
    let timeline = stack.timeline(run.run_id).await?;
    Ok(CompletedRun {
        group,
        timeline,
        window: (before, after),
    })
}

/// Requests a planned failover with the kubectl plugin, whose output goes to the terminal.
async fn promote(stack: &Stack, target: &str) -> anyhow::Result<FailoverRequest> {
    let asked = stack.prepare_request().await?;
    println!("$ kubectl bloodraven promote {} {target} --wait", stack.key().name);
    let mut command = stack.kubectl_command()?;
    command.args(["bloodraven", "promote", &stack.key().name, target, "--wait"]);
    let status = command.status().await.context("running kubectl bloodraven")?;
    if !status.success() {
        bail!("kubectl bloodraven promote failed with {status}");
    }
    Ok(asked)
}

/// Waits until `count` more writes are acknowledged.
pub(super) async fn wait_for_writes(ledger: &RunningLedger, count: u64) -> anyhow::Result<()> {
    let _heartbeat = Heartbeat::begin("waiting for writes");
    let wanted = ledger.running.acknowledged() + count;
    let wait = Wait::new(format!("{count} writes"), WRITE_TIMEOUT).every(POLL_INTERVAL);
    while ledger.running.acknowledged() < wanted {
        wait.retry_after(format!("{:?}", ledger.running.counts())).await?;
    }
    Ok(())
}

/// Returns the engine that the primary cache reports.
fn engine(group: &Group, leading: &str) -> anyhow::Result<String> {
    let status = group
        .status
        .dragonfly
        .as_deref()
        .context("the group's status has no cache")?;
    let site = status.sites.iter().find(|site| site.name == leading);
    let engine = site
        .and_then(|site| site.engine)
        .context("the primary cache has not been probed")?;
    Ok(engine.as_str().to_owned())
}

/// Summarises the cache results. The outage that the cache adds to a run is the duration of its two phases.
fn cache_outcome(
    engine: String,
    keys_before: u64,
    sessions: &SessionReport,
    completed: &[CompletedRun],
) -> CacheOutcome {
    let added = |completed: &CompletedRun| {
        let timeline = &completed.timeline;
        timeline.between(Phase::WaitingForDragonflySync, Phase::Promoting)
    };
    let added_by_run_ms: Vec<f64> = completed
        .iter()
        .filter_map(added)
        .map(|added| added.as_secs_f64() * 1000.0)
        .collect();
    CacheOutcome {
        engine,
        keys_before,
        keys_after: sessions.kept,
        lost: sessions.lost(),
        client_errors_ms: sessions.client_errors.as_secs_f64() * 1000.0,
        added_outage_ms: added_by_run_ms.iter().copied().fold(0.0, f64::max),
        added_by_run_ms,
    }
}

fn outcome(completed: &CompletedRun, report: &Report) -> anyhow::Result<RunOutcome> {
    let run = completed
        .group
        .run()
        .context("the group's status has no planned failover")?;
    let (outcome, reason) = match &run.result {
        Some(result) => (
            result.outcome.to_string(),
            result.reason.map(|reason| reason.to_string()),
        ),
        None => ("EndedByMarker".to_owned(), None),
    };
    let outage = report.outage_between(completed.window.0, completed.window.1);
    let phase = |time: &PhaseTime| PhaseOutcome {
        phase: time.phase.to_string(),
        at: time.at.to_precise_string(),
    };
    Ok(RunOutcome {
        run_id: run.run_id.to_string(),
        source: run.source_site.as_ref().map(ToString::to_string).unwrap_or_default(),
        target: run.target_site.to_string(),
        outcome,
        reason,
        phases: completed.timeline.phases.iter().map(phase).collect(),
        write_outage_ms: outage.context("the ledger recorded nothing during the run")?.ms,
    })
}
