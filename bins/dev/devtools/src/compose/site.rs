//! Two ways to partition a site: silently dropping its packets, and disconnecting it from the network.

use bloodraven_chaos::environment::{Container, Project, docker};

/// The nftables table that implements the partition.
const TABLE: &str = "bloodraven_cut";

/// A site that only its own clients can reach. Other packets are dropped: nothing is rejected, and names still resolve.
#[derive(Debug)]
pub(super) struct Partition(Container);

/// Partitions a site by dropping its packets.
pub(super) fn partition(project: &Project, site: &str) -> anyhow::Result<Partition> {
    let container = Container::of(project, site)?;
    let address = container.address;
    container.load_nft_rules(&format!(
        "table ip {TABLE} {{\n  chain arriving {{ type filter hook input priority 0; ip daddr {address} drop; }}\n  \
         chain leaving {{ type filter hook output priority 0; ip saddr {address} drop; }}\n}}\n"
    ))?;
    Ok(Partition(container))
}

impl Partition {
    /// Removes the partition.
    pub(super) fn heal(self) -> anyhow::Result<()> {
        self.0.load_nft_rules(&format!("delete table ip {TABLE}\n"))
    }
}

/// The network that joins the sites.
const NETWORK: &str = "sites";

/// A site that is connected only to its own network.
#[derive(Debug)]
pub(super) struct DisconnectedSite {
    container: String,
    network: String,
    site: String,
}

/// Takes a site out of the network that joins the sites.
pub(super) fn disconnect(project: &Project, site: &str) -> anyhow::Result<DisconnectedSite> {
    let (container, network) = (project.container(site)?, project.scoped_name(NETWORK));
    docker(["network", "disconnect", &network, &container])?;
    Ok(DisconnectedSite {
        container,
        network,
        site: site.to_owned(),
    })
}

impl DisconnectedSite {
    /// Reconnects the site under its host name. Docker assigns the lowest free address, which is the site's previous
    /// one; a specific address cannot be requested in a network with an automatically assigned subnet.
    pub(super) fn connect(self) -> anyhow::Result<()> {
        let Self {
            container,
            network,
            site,
        } = self;
        docker(["network", "connect", "--alias", &site, &network, &container]).map(drop)
    }
}
