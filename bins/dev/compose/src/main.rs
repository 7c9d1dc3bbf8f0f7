//! bloodraven-compose: the helper services of `compose/compose.yaml`. Each subcommand is one service.
//!
//! ```text
//! setup ─► etcd, API server, NATS, MySQL ─► prepare ─► sidecars ─► open ─► controllers, service ─► client
//! ```

mod ca;
mod group;
mod probe;
mod service;
mod setup;
mod state;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use bloodraven_lab::http_get;
use clap::{Parser, Subcommand};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

/// Helper services for Bloodraven's compose file.
#[derive(Debug, Parser)]
#[command(name = "bloodraven-compose", version)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Hold a site's network and PID namespaces while its servers restart.
    Host,
    /// Stop the ledger that runs in this container, whose image has no `kill`.
    Stop,
    /// Generate passwords, keys, certificates and configuration files, once, and distribute them to the services.
    Setup(setup::Arguments),
    /// Set up accounts, the guard and replication on the MySQL servers, once, and apply the manifests.
    Prepare(group::Prepare),
    /// Make the first site's server writable, once.
    Open(group::Open),
    /// Emulate a Kubernetes Service: route new connections to the pod that matches the selector.
    Service(service::Arguments),
    /// Exit with status 0 if a component or server reports that it is ready.
    Ready {
        /// The address of the admin endpoints.
        #[arg(default_value = "127.0.0.1:8080")]
        address: SocketAddr,
        /// The HTTP path of the readiness check.
        #[arg(long, default_value = "/readyz")]
        path: String,
        /// Check the API server in this kubeconfig file instead.
        #[arg(long, conflicts_with_all = ["address", "path"])]
        kubeconfig: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    // A panic in a background task must end the process too.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let arguments = Arguments::parse_from(probe::own_arguments(std::env::args_os()));
    match run(arguments.task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    match task {
        Task::Host => runtime.block_on(host()),
        Task::Stop => stop_ledger(),
        Task::Setup(arguments) => setup::run(&arguments),
        Task::Prepare(arguments) => runtime.block_on(group::prepare(&arguments)),
        Task::Open(arguments) => runtime.block_on(group::open(&arguments)),
        Task::Service(arguments) => runtime.block_on(service::run(&arguments)),
        Task::Ready {
            kubeconfig: Some(kubeconfig),
            ..
        } => runtime.block_on(check_api_server_ready(&kubeconfig)),
        Task::Ready { address, path, .. } => runtime.block_on(check_ready(address, &path)),
    }
}

async fn host() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    terminate.recv().await;
    Ok(())
}

/// Checks the process first, because outside a container the first one is the machine's init.
fn stop_ledger() -> anyhow::Result<()> {
    if !std::fs::read("/proc/1/cmdline")?.starts_with(b"bloodraven-ledger\0") {
        bail!("the first process is not bloodraven-ledger");
    }
    Ok(kill(Pid::from_raw(1), Signal::SIGTERM)?)
}

async fn check_ready(address: SocketAddr, path: &str) -> anyhow::Result<()> {
    match http_get(address, path).await {
        Some((200, _)) => Ok(()),
        Some((status, body)) => bail!("{path} returned {status}: {}", body.trim()),
        None => bail!("{address} is unreachable"),
    }
}

async fn check_api_server_ready(kubeconfig: &Path) -> anyhow::Result<()> {
    let client = bloodraven_lab::kube_client(kubeconfig).await?;
    if !bloodraven_lab::kube_is_ready(&client).await {
        bail!("the API server is not ready");
    }
    Ok(())
}
