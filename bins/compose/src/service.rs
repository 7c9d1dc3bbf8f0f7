//! What kube-proxy does in a cluster, for one Service: new connections go to the pod that its selector matches now.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::ServiceProxy;
use tokio::net::lookup_host;
use tokio::signal::unix::{SignalKind, signal};

/// How often the sites' names are looked up again.
const LOOKUP: Duration = Duration::from_secs(5);

/// The Service.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Where to listen.
    #[arg(long)]
    listen: SocketAddr,
    /// A label that the pod has to have, `key=value`; may be given more than once.
    #[arg(long = "selector", required = true, value_parser = pair)]
    selector: Vec<(String, String)>,
    /// Where a site's server is, `site=host:port`; may be given more than once.
    #[arg(long = "site", required = true, value_parser = pair)]
    sites: Vec<(String, String)>,
    /// The pods' namespace.
    #[arg(long, default_value = "default")]
    namespace: String,
    /// Who may look at them.
    #[arg(long)]
    kubeconfig: PathBuf,
}

/// Serves until it is told to stop, or until a site has another address: then it has to be started again.
pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let client = bloodraven_lab::kube_client(&arguments.kubeconfig).await?;
    let selector: BTreeMap<String, String> = arguments.selector.iter().cloned().collect();
    let sites = addresses(&arguments.sites).await?;
    let proxy =
        ServiceProxy::start_on(arguments.listen, client, &arguments.namespace, &selector, sites.clone()).await?;
    println!("serving on {}", proxy.address());
    loop {
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            () = tokio::time::sleep(LOOKUP) => {}
        }
        // A name that is not known for a moment is a site that is down; it comes back with an address.
        if let Ok(now) = addresses(&arguments.sites).await
            && now != sites
        {
            bail!("a site has another address now: {now:?}");
        }
    }
}

async fn addresses(sites: &[(String, String)]) -> anyhow::Result<BTreeMap<String, SocketAddr>> {
    let mut found = BTreeMap::new();
    for (site, server) in sites {
        let mut addresses = lookup_host(server)
            .await
            .with_context(|| format!("looking {server} up"))?;
        let address = addresses.next().with_context(|| format!("{server} has no address"))?;
        found.insert(site.clone(), address);
    }
    Ok(found)
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| format!("{text}: name=value is meant"))?;
    Ok((name.to_owned(), value.to_owned()))
}
