//! Emulates kube-proxy for one Service: new connections go to the pod that currently matches the selector.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::ServiceProxy;
use tokio::net::lookup_host;
use tokio::signal::unix::{SignalKind, signal};

/// How often the sites' host names are resolved again.
const DNS_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The options of `service`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The address to listen on.
    #[arg(long)]
    listen: SocketAddr,
    /// A label that the pod must have, as `key=value`. Can be repeated.
    #[arg(long = "selector", required = true, value_parser = parse_key_value)]
    selector: Vec<(String, String)>,
    /// The address of a site's server, as `site=host:port`. Can be repeated.
    #[arg(long = "site", required = true, value_parser = parse_key_value)]
    sites: Vec<(String, String)>,
    /// The pods' namespace.
    #[arg(long, default_value = "default")]
    namespace: String,
    /// The kubeconfig file for watching the pods.
    #[arg(long)]
    kubeconfig: PathBuf,
}

/// Serves until SIGTERM. Fails if a site's address changes, because the proxy must then be restarted.
pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let client = bloodraven_lab::kube_client(&arguments.kubeconfig).await?;
    let selector: BTreeMap<String, String> = arguments.selector.iter().cloned().collect();
    let sites = resolve_addresses(&arguments.sites).await?;
    let proxy =
        ServiceProxy::start_on(arguments.listen, client, &arguments.namespace, &selector, sites.clone()).await?;
    println!("serving on {}", proxy.address());
    loop {
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            () = tokio::time::sleep(DNS_REFRESH_INTERVAL) => {}
        }
        // A name that temporarily fails to resolve means that the site is down, not that its address has changed.
        if let Ok(now) = resolve_addresses(&arguments.sites).await
            && now != sites
        {
            bail!("a site's address has changed; current addresses: {now:?}");
        }
    }
}

async fn resolve_addresses(sites: &[(String, String)]) -> anyhow::Result<BTreeMap<String, SocketAddr>> {
    let mut found = BTreeMap::new();
    for (site, server) in sites {
        let mut addresses = lookup_host(server)
            .await
            .with_context(|| format!("resolving {server}"))?;
        let address = addresses.next().with_context(|| format!("{server} has no address"))?;
        found.insert(site.clone(), address);
    }
    Ok(found)
}

fn parse_key_value(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| format!("{text}: expected name=value"))?;
    Ok((name.to_owned(), value.to_owned()))
}
