//! The first site's lines to all but its applications, each of which can be cut.
//!
//! ```text
//! replicas, controllers ── Replication, Administration, Peers' questions ──► first site
//! first site's sidecar  ── ApiServer, Peers ──► API server, the other sites' sidecars
//! applications          ── no line: they always reach it
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bloodraven_lab::{CallerProxy, Direction, Lab, TcpFault, TcpFaultProxy};
use mysql_async::prelude::Queryable as _;

use crate::error::StackError;
use crate::options::StackOptions;
use crate::program::Program;

const BOTH: [Direction; 2] = [Direction::ToServer, Direction::ToClient];

/// One of the first site's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// Replicas, and controllers that use the client port, to its server.
    Replication,
    /// Controllers to its server's administrative port.
    Administration,
    /// Controllers and peers to its sidecar.
    Sidecar,
    /// Its sidecar to the API server.
    ApiServer,
    /// Its sidecar to the other sites' sidecars.
    Peers,
}

impl Line {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Replication,
        Self::Administration,
        Self::Sidecar,
        Self::ApiServer,
        Self::Peers,
    ];
}

/// The lines.
#[derive(Debug)]
pub struct Lines {
    site: String,
    replication: TcpFaultProxy,
    administration: TcpFaultProxy,
    sidecar: TcpFaultProxy,
    api_server: TcpFaultProxy,
    /// By site.
    peers: BTreeMap<String, CallerProxy>,
}

impl Lines {
    /// Lays the lines before the group is made: it knows the sites by their proxies.
    pub(crate) async fn lay(lab: &Lab, options: &mut StackOptions) -> Result<Option<Self>, StackError> {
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
            re_point(lab, &other.site, lines.replication.address()).await?;
        }
        Ok(Some(lines))
    }

    /// The site.
    #[must_use]
    pub fn site(&self) -> &str {
        &self.site
    }

    /// Whatever is on these lines, and whatever is sent on them from now on, does not arrive.
    pub fn cut(&self, lines: &[Line]) {
        self.set(lines, &BOTH, TcpFault::BlackHole);
    }

    /// The same for one direction of each line only: what is asked does not arrive, or what is answered.
    pub fn cut_one_way(&self, lines: &[Line], direction: Direction) {
        self.set(lines, &[direction], TcpFault::BlackHole);
    }

    /// Everything passes again, and what was sent meanwhile arrives.
    pub fn heal(&self) {
        self.set(&Line::ALL, &BOTH, TcpFault::Pass);
    }

    fn set(&self, lines: &[Line], directions: &[Direction], fault: TcpFault) {
        let set = |proxy: &TcpFaultProxy| directions.iter().for_each(|direction| proxy.set(*direction, fault));
        for line in lines {
            match line {
                Line::Replication => set(&self.replication),
                Line::Administration => set(&self.administration),
                Line::Sidecar => set(&self.sidecar),
                Line::ApiServer => set(&self.api_server),
                Line::Peers => self.peers.values().for_each(|peer| set(peer.caller())),
            }
        }
    }

    /// The kubeconfig file of the site's sidecar: the original, with its line's address.
    pub(crate) fn kubeconfig(&self, lab: &Lab, original: &Path, dir: &Path) -> Result<PathBuf, StackError> {
        let text = std::fs::read_to_string(original).map_err(|source| StackError::io("read", original, source))?;
        let through = dir.join(format!("{}-{}.kubeconfig", Program::Sidecar, self.site));
        let server = lab.kube()?.address.to_string();
        let text = text.replace(&server, &self.api_server.address().to_string());
        crate::files::write_private(&through, &text)?;
        Ok(through)
    }
}

/// The name of a sidecar's configuration file, which is in its command line.
pub(crate) fn configuration_name(site: &str) -> String {
    format!("{}-{site}.toml", Program::Sidecar)
}

async fn peers(lab: &Lab, caller: &str) -> Result<BTreeMap<String, CallerProxy>, StackError> {
    let mut peers = BTreeMap::new();
    for node in lab.sites().iter().skip(1) {
        let server = SocketAddr::new(node.host, node.sidecar_port);
        peers.insert(node.site.clone(), CallerProxy::start(server, caller).await?);
    }
    Ok(peers)
}

/// The lab has made the site a replica of the first one's own address.
pub(crate) async fn re_point(lab: &Lab, site: &str, source: SocketAddr) -> Result<(), StackError> {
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
