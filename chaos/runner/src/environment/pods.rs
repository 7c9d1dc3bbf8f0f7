//! The pods that Chaos Mesh selectors match, and the containers that represent them.
//!
//! The group's pods are API server objects whose labels Bloodraven maintains. The other pods get the labels that the
//! charts would give them.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use bloodraven_messages::v1::STREAM;
use bloodraven_types::names::CONTROLLERS;
use k8s_openapi::api::core::v1;
use kube::api::ListParams;
use kube::{Api, Client};
use serde_json::Value;

use super::container::Container;
use super::project::Project;
use crate::scenario::object::{CONTROL_PLANE, Mode, Selector};

/// The sites, in the order of the compose file.
pub const SITES: [&str; 3] = ["iad", "pdx", "ord"];
/// The control plane's pods: label and service.
const CONTROL_PLANE_PODS: [&str; 2] = ["kube-apiserver", "etcd"];

/// A NATS server's stream monitoring endpoint, inside its own network namespace.
const STREAMS_URL: &str = "http://127.0.0.1:8222/jsz?accounts=true&streams=true";

/// A pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// The service that owns the pod's network namespace.
    pub network: String,
    /// The pod's containers, and the service of each.
    pub containers: BTreeMap<String, String>,
    namespace: Option<&'static str>,
    labels: BTreeMap<String, String>,
}

/// All pods.
#[derive(Clone, Debug)]
pub struct Pods(Vec<Pod>);

impl Pods {
    /// Lists all pods with their current labels. `leader` is the NATS server that leads the failover stream.
    pub async fn list(client: &Client, namespace: &str, leader: &str) -> anyhow::Result<Self> {
        let api: Api<v1::Pod> = Api::namespaced(client.clone(), namespace);
        let of_group = api
            .list(&ListParams::default())
            .await
            .context("listing the group's pods")?;
        let mut pods = Vec::new();
        for pod in of_group {
            let labels = pod.metadata.labels.unwrap_or_default();
            pods.extend(of_site(labels));
        }
        pods.extend(CONTROLLERS.map(|name| {
            let part = ("app.kubernetes.io/part-of", "bloodraven-controllers");
            Pod::single(name, None, &[("app.kubernetes.io/component", name), part])
        }));
        pods.extend(nats(leader));
        pods.extend(CONTROL_PLANE_PODS.map(|name| Pod::single(name, Some(CONTROL_PLANE), &[("component", name)])));
        Ok(Self(pods))
    }

    /// Returns the pods that match a selector. Fails if there are none.
    pub fn select(&self, selector: &Selector, mode: Mode) -> anyhow::Result<Vec<Pod>> {
        let matched = self.0.iter().filter(|pod| pod.matches(selector)).cloned();
        let count = match mode {
            Mode::One => 1,
            Mode::All => usize::MAX,
        };
        let pods: Vec<Pod> = matched.take(count).collect();
        if pods.is_empty() {
            bail!("no pod has the labels {:?}", selector.label_selectors);
        }
        Ok(pods)
    }
}

impl Pod {
    /// A pod with one container of the same name.
    fn single(service: &str, namespace: Option<&'static str>, labels: &[(&str, &str)]) -> Self {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self {
            network: service.to_owned(),
            containers: BTreeMap::from([(service.to_owned(), service.to_owned())]),
            namespace,
            labels: labels.iter().map(pair).collect(),
        }
    }

    fn matches(&self, selector: &Selector) -> bool {
        let namespaces = &selector.namespaces;
        let is_there = match self.namespace {
            Some(own) => namespaces.iter().any(|namespace| namespace == own),
            // The user chooses the release's namespace, so accept any but the control plane's.
            None => !namespaces.iter().any(|namespace| namespace == CONTROL_PLANE),
        };
        let mut wanted = selector.label_selectors.iter();
        is_there && wanted.all(|(key, value)| self.labels.get(key) == Some(value))
    }
}

/// Returns the NATS servers, numbered like the pods of a StatefulSet. The leader comes first, so that a fault on one
/// server hits the one that matters most.
fn nats(leader: &str) -> [Pod; 3] {
    let mut servers = [("nats-1", "0"), ("nats-2", "1"), ("nats-3", "2")];
    servers.sort_by_key(|(name, _)| *name != leader);
    servers.map(|(name, index)| {
        let labels = [
            ("app.kubernetes.io/component", "nats"),
            ("apps.kubernetes.io/pod-index", index),
        ];
        Pod::single(name, None, &labels)
    })
}

/// Returns the NATS server that leads the failover stream, if any server reports one.
pub(super) fn nats_leader(project: &Project) -> Option<String> {
    let mut command = Container::of(project, "nats-1").ok()?.command_in_namespace("curl");
    let response = command
        .args(["--silent", "--max-time", "2", STREAMS_URL])
        .output()
        .ok()?;
    leader_in(&serde_json::from_slice(&response.stdout).ok()?)
}

fn leader_in(response: &Value) -> Option<String> {
    let accounts = response.get("account_details")?.as_array()?.iter();
    let mut streams = accounts
        .filter_map(|account| account.get("stream_detail")?.as_array())
        .flatten();
    let runs = streams.find(|stream| stream.get("name").is_some_and(|name| name == STREAM))?;
    Some(runs.pointer("/cluster/leader")?.as_str()?.to_owned())
}

/// The containers of a site's pod.
fn of_site(labels: BTreeMap<String, String>) -> Option<Pod> {
    let site = labels.get("shipstream.io/site")?.clone();
    let containers: &[(&str, &str)] = match labels.get("app.kubernetes.io/name")?.as_str() {
        "mysql" => &[("mysql", "mysql"), ("sidecar", "sidecar")],
        "dragonfly" => &[("cache", "valkey")],
        _ => return None,
    };
    let named = |(container, service): &(&str, &str)| ((*container).to_owned(), format!("{service}-{site}"));
    Some(Pod {
        containers: containers.iter().map(named).collect(),
        network: site,
        namespace: None,
        labels,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{CONTROL_PLANE_PODS, Pod, Pods, leader_in, nats, of_site};
    use crate::scenario::object::{Mode, Selector};

    fn selector(namespace: Option<&str>, labels: &[(&str, &str)]) -> Selector {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Selector {
            namespaces: namespace.into_iter().map(str::to_owned).collect(),
            label_selectors: labels.iter().map(pair).collect(),
        }
    }

    /// Labels select pods as in a cluster, control plane pods match only in their own namespace, and an empty match is
    /// an error.
    #[test]
    fn labels_select_pods() {
        let site = |name: &str, role: &str| {
            let labels = [
                ("app.kubernetes.io/name", "mysql"),
                ("shipstream.io/site", name),
                ("shipstream.io/role", role),
            ];
            of_site(selector(None, &labels).label_selectors).unwrap()
        };
        let mut all = vec![site("iad", "primary"), site("pdx", "replica")];
        all.extend(nats("nats-2"));
        all.extend(CONTROL_PLANE_PODS.map(|name| Pod::single(name, Some("kube-system"), &[("component", name)])));
        let pods = Pods(all);
        let primary = pods
            .select(&selector(None, &[("shipstream.io/role", "primary")]), Mode::All)
            .unwrap();
        assert_eq!(primary[0].network, "iad");
        assert_eq!(primary[0].containers["sidecar"], "sidecar-iad");
        let servers = selector(None, &[("app.kubernetes.io/component", "nats")]);
        assert_eq!(pods.select(&servers, Mode::All).unwrap().len(), 3);
        let one = pods.select(&servers, Mode::One).unwrap();
        assert_eq!(one.len(), 1);
        assert_eq!(one[0].network, "nats-2");
        let third = selector(None, &[("apps.kubernetes.io/pod-index", "2")]);
        assert_eq!(pods.select(&third, Mode::All).unwrap()[0].network, "nats-3");
        let server = [("component", "kube-apiserver")];
        assert!(pods.select(&selector(Some("kube-system"), &server), Mode::All).is_ok());
        assert!(pods.select(&selector(None, &server), Mode::All).is_err());
    }

    /// The leader of the failover stream is found in any account.
    #[test]
    fn the_leader_is_found() {
        let stream =
            |name: &str, leader: &str| json!({ "name": name, "cluster": { "name": "bloodraven", "leader": leader } });
        let accounts = json!([
            { "name": "$G" },
            { "name": "A", "stream_detail": [stream("OTHER", "nats-3"), stream("BLOODRAVEN_RUNS", "nats-2")] },
        ]);
        assert_eq!(
            leader_in(&json!({ "account_details": accounts })).as_deref(),
            Some("nats-2")
        );
        assert_eq!(leader_in(&json!({ "streams": 0 })), None);
    }
}
