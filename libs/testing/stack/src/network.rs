//! Relays in front of every site, so that any site can be cut off or slowed down. Applications bypass them.
//!
//! [`SiteLinks`](crate::SiteLinks) controls each direction of each link, but only for the first site. A test that
//! follows the primary role from site to site needs this instead.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_lab::{FaultNetwork, Lab, LinkFault, LinkHandle, LinkRule};

use crate::error::StackError;
use crate::lines;
use crate::options::StackOptions;
use crate::program::Component;

const API_SERVER_RELAY: &str = "api-server";

/// The links between the sites, from the controllers to the sites, and from the sidecars to the API server.
#[derive(Debug)]
pub struct Network {
    relays: FaultNetwork,
    api_server: SocketAddr,
    sites: BTreeMap<String, Site>,
}

#[derive(Debug)]
struct Site {
    client_address: SocketAddr,
    /// Identifies the site's mysqld by its command line.
    mysqld_config: String,
}

impl Network {
    /// Starts the relays and puts their addresses into the options, from which the group's spec is made.
    pub(crate) async fn start(lab: &Lab, options: &mut StackOptions) -> Result<Option<Self>, StackError> {
        if !options.network {
            return Ok(None);
        }
        let relays = FaultNetwork::default();
        let mut sites = BTreeMap::new();
        let mut source = None;
        for node in lab.sites() {
            let site = &node.site;
            let client_address = relays.relay(&client_relay(site), node.address()).await?;
            let admin = relays.relay(&admin_relay(site), node.admin_address()).await?;
            let sidecar = SocketAddr::new(node.host, node.sidecar_port);
            let sidecar = relays.relay(&sidecar_relay(site), sidecar).await?;
            options.addresses.insert(site.clone(), (client_address, admin));
            options.sidecar_ports.insert(site.clone(), sidecar.port());
            match source {
                None => source = Some(client_address),
                Some(source) => lines::repoint(lab, site, source).await?,
            }
            let entry = Site {
                client_address,
                mysqld_config: node.config_file.display().to_string(),
            };
            sites.insert(site.clone(), entry);
        }
        let api_server = relays.relay(API_SERVER_RELAY, lab.kube()?.address).await?;
        Ok(Some(Self {
            relays,
            api_server,
            sites,
        }))
    }

    /// The address at which replicas reach a site.
    #[must_use]
    pub fn source_address(&self, site: &str) -> Option<SocketAddr> {
        self.sites.get(site).map(|site| site.client_address)
    }

    /// Cuts a site off from everything but its applications.
    pub fn isolate(&self, site: &str) -> LinkHandle {
        let inbound = vec![client_relay(site), admin_relay(site), sidecar_relay(site)];
        let callers = self.mysqld(site).into_iter().chain([lines::configuration_name(site)]);
        let outbound = callers.map(|caller| rule_from_caller(caller, LinkFault::Cut));
        self.relays
            .apply(outbound.chain([rule_to_relays(inbound, LinkFault::Cut)]))
    }

    /// Applies a fault to the connections that a site's sidecar opens.
    pub fn disturb_sidecar(&self, site: &str, fault: LinkFault) -> LinkHandle {
        self.relays
            .apply([rule_from_caller(lines::configuration_name(site), fault)])
    }

    /// Cuts only the connections by which other servers replicate from a site.
    pub fn cut_replicas_of(&self, source: &str) -> LinkHandle {
        self.disturb_replicas_of(source, LinkFault::Cut)
    }

    /// Applies a fault only to the connections by which other servers replicate or clone from a site.
    pub fn disturb_replicas_of(&self, source: &str, fault: LinkFault) -> LinkHandle {
        self.relays.apply(self.sites.values().map(|replica| LinkRule {
            relays: vec![client_relay(source)],
            ..rule_from_caller(replica.mysqld_config.clone(), fault)
        }))
    }

    /// Delays each direction of the connection by which a site replicates.
    pub fn delay_replica(&self, site: &str, delay: Duration) -> LinkHandle {
        self.disturb_replica(site, LinkFault::Delay(delay))
    }

    /// Applies a fault to the connections by which a site replicates or clones, from whichever source.
    pub fn disturb_replica(&self, site: &str, fault: LinkFault) -> LinkHandle {
        self.relays.apply(self.mysqld(site).map(|caller| LinkRule {
            relays: self.sites.keys().map(|source| client_relay(source)).collect(),
            ..rule_from_caller(caller, fault)
        }))
    }

    /// Delays each direction of the controllers' connections to one server.
    pub fn delay_admin_port(&self, site: &str, delay: Duration) -> LinkHandle {
        self.relays
            .apply([rule_to_relays(vec![admin_relay(site)], LinkFault::Delay(delay))])
    }

    /// Delays each direction of every connection to a site.
    pub fn delay_sites(&self, delay: Duration) -> LinkHandle {
        let sites = self.sites.keys();
        let relays = sites.flat_map(|site| [client_relay(site), admin_relay(site), sidecar_relay(site)]);
        self.relays
            .apply([rule_to_relays(relays.collect(), LinkFault::Delay(delay))])
    }

    /// Puts the sites `round_trip` apart, with the controllers and the API server at the site `home`.
    pub fn spread_sites(&self, home: &str, round_trip: Duration) -> LinkHandle {
        let delay = LinkFault::Delay(round_trip / 2);
        let remote = || self.sites.keys().filter(|site| *site != home);
        // Only other sites connect to the client and sidecar ports during a failover.
        let between_sites = self
            .sites
            .keys()
            .flat_map(|site| [client_relay(site), sidecar_relay(site)]);
        let relays = between_sites.chain(remote().map(|site| admin_relay(site)));
        let to_api_server = remote().map(|site| LinkRule {
            relays: vec![API_SERVER_RELAY.to_owned()],
            ..rule_from_caller(lines::configuration_name(site), delay)
        });
        self.relays
            .apply(to_api_server.chain([rule_to_relays(relays.collect(), delay)]))
    }

    /// Writes a copy of the sidecars' kubeconfig file that points at the relay.
    pub(crate) fn kubeconfig(&self, lab: &Lab, original: &Path, dir: &Path) -> Result<PathBuf, StackError> {
        let text = std::fs::read_to_string(original).map_err(|source| StackError::io("read", original, source))?;
        let copy = dir.join(format!("{}.kubeconfig", Component::Sidecar));
        let text = text.replace(&lab.kube()?.address.to_string(), &self.api_server.to_string());
        crate::files::write_private(&copy, &text)?;
        Ok(copy)
    }

    fn mysqld(&self, site: &str) -> Option<String> {
        self.sites.get(site).map(|site| site.mysqld_config.clone())
    }
}

fn rule_from_caller(caller: String, fault: LinkFault) -> LinkRule {
    LinkRule {
        relays: Vec::new(),
        caller: Some(caller),
        fault,
    }
}

fn rule_to_relays(relays: Vec<String>, fault: LinkFault) -> LinkRule {
    LinkRule {
        relays,
        caller: None,
        fault,
    }
}

fn client_relay(site: &str) -> String {
    format!("{site}/client")
}

fn admin_relay(site: &str) -> String {
    format!("{site}/admin")
}

fn sidecar_relay(site: &str) -> String {
    format!("{site}/sidecar")
}
