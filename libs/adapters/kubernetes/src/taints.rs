//! Manages the taint that keeps applications off the nodes of non-primary sites.
//!
//! ```text
//! nodes selected by sites ──┬► compute the desired taints ─► remove taints, then add taints
//! nodes with our label ─────┘
//! ```
//!
//! An annotation lists the groups that have tainted a node, and a label makes such nodes selectable. Any later process
//! can therefore find and remove the taint of a deleted group, or of a site whose selector has changed, so groups need
//! no finalizer. Every write is conditional on the node's resource version, because it replaces a list that other
//! controllers also modify.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_ports::{NodeTaints, PublicationError, TaintAction, TaintChange, TaintOutcome};
use bloodraven_types::taints::{TAINT_EFFECT, TAINT_VALUE, format_taint_key};
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::pods::{format_selector, with_request_timeout};
use crate::requests::patch_params;
use crate::tolerations::list_intolerant_pods;

/// Key of both the label on nodes tainted by Bloodraven and the annotation that lists the owners:
/// `{"<namespace>/<group>": "<site>"}`.
const OWNER_KEY: &str = "bloodraven.shipstream.io/db-readonly";
/// The only value of the [`OWNER_KEY`] label.
const OWNER_LABEL_VALUE: &str = "true";
/// Maximum number of attempts to patch a node that is being modified concurrently.
const MAX_ATTEMPTS: usize = 5;

/// The groups that have tainted a node, each with the site that selects the node.
type Owners = BTreeMap<String, SiteName>;

/// Taints nodes. Clones share connections.
#[derive(Clone)]
pub struct KubernetesTaints {
    client: Client,
}

/// A node, and the sites that select it.
struct SelectedNode {
    node: DynamicObject,
    sites: Vec<SiteName>,
}

/// The desired state of each node, and the problems that were found while computing it.
#[derive(Default)]
struct TaintPlan {
    targets: Vec<(DynamicObject, DesiredTaint)>,
    problems: Vec<String>,
}

/// The desired state of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DesiredTaint {
    /// Whether the node should have the taint.
    tainted: bool,
    /// The site that selects the node, if any.
    site: Option<SiteName>,
}

impl DesiredTaint {
    /// Untainted, and selected by no site.
    const UNTAINTED: Self = Self {
        tainted: false,
        site: None,
    };
}

/// Why a node's taint could not be changed.
#[derive(Debug, thiserror::Error)]
enum TaintError {
    #[error("node {node}: {}", explain_failure(.failure))]
    Request { node: String, failure: Failure },
    #[error("node {node} was modified concurrently {MAX_ATTEMPTS} times in a row")]
    Conflicts { node: String },
}

impl KubernetesTaints {
    /// Creates the adapter.
    pub const fn new(client: Client) -> Self {
        Self { client }
    }

    /// Nodes are handled as untyped objects, to preserve taint fields that this client does not know.
    fn nodes(&self) -> Api<DynamicObject> {
        Api::all_with(self.client.clone(), &ApiResource::erase::<Node>(&()))
    }

    async fn list(&self, params: &ListParams) -> Result<Vec<DynamicObject>, Failure> {
        Ok(with_request_timeout(self.nodes().list(params)).await?.items)
    }

    /// Lists the nodes tainted for any group.
    async fn list_marked(&self) -> Result<Vec<DynamicObject>, Failure> {
        self.list(&ListParams::default().labels(&format!("{OWNER_KEY}={OWNER_LABEL_VALUE}")))
            .await
    }

    /// Lists the nodes that a site of the group selects or that have the group's taint, and the problems of invalid selectors.
    async fn list_affected(&self, group: &Group) -> Result<(Vec<SelectedNode>, Vec<String>), Failure> {
        let mut problems = Vec::new();
        let mut found: BTreeMap<String, SelectedNode> = BTreeMap::new();
        let own = group.key.to_string();
        for node in self.list_marked().await? {
            if owners(&node).contains_key(&own) {
                let sites = Vec::new();
                found.insert(node.name_any(), SelectedNode { node, sites });
            }
        }
        for site in group.spec.sites.iter().filter(|site| site.has_tainted_nodes()) {
            let selector = ListParams::default().labels(&format_selector(&site.taint_node_selector));
            let nodes = match self.list(&selector).await {
                // No node can have an invalid label, and the other sites' taints must still follow the primary.
                Err(failure) if failure.is_bad_request() => {
                    problems.push(format!("the taintNodeSelector of {} is invalid: {failure}", site.name));
                    Vec::new()
                }
                nodes => nodes?,
            };
            for node in nodes {
                let sites = Vec::new();
                let selected = found.entry(node.name_any()).or_insert(SelectedNode { node, sites });
                selected.sites.push(site.name.clone());
            }
        }
        Ok((found.into_values().collect(), problems))
    }

    /// Returns the desired state of each node, and the reasons why some cannot be tainted. A node stays untainted while
    /// one of the group's own pods needs it and does not tolerate the taint, or the group would lose that server.
    async fn plan_taints(
        &self,
        group: &Group,
        nodes: Vec<SelectedNode>,
        sites: Option<&BTreeMap<SiteName, bool>>,
    ) -> TaintPlan {
        let key = format_taint_key(&group.key.name);
        let mut plan = TaintPlan::default();
        let pods = list_intolerant_pods(&self.client, group, &key).await;
        if let Err(failure) = &pods {
            let problem = format!("no taint is added, because the group's pods cannot be listed: {failure}");
            plan.problems.push(problem);
        }
        for selected in nodes {
            let Some(mut desired) = desired_taint(&selected.sites, sites) else {
                continue;
            };
            if desired.tainted {
                let Ok(pods) = &pods else { continue };
                let node = selected.node.name_any();
                for pod in pods.iter().filter(|pod| pod.needs_node(&node, &selected.sites)) {
                    desired.tainted = false;
                    plan.problems.push(format!(
                        "node {node} is left untainted, because pod {} does not tolerate {key}:{TAINT_EFFECT}; add a \
                         toleration without tolerationSeconds to its pod template and restart the pod",
                        pod.name
                    ));
                }
            }
            plan.targets.push((selected.node, desired));
        }
        plan
    }

    /// Applies the desired taints. Removals come first, so that evicted applications have a node to move to.
    async fn apply_taints(&self, group: &GroupKey, plan: TaintPlan) -> TaintOutcome {
        let TaintPlan { targets, mut problems } = plan;
        let (removals, additions): (Vec<_>, Vec<_>) = targets.into_iter().partition(|(_, desired)| !desired.tainted);
        let mut outcome = TaintOutcome::default();
        for batch in [removals, additions] {
            let changes = batch
                .into_iter()
                .map(|(node, desired)| self.apply_to_node(group, node, desired));
            for result in join_all(changes).await {
                match result {
                    Ok(change) => outcome.changes.extend(change),
                    Err(problem) => problems.push(problem.to_string()),
                }
            }
        }
        if !problems.is_empty() {
            outcome.problem = Some(error(group, problems.join("; ")));
        }
        outcome
    }

    /// Applies the desired taint to one node. A deleted node needs no change.
    async fn apply_to_node(
        &self,
        group: &GroupKey,
        mut node: DynamicObject,
        desired: DesiredTaint,
    ) -> Result<Option<TaintChange>, TaintError> {
        let name = node.name_any();
        for _ in 0..MAX_ATTEMPTS {
            let Some((patch, change)) = patch(group, &node, &desired) else {
                return Ok(None);
            };
            match with_request_timeout(self.nodes().patch(&name, &patch_params(), &Patch::Merge(&patch))).await {
                Ok(_) => return Ok(change),
                Err(failure) if failure.is_absent(&name) => return Ok(None),
                Err(failure) if failure.is_conflict() => {}
                Err(failure) => return Err(TaintError::Request { node: name, failure }),
            }
            let same = ListParams::default().fields(&format!("metadata.name={name}"));
            match self.list(&same).await.map(|mut nodes| nodes.pop()) {
                Ok(Some(latest)) => node = latest,
                Ok(None) => return Ok(None),
                Err(failure) => return Err(TaintError::Request { node: name, failure }),
            }
        }
        Err(TaintError::Conflicts { node: name })
    }
}

impl NodeTaints for KubernetesTaints {
    async fn set_taints(&self, group: &Group, sites: Option<&BTreeMap<SiteName, bool>>) -> TaintOutcome {
        match self.list_affected(group).await {
            Ok((nodes, problems)) => {
                let mut plan = self.plan_taints(group, nodes, sites).await;
                plan.problems.extend(problems);
                self.apply_taints(&group.key, plan).await
            }
            Err(failure) => TaintOutcome {
                changes: Vec::new(),
                problem: Some(error(&group.key, explain_failure(&failure))),
            },
        }
    }

    async fn clear_taints(&self, group: &GroupKey) -> TaintOutcome {
        let own = group.to_string();
        match self.list_marked().await {
            Ok(nodes) => {
                let tainted = nodes.into_iter().filter(|node| owners(node).contains_key(&own));
                let targets = tainted.map(|node| (node, DesiredTaint::UNTAINTED)).collect();
                let problems = Vec::new();
                self.apply_taints(group, TaintPlan { targets, problems }).await
            }
            Err(failure) => TaintOutcome {
                changes: Vec::new(),
                problem: Some(error(group, explain_failure(&failure))),
            },
        }
    }

    async fn list_groups_with_taints(&self) -> Result<BTreeSet<GroupKey>, PublicationError> {
        let nodes = self.list_marked().await.map_err(|failure| PublicationError {
            item: "the node taints".to_owned(),
            group: "all groups".to_owned(),
            detail: explain_failure(&failure),
        })?;
        let keys = nodes.iter().flat_map(|node| owners(node).into_keys());
        Ok(keys
            .filter_map(|key| {
                let (namespace, name) = key.split_once('/')?;
                Some(GroupKey::new(namespace, name))
            })
            .collect())
    }
}

/// Returns the desired state of a node that the `selecting` sites select, or `None` to leave it unchanged. The taint is
/// removed from a node that no site selects, and from one that the primary also selects.
fn desired_taint(selecting: &[SiteName], sites: Option<&BTreeMap<SiteName, bool>>) -> Option<DesiredTaint> {
    let Some(site) = selecting.first() else {
        return Some(DesiredTaint::UNTAINTED);
    };
    let sites = sites?;
    Some(DesiredTaint {
        tainted: selecting.iter().all(|site| sites.get(site) == Some(&true)),
        site: Some(site.clone()),
    })
}

/// Returns the patch for a node and its effect on the taint, or `None` if the node is already in the desired state.
fn patch(group: &GroupKey, node: &DynamicObject, desired: &DesiredTaint) -> Option<(Value, Option<TaintChange>)> {
    let before = owners(node);
    let mut after = before.clone();
    let own = group.to_string();
    let recorded = after.remove(&own);
    let site = match (desired.tainted, &desired.site) {
        (true, Some(site)) => {
            after.insert(own, site.clone());
            Some(site.clone())
        }
        (true | false, site) => recorded.or_else(|| site.clone()),
    };
    let key = format_taint_key(&group.name);
    let text = |taint: &Value, field: &str| taint.get(field).and_then(Value::as_str).map(str::to_owned);
    let is_ours = |taint: &Value| {
        text(taint, "key").as_ref() == Some(&key) && text(taint, "effect").as_deref() == Some(TAINT_EFFECT)
    };
    let taints = node.data.pointer("/spec/taints").and_then(Value::as_array);
    let mut taints = taints.cloned().unwrap_or_default();
    let has = taints.iter().any(is_ours);
    // A group of the same name in another namespace uses the same key. The taint stays while any of them needs it.
    let is_wanted = after
        .keys()
        .any(|owner| owner.split_once('/').is_some_and(|(_, name)| name == group.name));
    if has == is_wanted && before == after {
        return None;
    }
    if has && !is_wanted {
        taints.retain(|taint| !is_ours(taint));
    } else if is_wanted && !has {
        taints.push(json!({ "key": key, "value": TAINT_VALUE, "effect": TAINT_EFFECT }));
    }
    let mark = (!after.is_empty()).then_some(OWNER_LABEL_VALUE);
    let annotation = (!after.is_empty()).then(|| json!(after).to_string());
    let patch = json!({
        "metadata": {
            "uid": node.uid(),
            "resourceVersion": node.resource_version(),
            "labels": { OWNER_KEY: mark },
            "annotations": { OWNER_KEY: annotation },
        },
        "spec": { "taints": taints },
    });
    let action = if is_wanted {
        TaintAction::Add
    } else {
        TaintAction::Remove
    };
    let change = site.filter(|_| has != is_wanted).map(|site| TaintChange {
        site,
        node: node.name_any(),
        action,
    });
    Some((patch, change))
}

fn owners(node: &DynamicObject) -> Owners {
    let text = node.annotations().get(OWNER_KEY);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

fn explain_failure(failure: &Failure) -> String {
    if failure.is_forbidden() {
        format!("{failure}; taintNodeSelector needs the RBAC permissions in k8s/optional/node-taints.yaml")
    } else {
        failure.to_string()
    }
}

fn error(group: &GroupKey, detail: String) -> PublicationError {
    PublicationError {
        item: "the node taints".to_owned(),
        group: group.to_string(),
        detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node is tainted if none of its sites is the primary, untainted if no site selects it, and unchanged while the
    /// primary is unknown.
    #[test]
    fn a_node_follows_its_sites() {
        let sites: BTreeMap<SiteName, bool> =
            [("iad".into(), false), ("pdx".into(), true), ("ord".into(), true)].into();
        let of = |selecting: &[&str], sites: Option<&BTreeMap<SiteName, bool>>| {
            let selecting: Vec<SiteName> = selecting.iter().map(|site| SiteName::new(*site)).collect();
            desired_taint(&selecting, sites).map(|desired| desired.tainted)
        };
        assert_eq!(of(&["pdx"], Some(&sites)), Some(true));
        assert_eq!(of(&["pdx", "ord"], Some(&sites)), Some(true));
        assert_eq!(of(&["pdx", "iad"], Some(&sites)), Some(false));
        assert_eq!(of(&["pdx"], None), None);
        assert_eq!(of(&[], None), Some(false));
    }
}
