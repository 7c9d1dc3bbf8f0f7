//! Finds the pod behind a site's host, by applying the rules of the cluster's DNS and Services to API objects.

use std::net::IpAddr;

use anyhow::{anyhow, bail};
use bloodraven_types::Group;
use bloodraven_types::group::SiteSpec;
use k8s_openapi::api::core::v1;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use crate::cluster::api::ApiServer;
use crate::cluster::failure::root_cause;
use crate::cluster::pods::{self, Pod, items};

/// The default cluster domain.
const DEFAULT_DOMAIN: &str = "cluster.local";

/// A port of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodPort {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) port: u16,
}

impl std::fmt::Display for PodPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "port {} of pod {}/{}", self.port, self.namespace, self.pod)
    }
}

/// One reading of a host as an address inside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ClusterAddress<'a> {
    /// A Service or, with `hostname`, one pod of a headless Service.
    Service {
        namespace: &'a str,
        name: &'a str,
        hostname: Option<&'a str>,
    },
    /// The IP address of a pod or a Service.
    Ip { namespace: &'a str, address: IpAddr },
}

/// As [`locate_server`], and with the pod itself.
pub(super) async fn locate_pod(
    server: &ApiServer,
    group: &Group,
    site: &SiteSpec,
) -> anyhow::Result<Option<(PodPort, Pod)>> {
    let Some(place) = locate_server(server, group, site).await? else {
        return Ok(None);
    };
    let named = ListParams::default().fields(&format!("metadata.name={}", place.pod));
    let pod = pods::list(server, &place.namespace, &named).await?.pop();
    Ok(pod.map(|pod| (place, pod)))
}

/// Finds the pod and port of a site's MySQL server. `None` if the host is not an address in this cluster.
pub(super) async fn locate_server(
    server: &ApiServer,
    group: &Group,
    site: &SiteSpec,
) -> anyhow::Result<Option<PodPort>> {
    let host = normalize_host(&site.host);
    for address in parse_host(group, &host) {
        let found = match address {
            ClusterAddress::Ip { namespace, address } => locate_ip(server, namespace, address, site.port).await?,
            ClusterAddress::Service {
                namespace,
                name,
                hostname,
            } => match services(server, namespace).get_opt(name).await {
                Ok(Some(service)) => locate_behind_service(server, &service, hostname, site.port).await?,
                Ok(None) => None,
                // `db.example.com` also reads as a name in the namespace `com`, where a denial means nothing.
                Err(_) if namespace != group.key.namespace && !host.split('.').any(|label| label == "svc") => None,
                Err(error) => bail!("reading Service {namespace}/{name}: {}", root_cause(&error)),
            },
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Finds the Service that a site's host names. `None` if the host is not the name of a Service in this cluster.
pub(super) async fn find_service(
    server: &ApiServer,
    group: &Group,
    site: &SiteSpec,
) -> Result<Option<DynamicObject>, kube::Error> {
    let host = normalize_host(&site.host);
    for address in parse_host(group, &host) {
        // A Service selects only pods of its own namespace, and the sites' pods are in the group's.
        if let ClusterAddress::Service { namespace, name, .. } = address
            && namespace == group.key.namespace
            && let Some(service) = services(server, namespace).get_opt(name).await?
        {
            return Ok(Some(service));
        }
    }
    Ok(None)
}

/// Removes the brackets of an IPv6 address and the trailing dot of a name, and converts to lowercase.
pub(super) fn normalize_host(host: &str) -> String {
    host.trim_matches(['[', ']', '.']).to_ascii_lowercase()
}

/// The readings of a normalized host, in the order of the DNS search path of a pod in the group's namespace.
fn parse_host<'a>(group: &'a Group, host: &'a str) -> Vec<ClusterAddress<'a>> {
    let own = group.key.namespace.as_str();
    if let Ok(address) = host.parse() {
        return vec![ClusterAddress::Ip {
            namespace: own,
            address,
        }];
    }
    let service = |hostname, name, namespace| ClusterAddress::Service {
        namespace,
        name,
        hostname,
    };
    // If the sites have different domains, a name may belong to a Service with the same name in another cluster.
    let is_local = |domain: &[&str]| {
        let domain = domain.join(".");
        let suffix = format!(".{domain}");
        let has_domain = |site: &SiteSpec| normalize_host(&site.host).ends_with(&suffix);
        domain.is_empty() || domain == DEFAULT_DOMAIN || group.spec.sites.iter().all(has_domain)
    };
    let labels: Vec<&str> = host.split('.').collect();
    match *labels.as_slice() {
        [name, namespace, "svc", ref domain @ ..] if is_local(domain) => vec![service(None, name, namespace)],
        [hostname, name, namespace, "svc", ref domain @ ..] if is_local(domain) => {
            vec![service(Some(hostname), name, namespace)]
        }
        [dashed, namespace, "pod", ref domain @ ..] if is_local(domain) => parse_dashed_ip(dashed)
            .map(|address| ClusterAddress::Ip { namespace, address })
            .into_iter()
            .collect(),
        [name] => vec![service(None, name, own)],
        [first, second] => vec![service(Some(first), second, own), service(None, first, second)],
        [hostname, name, namespace] => vec![service(Some(hostname), name, namespace)],
        _ => Vec::new(),
    }
}

/// Parses an IP address that is written as a DNS label, such as `10-1-2-3`.
fn parse_dashed_ip(label: &str) -> Option<IpAddr> {
    [".", ":"]
        .into_iter()
        .find_map(|separator| label.replace('-', separator).parse().ok())
}

fn services(server: &ApiServer, namespace: &str) -> Api<DynamicObject> {
    Api::namespaced_with(server.client(), namespace, &ApiResource::erase::<v1::Service>(&()))
}

async fn list_running_pods(server: &ApiServer, namespace: &str, params: &ListParams) -> anyhow::Result<Vec<Pod>> {
    let listed = pods::list(server, namespace, params).await;
    let listed = listed.map_err(|error| anyhow!("listing the pods in {namespace}: {}", root_cause(&error)))?;
    Ok(listed.into_iter().filter(Pod::is_running).collect())
}

async fn locate_ip(server: &ApiServer, namespace: &str, address: IpAddr, port: u16) -> anyhow::Result<Option<PodPort>> {
    let mut pods = list_running_pods(server, namespace, &ListParams::default()).await?;
    // Pods on the host network share the node's address, so the declared port identifies the server among them.
    pods.retain(|pod| pod.has_ip(address) && (!pod.uses_host_network() || pod.declares_port(port)));
    if let Some(pod) = pods.first() {
        return Ok(Some(PodPort {
            namespace: namespace.to_owned(),
            pod: pod.name(),
            port,
        }));
    }
    let listed = services(server, namespace).list(&ListParams::default()).await;
    let listed = listed.map_err(|error| anyhow!("listing the Services in {namespace}: {}", root_cause(&error)))?;
    let has_ip = |service: &&DynamicObject| {
        items(&service.data, "/spec/clusterIPs").any(|ip| ip.as_str().and_then(|ip| ip.parse().ok()) == Some(address))
    };
    match listed.iter().find(has_ip) {
        Some(service) => locate_behind_service(server, service, None, port).await,
        None => Ok(None),
    }
}

/// Finds the only pod that a Service selects, or the one with `hostname`. `None` for a Service without a selector,
/// such as an `ExternalName` Service, which points outside the cluster.
async fn locate_behind_service(
    server: &ApiServer,
    service: &DynamicObject,
    hostname: Option<&str>,
    port: u16,
) -> anyhow::Result<Option<PodPort>> {
    let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
    let selector = service.data.pointer("/spec/selector").and_then(Value::as_object);
    let labels: Vec<String> = selector
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)))
        .collect();
    if labels.is_empty() {
        return Ok(None);
    }
    let mut pods = list_running_pods(server, &namespace, &ListParams::default().labels(&labels.join(","))).await?;
    if let Some(hostname) = hostname {
        let address = parse_dashed_ip(hostname);
        pods.retain(|pod| pod.has_dns_name(hostname, &name) || address.is_some_and(|address| pod.has_ip(address)));
    }
    let pod = match pods.as_slice() {
        [pod] => pod,
        [] => bail!("Service {namespace}/{name} has no running pod for this host"),
        several => bail!(
            "Service {namespace}/{name} selects {} pods, but a site's host must reach exactly one server",
            several.len()
        ),
    };
    let Some(target) = find_target_port(&service.data, pod, port) else {
        bail!(
            "Service {namespace}/{name} does not map port {port} to a port of pod {}",
            pod.name()
        );
    };
    Ok(Some(PodPort {
        namespace,
        pod: pod.name(),
        port: target,
    }))
}

/// The pod's port that a connection to the Service's `port` arrives at.
fn find_target_port(service: &Value, pod: &Pod, port: u16) -> Option<u16> {
    // The name of a headless Service resolves to the pod itself, so no port is translated.
    if service.pointer("/spec/clusterIP").is_some_and(|ip| ip == "None") {
        return Some(port);
    }
    let entry = items(service, "/spec/ports").find(|entry| {
        entry.get("port").is_some_and(|number| number == port) && entry.get("protocol").is_none_or(|name| name == "TCP")
    })?;
    match entry.get("targetPort") {
        None => Some(port),
        Some(Value::String(name)) => pod.find_named_port(name),
        Some(number) => number.as_u64()?.try_into().ok(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::mock::{api_server, error_response};
    use crate::fixture::Fixture;

    const PODS: &str = "GET /api/v1/namespaces/default/pods";
    const SERVICES: &str = "GET /api/v1/namespaces/default/services";
    const SERVICE: &str = "GET /api/v1/namespaces/default/services/db";

    fn pod(index: u8) -> Value {
        let name = format!("db-{index}");
        let container = json!({ "ports": [{ "name": "mysql", "containerPort": 3310 }] });
        json!({
            "metadata": { "name": name },
            "spec": { "hostname": name, "subdomain": "db", "containers": [container] },
            "status": { "phase": "Running", "podIPs": [{ "ip": format!("192.0.2.{index}") }, { "ip": format!("2001:db8::{index}") }] },
        })
    }

    fn list(items: &[Value]) -> Value {
        json!({ "apiVersion": "v1", "kind": "List", "metadata": {}, "items": items })
    }

    fn service(cluster_ip: &str, target_port: &Value) -> Value {
        json!({
            "metadata": { "name": "db", "namespace": "default" },
            "spec": {
                "selector": { "app": "db" }, "clusterIP": cluster_ip, "clusterIPs": [cluster_ip],
                "ports": [{ "port": 3306, "protocol": "TCP", "targetPort": target_port }],
            },
        })
    }

    /// Locates the first site after giving it `host`, and returns the pod's name and port.
    async fn locate(host: &str, responses: Vec<(&str, Value)>) -> anyhow::Result<Option<String>> {
        let mut group = Fixture::idle().group();
        host.clone_into(&mut group.spec.sites[0].host);
        let found = locate_server(&api_server(responses).await, &group, &group.spec.sites[0]).await?;
        Ok(found.map(|found| format!("{}:{}", found.pod, found.port)))
    }

    /// Every name of a Service, and its cluster IP, leads to its pod at the numeric or named target port.
    #[tokio::test]
    async fn a_service_leads_to_its_target_port() {
        for host in [
            "db",
            "db.default",
            "db.default.svc",
            "DB.default.svc.cluster.local.",
            "198.51.100.7",
        ] {
            for (target_port, expected) in [(json!(3307), "db-1:3307"), (json!("mysql"), "db-1:3310")] {
                let service = service("198.51.100.7", &target_port);
                let services = list(std::slice::from_ref(&service));
                let responses = vec![(SERVICE, service), (SERVICES, services), (PODS, list(&[pod(1)]))];
                assert_eq!(locate(host, responses).await.unwrap().unwrap(), expected, "{host}");
            }
        }
    }

    /// A pod's DNS name or IP address selects that pod among several, and its port is not translated.
    #[tokio::test]
    async fn a_pod_address_leads_to_that_pod() {
        for host in [
            "db-2.db",
            "db-2.db.default",
            "db-2.db.default.svc.cluster.local",
            "192-0-2-2.db.default.svc",
            "192-0-2-2.default.pod.cluster.local",
            "192.0.2.2",
            "[2001:db8::2]",
        ] {
            let responses = vec![(SERVICE, service("None", &json!(1))), (PODS, list(&[pod(1), pod(2)]))];
            assert_eq!(locate(host, responses).await.unwrap().unwrap(), "db-2:3306", "{host}");
        }
    }

    /// A host outside the cluster has no pod, even if a local Service has the same name as its first label.
    #[tokio::test]
    async fn an_external_host_has_no_pod() {
        for host in [
            "db.example.com",
            "db.eu.example.com",
            "db.default.svc.other.example",
            "203.0.113.9",
        ] {
            let responses = vec![
                (SERVICE, service("None", &json!(1))),
                (SERVICES, list(&[])),
                (PODS, list(&[pod(1)])),
                ("GET /api/v1/namespaces/com/services/example", error_response(403)),
            ];
            assert_eq!(locate(host, responses).await.unwrap(), None, "{host}");
        }
    }

    /// A custom cluster domain is local if every site uses it.
    #[test]
    fn a_shared_custom_domain_is_local() {
        let mut group = Fixture::idle().group();
        for site in &mut group.spec.sites {
            site.host = format!("{}.shop.svc.k8s.example", site.name);
        }
        let expected = ClusterAddress::Service {
            namespace: "shop",
            name: "iad",
            hostname: None,
        };
        assert_eq!(parse_host(&group, &group.spec.sites[0].host), [expected]);
    }

    /// No pod is guessed if a Service has none, has several, lacks the port or cannot be read.
    #[tokio::test]
    async fn an_unusable_service_is_an_error() {
        let mut pending = pod(1);
        pending["status"]["phase"] = json!("Pending");
        let headless = || service("None", &json!(1));
        for (service, pods, expected) in [
            (headless(), vec![pending], "no running pod"),
            (headless(), vec![pod(1), pod(2)], "selects 2 pods"),
            (
                service("198.51.100.7", &json!("other")),
                vec![pod(1)],
                "does not map port 3306",
            ),
            (error_response(403), vec![], "reading Service default/db"),
        ] {
            let found = locate("db", vec![(SERVICE, service), (PODS, list(&pods))]).await;
            let error = found.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
