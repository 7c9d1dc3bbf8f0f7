//! The first site's network links ("lines"). Each can be cut; application traffic is never affected.
//!
//! ```text
//! replicas, controllers ── Replication, Administration, Sidecar ──► first site
//! first site's sidecar  ── ApiServer, Peers ──► API server, the other sites' sidecars
//! applications          ── no proxy: always connected
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bloodraven_lab::{CallerProxy, Direction, Lab, TcpFault, TcpFaultProxy};
use mysql_async::prelude::Queryable as _;

use crate::error::StackError;
use crate::options::StackOptions;
use crate::program::Component;

const BOTH_DIRECTIONS: [Direction; 2] = [Direction::ToServer, Direction::ToClient];

/// One of the first site's network links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteLink {
    /// From replicas, and from controllers that use the client port, to the site's server.
    Replication,
    /// From controllers to the server's admin port.
    Administration,
    /// From controllers and peers to the site's sidecar.
    Sidecar,
    /// From the site's sidecar to the API server.
    ApiServer,
    /// From the site's sidecar to the other sites' sidecars.
    Peers,
}

impl SiteLink {
    /// All links.
    pub const ALL: [Self; 5] = [
        Self::Replication,
        Self::Administration,
        Self::Sidecar,
        Self::ApiServer,
        Self::Peers,
    ];
}

/// The fault proxies on the first site's links.
#[derive(Debug)]
pub struct SiteLinks {
    site: String,
    replication: TcpFaultProxy,
    administration: TcpFaultProxy,
    sidecar: TcpFaultProxy,
    api_server: TcpFaultProxy,
    /// Keyed by site.
    peers: BTreeMap<String, CallerProxy>,
}

impl SiteLinks {
    /// Starts the proxies. Must run before the group is created, because its spec contains the proxies' addresses.
    pub(crate) async fn start(lab: &Lab, options: &mut StackOptions) -> Result<Option<Self>, StackError> {
        let Some((first, others)) = lab.sites().split_first().filter(|_| options.lines) else {
            return Ok(None);
        };
        let at = |port: u16| SocketAddr::new(first.host, port);
        let lines = Self {
            site: first.site.clone(),
            replication: TcpFaultProxy::start(first.address()).await?,
            administration: TcpFaultProxy::start(first.admin_address()).await?,
            sidecar: TcpFaultProxy::start(at(first.sidecar_port)).await?,
            api_server: TcpFaultProxy::start(lab.kube()?.address).await?,
            peers: peers(lab, &configuration_name(&first.site)).await?,
        };
        let addresses = (lines.replication.address(), lines.administration.address());
        options.addresses.insert(first.site.clone(), addresses);
        options
            .sidecar_ports
            .insert(first.site.clone(), lines.sidecar.address().port());
        for (site, proxy) in &lines.peers {
            options.sidecar_ports.insert(site.clone(), proxy.address().port());
        }
        for other in others {
            repoint(lab, &other.site, lines.replication.address()).await?;
        }
        Ok(Some(lines))
    }

    /// The name of the first site.
    #[must_use]
    pub fn site(&self) -> &str {
        &self.site
    }

    /// Cuts these links: neither data in flight nor new data is delivered.
    pub fn cut(&self, lines: &[SiteLink]) {
        self.set(lines, &BOTH_DIRECTIONS, TcpFault::BlackHole);
    }

    /// Like [`SiteLinks::cut`], but for one direction only: requests or responses.
    pub fn cut_one_way(&self, lines: &[SiteLink], direction: Direction) {
        self.set(lines, &[direction], TcpFault::BlackHole);
    }

    /// Restores all links and delivers the data that was held back.
    pub fn heal(&self) {
        self.set(&SiteLink::ALL, &BOTH_DIRECTIONS, TcpFault::Pass);
    }

    fn set(&self, lines: &[SiteLink], directions: &[Direction], fault: TcpFault) {
        let set = |proxy: &TcpFaultProxy| directions.iter().for_each(|direction| proxy.set(*direction, fault));
        for line in lines {
            match line {
                SiteLink::Replication => set(&self.replication),
                SiteLink::Administration => set(&self.administration),
                SiteLink::Sidecar => set(&self.sidecar),
                SiteLink::ApiServer => set(&self.api_server),
                SiteLink::Peers => self.peers.values().for_each(|peer| set(peer.caller())),
            }
        }
    }

    /// Writes a copy of the kubeconfig file that routes the site's sidecar through its API server link.
    pub(crate) fn kubeconfig(&self, lab: &Lab, original: &Path, dir: &Path) -> Result<PathBuf, StackError> {
        let text = std::fs::read_to_string(original).map_err(|source| StackError::io("read", original, source))?;
        let through = dir.join(format!("{}-{}.kubeconfig", Component::Sidecar, self.site));
        let server = lab.kube()?.address.to_string();
        let text = text.replace(&server, &self.api_server.address().to_string());
        crate::files::write_private(&through, &text)?;
        Ok(through)
    }
}

/// The name of a sidecar's configuration file, which is in its command line.
pub(crate) fn configuration_name(site: &str) -> String {
    format!("{}-{site}.toml", Component::Sidecar)
}

async fn peers(lab: &Lab, caller: &str) -> Result<BTreeMap<String, CallerProxy>, StackError> {
    let mut peers = BTreeMap::new();
    for node in lab.sites().iter().skip(1) {
        let server = SocketAddr::new(node.host, node.sidecar_port);
        peers.insert(node.site.clone(), CallerProxy::start(server, caller).await?);
    }
    Ok(peers)
}

/// Points a replica at `source`. The lab initially points it directly at the first site's server.
pub(crate) async fn repoint(lab: &Lab, site: &str, source: SocketAddr) -> Result<(), StackError> {
    let mut session = lab.mysql(site).await?;
    let change = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}",
        source.ip(),
        source.port()
    );
    for statement in ["STOP REPLICA", change.as_str(), "START REPLICA"] {
        session
            .query_drop(statement)
            .await
            .map_err(|source| StackError::LedgerServer {
                site: site.to_owned(),
                source: Box::new(source),
            })?;
    }
    Ok(())
}
