//! The taint that keeps applications off the nodes of sites which are not the primary.
//!
//! ```text
//! nodes that sites select ──┬► what is each to have? ─► off where it must go, then on where it must come
//! nodes that bear our mark ─┘
//! ```
//!
//! An annotation names the groups whose taint a node has, and a label finds such nodes: so the taint of a group that is gone, or of a site
//! that selects other nodes now, is found and taken off by whichever process comes next, and no group needs a finalizer. Every write is
//! conditioned on the version of the node that was read, since it replaces a list that others write to as well.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_ports::{NodeTaints, PublicationError, TaintAction, TaintChange, TaintOutcome};
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::pods::{bounded, written};
use crate::requests::patch_params;

/// What the key of a group's taint begins with.
const KEY: &str = "shipstream.io/db-readonly-";
const VALUE: &str = "true";
const EFFECT: &str = "NoExecute";
/// The label of nodes with a taint of ours, and the annotation that says whose it is: `{"<namespace>/<group>": "<site>"}`.
const MARK: &str = "bloodraven.shipstream.io/db-readonly";
/// The only value of that label.
const MARKED: &str = "true";
/// How often a node is read again that another program changes in the same moment.
const ATTEMPTS: usize = 5;

/// The groups whose taint a node has, and for which site.
type Owners = BTreeMap<String, SiteName>;

/// Taints nodes. Clones share connections.
#[derive(Clone)]
pub struct KubernetesTaints {
    client: Client,
}

/// A node, and the sites that select it.
struct Selected {
    node: DynamicObject,
    sites: Vec<SiteName>,
}

/// What a node is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DesiredTaint {
    /// Whether it is to have the taint.
    tainted: bool,
    /// The site that selects it, when one does.
    site: Option<SiteName>,
}

impl DesiredTaint {
    /// No taint, and no site to name.
    const FREE: Self = Self {
        tainted: false,
        site: None,
    };
}

impl KubernetesTaints {
    /// On this client.
    pub const fn new(client: Client) -> Self {
        Self { client }
    }

    /// As the server has them: a taint may have fields that are not known here.
    fn nodes(&self) -> Api<DynamicObject> {
        Api::all_with(self.client.clone(), &ApiResource::erase::<Node>(&()))
    }

    async fn list(&self, params: &ListParams) -> Result<Vec<DynamicObject>, Failure> {
        Ok(bounded(self.nodes().list(params)).await?.items)
    }

    /// The nodes with a taint of ours, whichever group's.
    async fn marked(&self) -> Result<Vec<DynamicObject>, Failure> {
        self.list(&ListParams::default().labels(&format!("{MARK}={MARKED}")))
            .await
    }

    /// The nodes that a site of the group selects, or that have its taint.
    async fn concerned(&self, group: &Group) -> Result<Vec<Selected>, Failure> {
        let mut found: BTreeMap<String, Selected> = BTreeMap::new();
        let own = group.key.to_string();
        for node in self.marked().await? {
            if owners(&node).contains_key(&own) {
                let sites = Vec::new();
                found.insert(node.name_any(), Selected { node, sites });
            }
        }
        for site in group.spec.sites.iter().filter(|site| site.has_tainted_nodes()) {
            let selector = ListParams::default().labels(&written(&site.taint_node_selector));
            for node in self.list(&selector).await? {
                let sites = Vec::new();
                let selected = found.entry(node.name_any()).or_insert(Selected { node, sites });
                selected.sites.push(site.name.clone());
            }
        }
        Ok(found.into_values().collect())
    }

    /// Makes the nodes as wanted: those that are to be free of the taint first, so that applications that have to leave find a node.
    async fn make(&self, group: &GroupKey, wishes: Vec<(DynamicObject, DesiredTaint)>) -> TaintOutcome {
        let (off, on): (Vec<_>, Vec<_>) = wishes.into_iter().partition(|(_, wish)| !wish.tainted);
        let mut outcome = TaintOutcome::default();
        let mut problems = Vec::new();
        for turn in [off, on] {
            let changes = turn.into_iter().map(|(node, wish)| self.change(group, node, wish));
            for result in join_all(changes).await {
                match result {
                    Ok(change) => outcome.changes.extend(change),
                    Err(problem) => problems.push(problem),
                }
            }
        }
        if !problems.is_empty() {
            outcome.problem = Some(error(group, problems.join("; ")));
        }
        outcome
    }

    /// Makes one node as wanted. One that is gone wants nothing.
    async fn change(
        &self,
        group: &GroupKey,
        mut node: DynamicObject,
        wish: DesiredTaint,
    ) -> Result<Option<TaintChange>, String> {
        let name = node.name_any();
        for _ in 0..ATTEMPTS {
            let Some((patch, change)) = patch(group, &node, &wish) else {
                return Ok(None);
            };
            match bounded(self.nodes().patch(&name, &patch_params(), &Patch::Merge(&patch))).await {
                Ok(_) => return Ok(change),
                Err(failure) if failure.is_absent(&name) => return Ok(None),
                Err(failure) if failure.is_conflict() => {}
                Err(failure) => return Err(format!("node {name}: {}", explained(&failure))),
            }
            let same = ListParams::default().fields(&format!("metadata.name={name}"));
            match self.list(&same).await.map(|mut nodes| nodes.pop()) {
                Ok(Some(latest)) => node = latest,
                Ok(None) => return Ok(None),
                Err(failure) => return Err(format!("node {name}: {}", explained(&failure))),
            }
        }
        Err(format!("node {name} was changed by others {ATTEMPTS} times in a row"))
    }
}

impl NodeTaints for KubernetesTaints {
    async fn set_taints(&self, group: &Group, sites: Option<&BTreeMap<SiteName, bool>>) -> TaintOutcome {
        match self.concerned(group).await {
            Ok(nodes) => {
                let wish = |selected: Selected| Some((selected.node, wanted(&selected.sites, sites)?));
                self.make(&group.key, nodes.into_iter().filter_map(wish).collect())
                    .await
            }
            Err(failure) => TaintOutcome {
                changes: Vec::new(),
                problem: Some(error(&group.key, explained(&failure))),
            },
        }
    }

    async fn clear_taints(&self, group: &GroupKey) -> TaintOutcome {
        let own = group.to_string();
        match self.marked().await {
            Ok(nodes) => {
                let tainted = nodes.into_iter().filter(|node| owners(node).contains_key(&own));
                self.make(group, tainted.map(|node| (node, DesiredTaint::FREE)).collect())
                    .await
            }
            Err(failure) => TaintOutcome {
                changes: Vec::new(),
                problem: Some(error(group, explained(&failure))),
            },
        }
    }

    async fn tainting_groups(&self) -> Result<BTreeSet<GroupKey>, PublicationError> {
        let nodes = self.marked().await.map_err(|failure| PublicationError {
            what: "the taints of nodes".to_owned(),
            group: "all groups".to_owned(),
            detail: explained(&failure),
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

/// What a node is to have that these sites select; absent when it stays as it is. A node that no site selects any more is set free, and
/// so is one that the primary selects too.
fn wanted(selecting: &[SiteName], sites: Option<&BTreeMap<SiteName, bool>>) -> Option<DesiredTaint> {
    let Some(site) = selecting.first() else {
        return Some(DesiredTaint::FREE);
    };
    let sites = sites?;
    Some(DesiredTaint {
        tainted: selecting.iter().all(|site| sites.get(site) == Some(&true)),
        site: Some(site.clone()),
    })
}

/// The write that makes a node as wanted, and what it does to the taint; absent when the node is so already.
fn patch(group: &GroupKey, node: &DynamicObject, wish: &DesiredTaint) -> Option<(Value, Option<TaintChange>)> {
    let before = owners(node);
    let mut after = before.clone();
    let own = group.to_string();
    let recorded = after.remove(&own);
    let site = match (wish.tainted, &wish.site) {
        (true, Some(site)) => {
            after.insert(own, site.clone());
            Some(site.clone())
        }
        (true | false, site) => recorded.or_else(|| site.clone()),
    };
    let key = format!("{KEY}{}", group.name);
    let text = |taint: &Value, field: &str| taint.get(field).and_then(Value::as_str).map(str::to_owned);
    let is_ours =
        |taint: &Value| text(taint, "key").as_ref() == Some(&key) && text(taint, "effect").as_deref() == Some(EFFECT);
    let taints = node.data.pointer("/spec/taints").and_then(Value::as_array);
    let mut taints = taints.cloned().unwrap_or_default();
    let has = taints.iter().any(is_ours);
    // A group of the same name in another namespace has the same key; the taint stays for as long as one of them wants it.
    let is_wanted = after
        .keys()
        .any(|owner| owner.split_once('/').is_some_and(|(_, name)| name == group.name));
    if has == is_wanted && before == after {
        return None;
    }
    if has && !is_wanted {
        taints.retain(|taint| !is_ours(taint));
    } else if is_wanted && !has {
        taints.push(json!({ "key": key, "value": VALUE, "effect": EFFECT }));
    }
    let mark = (!after.is_empty()).then_some(MARKED);
    let annotation = (!after.is_empty()).then(|| json!(after).to_string());
    let patch = json!({
        "metadata": {
            "uid": node.uid(),
            "resourceVersion": node.resource_version(),
            "labels": { MARK: mark },
            "annotations": { MARK: annotation },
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
    let text = node.annotations().get(MARK);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

fn explained(failure: &Failure) -> String {
    if failure.is_forbidden() {
        format!("{failure}; taintNodeSelector needs the rights of k8s/optional/node-taints.yaml")
    } else {
        failure.to_string()
    }
}

fn error(group: &GroupKey, detail: String) -> PublicationError {
    PublicationError {
        what: "the taints of nodes".to_owned(),
        group: group.to_string(),
        detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node follows the sites that select it: tainted when none of them is the primary, free when no site selects it any more, and
    /// left alone while it is not known which site is the primary.
    #[test]
    fn a_node_follows_its_sites() {
        let sites: BTreeMap<SiteName, bool> =
            [("iad".into(), false), ("pdx".into(), true), ("ord".into(), true)].into();
        let of = |selecting: &[&str], sites: Option<&BTreeMap<SiteName, bool>>| {
            let selecting: Vec<SiteName> = selecting.iter().map(|site| SiteName::new(*site)).collect();
            wanted(&selecting, sites).map(|wish| wish.tainted)
        };
        assert_eq!(of(&["pdx"], Some(&sites)), Some(true));
        assert_eq!(of(&["pdx", "ord"], Some(&sites)), Some(true));
        assert_eq!(of(&["pdx", "iad"], Some(&sites)), Some(false));
        assert_eq!(of(&["pdx"], None), None);
        assert_eq!(of(&[], None), Some(false));
    }
}
