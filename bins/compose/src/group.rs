//! Makes a group of three empty MySQL servers, once, and the objects that Bloodraven works on.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use bloodraven_lab::{Credentials, LocalServer, Source, http_get};
use tokio::net::{TcpStream, lookup_host};

use crate::state::{Progress, State};

/// How long a server may take until it serves.
const START_BUDGET: Duration = Duration::from_secs(180);
/// Pause between two looks at it.
const INTERVAL: Duration = Duration::from_millis(200);
/// Client port of the MySQL servers.
const MYSQL_PORT: u16 = 3306;
/// Port of a sidecar's admin endpoints.
const ADMIN_PORT: u16 = 8080;

/// What a group is made of.
#[derive(Debug, clap::Args)]
pub(crate) struct Prepare {
    /// A site, which is its host's name too; the first one is to be the primary.
    #[arg(long = "site", required = true)]
    sites: Vec<String>,
    /// The folder with a folder for each site, in which its server's socket is.
    #[arg(long, default_value = "/sockets")]
    sockets: PathBuf,
    /// A folder of manifests, applied in this order.
    #[arg(long = "manifests")]
    manifests: Vec<PathBuf>,
    /// The administrator's kubeconfig.
    #[arg(long, default_value = "/keys/admin.kubeconfig")]
    kubeconfig: PathBuf,
    /// The monitoring address of a NATS server, host and port.
    #[arg(long = "nats")]
    nats: Vec<String>,
    /// The folder that only one-shot services see.
    #[arg(long, default_value = "/keys")]
    keys: PathBuf,
}

/// Which server to open.
#[derive(Debug, clap::Args)]
pub(crate) struct Open {
    /// A site, which is its host's name too; the first one's server is opened.
    #[arg(long = "site", required = true)]
    sites: Vec<String>,
    /// The folder with a folder for each site, in which its server's socket is.
    #[arg(long, default_value = "/sockets")]
    sockets: PathBuf,
    /// The folder that only one-shot services see.
    #[arg(long, default_value = "/keys")]
    keys: PathBuf,
}

/// Prepares the servers unless that is done, applies the manifests, and waits for what the programs need at their start.
pub(crate) async fn prepare(arguments: &Prepare) -> anyhow::Result<()> {
    let started = Instant::now();
    for site in &arguments.sites {
        // By TCP: while the public image makes its data, a server answers on the socket alone.
        while TcpStream::connect((site.as_str(), MYSQL_PORT)).await.is_err() {
            wait(started, &format!("{site}'s MySQL server does not answer")).await?;
        }
    }
    let mut state = State::read(&arguments.keys)?;
    if state.progress == Progress::New {
        make_group(arguments, &state.credentials).await?;
        state.progress = Progress::Prepared;
        state.write(&arguments.keys)?;
        println!("every server has its accounts and its guard, and a source to follow");
    }
    let client = bloodraven_lab::kube_client(&arguments.kubeconfig).await?;
    while !bloodraven_lab::kube_is_ready(&client).await {
        wait(started, "the API server is not ready").await?;
    }
    bloodraven_lab::apply_manifests(&client, &arguments.manifests, "default").await?;
    println!("the manifests are applied");
    for server in &arguments.nats {
        while !answers(server, "/healthz").await {
            wait(started, &format!("{server}/healthz: JetStream has no leader")).await?;
        }
    }
    Ok(())
}

/// Opens the first site's server once a sidecar stands beside each; never again afterwards, when Bloodraven alone knows whose turn it is.
pub(crate) async fn open(arguments: &Open) -> anyhow::Result<()> {
    let started = Instant::now();
    for site in &arguments.sites {
        while !answers(&format!("{site}:{ADMIN_PORT}"), "/readyz").await {
            wait(started, &format!("{site}'s sidecar is not ready")).await?;
        }
    }
    let mut state = State::read(&arguments.keys)?;
    let first = arguments.sites.first().filter(|_| state.progress != Progress::Opened);
    let Some(site) = first else {
        println!("Bloodraven decides which site takes writes");
        return Ok(());
    };
    let socket = socket(&arguments.sockets, site);
    let server = LocalServer { site, socket: &socket };
    server.make_writable().await?;
    state.progress = Progress::Opened;
    state.write(&arguments.keys)?;
    println!("{site} takes writes");
    Ok(())
}

async fn make_group(arguments: &Prepare, credentials: &Credentials) -> anyhow::Result<()> {
    let sockets: Vec<PathBuf> = arguments
        .sites
        .iter()
        .map(|site| socket(&arguments.sockets, site))
        .collect();
    let servers = arguments.sites.iter().zip(&sockets);
    let servers: Vec<LocalServer<'_>> = servers.map(|(site, socket)| LocalServer { site, socket }).collect();
    for server in &servers {
        let mut session = server.connect().await?;
        // A call that was broken off may have left a follower.
        for statement in ["STOP REPLICA", "RESET REPLICA ALL"] {
            server.execute(&mut session, statement).await?;
        }
        server.create_accounts(credentials, true).await?;
        // Not in a configuration file: the public image could not make its first account with it.
        server.execute(&mut session, "SET PERSIST super_read_only = ON").await?;
    }
    let Some((first, followers)) = servers.split_first() else {
        return Ok(());
    };
    let source = Source {
        host: first.site,
        port: MYSQL_PORT,
        account: &credentials.replication,
    };
    for follower in followers {
        if !follower.replicate(&source).await? {
            bail!(
                "{} does not follow {}: look at SHOW REPLICA STATUS there",
                follower.site,
                first.site
            );
        }
    }
    Ok(())
}

fn socket(folder: &Path, site: &str) -> PathBuf {
    folder.join(site).join("mysqld.sock")
}

/// Whether a server says at this path that it is well.
async fn answers(server: &str, path: &str) -> bool {
    let Ok(mut addresses) = lookup_host(server).await else {
        return false;
    };
    let Some(address) = addresses.next() else { return false };
    http_get(address, path).await.is_some_and(|(status, _)| status == 200)
}

async fn wait(started: Instant, what: &str) -> anyhow::Result<()> {
    if started.elapsed() > START_BUDGET {
        bail!("{what} after {START_BUDGET:?}");
    }
    tokio::time::sleep(INTERVAL).await;
    Ok(())
}
