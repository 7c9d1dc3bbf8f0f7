//! `cargo xtask lab`: manages the lab's servers by hand.

use anyhow::{Context, bail};
use bloodraven_lab::{Lab, LabOptions, LabStatus, ProcessState};
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::{Workspace, cli};

/// Runs a `lab` subcommand.
pub(crate) fn run(workspace: &Workspace, task: &cli::Lab) -> anyhow::Result<()> {
    match task {
        cli::Lab::Install { .. } => bail!("run this subcommand through `cargo xtask`"),
        cli::Lab::Up { name, valkey } => up(workspace, name, *valkey),
        cli::Lab::Down { name } => {
            Lab::attach(name)?.down()?;
            println!("lab {name} is down");
            Ok(())
        }
        cli::Lab::Prune => {
            Lab::remove_abandoned();
            Ok(())
        }
        cli::Lab::Status { name, json } => status(name.as_deref(), *json),
    }
}

fn up(workspace: &Workspace, name: &str, valkey: bool) -> anyhow::Result<()> {
    let options = LabOptions {
        name: name.to_owned(),
        valkey,
        ..LabOptions::default()
    };
    let options = options
        .with_manifests(workspace.path("k8s/crds"))
        .with_manifests(workspace.path("k8s/rbac"));
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let heartbeat = Heartbeat::begin("starting the servers");
    let mut lab = runtime.block_on(Lab::up(options))?;
    drop(heartbeat);
    lab.detach()?;
    print_status(&lab.status());
    for identity in lab.identities() {
        println!(
            "export KUBECONFIG={}   # as {identity}",
            lab.kubeconfig(&identity)?.display()
        );
    }
    println!("stop it with: cargo xtask lab down --name {name}");
    Ok(())
}

fn status(name: Option<&str>, json: bool) -> anyhow::Result<()> {
    let names = name.map_or_else(Lab::list, |name| vec![name.to_owned()]);
    let labs: Vec<LabStatus> = names
        .iter()
        .map(|name| Lab::attach(name).map(|lab| lab.status()))
        .collect::<Result<_, _>>()?;
    if json {
        println!("{}", serde_json::to_string_pretty(&labs).context("writing the status")?);
        return Ok(());
    }
    if labs.is_empty() {
        println!("no lab is running");
    }
    labs.iter().for_each(print_status);
    Ok(())
}

fn print_status(lab: &LabStatus) {
    let detached = if lab.detached {
        ""
    } else {
        ", stops when its parent process exits"
    };
    println!("lab {} in {}{detached}", lab.name, lab.dir.display());
    for process in &lab.processes {
        let state = match process.state {
            ProcessState::Running => "running",
            ProcessState::Paused => "paused",
            ProcessState::Stopped => "stopped",
        };
        let pid = process.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let megabytes = process.resident_bytes.unwrap_or_default() / 1_000_000;
        let ports: Vec<String> = process
            .ports
            .iter()
            .map(|(purpose, address)| format!("{purpose} {address}"))
            .collect();
        println!(
            "  {:<16} {state:<8} pid {pid:<8} {megabytes:>4} MB  {}",
            process.name.to_string(),
            ports.join(", ")
        );
    }
}
