//! The episode with two groups: the primary moves between them while processes are killed, and then one cluster is lost.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bloodraven_lab::ProcessName;
use bloodraven_stack::{Component, Pair, Stack};
use bloodraven_types::source::SourceState;
use tokio::time::sleep;

use super::episode::Outcome;
use super::oracle::{Oracle, Violation};
use super::random::Random;
use super::testbed::Product;

const MOVES: usize = 4;
/// How long a killed process stays down.
const DOWNTIME: Duration = Duration::from_secs(4);
/// How long a move may take, with all repetitions of its command.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What is killed during a move.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Command,
    TopologyManager,
    /// That of the primary or the head.
    Sidecar,
    /// The primary or the head.
    Server,
}

#[derive(Clone, Copy)]
struct Fault {
    victim: Victim,
    /// Whether it is in the group that gives the primary up.
    is_in_source: bool,
    /// The time since the command has started.
    delay: Duration,
}

/// One fault for each move.
pub(super) struct Moves([Fault; MOVES]);

impl Moves {
    pub(super) fn generate(seed: u64, episode: u32) -> Self {
        let mut random = Random::new(seed, episode);
        Self(std::array::from_fn(|_| Fault {
            victim: random.pick([
                Victim::Command,
                Victim::TopologyManager,
                Victim::Sidecar,
                Victim::Server,
            ]),
            is_in_source: random.chance(50),
            delay: Duration::from_millis(random.below(1_500) as u64),
        }))
    }

    /// Runs the episode. The logs of one that does not pass are kept in `dir`.
    pub(super) async fn run(&self, product: &Product, dir: &Path) -> Outcome {
        let started = Instant::now();
        let verdict = async {
            let pair = Box::pin(Pair::up(
                product.stack_options("soak"),
                product.stack_options("standby"),
            ))
            .await?;
            let verdict = Box::pin(self.run_on(&pair)).await;
            if !matches!(verdict, Ok(None)) {
                keep_logs(&pair.first, &dir.join("first"))?;
                keep_logs(&pair.second, &dir.join("second"))?;
            }
            verdict
        };
        let verdict = verdict.await;
        Outcome {
            started,
            error: verdict.as_ref().err().map(|error| format!("{error:#}")),
            violations: verdict.ok().flatten().into_iter().collect(),
            repair_failed: false,
            is_group_reusable: false,
            log: Vec::new(),
        }
    }

    async fn run_on(&self, pair: &Pair) -> anyhow::Result<Option<Violation>> {
        let ledger = pair.start_ledger().await?;
        let (mut from, mut to) = (&pair.first, &pair.second);
        for fault in self.0 {
            let moved = async {
                Box::pin(move_with_fault(to, from, fault)).await?;
                Box::pin(repeat_until_moved(to, from)).await?;
                to.wait_for_writes(&ledger, 20, MOVE_TIMEOUT).await?;
                from.wait_for_source(SourceState::Following).await?;
                tokio::try_join!(to.wait_until_settled(), from.wait_until_replicating())?;
                anyhow::Ok(())
            };
            if let Err(error) = Box::pin(moved).await {
                return Ok(Some(Oracle::WriterReturns.violation(format!("{fault}: {error:#}"))));
            }
            println!("moved the primary: {fault}");
            (from, to) = (to, from);
        }
        let report = from.verify_ledger(ledger).await?;
        if !report.is_clean() {
            let oracle = if report.overlaps.is_empty() {
                Oracle::RowsSurvive
            } else {
                Oracle::OneWriter
            };
            return Ok(Some(oracle.violation(report.to_string())));
        }
        from.lose_cluster().await?;
        let forced = to.run_verb("cutover", &["--accept-loss", "--wait"]).await;
        Ok(forced
            .err()
            .map(|error| Oracle::WriterReturns.violation(error.to_string())))
    }
}

/// Starts the move. The command may fail.
async fn move_with_fault(to: &Stack, from: &Stack, fault: Fault) -> anyhow::Result<()> {
    let stack = if fault.is_in_source { from } else { to };
    let site = stack.active_site().await?;
    let mut command = to.kubectl_command()?;
    command.args(["bloodraven", "cutover", &to.key().name, "--timeout=30s"]);
    let mut command = command.args(to.handover_arguments(from)?).spawn()?;
    sleep(fault.delay).await;
    match fault.victim {
        Victim::Command => command.kill().await?,
        Victim::TopologyManager => stack.kill(Component::TopologyManager).await?,
        Victim::Sidecar => stack.kill_sidecar(&site).await?,
        Victim::Server => stack.lab().kill(&ProcessName::mysql(&site)).await?,
    }
    sleep(DOWNTIME).await;
    match fault.victim {
        Victim::Command => {}
        Victim::TopologyManager => stack.start(Component::TopologyManager).await?,
        Victim::Sidecar => stack.start_sidecar(&site)?,
        Victim::Server => drop(stack.start_server(&site).await?),
    }
    command.wait().await?;
    Ok(())
}

/// Does what the administrator is told: runs the command again, and seeds a standby that its source's failover has left diverged.
async fn repeat_until_moved(to: &Stack, from: &Stack) -> anyhow::Result<()> {
    let end = Instant::now() + MOVE_TIMEOUT;
    loop {
        let Err(error) = from
            .with_server_supervisor(to.with_server_supervisor(to.take_over_from(from)))
            .await??
        else {
            return Ok(());
        };
        if Instant::now() > end {
            return Err(error).context("the move does not complete");
        }
        if to
            .read_group()
            .await?
            .status
            .source
            .is_some_and(|source| source.state == SourceState::Diverged)
        {
            print!("{}", to.seed(&["--discard"]).await?);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn keep_logs(stack: &Stack, dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    for entry in std::fs::read_dir(stack.dir())? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            std::fs::copy(entry.path(), dir.join(entry.file_name()))?;
        }
    }
    Ok(())
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = if self.is_in_source { "main group" } else { "standby" };
        write!(formatter, "after {:?}, kill ", self.delay)?;
        match self.victim {
            Victim::Command => formatter.write_str("the command"),
            Victim::TopologyManager => write!(formatter, "the topology manager of the {group}"),
            Victim::Sidecar => write!(formatter, "the sidecar of the active site of the {group}"),
            Victim::Server => write!(formatter, "mysqld of the active site of the {group}"),
        }
    }
}

impl fmt::Display for Moves {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fault in self.0 {
            writeln!(formatter, "  move the primary to the standby; {fault}")?;
        }
        formatter.write_str("  lose the main group's cluster, and force the cutover")
    }
}
