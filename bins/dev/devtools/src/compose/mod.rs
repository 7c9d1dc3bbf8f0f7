//! `cargo xtask compose`: starts, tests and stops Bloodraven with the compose file that users run.

mod backup;
mod outcome;
mod proxy;
mod site;
mod steps;

use std::path::Path;

use anyhow::Context;
use bloodraven_chaos::environment::{Project, ProjectOptions, with_project};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Compose;
use bloodraven_tasks::heartbeat::Heartbeat;

/// Runs a `compose` subcommand.
pub(crate) fn run(workspace: &Workspace, task: &Compose) -> anyhow::Result<()> {
    match task {
        Compose::Up => up(workspace),
        Compose::Down => Project::for_user(workspace)?.down(),
        Compose::Test { json } => test(workspace, json.as_deref()),
    }
}

fn up(workspace: &Workspace) -> anyhow::Result<()> {
    Project::for_user(workspace)?.up(&[])?;
    println!("\nAll services are up. Inspect the group, and request a planned failover:\n");
    println!("  kubectl --kubeconfig compose/kubeconfig get mfg orders");
    println!(
        "  kubectl --kubeconfig compose/kubeconfig annotate mfg orders bloodraven.shipstream.io/planned-failover=pdx\n"
    );
    println!("See compose/README.md for more. Stop the services with: cargo xtask compose down");
    Ok(())
}

/// Runs the test in a separate compose project, which is removed afterwards even on failure.
fn test(workspace: &Workspace, json: Option<&Path>) -> anyhow::Result<()> {
    let _heartbeat = Heartbeat::begin("testing the compose file");
    let options = ProjectOptions {
        three_candidates: true,
        ..ProjectOptions::default()
    };
    let outcome = with_project(workspace, &options, steps::run_steps)?;
    println!("{outcome}");
    if let Some(path) = json {
        let text = serde_json::to_string_pretty(&outcome).context("writing the outcome")?;
        std::fs::write(path, text + "\n").with_context(|| format!("writing {}", path.display()))?;
        println!("wrote {}", path.display());
    }
    outcome.verify()
}
