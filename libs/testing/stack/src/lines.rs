//! The first site's network links ("lines"). Each can be cut; application traffic is never affected.
//!
//! ```text
//! replicas, controllers ── Replication, Administration, Sidecar ──► first site
//! first site's sidecar  ── ApiServer, Peers ──► API server, the other sites' sidecars
//! applications          ── no relay: always connected
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bloodraven_lab::{Direction, FaultNetwork, Lab, LinkFault, LinkHandle, LinkRule};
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

    /// The name of the link's relays.
    fn name(self) -> String {
        format!("{self:?}")
    }
}

/// The relays on the first site's links.
#[derive(Debug)]
pub struct SiteLinks {
    site: String,
    relays: FaultNetwork,
    api_server: SocketAddr,
    cuts: Mutex<Vec<LinkHandle>>,
}

impl SiteLinks {
    /// Starts the relays. Must run before the group is created, because its spec contains the relays' addresses.
    pub(crate) async fn start(lab: &Lab, options: &mut StackOptions) -> Result<Option<Self>, StackError> {
        let Some((first, others)) = lab.sites().split_first().filter(|_| options.lines) else {
            return Ok(None);
        };
        let relays = FaultNetwork::default();
        let replication = relays.relay(&SiteLink::Replication.name(), first.address()).await?;
        let admin = relays
            .relay(&SiteLink::Administration.name(), first.admin_address())
            .await?;
        let api_server = relays.relay(&SiteLink::ApiServer.name(), lab.kube()?.address).await?;
        options.addresses.insert(first.site.clone(), (replication, admin));
        for node in lab.sites() {
            let link = if node.site == first.site {
                SiteLink::Sidecar
            } else {
                SiteLink::Peers
            };
            let sidecar = SocketAddr::new(node.host, node.sidecar_port);
            let relay = relays.relay(&link.name(), sidecar).await?;
            options.sidecar_ports.insert(node.site.clone(), relay.port());
        }
        for other in others {
            repoint(lab, &other.site, replication).await?;
        }
        Ok(Some(Self {
            site: first.site.clone(),
            relays,
            api_server,
            cuts: Mutex::default(),
        }))
    }

    /// The name of the first site.
    #[must_use]
    pub fn site(&self) -> &str {
        &self.site
    }

    /// Cuts these links: neither data in flight nor new data is delivered.
    pub fn cut(&self, lines: &[SiteLink]) {
        self.block(lines, &BOTH_DIRECTIONS);
    }

    /// Like [`SiteLinks::cut`], but for one direction only: requests or responses.
    pub fn cut_one_way(&self, lines: &[SiteLink], direction: Direction) {
        self.block(lines, &[direction]);
    }

    /// Restores all links and delivers the data that was held back.
    pub fn heal(&self) {
        self.cuts().clear();
    }

    fn block(&self, lines: &[SiteLink], directions: &[Direction]) {
        let rules = lines.iter().flat_map(|line| {
            directions.iter().map(|direction| LinkRule {
                relays: vec![line.name()],
                // The controllers reach the other sidecars through the same relays, and must stay connected.
                caller: (*line == SiteLink::Peers).then(|| configuration_name(&self.site)),
                fault: LinkFault::BlackHole(*direction),
            })
        });
        self.cuts().push(self.relays.apply(rules));
    }

    fn cuts(&self) -> MutexGuard<'_, Vec<LinkHandle>> {
        self.cuts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a copy of the kubeconfig file that routes the site's sidecar through its API server link.
    pub(crate) fn kubeconfig(&self, lab: &Lab, original: &Path, dir: &Path) -> Result<PathBuf, StackError> {
        let text = std::fs::read_to_string(original).map_err(|source| StackError::io("read", original, source))?;
        let through = dir.join(format!("{}-{}.kubeconfig", Component::Sidecar, self.site));
        let server = lab.kube()?.address.to_string();
        let text = text.replace(&server, &self.api_server.to_string());
        crate::files::write_private(&through, &text)?;
        Ok(through)
    }
}

/// The name of a sidecar's configuration file, which is in its command line.
pub(crate) fn configuration_name(site: &str) -> String {
    format!("{}-{site}.toml", Component::Sidecar)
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
