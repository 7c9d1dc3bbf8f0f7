//! The demonstration itself: one failover after the other while an application writes.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_stack::lab::CacheProgram;
use bloodraven_stack::ledger_report::{MonotonicTime, Report};
use bloodraven_stack::{Asked, PhaseTime, RunningLedger, SessionReport, SessionWriter, Stack, StackOptions, Timeline};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Group, Phase};
use bloodraven_xtask::Workspace;
use bloodraven_xtask::cli::Demo;
use bloodraven_xtask::pulse::Pulse;
use serde_json::json;

use super::outcome::{CacheOutcome, LedgerOutcome, Outcome, PhaseOutcome, RunOutcome};
use super::{emergency, story};

/// How many writes are acknowledged before the first run and between two runs, so that each run meets steady traffic.
pub(super) const WRITES_BETWEEN: u64 = 400;
/// How many writes the ledger has at least in the end.
const WRITES_IN_ALL: u64 = 2_500;
/// How long a run may take; without trouble it takes a second or two.
pub(super) const RUN_BUDGET: Duration = Duration::from_secs(120);
/// How long the writers may take for their next writes.
const WRITE_BUDGET: Duration = Duration::from_secs(60);
/// Pause between two looks at the writers' count.
const INTERVAL: Duration = Duration::from_millis(20);

/// What is known of a run before the ledger has been read.
struct Played {
    group: Group,
    timeline: Timeline,
    /// The ledger's time before the request and after the traffic was steady again.
    window: (MonotonicTime, MonotonicTime),
}

/// Plays all runs and judges. What they were played on is still up.
pub(crate) async fn play(workspace: &Workspace, programs: PathBuf, options: &Demo) -> anyhow::Result<(Stack, Outcome)> {
    let servers = match (options.without_cache, CacheProgram::real_dragonfly()) {
        (true, _) => "MySQL",
        (false, Some(_)) => "MySQL and Dragonfly",
        (false, None) => "MySQL and Valkey",
    };
    story::heading(&format!(
        "starting {servers} at three sites, NATS, an API server and the programs"
    ));
    let stack = start(workspace, programs, options).await?;
    let outcome = stack.with_cache_supervisor(play_on(&stack, options)).await??;
    Ok((stack, outcome))
}

async fn play_on(stack: &Stack, options: &Demo) -> anyhow::Result<Outcome> {
    let ledger = stack.start_ledger_with(&stack.ledger_options()).await?;
    writes(&ledger, WRITES_BETWEEN).await?;
    println!(
        "four writers insert through the primary's Service at {}",
        stack.service()
    );

    let sessions = match options.without_cache {
        true => None,
        false => Some(stack.start_sessions()?),
    };
    if sessions.is_some() {
        println!("a fifth one keeps its sessions in the cache");
    }

    let mut played = Vec::new();
    let mut keys_before = 0;
    for number in 0..options.switchovers {
        keys_before = sessions.as_ref().map_or(0, SessionWriter::acknowledged);
        played.push(switch_over(stack, &ledger, number).await?);
    }
    let missing = WRITES_IN_ALL.saturating_sub(ledger.running.acknowledged());
    writes(&ledger, missing).await?;

    // Only planned failovers promise to keep the cache's sessions, so they are counted before the emergency failover.
    let cache = match sessions {
        None => None,
        Some(sessions) => {
            let leading = stack.active_site().await?;
            let sessions = sessions.stop(stack, &leading).await?;
            let engine = engine(&stack.record().await?, &leading)?;
            Some(cache_outcome(engine, keys_before, &sessions, &played))
        }
    };
    let emergency = match options.without_sidecars {
        true => None,
        false => Some(emergency::kill_primary(stack, &ledger).await?),
    };

    judge(stack, ledger, &played, cache, emergency).await
}

/// Starts the servers and the programs.
async fn start(workspace: &Workspace, programs: PathBuf, options: &Demo) -> anyhow::Result<Stack> {
    let begin = Instant::now();
    let mut stack_options = StackOptions {
        program_dir: Some(programs),
        checkout: Some(workspace.root().to_owned()),
        ..StackOptions::new(&format!("demo-{}", std::process::id()))
    };
    if !options.without_cache {
        let program = CacheProgram::real_dragonfly().unwrap_or(CacheProgram::Valkey);
        stack_options = stack_options.with_cache(program, json!({ "onSyncTimeout": "Fail" }));
    }
    if !options.without_sidecars {
        stack_options = stack_options.with_sidecars();
    }
    let pulse = Pulse::begin("starting them");
    let stack = Box::pin(Stack::up(stack_options)).await?;
    if !options.without_sidecars {
        stack.settled().await?;
        println!("each server has a sidecar and a guard, and the primary holds the write lease");
    }
    drop(pulse);
    println!(
        "all of it is up after {:.1?}; its files are in {}",
        begin.elapsed(),
        stack.dir().display()
    );
    Ok(stack)
}

/// Compares what was acknowledged with what is there, and says what came of it.
async fn judge(
    stack: &Stack,
    ledger: RunningLedger,
    played: &[Played],
    cache: Option<CacheOutcome>,
    emergency: Option<emergency::Completed>,
) -> anyhow::Result<Outcome> {
    let pulse = Pulse::begin("comparing what was acknowledged with what is there");
    let active = stack.active_site().await?;
    let killed = emergency.as_ref().map(emergency::Completed::killed_site);
    let sites = stack.lab().sites().iter().map(|node| node.site.as_str());
    let replicas: Vec<&str> = sites.filter(|site| *site != active && Some(*site) != killed).collect();
    let report = stack.judge_by(ledger, &active, &replicas).await?;
    drop(pulse);
    let runs = played
        .iter()
        .map(|played| outcome(played, &report))
        .collect::<anyhow::Result<Vec<_>>>()?;
    for (run, played) in runs.iter().zip(played) {
        story::heading(&format!("{} ─► {}", run.source, run.target));
        story::run(run, &played.timeline);
    }
    let outcome = Outcome {
        runs,
        emergency: emergency.map(|emergency| emergency.measure(&report)).transpose()?,
        cache,
        ledger: LedgerOutcome::from(&report),
        reasons: report.reasons.clone(),
    };
    story::verdict(&outcome, &report);
    Ok(outcome)
}

/// Moves the role to the other candidate: by an annotation, and every second time by the plugin.
async fn switch_over(stack: &Stack, ledger: &RunningLedger, number: u32) -> anyhow::Result<Played> {
    let source = stack.active_site().await?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    story::heading(&format!("run {}: {source} ─► {target}", number + 1));
    let before = ledger.running.now();
    let asked = if number.is_multiple_of(2) {
        println!(
            "$ kubectl annotate mysqlfailovergroup {} {}={target}",
            stack.key().name,
            PLANNED_FAILOVER
        );
        stack.annotate(target).await?
    } else {
        promote(stack, target).await?
    };
    let pulse = Pulse::begin("waiting for the run's end");
    let group = stack.wait_for_end(&asked, RUN_BUDGET).await?;
    drop(pulse);
    let run = asked.run(&group).context("the group shows no run")?;
    println!("{}: {}", run.phase, run.message);
    writes(ledger, WRITES_BETWEEN).await?;
    let after = ledger.running.now();
    let timeline = stack.timeline(run.run_id).await?;
    Ok(Played {
        group,
        timeline,
        window: (before, after),
    })
}

/// Asks by the plugin, whose output goes to the terminal.
async fn promote(stack: &Stack, target: &str) -> anyhow::Result<Asked> {
    let asked = stack.about_to_ask().await?;
    println!("$ kubectl bloodraven promote {} {target} --wait", stack.key().name);
    let mut command = stack.kubectl_command()?;
    command.args(["bloodraven", "promote", &stack.key().name, target, "--wait"]);
    let status = command.status().await.context("running kubectl bloodraven")?;
    if !status.success() {
        bail!("kubectl bloodraven promote ended with {status}");
    }
    Ok(asked)
}

/// Waits until `count` more writes are acknowledged.
pub(super) async fn writes(ledger: &RunningLedger, count: u64) -> anyhow::Result<()> {
    let _pulse = Pulse::begin("waiting for writes");
    let wanted = ledger.running.acknowledged() + count;
    let started = Instant::now();
    while ledger.running.acknowledged() < wanted {
        if started.elapsed() > WRITE_BUDGET {
            bail!(
                "no {count} writes were acknowledged within {WRITE_BUDGET:?}: {:?}",
                ledger.running.counts()
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}

/// What the leading cache says it is.
fn engine(group: &Group, leading: &str) -> anyhow::Result<String> {
    let status = group.status.dragonfly.as_deref().context("the group shows no cache")?;
    let site = status.sites.iter().find(|site| site.name == leading);
    let engine = site
        .and_then(|site| site.engine)
        .context("the leading cache was not looked at")?;
    Ok(engine.as_str().to_owned())
}

/// What the cache added to a run is the time in its own two phases.
fn cache_outcome(engine: String, keys_before: u64, sessions: &SessionReport, played: &[Played]) -> CacheOutcome {
    let added = |played: &Played| {
        let timeline = &played.timeline;
        timeline.between(Phase::WaitingForDragonflySync, Phase::Promoting)
    };
    let added_by_run_ms: Vec<f64> = played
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

fn outcome(played: &Played, report: &Report) -> anyhow::Result<RunOutcome> {
    let run = played.group.run().context("the group shows no run")?;
    let (outcome, reason) = match &run.result {
        Some(result) => (
            result.outcome.to_string(),
            result.reason.map(|reason| reason.to_string()),
        ),
        None => ("EndedByMarker".to_owned(), None),
    };
    let outage = report.outage_between(played.window.0, played.window.1);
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
        phases: played.timeline.phases.iter().map(phase).collect(),
        write_outage_ms: outage.context("the ledger has nothing about the time of the run")?.ms,
    })
}
