//! `cargo xtask demo`: runs planned failovers and an emergency failover on real servers under write load, and verifies
//! the writes with the ledger.
//!
//! ```text
//! (xtask: install, build) ─► stack up ─► writers ─► kubectl annotate: iad ─► pdx ─► kubectl bloodraven promote: pdx ─► iad ─► …
//!   ─► SIGKILL for the primary ─► timelines from the records on the bus ─► the ledger's verdict ─► down
//! ```

mod emergency;
mod failovers;
mod migrate;
mod outcome;
mod output;
mod proxy;
mod restore;

use std::path::Path;

use anyhow::{Context, bail};
use bloodraven_stack::Stack;
use bloodraven_stack::lab::ProcessName;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Demo;
use tokio::signal::unix::{SignalKind, signal};

use outcome::Outcome;

/// Runs the demo. Fails if a failover did not succeed or the ledger is not clean.
pub(crate) fn run(workspace: &Workspace, options: &Demo) -> anyhow::Result<()> {
    let programs = workspace.programs();
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    if options.restore || options.migrate {
        return runtime.block_on(async {
            let stack = if options.migrate {
                until_interrupted(Box::pin(migrate::run_demo(workspace))).await?
            } else {
                until_interrupted(Box::pin(restore::run_demo(workspace))).await?
            };
            finish(stack, workspace, options).await
        });
    }
    let outcome = runtime.block_on(async {
        let (stack, outcome) = until_interrupted(Box::pin(failovers::run_demo(workspace, programs, options))).await?;
        if let Some(path) = &options.json {
            write(&outcome, path)?;
        }
        if options.keep
            && let Some(emergency) = &outcome.emergency
        {
            stack.lab().start(&ProcessName::mysql(&emergency.source)).await?;
        }
        finish(stack, workspace, options).await?;
        anyhow::Ok(outcome)
    })?;
    outcome.verify()
}

async fn finish(stack: Stack, workspace: &Workspace, options: &Demo) -> anyhow::Result<()> {
    if options.keep {
        output::print_connection_details(&stack, &workspace.programs())?;
        interruption().await?;
    }
    stack.check_running()?;
    Ok(Box::pin(stack.down()).await?)
}

/// Dropping `work` stops everything that it started, so Ctrl-C and SIGTERM leave no processes behind.
pub(crate) async fn until_interrupted<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::select! {
        result = work => result,
        interrupted = interruption() => {
            interrupted?;
            bail!("interrupted; all processes were stopped")
        }
    }
}

fn write(outcome: &Outcome, path: &Path) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(outcome).context("writing the outcome")?;
    std::fs::write(path, text + "\n").with_context(|| format!("writing {}", path.display()))?;
    println!("wrote {}", path.display());
    Ok(())
}

/// Completes at Ctrl-C or SIGTERM.
pub(crate) async fn interruption() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    tokio::select! {
        interrupt = tokio::signal::ctrl_c() => interrupt.context("listening for Ctrl-C"),
        _ = terminate.recv() => Ok(()),
    }
}
