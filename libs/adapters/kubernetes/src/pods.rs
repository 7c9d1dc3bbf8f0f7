//! Sets the labels on sites' pods that a group's Services select by.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL, SITE_LABEL};
use bloodraven_types::{Group, GroupKey, SiteName, SiteSpec};
use futures::future::join_all;
use k8s_openapi::api::core::v1;
use kube::api::{ListParams, PartialObjectMeta, Patch, VersionMatch};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::failure::Failure;
use crate::requests::{await_with_timeout, patch_params};

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod's metadata. The API server omits the rest, which saves time while clients wait for a label change.
pub(crate) type Pod = PartialObjectMeta<v1::Pod>;

/// Labels and their desired values. A label whose value is `None` is removed.
pub(crate) type Labels = BTreeMap<&'static str, Option<&'static str>>;

/// How long a cached pod list is trusted to be complete. The pods of an older list are still labelled first, and then
/// listed again.
const POD_CACHE_TTL: Duration = Duration::from_secs(15);

/// From this many groups on, their pods are listed from the API server's watch cache. Where the server cannot serve a
/// consistent list from that cache, it reads every pod of the namespace from etcd, once for each group.
const MANY_GROUPS: usize = 20;

/// A cache of each group's pods with their last written labels, so that a role change does not wait for a list request.
/// Pods are listed whenever no label needs to change, so the next call finds any new pod.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodCache {
    groups: Arc<Mutex<HashMap<GroupKey, BTreeMap<SiteName, SitePods>>>>,
    /// The highest resource version of any pod that this process has listed or patched, or zero.
    newest_version: Arc<AtomicU64>,
}

/// The pods of one site, and when they were listed.
#[derive(Debug)]
struct SitePods {
    pods: Vec<Pod>,
    at: Instant,
}

/// A pod, its site, and the labels that it should have.
struct ListedPod<'a> {
    site: SiteName,
    pod: Pod,
    labels: &'a Labels,
}

/// Why pods could not be listed or labelled.
#[derive(Debug, thiserror::Error)]
enum PodError {
    #[error("{0} is not a site of the group")]
    UnknownSite(SiteName),
    #[error("{application} pods of {}: {failure}", .sites.join(", "))]
    List {
        application: &'static str,
        sites: Vec<String>,
        failure: Failure,
    },
    #[error("pod {name}: {failure}")]
    Patch { name: String, failure: Failure },
}

/// The errors of requests that were sent independently of each other.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", .0.iter().map(PodError::to_string).collect::<Vec<_>>().join("; "))]
pub(crate) struct PodErrors(Vec<PodError>);

impl PodErrors {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The pods of one application across a group's sites.
pub(crate) struct Pods<'a> {
    pub(crate) client: &'a Client,
    pub(crate) known: &'a PodCache,
    pub(crate) group: &'a Group,
    /// The value of the pods' `app.kubernetes.io/name` label.
    pub(crate) application: &'static str,
    /// Returns the site's custom pod selector. If it is empty, the standard labels are used.
    pub(crate) own_selector: fn(&SiteSpec) -> &BTreeMap<String, String>,
}

impl Pods<'_> {
    /// Updates the labels of each site's pods where they differ. Returns the number of pods changed, and any errors.
    ///
    /// Pods for which `urgent` returns true are patched first. Applications wait for those, and would wait longer if
    /// the API server were busy with the other patches.
    pub(crate) async fn update_labels(
        &self,
        wanted: &BTreeMap<SiteName, Labels>,
        urgent: fn(&Pod, &Labels) -> bool,
    ) -> (u32, PodErrors) {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.group.key.namespace);
        let (mut changed, mut is_certain) = (0, self.known.covers(&self.group.key, wanted));
        for which in [urgent, |_, _| true] {
            let known = self.known.pods_to_label(&self.group.key, wanted, which);
            for done in join_all(
                known
                    .iter()
                    .map(|(pod, labels)| patch_labels(&api, self.known, pod, labels)),
            )
            .await
            {
                match done {
                    Ok(true) => changed += 1,
                    // The list request below finds any deleted or failed pod that still needs a change.
                    Ok(false) | Err(_) => is_certain = false,
                }
            }
        }
        if changed > 0 && is_certain {
            return (changed, PodErrors::default());
        }
        let (pods, mut problems) = self.find(&api, wanted, &self.known.list_params()).await;
        let differing = pods
            .iter()
            .filter(|listed| has_different_labels(&listed.pod, listed.labels));
        let differing = differing.map(|listed| (&listed.pod, listed.labels));
        let (first, others): (Vec<_>, Vec<_>) = differing.partition(|(pod, labels)| urgent(pod, labels));
        for pods in [first, others] {
            // Patch each pod independently: removing a role from one pod must not wait for adding it to another.
            for result in join_all(
                pods.into_iter()
                    .map(|(pod, labels)| patch_labels(&api, self.known, pod, labels)),
            )
            .await
            {
                match result {
                    Ok(true) => changed += 1,
                    Ok(false) => {}
                    Err(problem) => problems.0.push(problem),
                }
            }
        }
        if problems.is_empty() {
            self.known.store(&self.group.key, wanted, pods);
        } else {
            self.known.invalidate(&self.group.key);
        }
        (changed, problems)
    }

    /// Lists the pods of one site, bypassing the cache.
    pub(crate) async fn list_site_pods(&self, site: &SiteName) -> Result<Vec<Pod>, PodErrors> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.group.key.namespace);
        let wanted = BTreeMap::from([(site.clone(), Labels::new())]);
        let (pods, problems) = self.find(&api, &wanted, &ListParams::default()).await;
        if !problems.is_empty() {
            return Err(problems);
        }
        Ok(pods.into_iter().map(|listed| listed.pod).collect())
    }

    /// Lists the pods of the sites in `wanted`. Returns each pod with its desired labels, and any errors. One request
    /// covers all sites without a custom selector.
    async fn find<'w>(
        &self,
        api: &Api<Pod>,
        wanted: &'w BTreeMap<SiteName, Labels>,
        params: &ListParams,
    ) -> (Vec<ListedPod<'w>>, PodErrors) {
        let mut problems = PodErrors::default();
        let mut selectors: BTreeMap<String, Vec<(&SiteSpec, &Labels)>> = BTreeMap::new();
        for (name, labels) in wanted {
            match self.group.site(name) {
                Some(site) => selectors.entry(self.selector(site)).or_default().push((site, labels)),
                None => problems.0.push(PodError::UnknownSite(name.clone())),
            }
        }
        let lists = selectors.into_iter().map(|(selector, sites)| async move {
            (
                with_request_timeout(api.list(&params.clone().labels(&selector))).await,
                sites,
            )
        });
        let mut pods = Vec::new();
        for (listed, sites) in join_all(lists).await {
            match listed {
                Ok(listed) => pods.extend(listed.items.into_iter().filter_map(|pod| {
                    let (site, labels) = sites.iter().find(|(site, _)| self.belongs_to_site(&pod, site))?;
                    Some(ListedPod {
                        site: site.name.clone(),
                        pod,
                        labels,
                    })
                })),
                Err(failure) => {
                    let sites = sites.iter().map(|(site, _)| site.name.to_string()).collect();
                    problems.0.push(PodError::List {
                        application: self.application,
                        sites,
                        failure,
                    });
                }
            }
        }
        (pods, problems)
    }

    /// Returns the site's custom selector, or the selector shared by all sites without one.
    fn selector(&self, site: &SiteSpec) -> String {
        let own = (self.own_selector)(site);
        if !own.is_empty() {
            return format_selector(own);
        }
        format!(
            "{NAME_LABEL}={},{INSTANCE_LABEL}={}",
            self.application, self.group.key.name
        )
    }

    /// Whether a pod matched by the site's selector belongs to that site.
    fn belongs_to_site(&self, pod: &Pod, site: &SiteSpec) -> bool {
        !(self.own_selector)(site).is_empty() || label_value(pod, SITE_LABEL) == Some(site.name.as_str())
    }
}

impl PodCache {
    /// The parameters of a list that includes at least this process's own changes.
    fn list_params(&self) -> ListParams {
        let version = self.newest_version.load(Ordering::Relaxed);
        if version == 0 || self.lock().len() < MANY_GROUPS {
            return ListParams::default();
        }
        ListParams::default()
            .at(&version.to_string())
            .matching(VersionMatch::NotOlderThan)
    }

    /// A list's own version is not used, because the watch cache reaches that only with the next change of a pod.
    fn record_version(&self, pod: &Pod) {
        let version = pod.resource_version().and_then(|version| version.parse().ok());
        self.newest_version.fetch_max(version.unwrap_or(0), Ordering::Relaxed);
    }

    /// Whether the cache has a recent, nonempty pod list for every site in `wanted`.
    fn covers(&self, group: &GroupKey, wanted: &BTreeMap<SiteName, Labels>) -> bool {
        let known = self.lock();
        let Some(sites) = known.get(group) else { return false };
        wanted.keys().all(|site| {
            let known = sites.get(site).filter(|known| !known.pods.is_empty());
            known.is_some_and(|known| known.at.elapsed() < POD_CACHE_TTL)
        })
    }

    /// Returns the cached pods that need a change and satisfy `urgent`, each with its desired labels. The cache treats
    /// them as labelled from now on.
    fn pods_to_label<'w>(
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
                if has_different_labels(pod, labels) && urgent(pod, labels) {
                    found.push((pod.clone(), labels));
                    set_cached_labels(pod, labels);
                }
            }
        }
        found
    }

    /// Caches the pods of the sites in `wanted`, which now have the desired labels.
    fn store(&self, group: &GroupKey, wanted: &BTreeMap<SiteName, Labels>, pods: Vec<ListedPod<'_>>) {
        let at = Instant::now();
        let mut known = self.lock();
        let sites = known.entry(group.clone()).or_default();
        for site in wanted.keys() {
            sites.insert(site.clone(), SitePods { pods: Vec::new(), at });
        }
        for ListedPod { site, pod, labels } in pods {
            self.record_version(&pod);
            let metadata = pod.metadata;
            let mut pod = Pod::default();
            (pod.metadata.name, pod.metadata.uid, pod.metadata.labels) = (metadata.name, metadata.uid, metadata.labels);
            set_cached_labels(&mut pod, labels);
            if let Some(known) = sites.get_mut(&site) {
                known.pods.push(pod);
            }
        }
    }

    /// Drops the group from the cache after an error, so that the next call lists its pods.
    fn invalidate(&self, group: &GroupKey) {
        self.lock().remove(group);
        // After a restore of etcd, the server refuses the version as too large.
        self.newest_version.store(0, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<GroupKey, BTreeMap<SiteName, SitePods>>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates the labels of a cached pod.
fn set_cached_labels(pod: &mut Pod, labels: &Labels) {
    for (label, value) in labels {
        match value {
            Some(value) => drop(pod.labels_mut().insert((*label).to_owned(), (*value).to_owned())),
            None => drop(pod.labels_mut().remove(*label)),
        }
    }
}

/// Formats a label selector for the API server.
pub(crate) fn format_selector(selector: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

pub(crate) fn label_value<'a>(pod: &'a Pod, label: &str) -> Option<&'a str> {
    pod.labels().get(label).map(String::as_str)
}

/// Awaits a response for at most [`REQUEST_TIMEOUT`].
pub(crate) async fn with_request_timeout<T>(
    answer: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Failure> {
    await_with_timeout(REQUEST_TIMEOUT, answer).await
}

/// Sets all labels of one pod in a single patch. Returns `false` if the pod no longer exists.
async fn patch_labels(api: &Api<Pod>, known: &PodCache, pod: &Pod, labels: &Labels) -> Result<bool, PodError> {
    let name = pod.name_any();
    // The UID precondition protects a new pod that has since taken the same name.
    let patch = json!({ "metadata": { "uid": pod.uid(), "labels": labels } });
    match with_request_timeout(api.patch(&name, &patch_params(), &Patch::Merge(&patch))).await {
        Ok(patched) => {
            known.record_version(&patched);
            Ok(true)
        }
        Err(failure) if failure.is_absent(&name) => Ok(false),
        Err(failure) => Err(PodError::Patch { name, failure }),
    }
}

fn has_different_labels(pod: &Pod, labels: &Labels) -> bool {
    labels.iter().any(|(label, wanted)| label_value(pod, label) != *wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bloodraven_crd::read;

    fn pod(labels: &[(&str, &str)]) -> Pod {
        let labels: BTreeMap<&str, &str> = labels.iter().copied().collect();
        serde_json::from_value(json!({ "metadata": { "name": "a", "labels": labels } })).unwrap()
    }

    /// Pods are selected by the site's custom selector, or else by application and group and then matched by site
    /// label.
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
            known: &PodCache::default(),
            group: &group,
            application: "mysql",
            own_selector: |site| &site.pod_selector,
        };
        let [usual, own] = [&group.spec.sites[0], &group.spec.sites[1]];
        assert_eq!(
            pods.selector(usual),
            "app.kubernetes.io/name=mysql,app.kubernetes.io/instance=orders"
        );
        assert_eq!(pods.selector(own), "app=db,zone=west");
        assert!(
            pods.belongs_to_site(&pod(&[(SITE_LABEL, "iad")]), usual)
                && !pods.belongs_to_site(&pod(&[(SITE_LABEL, "ord")]), usual)
        );
        assert!(pods.belongs_to_site(&pod(&[]), own), "its own selector decides");
    }

    /// An urgent cached pod is labelled without a list request, and only once.
    #[test]
    fn known_pods_are_labelled_at_once() {
        let group = GroupKey::new("default", "orders");
        let [iad, pdx] = ["iad", "pdx"].map(SiteName::new);
        let [leads, follows] = ["primary", "replica"].map(|role| Labels::from([("role", Some(role))]));
        let known = PodCache::default();
        let wanted = BTreeMap::from([(iad.clone(), follows.clone()), (pdx.clone(), leads.clone())]);
        let to_label = |urgent| known.pods_to_label(&group, &wanted, urgent).len();
        assert_eq!(to_label(|_, _| true), 0, "no pod is known yet");
        let seen = |site: &SiteName, labels| ListedPod {
            site: site.clone(),
            pod: pod(&[]),
            labels,
        };
        known.store(&group, &wanted, vec![seen(&iad, &leads), seen(&pdx, &follows)]);
        assert_eq!(to_label(|_, _| false), 0, "no pod is urgent");
        assert_eq!(to_label(|_, labels| labels["role"] == Some("primary")), 1);
        assert_eq!(to_label(|_, _| true), 1, "the other one");
        assert_eq!(to_label(|_, _| true), 0);
    }

    /// The cache covers a request only if it has pods for every requested site.
    #[test]
    fn pods_are_known_by_site() {
        let group = GroupKey::new("default", "orders");
        let labels = Labels::from([("role", Some("primary"))]);
        let [iad, pdx] = ["iad", "pdx"].map(|site| BTreeMap::from([(SiteName::new(site), labels.clone())]));
        let both: BTreeMap<SiteName, Labels> = iad.clone().into_iter().chain(pdx.clone()).collect();
        let seen = |site: &str| {
            vec![ListedPod {
                site: SiteName::new(site),
                pod: pod(&[]),
                labels: &labels,
            }]
        };
        let known = PodCache::default();
        assert!(!known.covers(&group, &iad));
        known.store(&group, &iad, seen("iad"));
        assert!(known.covers(&group, &iad) && !known.covers(&group, &both));
        known.store(&group, &pdx, seen("pdx"));
        assert!(known.covers(&group, &both), "the first one is still known");
        known.store(&group, &iad, Vec::new());
        assert!(
            !known.covers(&group, &iad),
            "a site without pods may get one at any time"
        );
        known.invalidate(&group);
        assert!(!known.covers(&group, &pdx));
    }

    /// Every label is compared, and a label that should be absent counts as a difference, like a missing one.
    #[test]
    fn every_label_counts() {
        let leads = Labels::from([("role", Some("master")), ("traffic", Some("enabled"))]);
        let shed = Labels::from([("role", Some("master")), ("traffic", None)]);
        let [both, one] = [
            pod(&[("role", "master"), ("traffic", "enabled")]),
            pod(&[("role", "master")]),
        ];
        assert!(!has_different_labels(&both, &leads) && has_different_labels(&one, &leads));
        assert!(has_different_labels(&both, &shed) && !has_different_labels(&one, &shed));
        assert!(has_different_labels(
            &pod(&[("role", "replica"), ("traffic", "enabled")]),
            &leads
        ));
    }

    /// With many groups, a list may come from the watch cache if that has the newest known pod. With few groups, and
    /// after an error, it is consistent.
    #[test]
    fn many_groups_are_listed_from_the_watch_cache() {
        let known = PodCache::default();
        for version in ["100", "99"] {
            let mut patched = Pod::default();
            patched.metadata.resource_version = Some(version.to_owned());
            known.record_version(&patched);
        }
        for number in 0..MANY_GROUPS {
            assert_eq!(known.list_params(), ListParams::default());
            known.store(&GroupKey::new("shop", number.to_string()), &BTreeMap::new(), Vec::new());
        }
        assert_eq!(
            known.list_params(),
            ListParams::default().at("100").matching(VersionMatch::NotOlderThan)
        );
        known.invalidate(&GroupKey::new("shop", "other"));
        assert_eq!(known.list_params(), ListParams::default());
    }
}
