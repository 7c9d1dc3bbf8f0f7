//! Pods, limited to the few fields that the plugin reads.
//!
//! Pods are read as JSON. The full type pulls in several hundred others, whose deserializers would be compiled into
//! each binary.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bloodraven_prerequisites::{BREAK_ON_RESTART, PodTolerations};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::taints::Toleration;
use bloodraven_types::{Group, SiteName};
use futures::future::try_join_all;
use k8s_openapi::api::apps;
use k8s_openapi::api::core::v1;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use super::api::ApiServer;

/// The default of `terminationGracePeriodSeconds` in Kubernetes.
const DEFAULT_GRACE_PERIOD_SECONDS: u64 = 30;

/// The annotation of the chart's pods that has mysqld's option file.
pub(crate) const OPTION_FILE_ANNOTATION: &str = "bloodraven.shipstream.io/my.cnf";

/// A pod as returned by the API server.
pub(crate) struct Pod(DynamicObject);

/// The pods of a namespace.
pub(crate) async fn list(server: &ApiServer, namespace: &str, params: &ListParams) -> Result<Vec<Pod>, kube::Error> {
    let api = Api::namespaced_with(server.client(), namespace, &ApiResource::erase::<v1::Pod>(&()));
    Ok(api.list(params).await?.into_iter().map(Pod).collect())
}

/// A `StatefulSet` as returned by the API server.
pub(crate) struct StatefulSet(DynamicObject);

/// The `StatefulSet` that has a replica with the name of this pod, `<name>-<ordinal>`.
pub(crate) async fn find_stateful_set(
    server: &ApiServer,
    namespace: &str,
    pod: &str,
) -> Result<Option<StatefulSet>, kube::Error> {
    let Some((name, _)) = (pod.rsplit_once('-')).filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok()) else {
        return Ok(None);
    };
    let resource = ApiResource::erase::<apps::v1::StatefulSet>(&());
    let api = Api::namespaced_with(server.client(), namespace, &resource);
    // The chart's role for rollouts may list these objects, but not get one.
    let named = ListParams::default().fields(&format!("metadata.name={name}"));
    Ok(api.list(&named).await?.into_iter().next().map(StatefulSet))
}

impl StatefulSet {
    /// The object's name.
    pub(crate) fn name(&self) -> String {
        self.0.name_any()
    }

    /// Whether a change of the pod template restarts nothing.
    pub(crate) fn updates_on_delete(&self) -> bool {
        let strategy = self.0.data.pointer("/spec/updateStrategy/type");
        strategy.is_some_and(|strategy| strategy == "OnDelete")
    }

    /// Whether the `mysql-group` chart created it.
    pub(crate) fn is_from_chart(&self) -> bool {
        let chart = self.0.labels().get("helm.sh/chart");
        chart.is_some_and(|chart| chart.starts_with("mysql-group-"))
    }
}

impl Pod {
    /// The pod's name.
    pub(crate) fn name(&self) -> String {
        self.0.name_any()
    }

    /// Whether the pod is in the phase `Running` and has not been deleted. It need not be ready.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_terminating() && self.has_field("/status/phase", "Running")
    }

    /// Whether it is a server of the `mysql-group` chart.
    pub(crate) fn is_from_chart(&self) -> bool {
        self.0.annotations().contains_key(OPTION_FILE_ANNOTATION)
    }

    /// The Secret behind one of its volumes.
    pub(crate) fn volume_secret(&self, volume: &str) -> Option<&str> {
        let mut volumes = items(&self.0.data, "/spec/volumes");
        let found = volumes.find(|one| one.get("name").is_some_and(|name| name == volume))?;
        found.pointer("/secret/secretName")?.as_str()
    }

    /// The directory in which a regular container has all files of this Secret.
    pub(crate) fn mount_path(&self, secret: &str) -> Option<&str> {
        let is_whole = |volume: &&Value| {
            volume.pointer("/secret/secretName").is_some_and(|name| name == secret)
                && volume.pointer("/secret/items").is_none()
        };
        let volume = items(&self.0.data, "/spec/volumes").find(is_whole)?.get("name");
        let mut mounts =
            items(&self.0.data, "/spec/containers").flat_map(|container| items(container, "/volumeMounts"));
        mounts
            .find(|mount| mount.get("name") == volume)?
            .get("mountPath")?
            .as_str()
    }

    /// Whether the pod has been assigned to a node.
    pub(crate) fn is_scheduled(&self) -> bool {
        self.0.data.pointer("/spec/nodeName").is_some()
    }

    /// Whether the pod has this IP address.
    pub(crate) fn has_ip(&self, address: IpAddr) -> bool {
        let mut own = items(&self.0.data, "/status/podIPs").filter_map(|entry| entry.get("ip")?.as_str()?.parse().ok());
        own.any(|own: IpAddr| own == address)
    }

    /// Whether the pod has the DNS name `<hostname>.<service>` in its namespace.
    pub(crate) fn has_dns_name(&self, hostname: &str, service: &str) -> bool {
        self.has_field("/spec/hostname", hostname) && self.has_field("/spec/subdomain", service)
    }

    /// Whether the pod shares the network of its node.
    pub(crate) fn uses_host_network(&self) -> bool {
        self.0.data.pointer("/spec/hostNetwork") == Some(&Value::Bool(true))
    }

    /// Whether a container declares this port.
    pub(crate) fn declares_port(&self, port: u16) -> bool {
        self.ports()
            .any(|entry| entry.get("containerPort").is_some_and(|number| number == port))
    }

    /// The number of the container port with this name.
    pub(crate) fn find_named_port(&self, name: &str) -> Option<u16> {
        let entry = self
            .ports()
            .find(|entry| entry.get("name").is_some_and(|own| own == name))?;
        entry.get("containerPort")?.as_u64()?.try_into().ok()
    }

    /// The pod's tolerations, in order.
    pub(crate) fn tolerations(&self) -> Vec<Toleration> {
        let entries = items(&self.0.data, "/spec/tolerations").cloned();
        entries.filter_map(|entry| serde_json::from_value(entry).ok()).collect()
    }

    /// Whether a regular container has a `preStop` hook that requests this path. The hook of a native sidecar runs too
    /// late to delay the other containers.
    pub(crate) fn has_pre_stop_hook(&self, path: &str) -> bool {
        let containers = items(&self.0.data, "/spec/containers");
        let mut hooks = containers.filter_map(|container| container.pointer("/lifecycle/preStop"));
        hooks.any(|hook| requests_path(hook, path))
    }

    /// Whether a container has a readiness probe that requests this path.
    pub(crate) fn has_readiness_probe(&self, path: &str) -> bool {
        let mut probes = self
            .containers()
            .filter_map(|container| container.get("readinessProbe"));
        probes.any(|probe| requests_path(probe, path))
    }

    /// The pod's `terminationGracePeriodSeconds`.
    pub(crate) fn grace_period_seconds(&self) -> u64 {
        let seconds = self.0.data.pointer("/spec/terminationGracePeriodSeconds");
        seconds.and_then(Value::as_u64).unwrap_or(DEFAULT_GRACE_PERIOD_SECONDS)
    }

    /// The name of the container that runs the sidecar.
    pub(crate) fn sidecar_name(&self) -> Option<&str> {
        let is_sidecar = |container: &&Value| {
            let words = items(container, "/command").chain(items(container, "/args"));
            let mut words = words.filter_map(Value::as_str);
            // Other containers run the same program to build the server's keyring, to install its library, and to print its slow log.
            words.any(|word| word.ends_with("bloodraven-sidecar"))
                && !matches!(words.next(), Some("keyring" | "install-shutdown-library" | "slow-log"))
        };
        self.containers().find(is_sidecar)?.get("name")?.as_str()
    }

    /// All containers, including native sidecars.
    fn containers(&self) -> impl Iterator<Item = &Value> {
        items(&self.0.data, "/spec/containers").chain(items(&self.0.data, "/spec/initContainers"))
    }

    fn ports(&self) -> impl Iterator<Item = &Value> {
        self.containers().flat_map(|container| items(container, "/ports"))
    }

    fn has_field(&self, pointer: &str, expected: &str) -> bool {
        self.0.data.pointer(pointer).is_some_and(|value| value == expected)
    }

    /// The pod's labels.
    pub(crate) fn labels(&self) -> &BTreeMap<String, String> {
        self.0.labels()
    }

    /// The value of a label.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.0.labels().get(key).map(String::as_str)
    }

    /// Whether the pod has been deleted but has not terminated yet.
    pub(crate) const fn is_terminating(&self) -> bool {
        self.0.metadata.deletion_timestamp.is_some()
    }

    /// The names of the Secrets that the pod mounts as volumes.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &str> {
        items(&self.0.data, "/spec/volumes").filter_map(|volume| volume.pointer("/secret/secretName")?.as_str())
    }

    /// Whether a container enables a boolean Dragonfly flag. `None` if flags may come from a file, a script or
    /// `envFrom`.
    pub(crate) fn sets_dragonfly_flag(&self, flag: &str) -> Option<bool> {
        let is_on = |value: &str| ["true", "t", "yes", "y", "1"].contains(&value.to_lowercase().as_str());
        let mut is_certain = true;
        for container in items(&self.0.data, "/spec/containers") {
            let words = items(container, "/command").chain(items(container, "/args"));
            let words: Vec<&str> = words
                .filter_map(Value::as_str)
                .flat_map(str::split_whitespace)
                .collect();
            let mut values = words
                .iter()
                .filter_map(|word| word.trim_start_matches('-').strip_prefix(flag));
            if let Some(value) = values.next_back() {
                return Some(value.strip_prefix('=').is_none_or(is_on));
            }
            let variable =
                |name: &str| items(container, "/env").find(|one| one.get("name").and_then(Value::as_str) == Some(name));
            if let Some(variable) = variable(&format!("DFLY_{flag}")) {
                return variable.get("value")?.as_str().map(is_on);
            }
            let is_indirect = words
                .iter()
                .any(|word| word.contains("flagfile") || word.ends_with("sh"));
            is_certain &= !is_indirect && variable("DFLY_flagfile").is_none() && container.get("envFrom").is_none();
        }
        is_certain.then_some(false)
    }

    /// Whether a container's name, command or argument ends with `program`.
    pub(crate) fn runs_binary(&self, program: &str) -> bool {
        items(&self.0.data, "/spec/containers").any(|container| {
            let words = items(container, "/command").chain(items(container, "/args"));
            let mut words = words.chain(container.get("name")).filter_map(Value::as_str);
            words.any(|word| word.ends_with(program))
        })
    }
}

/// Whether a hook or a probe requests `path`, by `httpGet` or in a command such as `curl`.
fn requests_path(handler: &Value, path: &str) -> bool {
    let words = items(handler, "/exec/command").chain(handler.pointer("/httpGet/path"));
    words.filter_map(Value::as_str).any(|word| word.contains(path))
}

/// The items of a list, which the API server leaves out when it is empty.
pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

/// Lists the pods of one component at a site, using the site's selector or, if it has none, the default labels.
pub(crate) async fn site_pods(
    server: &ApiServer,
    group: &Group,
    site: &SiteName,
    program: &str,
    own: &BTreeMap<String, String>,
) -> Result<Vec<Pod>, kube::Error> {
    let selector = if own.is_empty() {
        let name = &group.key.name;
        format!("app.kubernetes.io/name={program},app.kubernetes.io/instance={name},shipstream.io/site={site}")
    } else {
        let labels = own.iter().map(|(key, value)| format!("{key}={value}"));
        labels.collect::<Vec<_>>().join(",")
    };
    list(server, &group.key.namespace, &ListParams::default().labels(&selector)).await
}

/// The MySQL pods of each site. The API server selects them, because a namespace may have thousands of others.
pub(crate) async fn mysql_pods<'a>(
    server: &ApiServer,
    group: &'a Group,
) -> Result<Vec<(&'a SiteSpec, Vec<Pod>)>, kube::Error> {
    let sites = group.spec.sites.iter();
    let listed = (sites.clone()).map(|site| site_pods(server, group, &site.name, "mysql", &site.pod_selector));
    Ok(sites.zip(try_join_all(listed).await?).collect())
}

/// Adds each pod once, because a site's cache may run in its MySQL pod.
pub(crate) fn collect_tolerations(site: &SiteName, pods: &[Pod], collected: &mut Vec<PodTolerations>) {
    for pod in pods {
        let name = pod.name();
        if !collected.iter().any(|known| known.pod == name) {
            collected.push(PodTolerations {
                site: site.clone(),
                pod: name,
                tolerations: pod.tolerations(),
            });
        }
    }
}

/// For each site whose cache flags are visible in its pod, whether they protect the cache from a restarted master.
/// Adds the cache pods' tolerations to `tolerations`.
pub(crate) async fn protected_caches(
    server: &ApiServer,
    group: &Group,
    tolerations: &mut Vec<PodTolerations>,
) -> Result<BTreeMap<SiteName, bool>, kube::Error> {
    let mut found = BTreeMap::new();
    for site in &group.spec.sites {
        let Some(cache) = site
            .dragonfly
            .as_ref()
            .filter(|_| group.cache_endpoint(&site.name).is_some())
        else {
            continue;
        };
        let pods = site_pods(server, group, &site.name, "dragonfly", &cache.pod_selector).await?;
        collect_tolerations(&site.name, &pods, tolerations);
        let is_protected = pods
            .iter()
            .filter_map(|pod| pod.sets_dragonfly_flag(BREAK_ON_RESTART))
            .min();
        found.extend(is_protected.map(|is_protected| (site.name.clone(), is_protected)));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(spec: &Value) -> Pod {
        Pod(serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap())
    }

    /// A component is matched by container name, command or argument, but not by image.
    #[test]
    fn a_program_is_found_however_it_is_started() {
        let cases = [
            (json!({ "name": "topology-manager" }), true),
            (
                json!({ "name": "main", "command": ["/usr/bin/bloodraven-topology-manager"] }),
                true,
            ),
            (
                json!({ "name": "main", "args": ["--", "bloodraven-topology-manager"] }),
                true,
            ),
            (json!({ "name": "fencer", "image": "topology-manager" }), false),
        ];
        for (container, expected) in cases {
            let pod = pod(&json!({ "containers": [{ "name": "proxy" }, container] }));
            assert_eq!(pod.runs_binary("topology-manager"), expected, "{container}");
        }
    }

    /// Every spelling of a Dragonfly flag is recognized. The result is unknown if the pod spec does not show all flags.
    #[test]
    fn a_dragonfly_flag_is_read_in_every_spelling() {
        for (container, expected) in [
            (json!({ "args": ["--port=1", "--safe"] }), Some(true)),
            (
                json!({ "command": ["sh", "-c", "exec dragonfly -safe=TRUE"] }),
                Some(true),
            ),
            (json!({ "env": [{ "name": "DFLY_safe", "value": "1" }] }), Some(true)),
            (json!({ "args": ["--safe", "--safe=false"] }), Some(false)),
            (json!({ "args": ["--nosafe"] }), Some(false)),
            (json!({}), Some(false)),
            (json!({ "args": ["--flagfile=/etc/flags"] }), None),
            (json!({ "command": ["/start.sh"] }), None),
            (json!({ "envFrom": [] }), None),
        ] {
            let pod = pod(&json!({ "containers": [container] }));
            assert_eq!(pod.sets_dragonfly_flag("safe"), expected, "{container}");
        }
    }

    /// Only Secret volumes are listed, and a pod may have none.
    #[test]
    fn secrets_are_those_of_its_volumes() {
        let volumes = json!([{ "name": "a", "emptyDir": {} }, { "name": "b", "secret": { "secretName": "tls" } }]);
        assert!(pod(&json!({ "volumes": volumes })).secrets().eq(["tls"]));
        assert_eq!(pod(&json!({})).secrets().count(), 0);
    }
}
