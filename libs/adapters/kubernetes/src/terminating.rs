//! Watches for MySQL servers that are about to stop: pods that are deleted, and primaries that announce it in their Lease.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bloodraven_ports::SitePod;
use bloodraven_types::{GroupKey, SiteName};
use futures::{Stream, StreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ObjectMeta, PartialObjectMeta};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource};

use crate::lease::{STOPPING_LABEL, group_name};
use crate::pods::Pod;
use crate::publication::ROLE_LABEL;
use crate::watch::{WATCH_RETRY, WATCH_TIMEOUT_SECONDS};
use crate::watch_api::watch_api;

/// Yields the sites' pods in the namespaces where one of them is terminating, after each listing and each change. The
/// publisher sets the role label on every site's pods, whatever their selector, so the watch receives no other pods.
pub fn watch_terminating_pods(
    client: Client,
    namespace: Option<&str>,
) -> impl Stream<Item = Vec<SitePod>> + Send + use<> {
    watch_pods(client, namespace, ROLE_LABEL)
}

/// Yields the same for the caches' pods.
pub fn watch_terminating_caches(
    client: Client,
    namespace: Option<&str>,
) -> impl Stream<Item = Vec<SitePod>> + Send + use<> {
    watch_pods(client, namespace, crate::cache::ROLE_LABEL)
}

fn watch_pods(client: Client, namespace: Option<&str>, label: &str) -> impl Stream<Item = Vec<SitePod>> + Send + use<> {
    let api: Api<Pod> = watch_api(client, namespace);
    let mut pods = Objects::new(parse_pod);
    watch(api, label).filter_map(move |event| {
        std::future::ready(pods.apply(event).then(|| {
            let terminating = pods.known.values().filter(|pod| pod.is_terminating);
            let namespaces: BTreeSet<_> = terminating.map(|pod| &pod.namespace).collect();
            let affected = pods.known.values().filter(|pod| namespaces.contains(&pod.namespace));
            affected.cloned().collect()
        }))
    })
}

/// Yields the primaries whose sidecars announce that they are about to be stopped, after each listing and each change.
pub fn watch_stopping_primaries(
    client: Client,
    namespace: Option<&str>,
) -> impl Stream<Item = BTreeMap<GroupKey, SiteName>> + Send + use<> {
    let api: Api<PartialObjectMeta<Lease>> = watch_api(client, namespace);
    let mut leases = Objects::new(|lease| {
        let group = GroupKey::new(lease.namespace?, group_name(&lease.name?)?);
        Some((group, SiteName::new(lease.labels?.get(STOPPING_LABEL)?)))
    });
    watch(api, STOPPING_LABEL).filter_map(move |event| {
        std::future::ready(leases.apply(event).then(|| leases.known.values().cloned().collect()))
    })
}

fn watch<K>(
    api: Api<PartialObjectMeta<K>>,
    label: &str,
) -> impl Stream<Item = watcher::Event<PartialObjectMeta<K>>> + Send + use<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + 'static,
{
    let config = watcher::Config::default().labels(label).timeout(WATCH_TIMEOUT_SECONDS);
    let mut is_failing = false;
    watcher(api, config).backoff(WATCH_RETRY).filter_map(move |event| {
        if let (Err(error), false) = (&event, is_failing) {
            tracing::warn!(%error, "cannot watch {}; until this works, stopping the primary's pod can cause an emergency failover", K::plural(&()));
        }
        // Every retry begins with `Init`, which needs no request.
        if !matches!(event, Ok(watcher::Event::Init)) {
            is_failing = event.is_err();
        }
        std::future::ready(event.ok())
    })
}

fn parse_pod(pod: ObjectMeta) -> Option<SitePod> {
    Some(SitePod {
        namespace: pod.namespace?,
        labels: pod.labels?,
        is_terminating: pod.deletion_timestamp.is_some(),
        is_in_stateful_set: pod
            .owner_references
            .iter()
            .flatten()
            .any(|owner| owner.kind == "StatefulSet"),
    })
}

/// The watched objects by UID.
struct Objects<T> {
    known: BTreeMap<Option<String>, T>,
    parse: fn(ObjectMeta) -> Option<T>,
}

impl<T: Clone + PartialEq> Objects<T> {
    const fn new(parse: fn(ObjectMeta) -> Option<T>) -> Self {
        Self {
            known: BTreeMap::new(),
            parse,
        }
    }

    /// Applies an event, and returns whether the objects must be reported.
    fn apply<K>(&mut self, event: watcher::Event<PartialObjectMeta<K>>) -> bool {
        match event {
            watcher::Event::Init => {
                self.known.clear();
                false
            }
            watcher::Event::InitApply(object) => {
                self.insert(object.metadata);
                false
            }
            watcher::Event::InitDone => true,
            watcher::Event::Apply(object) => self.insert(object.metadata),
            watcher::Event::Delete(object) => self.known.remove(&object.metadata.uid).is_some(),
        }
    }

    /// Returns whether the object is new or has changed.
    fn insert(&mut self, mut metadata: ObjectMeta) -> bool {
        let uid = metadata.uid.take();
        (self.parse)(metadata).is_some_and(|object| self.known.insert(uid, object.clone()) != Some(object))
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, is_terminating: bool) -> Pod {
        let deleted = is_terminating.then_some("2026-04-20T14:32:00Z");
        let metadata =
            json!({ "uid": uid, "namespace": "shop", "labels": { "id": uid }, "deletionTimestamp": deleted });
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    /// A pod is reported when it appears, begins to terminate and is gone, but not for other changes.
    #[test]
    fn only_changes_of_the_set_are_reported() {
        let mut pods = Objects::new(parse_pod);
        assert!(pods.apply(Event::Apply(pod("a", false))));
        assert!(pods.apply(Event::Apply(pod("a", true))));
        assert!(pods.known.values().all(|pod| pod.is_terminating));
        assert!(!pods.apply(Event::Apply(pod("a", true))));
        assert!(!pods.apply(Event::Delete(pod("b", false))));
        assert!(pods.apply(Event::Delete(pod("a", true))) && pods.known.is_empty());
    }

    /// A listing is reported only when it is complete, even if it is empty, and replaces the earlier pods.
    #[test]
    fn a_listing_replaces_the_set() {
        let mut pods = Objects::new(parse_pod);
        let events = [
            Event::InitDone,
            Event::Apply(pod("a", true)),
            Event::Init,
            Event::InitApply(pod("b", true)),
            Event::InitDone,
        ];
        assert_eq!(events.map(|event| pods.apply(event)), [true, true, false, false, true]);
        assert_eq!(pods.known.keys().flatten().collect::<Vec<_>>(), ["b"]);
    }
}
