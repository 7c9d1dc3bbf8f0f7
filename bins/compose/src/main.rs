//! bloodraven-compose: what `compose/compose.yaml` starts beside Bloodraven's own programs. Each verb is one service.
//!
//! ```text
//! setup ─► etcd, API server, NATS, MySQL ─► prepare ─► sidecars ─► open ─► controllers, service ─► client
//! ```

mod authority;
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
use tokio::signal::unix::{SignalKind, signal};

/// Does what the compose file needs beside Bloodraven's own programs.
#[derive(Debug, Parser)]
#[command(name = "bloodraven-compose", version)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Keeps a site's network and process ids while its servers come and go.
    Host,
    /// Makes passwords, keys, certificates and configuration files, once, and puts each where its reader finds it.
    Setup(setup::Arguments),
    /// Gives the MySQL servers their accounts, guard and replication, once, and applies the manifests.
    Prepare(group::Prepare),
    /// Opens the first site's server for writes, once.
    Open(group::Open),
    /// Stands for a Service of the cluster: new connections go to the pod that its selector matches.
    Service(service::Arguments),
    /// Ends with 0 when a program or a server says that it is ready.
    Ready {
        /// The address of its admin endpoints.
        #[arg(default_value = "127.0.0.1:8080")]
        address: SocketAddr,
        /// Where it says so.
        #[arg(long, default_value = "/readyz")]
        path: String,
        /// Asks the API server of this file instead.
        #[arg(long, conflicts_with_all = ["address", "path"])]
        kubeconfig: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    // After a panic a release build would abort, and leave a core file with passwords and keys.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let arguments = Arguments::parse_from(probe::own_arguments(std::env::args_os()));
    match run(arguments.verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    match verb {
        Verb::Host => runtime.block_on(host()),
        Verb::Setup(arguments) => setup::run(&arguments),
        Verb::Prepare(arguments) => runtime.block_on(group::prepare(&arguments)),
        Verb::Open(arguments) => runtime.block_on(group::open(&arguments)),
        Verb::Service(arguments) => runtime.block_on(service::run(&arguments)),
        Verb::Ready {
            kubeconfig: Some(kubeconfig),
            ..
        } => runtime.block_on(api_server_ready(&kubeconfig)),
        Verb::Ready { address, path, .. } => runtime.block_on(ready(address, &path)),
    }
}

async fn host() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    terminate.recv().await;
    Ok(())
}

async fn ready(address: SocketAddr, path: &str) -> anyhow::Result<()> {
    match http_get(address, path).await {
        Some((200, _)) => Ok(()),
        Some((status, body)) => bail!("{path} answers {status}: {}", body.trim()),
        None => bail!("{address} does not answer"),
    }
}

async fn api_server_ready(kubeconfig: &Path) -> anyhow::Result<()> {
    let client = bloodraven_lab::kube_client(kubeconfig).await?;
    if !bloodraven_lab::kube_is_ready(&client).await {
        bail!("the API server is not ready");
    }
    Ok(())
}
