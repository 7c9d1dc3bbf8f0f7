//! Reads the objects from which `doctor` judges a group's hardening.

use std::collections::BTreeSet;

use bloodraven_health::status::spread;
use bloodraven_prerequisites::Exposure;
use bloodraven_types::Group;
use bloodraven_types::names::CACHE_APP_PASSWORD_KEY;
use bloodraven_types::tls::{PINNED_MODE_KEY, PINS_DIRECTORY_KEY};
use k8s_openapi::api::core::v1::{Node, Secret};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{ListParams, PartialObjectMeta};
use kube::core::{Selector, SelectorExt as _};
use kube::{Api, ResourceExt as _};

use super::api::ApiServer;
use super::failure::root_cause;
use super::pods::{self, Pod};

/// Also returns the checks that were skipped.
pub(crate) async fn read(server: &ApiServer, group: &Group) -> (Exposure, Vec<String>) {
    let secrets: Api<Secret> = Api::namespaced(server.client(), &group.key.namespace);
    let mut skipped = Vec::new();
    let mut keys = async |name: Option<&String>| {
        let name = name?;
        let found = secrets.get_opt(name).await.map_err(|error| {
            skipped.push(format!("the keys of the Secret {name} ({})", root_cause(&error)));
        });
        Some((name.clone(), found.ok()??.data?))
    };
    let cache = group.spec.dragonfly.as_ref().filter(|cache| cache.enabled);
    let cache = keys(cache.and_then(|cache| Some(&cache.auth.as_ref()?.secret_name))).await;
    let credentials = group.spec.credentials.as_ref();
    let pins = keys(credentials.and_then(|own| own.mysql_ca_secret.as_ref())).await;
    let open_pods = find_open_pods(server, group).await;
    if let Err(error) = &open_pods {
        skipped.push(format!("the NetworkPolicies ({})", root_cause(error)));
    }
    let exposure = Exposure {
        open_pods: open_pods.unwrap_or_default(),
        admin_only_cache_secret: cache
            .filter(|(_, data)| !data.contains_key(CACHE_APP_PASSWORD_KEY))
            .map(|(name, _)| name),
        unused_pins: pins
            .filter(|(_, data)| data.contains_key(PINNED_MODE_KEY) && !data.contains_key(PINS_DIRECTORY_KEY))
            .map(|(name, _)| name),
        nodes_and_zones: count_nodes_and_zones(server, group).await,
    };
    (exposure, skipped)
}

async fn find_open_pods(server: &ApiServer, group: &Group) -> Result<Vec<String>, kube::Error> {
    let own = ListParams::default().labels(&format!(
        "app.kubernetes.io/name=mysql,app.kubernetes.io/instance={}",
        group.key.name
    ));
    // Another check reports it if the pods cannot be read.
    let mut pods = pods::list(server, &group.key.namespace, &own).await.unwrap_or_default();
    pods.retain(Pod::is_from_chart);
    if !pods.is_empty() {
        let policies: Api<NetworkPolicy> = Api::namespaced(server.client(), &group.key.namespace);
        let specs = policies
            .list(&ListParams::default())
            .await?
            .into_iter()
            .filter_map(|policy| policy.spec);
        for spec in specs.filter(|spec| spec.policy_types.iter().flatten().any(|kind| kind == "Ingress")) {
            if let Ok(selector) = Selector::try_from(spec.pod_selector.unwrap_or_default()) {
                pods.retain(|pod| !selector.matches(pod.labels()));
            }
        }
    }
    Ok(pods.iter().map(Pod::name).collect())
}

async fn count_nodes_and_zones(server: &ApiServer, group: &Group) -> Option<(usize, usize)> {
    spread::shortfall(group)?;
    let nodes: Api<PartialObjectMeta<Node>> = Api::all(server.client());
    let nodes = nodes.list(&ListParams::default()).await.ok()?.items;
    let zones: BTreeSet<_> = nodes
        .iter()
        .filter_map(|node| node.labels().get("topology.kubernetes.io/zone"))
        .collect();
    Some((nodes.len(), zones.len()))
}
