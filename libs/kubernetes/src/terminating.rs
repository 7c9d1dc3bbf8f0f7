//! Watches for MySQL pods that are terminating.

use std::collections::BTreeMap;

use bloodraven_ports::TerminatingPod;
use futures::{Stream, StreamExt};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};

use crate::pods::Pod;
use crate::publication::ROLE_LABEL;
use crate::watch::{ConstantBackoff, WATCH_TIMEOUT_SECONDS};
use crate::watch_api::watch_api;

/// Yields all terminating pods that have a role label, after each listing and whenever that set changes. The publisher
/// sets the label on every site's pods, whatever their selector, so the watch receives no other pods.
pub fn watch_terminating_pods(
    client: Client,
    namespace: Option<&str>,
) -> impl Stream<Item = Vec<TerminatingPod>> + Send + use<> {
    let api: Api<Pod> = watch_api(client, namespace);
    let config = watcher::Config::default()
        .labels(ROLE_LABEL)
        .timeout(WATCH_TIMEOUT_SECONDS);
    let mut pods = TerminatingPods::default();
    let mut is_failing = false;
    watcher(api, config).backoff(ConstantBackoff).filter_map(move |event| {
        if let (Err(error), false) = (&event, is_failing) {
            tracing::warn!(%error, "cannot watch pods; until this works, deleting the primary's pod causes an emergency failover");
        }
        // Every retry begins with `Init`, which needs no request.
        if !matches!(event, Ok(watcher::Event::Init)) {
            is_failing = event.is_err();
        }
        std::future::ready(event.ok().and_then(|event| pods.apply(event)))
    })
}

/// The terminating pods by UID.
#[derive(Default)]
struct TerminatingPods(BTreeMap<Option<String>, TerminatingPod>);

impl TerminatingPods {
    /// Applies an event, and returns the pods if they must be reported.
    fn apply(&mut self, event: watcher::Event<Pod>) -> Option<Vec<TerminatingPod>> {
        let is_due = match event {
            watcher::Event::Init => {
                self.0.clear();
                false
            }
            watcher::Event::InitApply(pod) => {
                self.insert(pod);
                false
            }
            watcher::Event::InitDone => true,
            watcher::Event::Apply(pod) => self.insert(pod),
            watcher::Event::Delete(pod) => self.0.remove(&pod.uid()).is_some(),
        };
        is_due.then(|| self.0.values().cloned().collect())
    }

    /// Returns whether the pod has just begun to terminate.
    fn insert(&mut self, pod: Pod) -> bool {
        let metadata = pod.metadata;
        let pod = TerminatingPod {
            namespace: metadata.namespace.unwrap_or_default(),
            labels: metadata.labels.unwrap_or_default(),
        };
        metadata.deletion_timestamp.is_some() && self.0.insert(metadata.uid, pod).is_none()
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

    fn reported(uid: &str) -> TerminatingPod {
        TerminatingPod {
            namespace: "shop".to_owned(),
            labels: BTreeMap::from([("id".to_owned(), uid.to_owned())]),
        }
    }

    /// A pod is reported once when it begins to terminate, and withdrawn when it is gone.
    #[test]
    fn only_changes_of_the_set_are_reported() {
        let mut pods = TerminatingPods::default();
        assert_eq!(pods.apply(Event::Apply(pod("a", false))), None);
        assert_eq!(pods.apply(Event::Apply(pod("a", true))), Some(vec![reported("a")]));
        assert_eq!(pods.apply(Event::Apply(pod("a", true))), None);
        assert_eq!(pods.apply(Event::Delete(pod("b", false))), None);
        assert_eq!(pods.apply(Event::Delete(pod("a", true))), Some(Vec::new()));
    }

    /// A listing is reported only when it is complete, even if it is empty, and replaces the earlier pods.
    #[test]
    fn a_listing_replaces_the_set() {
        let mut pods = TerminatingPods::default();
        assert_eq!(pods.apply(Event::InitDone), Some(Vec::new()));
        assert_eq!(pods.apply(Event::Apply(pod("a", true))), Some(vec![reported("a")]));
        assert_eq!(pods.apply(Event::Init), None);
        assert_eq!(pods.apply(Event::InitApply(pod("b", true))), None);
        assert_eq!(pods.apply(Event::InitApply(pod("c", false))), None);
        assert_eq!(pods.apply(Event::InitDone), Some(vec![reported("b")]));
    }
}
