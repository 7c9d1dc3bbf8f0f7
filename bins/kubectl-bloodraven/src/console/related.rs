//! Reads the objects that belong to a group: its write lease, its proxies, its last refusal and the user's permission.
//! The user may lack access to any of them, so each fails separately.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bloodraven_types::lease::{HOLDER_ANNOTATION, STATE_ANNOTATION};
use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL};
use bloodraven_types::{Group, HolderIdentity, LeaseState};
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::lookups::{Lookups, Reading};
use crate::cluster::api::ApiServer;
use crate::output::verdict::{Badge, Level};

const LEASE_INTERVAL: Duration = Duration::from_millis(400);
const PROXY_INTERVAL: Duration = Duration::from_secs(3);
/// Listing Events scans the namespace, so it is frequent only after an action.
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
const REFUSAL_INTERVAL: Duration = Duration::from_secs(1);
/// The `app.kubernetes.io/name` of a proxy's pod.
const PROXY_APPLICATION: &str = "bloodraven-proxy";

#[derive(Default)]
pub(super) struct Related {
    leases: Lookups<Option<Lease>>,
    proxies: Lookups<Vec<Value>>,
    refusals: Lookups<Option<String>>,
    permissions: Lookups<bool>,
    acted_at: Mutex<Option<Instant>>,
}

/// The latest results for one group.
#[derive(Default)]
pub(super) struct RelatedView {
    pub(super) lease: Value,
    pub(super) proxies: Value,
    pub(super) refusal: Option<String>,
    /// Why the user cannot act on the group.
    pub(super) denial: Option<&'static str>,
}

impl Related {
    /// Notes that a request was just made. Some refusals appear only as an Event.
    pub(super) fn expect_refusal(&self) {
        *self.acted_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(super) fn of(&self, server: &ApiServer, group: &Group) -> RelatedView {
        let key = &group.key;
        let lease = if group.spec.write_lease.enabled {
            let name = format!("mysql-{}-writer", key.name);
            let read = |server: ApiServer| async move { server.lease(&name).await };
            to_view(self.leases.get(server, key, LEASE_INTERVAL, read), describe_lease)
        } else {
            json!({ "badge": Level::Neutral.badge("Disabled") })
        };
        let acted_at = *self.acted_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_expected = acted_at.is_some_and(|time| time.elapsed() < SLOW_INTERVAL);
        let interval = if is_expected { REFUSAL_INTERVAL } else { SLOW_INTERVAL };
        let refusal = self.refusals.get(server, key, interval, |server| {
            let group = group.clone();
            async move { crate::commands::explain::last_refusal(&server, &group).await }
        });
        let proxies = self.proxies.get(server, key, PROXY_INTERVAL, |server| {
            list_proxies(server, key.name.clone())
        });
        let allowed = self
            .permissions
            .get(server, key, SLOW_INTERVAL, |server| may_patch(server, key.name.clone()));
        RelatedView {
            lease,
            proxies: to_view(proxies, |pods| json!({ "pods": pods.value })),
            refusal: refusal.and_then(|result| result.ok()?.value),
            // Only a hint: the API server decides on each write.
            denial: matches!(allowed, Some(Ok(Reading { value: false, .. })))
                .then_some("your account lacks the permission to patch this group"),
        }
    }
}

fn to_view<T>(result: Option<Result<T, String>>, describe: impl FnOnce(T) -> Value) -> Value {
    result.map_or(Value::Null, |result| {
        result.map_or_else(|error| json!({ "error": error }), describe)
    })
}

/// The remaining time counts from when this process saw the renewal, because `renewTime` is from another machine's
/// clock.
pub(super) fn describe_lease(reading: Reading<Option<Lease>>) -> Value {
    let Some(lease) = reading.value else {
        return json!({ "badge": Level::Warning.badge("Not created") });
    };
    let annotation = |name| lease.annotations().get(name).map(String::as_str);
    let holder = annotation(HOLDER_ANNOTATION).and_then(|holder| holder.parse::<HolderIdentity>().ok());
    let state = annotation(STATE_ANNOTATION).unwrap_or("Unknown");
    let spec = lease.spec.clone().unwrap_or_default();
    let duration = f64::from(spec.lease_duration_seconds.unwrap_or_default());
    let remaining = duration - reading.since.elapsed().as_secs_f64();
    let (badge, remaining) = if state != LeaseState::Held.as_str() {
        (Level::Warning.badge(state), None)
    } else if remaining <= 0.0 {
        (Level::Critical.badge("Not renewed"), Some(0.0))
    } else if reading.has_changed {
        (Level::Healthy.badge(state), Some(remaining))
    } else {
        (Level::Neutral.badge("Awaiting a renewal"), None)
    };
    json!({
        "badge": badge,
        "holder": holder.map(|holder| holder.site),
        "epoch": spec.lease_transitions,
        "duration": duration,
        "remaining": remaining,
    })
}

async fn list_proxies(server: ApiServer, group: String) -> anyhow::Result<Vec<Value>> {
    let pods =
        Api::<DynamicObject>::namespaced_with(server.client(), server.namespace(), &ApiResource::erase::<Pod>(&()));
    let selector = format!("{NAME_LABEL}={PROXY_APPLICATION},{INSTANCE_LABEL}={group}");
    // The API server's cache is recent enough, and spares etcd a scan of the namespace.
    let found = pods.list(&ListParams::default().labels(&selector).match_any()).await;
    let describe = |pod: &DynamicObject| json!({ "name": pod.name_any(), "badge": pod_badge(pod) });
    Ok(found.context("listing pods")?.iter().map(describe).collect())
}

fn pod_badge(pod: &DynamicObject) -> Badge {
    let conditions = pod.data.pointer("/status/conditions").and_then(Value::as_array);
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    if pod.metadata.deletion_timestamp.is_some() {
        Level::Neutral.badge("Terminating")
    } else if conditions.is_some_and(|conditions| conditions.iter().any(is_ready)) {
        Level::Healthy.badge("Ready")
    } else {
        Level::Warning.badge("Not ready")
    }
}

async fn may_patch(server: ApiServer, group: String) -> anyhow::Result<bool> {
    let review: SelfSubjectAccessReview = serde_json::from_value(json!({ "spec": { "resourceAttributes": {
        "verb": "patch",
        "group": bloodraven_crd::API_GROUP,
        "resource": bloodraven_crd::PLURAL,
        "namespace": server.namespace(),
        "name": group,
    }}}))?;
    let review = Api::all(server.client())
        .create(&PostParams::default(), &review)
        .await?;
    Ok(review.status.is_none_or(|status| status.allowed))
}
