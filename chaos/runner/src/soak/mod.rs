//! `cargo xtask chaos soak`: seeded random episodes on real servers on loopback, checked by oracles.
//!
//! ```text
//! seed, episode number ─► plan ─► episode: steps on a testbed while clients write ─► oracles ─► report
//! ```
//!
//! To add a step, give it a variant and its properties in `step`, an implementation in `inject`, and a place in `plan`.

mod advice;
mod episode;
mod inject;
mod oracle;
mod plan;
mod random;
mod reader;
mod report;
mod standby;
mod status;
mod step;
mod survey;
mod testbed;
mod workload;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Soak;
use tokio::signal::unix::{SignalKind, signal};

use plan::Plan;
use report::Report;
use standby::Moves;
use testbed::{Product, Testbed};

/// A group may miss its time limits for starting on a busy machine.
const START_ATTEMPTS: usize = 3;
/// Every check reads the whole history, so a group is replaced once it has this many transactions.
const MAX_HISTORY: u64 = 20_000;
/// In episodes. Each episode with an archiver has a group of its own.
const ARCHIVE_INTERVAL: u32 = 3;
/// In episodes. These move the primary between two groups.
const STANDBY_INTERVAL: u32 = 7;

/// Runs the soak test; an error if an oracle was violated.
pub(crate) fn run(workspace: &Workspace, options: &Soak) -> anyhow::Result<()> {
    let (seed, has_two_sites) = (options.seed, options.sites == 2);
    if let Some(count) = options.list {
        for number in 1..=count {
            let steps = if number.is_multiple_of(STANDBY_INTERVAL) {
                Moves::generate(seed, number).to_string()
            } else {
                Plan::generate(seed, number).for_sites(options.sites).to_string()
            };
            println!("seed {seed}, episode {number}\n{steps}");
        }
        return Ok(());
    }
    let mut command = format!("cargo xtask chaos soak --seed {seed}");
    let mut product = Product {
        binary_dir: workspace.programs(),
        checkout: workspace.root().to_owned(),
        rejoins: options.rejoin,
        is_encrypted: options.encrypted,
        has_two_sites,
    };
    if has_two_sites {
        command.push_str(" --sites 2");
    }
    if options.rejoin {
        command.push_str(" --rejoin");
    }
    if options.encrypted {
        command.push_str(" --encrypted");
    }
    if let Some(dir) = &options.programs {
        product.binary_dir = dir
            .canonicalize()
            .with_context(|| format!("--programs {}", dir.display()))?;
        command = format!("{command} --programs {}", product.binary_dir.display());
    }
    let default_dir = || workspace.programs().with_file_name("soak").join(format!("seed-{seed}"));
    let mut report = Report::new(seed, options.report.clone().unwrap_or_else(default_dir), command)?;

    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let completed = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
        // Dropping the future stops all servers.
        tokio::select! {
            result = Box::pin(run_episodes(&product, options, &mut report)) => result,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    });
    let verdict = report.finish();
    completed.and(verdict)
}

async fn run_episodes(product: &Product, options: &Soak, report: &mut Report) -> anyhow::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(u64::from(options.minutes) * 60);
    let timed = (1..).take_while(|_| options.episode.is_empty() && Instant::now() < deadline);
    let mut reusable = None;
    for number in options.episode.iter().copied().chain(timed) {
        if number.is_multiple_of(STANDBY_INTERVAL) {
            let moves = Moves::generate(options.seed, number);
            println!("\n== seed {}, episode {number} ==\n{moves}", options.seed);
            reusable = None;
            let outcome = Box::pin(moves.run(product, &report.episode_dir(number))).await;
            report.record(number, &moves, &outcome)?;
            continue;
        }
        let plan = Plan::generate(options.seed, number).for_sites(options.sites);
        println!("\n== seed {}, episode {number} ==\n{plan}", options.seed);
        let archives = number.is_multiple_of(ARCHIVE_INTERVAL);
        let bed = prepare(product, &plan, archives, reusable.take().filter(|_| !archives)).await?;
        // Only this episode's versions of the status are kept if it fails.
        bed.group.take_history();
        let outcome = episode::run(
            &bed,
            &plan,
            options.seed,
            number,
            Duration::from_secs(options.slack.into()),
        )
        .await;
        report.add(number, &plan, &outcome, &bed).await?;
        reusable = outcome.is_group_reusable.then_some(bed);
    }
    Ok(())
}

/// A healthy group with the plan's durability: the previous one if possible.
async fn prepare(product: &Product, plan: &Plan, archives: bool, previous: Option<Testbed>) -> anyhow::Result<Testbed> {
    if let Some(bed) = previous.filter(|bed| {
        !plan.needs_new_group()
            && bed.loses_power == plan.loses_power
            && bed.workload.ordered.acknowledged() < MAX_HISTORY
    }) {
        match bed.set_durability(plan.durability).await {
            Ok(()) => return Ok(bed),
            Err(error) => println!("the previous group is not healthy: {}", first_line(&error)),
        }
    }
    let started = Instant::now();
    let mut attempts = 1;
    loop {
        match Box::pin(Testbed::start(product, plan, archives)).await {
            Ok(bed) => {
                println!("started a new group in {:.1?}", started.elapsed());
                return Ok(bed);
            }
            Err(error) if attempts < START_ATTEMPTS => println!("the group did not start: {}", first_line(&error)),
            Err(error) => return Err(error.context("starting a group")),
        }
        attempts += 1;
    }
}

fn first_line(error: &anyhow::Error) -> String {
    format!("{error:#}").lines().next().unwrap_or_default().to_owned()
}
