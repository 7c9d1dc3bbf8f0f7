//! Labels on the pods of sites: what the Services of a group select by.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_types::{Group, GroupKey, SiteName, SiteSpec};
use futures::future::join_all;
use k8s_openapi::api::core::v1;
use kube::api::{ListParams, PartialObjectMeta, Patch};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::failure::Failure;
use crate::requests::{patch_params, within};

/// The label of a pod's site.
const SITE: &str = "shipstream.io/site";
/// The label of what a pod runs; a group's servers and caches carry the same group and site.
const NAME: &str = "app.kubernetes.io/name";
/// The label of a pod's group.
const INSTANCE: &str = "app.kubernetes.io/instance";
/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod's metadata. The API server leaves the rest out, so none of it is read while clients wait for a label.
pub(crate) type Pod = PartialObjectMeta<v1::Pod>;

/// Labels and their values; one without a value is taken off.
pub(crate) type Labels = BTreeMap<&'static str, Option<&'static str>>;

/// How long pods stay known without being looked for. The publisher and the Dragonfly promoter, which label them, look more often while
/// nothing happens.
const KNOWN_FOR: Duration = Duration::from_secs(15);

/// The pods of groups as they were labelled last. A program that moves a role does not wait for the pods to be looked for. They are looked
/// for when there is nothing to be moved, so a pod that has come meanwhile is found by the next call.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownPods(Arc<Mutex<HashMap<GroupKey, BTreeMap<SiteName, SitePods>>>>);

/// The pods of one site, and when they were looked for.
#[derive(Debug)]
struct SitePods {
    pods: Vec<Pod>,
    at: Instant,
}

/// One kind of pods that each site of a group has.
pub(crate) struct Pods<'a> {
    pub(crate) client: &'a Client,
    pub(crate) known: &'a KnownPods,
    pub(crate) group: &'a Group,
    /// What they run, as their label `app.kubernetes.io/name` says.
    pub(crate) program: &'static str,
    /// The site's own selector for them; the usual labels find them when it is empty.
    pub(crate) own_selector: fn(&SiteSpec) -> &BTreeMap<String, String>,
}

impl Pods<'_> {
    /// Labels the pods of each named site, where that changes anything. Gives how many were changed, and what could not be.
    ///
    /// Those for which `urgent` holds come first: applications wait for them, and would wait longer while the API server is busy with all
    /// others.
    pub(crate) async fn label(
        &self,
        wanted: &BTreeMap<SiteName, Labels>,
        urgent: fn(&Pod, &Labels) -> bool,
    ) -> (u32, Vec<String>) {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.group.key.namespace);
        let (mut changed, mut is_certain) = (0, self.known.covers(&self.group.key, wanted));
        for which in [urgent, |_, _| true] {
            let known = self.known.to_label(&self.group.key, wanted, which);
            for done in join_all(known.iter().map(|(pod, labels)| label(&api, pod, labels))).await {
                match done {
                    Ok(true) => changed += 1,
                    // What is gone or failed is seen below, if it is still to be done.
                    Ok(false) | Err(_) => is_certain = false,
                }
            }
        }
        if changed > 0 && is_certain {
            return (changed, Vec::new());
        }
        let (pods, mut problems) = self.find(&api, wanted).await;
        let differing = pods.iter().filter(|(_, pod, labels)| differs(pod, labels));
        let differing = differing.map(|(_, pod, labels)| (pod, *labels));
        let (first, others): (Vec<_>, Vec<_>) = differing.partition(|(pod, labels)| urgent(pod, labels));
        for pods in [first, others] {
            // Each pod is labelled whatever happens to the others: taking a role off must not wait for giving it.
            for result in join_all(pods.into_iter().map(|(pod, labels)| label(&api, pod, labels))).await {
                match result {
                    Ok(true) => changed += 1,
                    Ok(false) => {}
                    Err(problem) => problems.push(problem),
                }
            }
        }
        if problems.is_empty() {
            self.known.keep(&self.group.key, wanted, pods);
        } else {
            self.known.forget(&self.group.key);
        }
        (changed, problems)
    }

    /// The pods of one site, read now.
    pub(crate) async fn of_site(&self, site: &SiteName) -> Result<Vec<Pod>, String> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.group.key.namespace);
        let wanted = BTreeMap::from([(site.clone(), Labels::new())]);
        let (pods, problems) = self.find(&api, &wanted).await;
        if !problems.is_empty() {
            return Err(problems.join("; "));
        }
        Ok(pods.into_iter().map(|(_, pod, _)| pod).collect())
    }

    /// The pods of the named sites, each with its labels-to-be, and what could not be found out. One request does for all sites that
    /// have no selector of their own.
    async fn find<'w>(
        &self,
        api: &Api<Pod>,
        wanted: &'w BTreeMap<SiteName, Labels>,
    ) -> (Vec<(SiteName, Pod, &'w Labels)>, Vec<String>) {
        let mut problems = Vec::new();
        let mut selectors: BTreeMap<String, Vec<(&SiteSpec, &Labels)>> = BTreeMap::new();
        for (name, labels) in wanted {
            match self.group.site(name) {
                Some(site) => selectors.entry(self.selector(site)).or_default().push((site, labels)),
                None => problems.push(format!("{name} is no site of the group")),
            }
        }
        let lists = selectors.into_iter().map(|(selector, sites)| async move {
            (bounded(api.list(&ListParams::default().labels(&selector))).await, sites)
        });
        let mut pods = Vec::new();
        for (listed, sites) in join_all(lists).await {
            match listed {
                Ok(listed) => pods.extend(listed.items.into_iter().filter_map(|pod| {
                    let (site, labels) = sites.iter().find(|(site, _)| self.is_of(&pod, site))?;
                    Some((site.name.clone(), pod, *labels))
                })),
                Err(failure) => {
                    let names: Vec<&str> = sites.iter().map(|(site, _)| site.name.as_str()).collect();
                    problems.push(format!("{} pods of {}: {failure}", self.program, names.join(", ")));
                }
            }
        }
        (pods, problems)
    }

    /// What finds the site's pods: its own selector, or the one that finds those of all sites without one.
    fn selector(&self, site: &SiteSpec) -> String {
        let own = (self.own_selector)(site);
        if !own.is_empty() {
            return written(own);
        }
        format!("{NAME}={},{INSTANCE}={}", self.program, self.group.key.name)
    }

    /// Whether a pod that the site's selector has found is the site's.
    fn is_of(&self, pod: &Pod, site: &SiteSpec) -> bool {
        !(self.own_selector)(site).is_empty() || value(pod, SITE) == Some(site.name.as_str())
    }
}

impl KnownPods {
    /// Whether pods of all these sites are known, and were looked for not long ago.
    fn covers(&self, group: &GroupKey, wanted: &BTreeMap<SiteName, Labels>) -> bool {
        let known = self.lock();
        let Some(sites) = known.get(group) else { return false };
        wanted.keys().all(|site| {
            let known = sites.get(site).filter(|known| !known.pods.is_empty());
            known.is_some_and(|known| known.at.elapsed() < KNOWN_FOR)
        })
    }

    /// The known pods that are to be labelled and for which `urgent` holds, each with its labels-to-be. They count as labelled from now on.
    fn to_label<'w>(
        &self,
        group: &GroupKey,
        wanted: &'w BTreeMap<SiteName, Labels>,
        urgent: fn(&Pod, &Labels) -> bool,
    ) -> Vec<(Pod, &'w Labels)> {
        let mut known = self.lock();
        let mut found = Vec::new();
        for (site, known) in known.get_mut(group).into_iter().flatten() {
            let Some(labels) = wanted.get(site) else { continue };
            for pod in &mut known.pods {
                if differs(pod, labels) && urgent(pod, labels) {
                    found.push((pod.clone(), labels));
                    write(pod, labels);
                }
            }
        }
        found
    }

    /// These are the pods of the named sites, and they are labelled as wanted by now.
    fn keep(&self, group: &GroupKey, wanted: &BTreeMap<SiteName, Labels>, pods: Vec<(SiteName, Pod, &Labels)>) {
        let at = Instant::now();
        let mut known = self.lock();
        let sites = known.entry(group.clone()).or_default();
        for site in wanted.keys() {
            sites.insert(site.clone(), SitePods { pods: Vec::new(), at });
        }
        for (site, pod, labels) in pods {
            let metadata = pod.metadata;
            let mut pod = Pod::default();
            (pod.metadata.name, pod.metadata.uid, pod.metadata.labels) = (metadata.name, metadata.uid, metadata.labels);
            write(&mut pod, labels);
            if let Some(known) = sites.get_mut(&site) {
                known.pods.push(pod);
            }
        }
    }

    /// Not all is as wanted, so the next call looks for the pods.
    fn forget(&self, group: &GroupKey) {
        self.lock().remove(group);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<GroupKey, BTreeMap<SiteName, SitePods>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Changes the labels of a pod as it is known.
fn write(pod: &mut Pod, labels: &Labels) {
    for (label, value) in labels {
        match value {
            Some(value) => drop(pod.labels_mut().insert((*label).to_owned(), (*value).to_owned())),
            None => drop(pod.labels_mut().remove(*label)),
        }
    }
}

/// A selector as the API server takes it.
pub(crate) fn written(selector: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

pub(crate) fn value<'a>(pod: &'a Pod, label: &str) -> Option<&'a str> {
    pod.labels().get(label).map(String::as_str)
}

/// The answer, or that there is none in time.
pub(crate) async fn bounded<T>(answer: impl Future<Output = Result<T, kube::Error>>) -> Result<T, Failure> {
    within(REQUEST_TIMEOUT, answer).await
}

/// Changes all labels of one pod at once. A pod that is gone needs none.
async fn label(api: &Api<Pod>, pod: &Pod, labels: &Labels) -> Result<bool, String> {
    let name = pod.name_any();
    // The uid: a pod that took over the name in between has not been looked at.
    let patch = json!({ "metadata": { "uid": pod.uid(), "labels": labels } });
    match bounded(api.patch(&name, &patch_params(), &Patch::Merge(&patch))).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.is_absent(&name) => Ok(false),
        Err(failure) => Err(format!("pod {name}: {failure}")),
    }
}

fn differs(pod: &Pod, labels: &Labels) -> bool {
    labels.iter().any(|(label, wanted)| value(pod, label) != *wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bloodraven_crd::read;

    fn pod(labels: &[(&str, &str)]) -> Pod {
        let labels: BTreeMap<&str, &str> = labels.iter().copied().collect();
        serde_json::from_value(json!({ "metadata": { "name": "a", "labels": labels } })).unwrap()
    }

    /// Pods are found by the site's own selector, else by program and group in one request for all, and told apart by site.
    #[tokio::test]
    async fn pods_are_selected_by_site() {
        let group = read(json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": "MysqlFailoverGroup",
            "metadata": { "namespace": "default", "name": "orders", "uid": "u-1", "resourceVersion": "7" },
            "spec": { "sites": [
                { "name": "iad", "role": "PrimaryCandidate", "host": "a" },
                { "name": "pdx", "role": "PrimaryCandidate", "host": "b", "podSelector": { "app": "db", "zone": "west" } },
            ] },
        }))
        .unwrap();
        let client = Client::try_from(kube::Config::new("http://127.0.0.1:1".parse().unwrap())).unwrap();
        let pods = Pods {
            client: &client,
            known: &KnownPods::default(),
            group: &group,
            program: "mysql",
            own_selector: |site| &site.pod_selector,
        };
        let [usual, own] = [&group.spec.sites[0], &group.spec.sites[1]];
        assert_eq!(
            pods.selector(usual),
            "app.kubernetes.io/name=mysql,app.kubernetes.io/instance=orders"
        );
        assert_eq!(pods.selector(own), "app=db,zone=west");
        assert!(pods.is_of(&pod(&[(SITE, "iad")]), usual) && !pods.is_of(&pod(&[(SITE, "ord")]), usual));
        assert!(pods.is_of(&pod(&[]), own), "its own selector decides");
    }

    /// A known pod is labelled without being looked for when it is urgent, and once: what it was given counts as done.
    #[test]
    fn known_pods_are_labelled_at_once() {
        let group = GroupKey::new("default", "orders");
        let [iad, pdx] = ["iad", "pdx"].map(SiteName::new);
        let [leads, follows] = ["primary", "replica"].map(|role| Labels::from([("role", Some(role))]));
        let known = KnownPods::default();
        let wanted = BTreeMap::from([(iad.clone(), follows.clone()), (pdx.clone(), leads.clone())]);
        let to_label = |urgent| known.to_label(&group, &wanted, urgent).len();
        assert_eq!(to_label(|_, _| true), 0, "no pod is known yet");
        let seen = |site: &SiteName, labels| (site.clone(), pod(&[]), labels);
        known.keep(&group, &wanted, vec![seen(&iad, &leads), seen(&pdx, &follows)]);
        assert_eq!(to_label(|_, _| false), 0, "no pod is urgent");
        assert_eq!(to_label(|_, labels| labels["role"] == Some("primary")), 1);
        assert_eq!(to_label(|_, _| true), 1, "the other one");
        assert_eq!(to_label(|_, _| true), 0);
    }

    /// Pods need not be looked for while those of every site that counts are known; one site's pods say nothing of another's.
    #[test]
    fn pods_are_known_by_site() {
        let group = GroupKey::new("default", "orders");
        let labels = Labels::from([("role", Some("primary"))]);
        let [iad, pdx] = ["iad", "pdx"].map(|site| BTreeMap::from([(SiteName::new(site), labels.clone())]));
        let both: BTreeMap<SiteName, Labels> = iad.clone().into_iter().chain(pdx.clone()).collect();
        let seen = |site: &str| vec![(SiteName::new(site), pod(&[]), &labels)];
        let known = KnownPods::default();
        assert!(!known.covers(&group, &iad));
        known.keep(&group, &iad, seen("iad"));
        assert!(known.covers(&group, &iad) && !known.covers(&group, &both));
        known.keep(&group, &pdx, seen("pdx"));
        assert!(known.covers(&group, &both), "the first one is still known");
        known.keep(&group, &iad, Vec::new());
        assert!(
            !known.covers(&group, &iad),
            "a site without pods may get one at any time"
        );
        known.forget(&group);
        assert!(!known.covers(&group, &pdx));
    }

    /// Every label counts, and one that is to be gone is as wrong as one that is missing.
    #[test]
    fn every_label_counts() {
        let leads = Labels::from([("role", Some("master")), ("traffic", Some("enabled"))]);
        let shed = Labels::from([("role", Some("master")), ("traffic", None)]);
        let [both, one] = [
            pod(&[("role", "master"), ("traffic", "enabled")]),
            pod(&[("role", "master")]),
        ];
        assert!(!differs(&both, &leads) && differs(&one, &leads));
        assert!(differs(&both, &shed) && !differs(&one, &shed));
        assert!(differs(&pod(&[("role", "replica"), ("traffic", "enabled")]), &leads));
    }
}
