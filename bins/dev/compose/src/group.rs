//! Bootstraps a group from three empty MySQL servers, once, and applies its Kubernetes objects.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use bloodraven_lab::{Credentials, LocalServer, Source, http_get};
use tokio::net::{TcpStream, lookup_host};

use crate::state::{Progress, State};

/// How long to wait for the servers to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Client port of the MySQL servers.
const MYSQL_PORT: u16 = 3306;
/// Port of a sidecar's admin endpoints.
const ADMIN_PORT: u16 = 8080;

/// The options of `prepare`.
#[derive(Debug, clap::Args)]
pub(crate) struct Prepare {
    /// A site name, which is also its host name. The first site becomes the primary.
    #[arg(long = "site", required = true)]
    sites: Vec<String>,
    /// The directory that holds one subdirectory per site, each with that site's MySQL socket.
    #[arg(long, default_value = "/sockets")]
    sockets: PathBuf,
    /// A directory of manifests. Directories are applied in the order given.
    #[arg(long = "manifests")]
    manifests: Vec<PathBuf>,
    /// The administrator's kubeconfig.
    #[arg(long, default_value = "/keys/admin.kubeconfig")]
    kubeconfig: PathBuf,
    /// The monitoring address of a NATS server, as host:port.
    #[arg(long = "nats")]
    nats: Vec<String>,
    /// The key directory, which only one-shot services mount.
    #[arg(long, default_value = "/keys")]
    keys: PathBuf,
}

/// The options of `open`.
#[derive(Debug, clap::Args)]
pub(crate) struct Open {
    /// A site name, which is also its host name. The first site's server is made writable.
    #[arg(long = "site", required = true)]
    sites: Vec<String>,
    /// The directory that holds one subdirectory per site, each with that site's MySQL socket.
    #[arg(long, default_value = "/sockets")]
    sockets: PathBuf,
    /// The key directory, which only one-shot services mount.
    #[arg(long, default_value = "/keys")]
    keys: PathBuf,
}

/// Bootstraps the servers if necessary, applies the manifests, and waits for the controllers' dependencies.
pub(crate) async fn prepare(arguments: &Prepare) -> anyhow::Result<()> {
    let started = Instant::now();
    for site in &arguments.sites {
        // Use TCP: while the public image initialises its data, a temporary server listens on the socket only.
        while TcpStream::connect((site.as_str(), MYSQL_PORT)).await.is_err() {
            sleep_or_time_out(started, &format!("{site}'s MySQL server is unreachable")).await?;
        }
    }
    let mut state = State::read(&arguments.keys)?;
    if state.progress == Progress::New {
        bootstrap_group(arguments, &state.credentials).await?;
        state.progress = Progress::Prepared;
        state.write(&arguments.keys)?;
        println!("accounts, guard and replication are configured on every server");
    }
    let client = bloodraven_lab::kube_client(&arguments.kubeconfig).await?;
    while !bloodraven_lab::kube_is_ready(&client).await {
        sleep_or_time_out(started, "the API server is not ready").await?;
    }
    bloodraven_lab::apply_manifests(&client, &arguments.manifests, "default").await?;
    println!("the manifests are applied");
    for server in &arguments.nats {
        while !is_healthy(server, "/healthz").await {
            sleep_or_time_out(started, &format!("{server}/healthz: JetStream has no leader")).await?;
        }
    }
    Ok(())
}

/// Makes the first site writable once all sidecars are ready. This happens only once: afterwards, only Bloodraven knows
/// which site is the primary.
pub(crate) async fn open(arguments: &Open) -> anyhow::Result<()> {
    let started = Instant::now();
    for site in &arguments.sites {
        while !is_healthy(&format!("{site}:{ADMIN_PORT}"), "/readyz").await {
            sleep_or_time_out(started, &format!("{site}'s sidecar is not ready")).await?;
        }
    }
    let mut state = State::read(&arguments.keys)?;
    let first = arguments.sites.first().filter(|_| state.progress != Progress::Opened);
    let Some(site) = first else {
        println!("already initialised; Bloodraven decides which site is writable");
        return Ok(());
    };
    let socket = socket(&arguments.sockets, site);
    let server = LocalServer { site, socket: &socket };
    server.make_writable().await?;
    state.progress = Progress::Opened;
    state.write(&arguments.keys)?;
    println!("{site} is writable");
    Ok(())
}

async fn bootstrap_group(arguments: &Prepare, credentials: &Credentials) -> anyhow::Result<()> {
    let sockets: Vec<PathBuf> = arguments
        .sites
        .iter()
        .map(|site| socket(&arguments.sockets, site))
        .collect();
    let servers = arguments.sites.iter().zip(&sockets);
    let servers: Vec<LocalServer<'_>> = servers.map(|(site, socket)| LocalServer { site, socket }).collect();
    for server in &servers {
        let mut session = server.connect().await?;
        // An interrupted earlier run may have left replication configured.
        for statement in ["STOP REPLICA", "RESET REPLICA ALL"] {
            server.execute(&mut session, statement).await?;
        }
        server.create_accounts(credentials, true).await?;
        // This cannot be set in an option file: the public image would be unable to create its first account.
        server.execute(&mut session, "SET PERSIST super_read_only = ON").await?;
    }
    let Some((first, replicas)) = servers.split_first() else {
        return Ok(());
    };
    let source = Source {
        host: first.site,
        port: MYSQL_PORT,
        account: &credentials.replication,
    };
    for replica in replicas {
        if !replica.replicate(&source).await? {
            bail!(
                "{} is not replicating from {}; check SHOW REPLICA STATUS on the replica",
                replica.site,
                first.site
            );
        }
    }
    Ok(())
}

fn socket(dir: &Path, site: &str) -> PathBuf {
    dir.join(site).join("mysqld.sock")
}

/// Whether an HTTP GET of `path` returns status 200.
async fn is_healthy(server: &str, path: &str) -> bool {
    let Ok(mut addresses) = lookup_host(server).await else {
        return false;
    };
    let Some(address) = addresses.next() else { return false };
    http_get(address, path).await.is_some_and(|(status, _)| status == 200)
}

async fn sleep_or_time_out(started: Instant, what: &str) -> anyhow::Result<()> {
    if started.elapsed() > STARTUP_TIMEOUT {
        bail!("{what} after {STARTUP_TIMEOUT:?}");
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}
