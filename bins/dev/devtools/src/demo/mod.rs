//! `cargo xtask demo`: runs planned failovers and an emergency failover on real servers under write load, and verifies
//! the writes with the ledger.
//!
//! ```text
//! (xtask: install, build) ─► stack up ─► writers ─► kubectl annotate: iad ─► pdx ─► kubectl bloodraven promote: pdx ─► iad ─► …
//!   ─► SIGKILL for the primary ─► timelines from the records on the bus ─► the ledger's verdict ─► down
//! ```

mod emergency;
mod failovers;
mod outcome;
mod output;
mod proxy;

use std::path::Path;

use anyhow::{Context, bail};
use bloodraven_stack::lab::ProcessName;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Demo;
use tokio::signal::unix::{SignalKind, signal};

use outcome::Outcome;

/// Runs the demo. Fails if a failover did not succeed or the ledger is not clean.
pub(crate) fn run(workspace: &Workspace, options: &Demo) -> anyhow::Result<()> {
    let programs = workspace.programs();
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let outcome = runtime.block_on(async {
        // Dropping the future stops everything that it started, so Ctrl-C and SIGTERM leave no processes behind.
        let (stack, outcome) = tokio::select! {
            result = failovers::run_demo(workspace, programs, options) => result?,
            interrupted = interruption() => {
                interrupted?;
                bail!("interrupted; all processes were stopped")
            }
        };
        if let Some(path) = &options.json {
            write(&outcome, path)?;
        }
        if options.keep {
            if let Some(emergency) = &outcome.emergency {
                stack.lab().start(&ProcessName::mysql(&emergency.source)).await?;
            }
            output::print_connection_details(&stack, &workspace.programs())?;
            interruption().await?;
        }
        stack.check_running()?;
        stack.down().await?;
        anyhow::Ok(outcome)
    })?;
    outcome.verify()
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
