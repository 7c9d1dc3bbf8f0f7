//! Lists and watches deployment holds, and deletes those that have expired or been revoked.

use std::time::Duration;

use bloodraven_crd::{GROUP_LABEL, HOLD_KIND, HOLD_KIND_LABEL, read_hold};
use bloodraven_ports::{HoldEvent, HoldStore, StoreError};
use bloodraven_types::GroupKey;
use bloodraven_types::hold::DeploymentHold;
use futures::{Stream, StreamExt, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};

use crate::failure::Failure;
use crate::requests::await_with_timeout;
use crate::watch::{WATCH_RETRY, WATCH_TIMEOUT_SECONDS};
use crate::watch_api::watch_api;

/// Timeout for deleting a hold. The caller retries.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);

/// Deletes deployment holds, using the permissions of its client.
#[derive(Clone)]
pub struct KubernetesHolds(Client);

/// Lists the holds of one group with a quorum read.
pub(crate) async fn list(client: &Client, key: &GroupKey, limit: Duration) -> Result<Vec<DeploymentHold>, Failure> {
    let api: Api<Lease> = Api::namespaced(client.clone(), &key.namespace);
    let selector = format!("{HOLD_KIND_LABEL}={HOLD_KIND},{GROUP_LABEL}={}", key.name);
    let params = ListParams::default().labels(&selector);
    let found = await_with_timeout(limit, api.list(&params)).await?;
    Ok(found.items.iter().filter_map(read_hold).collect())
}

impl KubernetesHolds {
    /// Creates the adapter.
    pub const fn new(client: Client) -> Self {
        Self(client)
    }
}

impl HoldStore for KubernetesHolds {
    async fn delete_hold(&self, hold: &DeploymentHold) -> Result<bool, StoreError> {
        let api: Api<Lease> = Api::namespaced(self.0.clone(), &hold.group.namespace);
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(hold.uid.to_string()),
                resource_version: Some(hold.resource_version.to_string()),
            }),
            ..DeleteParams::default()
        };
        let Err(failure) = await_with_timeout(DELETE_TIMEOUT, api.delete(&hold.name, &params)).await else {
            return Ok(true);
        };
        if failure.is_absent(&hold.name) {
            return Ok(false);
        }
        match failure.into_store_error(&hold.group, hold.resource_version.as_str()) {
            StoreError::Conflict { .. } => Ok(false),
            error @ (StoreError::NotFound { .. }
            | StoreError::Refused { .. }
            | StoreError::Ambiguous { .. }
            | StoreError::Malformed { .. }) => Err(error),
        }
    }
}

/// Watches the holds in one namespace or in all. The stream never ends: after a failure, it lists the holds again.
pub fn watch_holds(client: Client, namespace: Option<&str>) -> impl Stream<Item = HoldEvent> + Send + use<> {
    let api: Api<Lease> = watch_api(client, namespace);
    let config = watcher::Config::default()
        .labels(&format!("{HOLD_KIND_LABEL}={HOLD_KIND}"))
        .timeout(WATCH_TIMEOUT_SECONDS);
    watcher(api, config)
        .backoff(WATCH_RETRY)
        .scan(Vec::new(), |listed, event| {
            let event = match event {
                Ok(event) => to_hold_event(listed, event),
                Err(error) => {
                    tracing::warn!(error = %error, "watching deployment holds failed; listing them again");
                    None
                }
            };
            std::future::ready(Some(stream::iter(event)))
        })
        .flatten()
}

fn to_hold_event(listed: &mut Vec<DeploymentHold>, event: watcher::Event<Lease>) -> Option<HoldEvent> {
    match event {
        watcher::Event::Init => {
            listed.clear();
            None
        }
        watcher::Event::InitApply(lease) => {
            listed.extend(read_hold(&lease));
            None
        }
        watcher::Event::InitDone => Some(HoldEvent::Listed(std::mem::take(listed))),
        watcher::Event::Apply(lease) => read_hold(&lease).map(|hold| HoldEvent::Applied(Box::new(hold))),
        watcher::Event::Delete(lease) => read_hold(&lease).map(|hold| HoldEvent::Deleted {
            uid: hold.uid,
            group: hold.group,
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use serde_json::json;

    fn lease(uid: &str) -> Lease {
        serde_json::from_value(json!({
            "metadata": {
                "namespace": "shop", "name": uid, "uid": uid, "resourceVersion": "1",
                "labels": { GROUP_LABEL: "orders", HOLD_KIND_LABEL: HOLD_KIND },
            },
        }))
        .unwrap()
    }

    /// An interrupted list reports nothing. A complete list reports all holds at once, so that a hold deleted during a
    /// gap in the watch is noticed. report: B56
    #[test]
    fn only_a_complete_listing_is_reported() {
        let mut listed = Vec::new();
        let mut handle = |event| to_hold_event(&mut listed, event);
        assert_eq!(handle(watcher::Event::Init), None);
        assert_eq!(handle(watcher::Event::InitApply(lease("a"))), None);
        assert_eq!(handle(watcher::Event::Init), None);
        assert_eq!(handle(watcher::Event::InitApply(lease("b"))), None);
        let Some(HoldEvent::Listed(all)) = handle(watcher::Event::InitDone) else {
            panic!("expected a Listed event")
        };
        assert_eq!(all.len(), 1);
        assert_eq!(all[0].uid.as_str(), "b");
        assert_matches!(handle(watcher::Event::Apply(lease("c"))), Some(HoldEvent::Applied(_)));
        assert_matches!(
            handle(watcher::Event::Delete(lease("c"))),
            Some(HoldEvent::Deleted { .. })
        );
    }
}
