//! `cargo xtask bench emergency`: runs emergency failovers on real servers with default settings, and prints
//! write outages and data loss as JSON.
//!
//! ```text
//! mysqld SIGKILL × 10 ─► the primary's host cut from everything but its clients ─► both with semi-sync ─► outages, overlap, gone, stolen
//! ```

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_kubernetes::KubernetesLeases;
use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::ledger_report::{MonotonicTime, Report};
use bloodraven_stack::{Drill, RunningLedger, SiteLink, Stack, StackOptions};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::{EmergencyFailover, Group, RunId};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use serde::Serialize;

/// The maximum write outage after mysqld is killed.
const MAX_KILL_OUTAGE: Duration = Duration::from_secs(6);
/// The maximum write outage after the primary's host is partitioned: the default lease plus five seconds.
const MAX_PARTITION_OUTAGE: Duration = Duration::from_secs(15);
/// The same limit with semi-synchronous replication, where the failover does not wait for the lease to expire.
const MAX_SEMI_SYNC_PARTITION_OUTAGE: Duration = Duration::from_secs(6);
/// How long to wait for an emergency failover to complete.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for writes to resume.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the failed site to rejoin as a replica, unless it has diverged.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Writes before and after each fault.
const STEADY_WRITES: u64 = 300;

/// Which servers must have a write before it is acknowledged (`spec.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcknowledgedBy {
    /// Only the primary: an emergency failover may lose writes.
    PrimaryOnly,
    /// Another site too: an emergency failover loses no writes and does not wait for the lease.
    AnotherSite,
}

/// The results of all scenarios.
#[derive(Debug, Serialize)]
struct Outcome {
    scenarios: Vec<Scenario>,
}

/// One kind of fault.
#[derive(Debug, Serialize)]
struct Scenario {
    name: &'static str,
    bound_ms: f64,
    /// Whether the scenario forbids acknowledged writes that are missing (gone) or replaced (stolen).
    lossless: bool,
    /// The longest outage. With ten runs, it approximates the 99th percentile.
    outage_ms: f64,
    /// After a partition: the time from the last renewal of the write lease until writes resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_renewal_ms: Option<f64>,
    overlap_ms: f64,
    acknowledged: u64,
    intact: u64,
    gone: u64,
    stolen: u64,
    runs: Vec<Drill>,
}

/// An emergency failover, and the interval around it on the ledger's clock.
struct Window {
    run: EmergencyFailover,
    from: MonotonicTime,
    to: MonotonicTime,
}

/// Runs the scenarios and prints the results. Fails if a guaranteed bound is violated.
pub(crate) fn run(workspace: &Workspace, times: usize) -> anyhow::Result<()> {
    let programs = workspace.programs();
    let _heartbeat = Heartbeat::begin("running emergency failovers");
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let outcome = runtime.block_on(async {
        let scenarios = vec![
            Box::pin(run_kill_scenario(
                workspace,
                &programs,
                times,
                AcknowledgedBy::PrimaryOnly,
            ))
            .await?,
            Box::pin(run_partition_scenario(
                workspace,
                &programs,
                AcknowledgedBy::PrimaryOnly,
            ))
            .await?,
            Box::pin(run_kill_scenario(
                workspace,
                &programs,
                times,
                AcknowledgedBy::AnotherSite,
            ))
            .await?,
            Box::pin(run_partition_scenario(
                workspace,
                &programs,
                AcknowledgedBy::AnotherSite,
            ))
            .await?,
        ];
        anyhow::Ok(Outcome { scenarios })
    })?;
    println!(
        "{}",
        serde_json::to_string_pretty(&outcome).context("writing the outcome")?
    );
    let broken: Vec<&str> = outcome
        .scenarios
        .iter()
        .filter(|scenario| scenario.is_broken())
        .map(|scenario| scenario.name)
        .collect();
    if broken.is_empty() {
        return Ok(());
    }
    bail!("these scenarios violated a guaranteed bound: {}", broken.join(", "))
}

fn options(workspace: &Workspace, programs: &std::path::Path, hint: &str, by: AcknowledgedBy) -> StackOptions {
    let options = StackOptions::for_tool(hint).with_manual_rejoin().with_cooldown();
    StackOptions {
        binary_dir: Some(PathBuf::from(programs)),
        checkout: Some(workspace.root().to_owned()),
        ..match by {
            AcknowledgedBy::PrimaryOnly => options.with_async(),
            AcknowledgedBy::AnotherSite => options,
        }
    }
}

/// Kills the primary's mysqld `times` times. If a site diverges, the scenario continues on a new group.
async fn run_kill_scenario(
    workspace: &Workspace,
    programs: &std::path::Path,
    times: usize,
    by: AcknowledgedBy,
) -> anyhow::Result<Scenario> {
    let mut scenario = match by {
        AcknowledgedBy::PrimaryOnly => Scenario::of("mysqld SIGKILL", MAX_KILL_OUTAGE, by),
        AcknowledgedBy::AnotherSite => Scenario::of("mysqld SIGKILL, semi-sync", MAX_KILL_OUTAGE, by),
    };
    while scenario.runs.len() < times {
        let stack = Stack::up(options(workspace, programs, "drill-killed", by)).await?;
        let ledger = stack.start_ledger_with(&stack.ledger_options()).await?;
        let mut windows = Vec::new();
        while scenario.runs.len() + windows.len() < times {
            let window = kill(&stack, &ledger).await?;
            eprintln!("{}", window.run.message);
            windows.push(window);
            if !wait_for_rejoin(&stack).await? {
                break;
            }
        }
        let report = verify_writes(&stack, ledger).await?;
        scenario.add(&report, &windows)?;
        stack.down().await?;
    }
    Ok(scenario)
}

async fn kill(stack: &Stack, ledger: &RunningLedger) -> anyhow::Result<Window> {
    let primary = ProcessName::mysql(&stack.wait_until_settled().await?);
    stack.wait_for_writes(ledger, STEADY_WRITES, WRITE_TIMEOUT).await?;
    let (before, from) = (latest_run_id(&stack.read_group().await?), ledger.running.now());
    stack.lab().kill(&primary).await?;
    let run = stack.wait_for_emergency(before, FAILOVER_TIMEOUT).await?;
    stack.wait_for_writes(ledger, STEADY_WRITES, WRITE_TIMEOUT).await?;
    let to = ledger.running.now();
    stack.lab().start(&primary).await?;
    Ok(Window { run, from, to })
}

/// Waits until every site replicates from the new primary. Returns false if a site has diverged or does not rejoin.
async fn wait_for_rejoin(stack: &Stack) -> anyhow::Result<bool> {
    let decided = |group: &Group| has_diverged(group) || replicas(group).len() + 1 == group.spec.sites.len();
    let group = stack
        .wait_until("the failed site to rejoin", REJOIN_TIMEOUT, decided)
        .await;
    Ok(group.is_ok_and(|group| !has_diverged(&group)))
}

fn has_diverged(group: &Group) -> bool {
    let blocked = |state| state == Some(ConvergenceState::Blocked);
    group
        .status
        .sites
        .iter()
        .any(|site| blocked(site.source_convergence_state))
}

fn replicas(group: &Group) -> Vec<&str> {
    let is_converged = |state| state == Some(ConvergenceState::Converged);
    let sites = group.status.sites.iter();
    sites
        .filter(|site| is_converged(site.source_convergence_state))
        .map(|site| site.name.as_str())
        .collect()
}

fn latest_run_id(group: &Group) -> Option<RunId> {
    group.status.emergency.as_ref().map(|run| run.run_id)
}

/// Verifies the writes against the active site and its replicas.
async fn verify_writes(stack: &Stack, ledger: RunningLedger) -> anyhow::Result<Report> {
    let active = stack.active_site().await?;
    let group = stack.read_group().await?;
    Ok(stack.verify_ledger_against(ledger, &active, &replicas(&group)).await?)
}

/// Partitions the initial primary's host from everything but its clients.
async fn run_partition_scenario(
    workspace: &Workspace,
    programs: &std::path::Path,
    by: AcknowledgedBy,
) -> anyhow::Result<Scenario> {
    let mut scenario = match by {
        AcknowledgedBy::PrimaryOnly => Scenario::of(
            "primary's host cut from everything but its clients",
            MAX_PARTITION_OUTAGE,
            by,
        ),
        AcknowledgedBy::AnotherSite => Scenario::of(
            "primary's host cut from everything but its clients, semi-sync",
            MAX_SEMI_SYNC_PARTITION_OUTAGE,
            by,
        ),
    };
    let stack = Stack::up(options(workspace, programs, "drill-cut", by).with_lines()).await?;
    let ledger = stack.start_ledger_with(&stack.ledger_options()).await?;
    stack.wait_until_settled().await?;
    stack.wait_for_writes(&ledger, STEADY_WRITES, WRITE_TIMEOUT).await?;
    let from = ledger.running.now();
    stack.site_links()?.cut(&SiteLink::ALL);
    let renewed = last_renewal(&stack).await?;
    let run = stack.wait_for_emergency(None, FAILOVER_TIMEOUT).await?;
    stack.wait_for_writes(&ledger, STEADY_WRITES, WRITE_TIMEOUT).await?;
    let to = ledger.running.now();
    eprintln!("{}", run.message);
    let report = verify_writes(&stack, ledger).await?;
    scenario.add(&report, &[Window { run, from, to }])?;
    let outage = report.outage_between(from, to);
    scenario.since_renewal_ms = outage.map(|outage| renewed.milliseconds_to(outage.to));
    stack.down().await?;
    Ok(scenario)
}

async fn last_renewal(stack: &Stack) -> anyhow::Result<MonotonicTime> {
    let leases: Api<Lease> = Api::namespaced(stack.lab().kube_client("admin").await?, &stack.key().namespace);
    let lease = leases.get(&KubernetesLeases::name(stack.key())).await?;
    let time = lease.spec.and_then(|spec| spec.renew_time);
    Ok(MonotonicTime::from_timestamp(
        bloodraven_crd::from_api_time(time.context("the Lease has no renewTime")?.0).inner(),
    ))
}

impl Scenario {
    fn of(name: &'static str, bound: Duration, by: AcknowledgedBy) -> Self {
        Self {
            name,
            lossless: by == AcknowledgedBy::AnotherSite,
            bound_ms: bound.as_secs_f64() * 1000.0,
            outage_ms: 0.0,
            since_renewal_ms: None,
            overlap_ms: 0.0,
            acknowledged: 0,
            intact: 0,
            gone: 0,
            stolen: 0,
            runs: Vec::new(),
        }
    }

    /// Whether a guaranteed bound was violated.
    fn is_broken(&self) -> bool {
        let lost = self.lossless && self.gone + self.stolen > 0;
        lost || self.outage_ms > self.bound_ms || self.overlap_ms > 0.0
    }

    fn add(&mut self, report: &Report, windows: &[Window]) -> anyhow::Result<()> {
        self.overlap_ms += report.overlap_ms;
        self.acknowledged += report.acknowledged;
        self.intact += report.intact;
        self.gone += report.gone;
        self.stolen += report.stolen;
        for window in windows {
            let outage = report.outage_between(window.from, window.to);
            let outage = outage.context("the ledger recorded nothing during the emergency failover")?;
            self.outage_ms = self.outage_ms.max(outage.ms);
            self.runs.push(Drill::of(&window.run, outage.ms));
        }
        Ok(())
    }
}
