//! Chooses how to connect to each site: at its `--address`, directly, or through a forwarded port.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bloodraven_mysql::ClientTls;
use bloodraven_ports::ServerAddress;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName};
use futures::future::try_join_all;
use tokio::net::TcpStream;

use super::args::Access;
use super::forward::Forward;
use super::locate::{locate_server, normalize_host};
use super::pins;
use crate::cluster::api::ApiServer;

/// How long to try a site's own address before looking for its pod.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// When to forward a port to a site's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    IfUnreachable,
    /// For an account that may log in only from the server's own host.
    Always,
}

/// The address at which this machine connects to a site's server.
#[derive(Debug)]
pub(crate) struct Route {
    pub(super) host: String,
    pub(super) port: u16,
    /// The forwarded port at this address, if there is one, or the reason why it could not be set up.
    forward: anyhow::Result<Option<Forward>>,
    /// How to verify the server, or why that is impossible.
    pub(super) tls: Result<ClientTls, String>,
}

impl Route {
    /// A route without port forwarding.
    pub(super) fn direct(host: &str, port: u16) -> Self {
        Self {
            host: host.to_owned(),
            port,
            forward: Ok(None),
            tls: Err("no CA has been chosen for the server".to_owned()),
        }
    }

    /// The address of the site's server on this route.
    pub(super) fn address(&self, site: &SiteSpec) -> ServerAddress {
        ServerAddress {
            site: site.name.clone(),
            host: self.host.clone(),
            port: self.port,
            group: None,
        }
    }

    async fn with_tls(mut self, server: &ApiServer, group: &Group, access: &Access, site: &SiteSpec) -> Self {
        self.tls = pins::choose_tls(server, group, access, site, &self.address(site)).await;
        self
    }

    pub(super) const fn is_forwarded(&self) -> bool {
        matches!(self.forward, Ok(Some(_)))
    }

    /// Why port forwarding failed, if it did.
    pub(crate) fn forwarding_failure(&self) -> Option<String> {
        match &self.forward {
            Ok(None) => None,
            Ok(Some(forward)) => Some(format!(
                "cannot forward {}: {}",
                forward.remote,
                forward.last_failure()?
            )),
            Err(error) => Some(format!("cannot forward a port to {}: {error:#}", self.host)),
        }
    }
}

/// Chooses the route to each site, and starts the port forwarding that is needed.
pub(crate) async fn open_routes(
    server: &ApiServer,
    group: &Group,
    access: &Access,
) -> anyhow::Result<BTreeMap<SiteName, Route>> {
    check_addresses(group, access)?;
    let sites = group.spec.sites.iter();
    let found = try_join_all(
        sites
            .clone()
            .map(|site| find_route(server, group, access, site, Forwarding::IfUnreachable)),
    )
    .await?;
    let mut routes = BTreeMap::new();
    // One at a time, because the sites' pins share a Secret.
    for (site, route) in sites.zip(found) {
        routes.insert(site.name.clone(), route.with_tls(server, group, access, site).await);
    }
    Ok(routes)
}

/// Chooses the route to one site.
pub(crate) async fn open_route(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    site: &SiteSpec,
    forwarding: Forwarding,
) -> anyhow::Result<Route> {
    let route = find_route(server, group, access, site, forwarding).await?;
    Ok(route.with_tls(server, group, access, site).await)
}

async fn find_route(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    site: &SiteSpec,
    forwarding: Forwarding,
) -> anyhow::Result<Route> {
    Ok(
        match access.address.iter().rfind(|(name, _)| name == site.name.as_str()) {
            Some((_, address)) => parse_address(&site.name, address)?,
            None if forwarding == Forwarding::Always || needs_forwarding(site).await => {
                forward_site(server, group, site).await
            }
            None => Route::direct(&site.host, site.port),
        },
    )
}

/// Fails if an `--address` is malformed, names no site, or repeats a server.
pub(crate) fn check_addresses(group: &Group, access: &Access) -> anyhow::Result<()> {
    for (named, address) in &access.address {
        parse_address(&SiteName::new(named), address)?;
        if group.site(&SiteName::new(named)).is_none() {
            let names: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
            bail!(
                "--address: {named:?} is not a site of {}; its sites are {}",
                group.key,
                names.join(", ")
            );
        }
    }
    let given = |site: &SiteSpec| access.address.iter().rfind(|(name, _)| name == site.name.as_str());
    let address_of = |site: &SiteSpec| match given(site) {
        Some((_, address)) => address.clone(),
        None => format!("{}:{}", site.host, site.port),
    };
    for site in group.spec.sites.iter().filter(|site| given(site).is_some()) {
        let (address, mut others) = (address_of(site), group.spec.sites.iter());
        if let Some(other) = others.find(|other| other.name != site.name && address_of(other) == address) {
            bail!(
                "--address gives {} and {} the same server, {address}; forward a separate port for each site",
                site.name,
                other.name
            );
        }
    }
    Ok(())
}

fn parse_address(site: &SiteName, address: &str) -> anyhow::Result<Route> {
    let usage = || format!("--address {site}={address}: expected HOST:PORT, such as 127.0.0.1:3307");
    let (host, port) = address.rsplit_once(':').with_context(usage)?;
    Ok(Route::direct(host, port.parse().with_context(usage)?))
}

/// Whether the site's host is another machine that this one cannot connect to.
async fn needs_forwarding(site: &SiteSpec) -> bool {
    let host = normalize_host(&site.host);
    if host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
        return false;
    }
    // MySQL counts this probe toward `max_connect_errors`, and resets the count at the login that follows.
    let probe = TcpStream::connect((site.host.trim_matches(['[', ']']), site.port));
    !matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
}

/// Forwards a port to the site's pod. Without one, the route stays direct, because the host may just be slow.
async fn forward_site(server: &ApiServer, group: &Group, site: &SiteSpec) -> Route {
    let forward = match locate_server(server, group, site).await {
        Ok(Some(remote)) => Forward::listen(server, remote).await.map(Some),
        Ok(None) => Ok(None),
        Err(error) => Err(error),
    };
    let (host, port) = match &forward {
        Ok(Some(forward)) => (forward.local.ip().to_string(), forward.local.port()),
        Ok(None) | Err(_) => (site.host.clone(), site.port),
    };
    Route {
        forward,
        ..Route::direct(&host, port)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;
    use crate::args::{Arguments, Verb};
    use crate::cluster::mock::{api_server, error_response};
    use crate::fixture::Fixture;

    const SERVICE: &str = "GET /api/v1/namespaces/default/services/mysql-orders-iad-internal";

    /// `--address` replaces a site's host, and a loopback host is used as it is.
    #[tokio::test]
    async fn a_given_address_takes_precedence() {
        let mut group = Fixture::idle().group();
        for site in group.spec.sites.iter_mut().skip(1) {
            "127.0.0.2".clone_into(&mut site.host);
        }
        let words = [
            "kubectl-bloodraven",
            "doctor",
            "orders",
            "--address",
            "iad=127.0.0.1:3307",
            "--ssl-mode=required",
        ];
        let Verb::Doctor(options) = Arguments::parse_from(words).verb else {
            panic!("another verb")
        };
        let routes = open_routes(&api_server(vec![]).await, &group, &options.access)
            .await
            .unwrap();
        let address = |site: &str| {
            let route = &routes[&SiteName::new(site)];
            format!("{}:{}", route.host, route.port)
        };
        assert_eq!([address("iad"), address("pdx")], ["127.0.0.1:3307", "127.0.0.2:3306"]);
    }

    /// An `--address` that leads to another site's server is refused, since its findings would call that server a copy.
    #[test]
    fn two_sites_never_share_an_address() {
        let group = Fixture::idle().group();
        let of_pdx = format!("iad={}:3306", group.spec.sites[1].host);
        for (first, second) in [("iad=db:1", "pdx=db:1"), (of_pdx.as_str(), "ord=db:1")] {
            let words = [
                "kubectl-bloodraven",
                "doctor",
                "orders",
                "--address",
                first,
                "--address",
                second,
            ];
            let Verb::Doctor(options) = Arguments::parse_from(words).verb else {
                panic!("another verb")
            };
            let error = check_addresses(&group, &options.access).unwrap_err().to_string();
            assert!(error.contains("gives iad and pdx the same server"), "{error}");
        }
    }

    /// A site with a pod is reached on loopback. If the pod cannot be found, the route stays direct and says why.
    #[tokio::test]
    async fn only_a_site_with_a_pod_is_forwarded() {
        let group = Fixture::idle().group();
        let site = &group.spec.sites[0];
        let service = json!({
            "metadata": { "name": site.host, "namespace": "default" },
            "spec": { "selector": { "app": "db" }, "clusterIP": "None" },
        });
        let pod = json!({ "metadata": { "name": "db-0" }, "status": { "phase": "Running" } });
        let pods = json!({ "apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod] });
        let server = api_server(vec![(SERVICE, service), ("GET /api/v1/namespaces/default/pods", pods)]).await;
        let forwarded = forward_site(&server, &group, site).await;
        assert_eq!(
            (forwarded.host.as_str(), forwarded.forwarding_failure()),
            ("127.0.0.1", None)
        );

        let denied = forward_site(&api_server(vec![(SERVICE, error_response(403))]).await, &group, site).await;
        assert_eq!(denied.host, site.host);
        assert!(denied.forwarding_failure().is_some());
    }
}
