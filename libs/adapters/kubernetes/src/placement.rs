//! Finds the node and the zone of each site in the `EndpointSlice` objects of its Service. Unlike Node objects, those need no
//! cluster-wide permission.

use std::collections::BTreeMap;

use bloodraven_types::pods::Placement;
use bloodraven_types::{Group, SiteName};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use crate::pods::with_request_timeout;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// The placement of the sites that run behind a Service of the group's namespace.
///
/// # Errors
/// If the API server refuses the request, or does not respond.
pub async fn read_placement(
    client: Client,
    group: &Group,
) -> Result<BTreeMap<SiteName, Placement>, impl std::error::Error + use<>> {
    let sites = group.spec.sites.iter();
    let hosts: Vec<_> = sites
        .filter_map(|site| Some((&site.name, parse_host(&site.host, &group.key.namespace)?)))
        .collect();
    if hosts.is_empty() {
        return Ok(BTreeMap::new());
    }
    let services: Vec<&str> = hosts.iter().map(|(_, (_, service))| *service).collect();
    let params = ListParams::default().labels(&format!("{SERVICE_LABEL} in ({})", services.join(",")));
    let api: Api<EndpointSlice> = Api::namespaced(client, &group.key.namespace);
    with_request_timeout(api.list(&params)).await.map(|slices| {
        let place = |hostname: Option<&str>, service: &str| {
            let own = slices
                .iter()
                .filter(|slice| slice.labels().get(SERVICE_LABEL).is_some_and(|name| name == service));
            let mut endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
            let endpoint = endpoints.find(|endpoint| hostname.is_none() || endpoint.hostname.as_deref() == hostname)?;
            Some(Placement {
                node: endpoint.node_name.clone()?,
                zone: endpoint.zone.clone(),
            })
        };
        let placed = hosts
            .iter()
            .filter_map(|(site, (hostname, service))| Some(((*site).clone(), place(*hostname, service)?)));
        placed.collect()
    })
}

/// Splits `[HOSTNAME.]SERVICE.NAMESPACE.svc[.DOMAIN]` into the pod's host name and the Service.
fn parse_host<'a>(host: &'a str, namespace: &str) -> Option<(Option<&'a str>, &'a str)> {
    match host.split('.').collect::<Vec<_>>().as_slice() {
        [service, space, "svc", ..] if *space == namespace => Some((None, service)),
        [hostname, service, space, "svc", ..] if *space == namespace => Some((Some(hostname), service)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the name of a Service in the group's namespace, or of a pod behind one, leads to an endpoint.
    #[test]
    fn hosts_name_services() {
        for (host, expected) in [
            ("iad.shop.svc", Some((None, "iad"))),
            ("db-0.db.shop.svc.cluster.local.", Some((Some("db-0"), "db"))),
            ("iad.other.svc", None),
            ("db.shop.example.com", None),
        ] {
            assert_eq!(parse_host(host, "shop"), expected, "{host}");
        }
    }
}
