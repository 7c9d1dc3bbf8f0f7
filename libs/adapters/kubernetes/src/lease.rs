//! Stores the write lease as a `coordination.k8s.io/Lease`. Reads bypass the watch cache. Writes are conditional on the
//! UID and resource version, and are never retried.
//!
//! `holderIdentity` is set only while the lease is held, so that `kubectl get lease` shows which server may accept
//! writes. An annotation records the last holder. `renewTime` is informational: no component compares it with a clock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bloodraven_ports::{Clock, LeaseChange, LeaseError, LeaseStore};
use bloodraven_types::lease::{HOLDER_ANNOTATION, STATE_ANNOTATION};
use bloodraven_types::{
    GroupKey, HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, ObjectUid, ResourceVersion,
    SiteName, Timestamp, WriteLease,
};
use futures::{Stream, StreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{GetParams, ObjectMeta, PartialObjectMeta, Patch};
use kube::core::Request;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::adaptive_timeout::AdaptiveTimeout;
use crate::failure::Failure;
use crate::requests::{BuiltRequest, await_with_timeout, patch_params, post_params, with_timeout};
use crate::watch::WATCH_TIMEOUT_SECONDS;
use crate::watch_api::watch_api;

/// Label of every write lease, which keeps the far more numerous Leases of nodes and leaders out of the watch.
const WRITE_LEASE_LABEL: &str = "bloodraven.shipstream.io/is-write-lease";

/// Label of a write lease whose holder's server is about to be stopped. Its value is the holder's site.
pub(crate) const STOPPING_LABEL: &str = "bloodraven.shipstream.io/stopping-holder";

/// Annotation for the sites whose sidecars the holder may ask for promises, as `<holder's site>:<site>,<site>`. The
/// holder's site is included because an older release leaves this annotation unchanged when the holder changes.
const PEERS_ANNOTATION: &str = "bloodraven.shipstream.io/write-lease-peers";

/// Stores write leases in the API server.
#[derive(Clone)]
pub struct KubernetesLeases {
    client: Client,
    /// The clock for `renewTime`, which is informational.
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    timeout: AdaptiveTimeout,
    is_stopping: Arc<AtomicBool>,
}

impl KubernetesLeases {
    /// Creates the adapter. Each request times out after `timeout`, or later while the API server is slow.
    pub fn new(client: Client, clock: impl Clock, timeout: Duration) -> Self {
        Self {
            client,
            now: Arc::new(move || clock.now()),
            timeout: AdaptiveTimeout::new(timeout),
            is_stopping: Arc::default(),
        }
    }

    /// Sets whether the writes of this adapter and its clones announce that the holder's server is about to be stopped.
    /// The announcement is part of the next renewal, so only the primary's own sidecar can make it.
    pub fn announce_stop(&self, is_stopping: bool) {
        self.is_stopping.store(is_stopping, Ordering::Relaxed);
    }

    /// The name of a group's lease.
    pub fn name(group: &GroupKey) -> String {
        format!("mysql-{}-writer", group.name)
    }

    async fn send(&self, request: BuiltRequest) -> Result<Value, Failure> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        let method = request.method().clone();
        let send = |limit| async move {
            await_with_timeout(limit, self.client.request(with_timeout(Ok(request), limit)?)).await
        };
        self.timeout.run(method, send).await
    }

    async fn put(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
        dry_run: bool,
    ) -> Result<Value, LeaseError> {
        let name = Self::name(group);
        let now = format!("{:.6}", (self.now)().inner());
        let mut body = body(group, &name, over, content, &now);
        let requests = Request::new(path(group));
        let written = if over.is_some() {
            if let Some(Value::Object(labels)) = body.pointer_mut("/metadata/labels") {
                let site = self.is_stopping.load(Ordering::Relaxed).then_some(&content.holder.site);
                labels.insert(STOPPING_LABEL.to_owned(), json!(site));
            }
            let mut params = patch_params();
            params.dry_run = dry_run;
            self.send(requests.patch(&name, &params, &Patch::Merge(&body))).await
        } else {
            self.create(&requests, &name, body.to_string().into_bytes(), dry_run)
                .await
        };
        let version = over.map(|over| over.version.to_string()).unwrap_or_default();
        written.map_err(|failure| to_lease_error(failure, group, &version, &name))
    }

    /// RBAC can limit `create` to one name only for a PUT, whose path has the name. Without a resource version, a PUT never
    /// replaces a Lease.
    async fn create(&self, requests: &Request, name: &str, body: Vec<u8>, dry_run: bool) -> Result<Value, Failure> {
        let mut params = post_params();
        params.dry_run = dry_run;
        match self.send(requests.create(&params, body.clone())).await {
            Err(failure) if failure.is_forbidden() => self.send(requests.replace(name, &params, body)).await,
            outcome => outcome,
        }
    }
}

impl LeaseStore for KubernetesLeases {
    async fn read_lease(&self, group: &GroupKey) -> Result<Option<WriteLease>, LeaseError> {
        let name = Self::name(group);
        // No resourceVersion parameter: the server must answer from storage, not from its watch cache.
        match self
            .send(Request::new(path(group)).get(&name, &GetParams::default()))
            .await
        {
            Ok(object) => read(group, &object).map(Some),
            Err(failure) if failure.is_absent(&name) => Ok(None),
            Err(failure) => Err(to_lease_error(failure, group, "", &name)),
        }
    }

    async fn write_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> Result<WriteLease, LeaseError> {
        let object = self.put(group, over, content, false).await?;
        read(group, &object)
    }

    async fn dry_run_lease_write(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> Result<(), LeaseError> {
        self.put(group, over, content, true).await.map(drop)
    }
}

/// Watches the write leases in one namespace or in all. A Lease that only an older release has written is not reported.
pub fn watch_write_leases(client: Client, namespace: Option<&str>) -> impl Stream<Item = LeaseChange> + Send + use<> {
    let api: Api<PartialObjectMeta<Lease>> = watch_api(client, namespace);
    let config = watcher::Config::default()
        .labels(WRITE_LEASE_LABEL)
        .timeout(WATCH_TIMEOUT_SECONDS);
    let mut is_failing = false;
    let leases = watcher(api, config).applied_objects().default_backoff();
    leases.filter_map(move |lease| {
        if let (Err(error), false) = (&lease, std::mem::replace(&mut is_failing, lease.is_err())) {
            tracing::warn!(%error, "cannot watch the write leases; until this works, emergency failovers start up to two probes later");
        }
        std::future::ready(lease.ok().and_then(|lease| parse_change(lease.metadata)))
    })
}

/// The inverse of [`KubernetesLeases::name`].
pub(crate) fn group_name(lease: &str) -> Option<&str> {
    lease.strip_prefix("mysql-")?.strip_suffix("-writer")
}

fn parse_change(metadata: ObjectMeta) -> Option<LeaseChange> {
    let (name, annotations) = (metadata.name?, metadata.annotations?);
    let group = group_name(&name)?;
    let holder: HolderIdentity = annotations.get(HOLDER_ANNOTATION)?.parse().ok()?;
    let is_released = annotations.get(STATE_ANNOTATION)? == LeaseState::Released.as_str();
    Some(LeaseChange {
        group: GroupKey::new(metadata.namespace?, group),
        version: ResourceVersion::new(metadata.resource_version?),
        released_by: is_released.then_some(holder.site),
    })
}

fn path(group: &GroupKey) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", group.namespace)
}

fn body(group: &GroupKey, name: &str, over: Option<&WriteLease>, content: &LeaseContent, now: &str) -> Value {
    let held = content.state == LeaseState::Held;
    let is_new_epoch = over.is_none_or(|over| over.epoch != content.epoch);
    let mut metadata = json!({
        "name": name,
        "namespace": group.namespace,
        "labels": { WRITE_LEASE_LABEL: "true" },
        "annotations": { STATE_ANNOTATION: content.state.as_str(), HOLDER_ANNOTATION: content.holder.to_string() },
    });
    let peers = content.peers.as_ref().map(|peers| {
        let names: Vec<&str> = peers.iter().map(SiteName::as_str).collect();
        format!("{}:{}", content.holder.site, names.join(","))
    });
    // In a patch, null removes the previous holder's peers. On creation there is nothing to remove.
    if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut)
        && (peers.is_some() || over.is_some())
    {
        annotations.insert(PEERS_ANNOTATION.to_owned(), json!(peers));
    }
    if let (Some(over), Some(metadata)) = (over, metadata.as_object_mut()) {
        metadata.insert("uid".to_owned(), json!(over.uid));
        metadata.insert("resourceVersion".to_owned(), json!(over.version));
    }
    let mut spec = json!({
        "holderIdentity": held.then(|| content.holder.to_string()),
        "leaseDurationSeconds": content.duration.as_seconds(),
        "leaseTransitions": content.epoch.get(),
        "renewTime": now,
    });
    if let (true, Some(spec)) = (is_new_epoch, spec.as_object_mut()) {
        spec.insert("acquireTime".to_owned(), json!(now));
    }
    json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec })
}

fn read(group: &GroupKey, object: &Value) -> Result<WriteLease, LeaseError> {
    let malformed = |what: &str, value: &Value| LeaseError::Malformed {
        group: group.clone(),
        detail: format!("{what} is {value}"),
    };
    let text = |pointer: &str, what: &str| {
        let value = object.pointer(pointer).unwrap_or(&Value::Null);
        value.as_str().ok_or_else(|| malformed(what, value))
    };
    let number = |pointer: &str, what: &str| {
        let value = object.pointer(pointer).unwrap_or(&Value::Null);
        value.as_u64().ok_or_else(|| malformed(what, value))
    };
    let annotation = |name: &str| {
        let value = object.pointer("/metadata/annotations").and_then(|all| all.get(name));
        let value = value.unwrap_or(&Value::Null);
        value.as_str().ok_or_else(|| malformed(name, value))
    };
    let state = match annotation(STATE_ANNOTATION)? {
        "Held" => LeaseState::Held,
        "Revoked" => LeaseState::Revoked,
        "Released" => LeaseState::Released,
        other => return Err(malformed(STATE_ANNOTATION, &json!(other))),
    };
    let holder: HolderIdentity = annotation(HOLDER_ANNOTATION)?
        .parse()
        .map_err(|error| LeaseError::Malformed {
            group: group.clone(),
            detail: format!("{HOLDER_ANNOTATION}: {error}"),
        })?;
    let shown = object.pointer("/spec/holderIdentity").and_then(Value::as_str);
    if state == LeaseState::Held && shown != Some(holder.to_string().as_str()) {
        return Err(malformed("holderIdentity of a held lease", &json!(shown)));
    }
    let seconds = number("/spec/leaseDurationSeconds", "leaseDurationSeconds")?;
    let peers = peers(object, &holder);
    Ok(WriteLease {
        uid: ObjectUid::new(text("/metadata/uid", "uid")?),
        version: ResourceVersion::new(text("/metadata/resourceVersion", "resourceVersion")?),
        state,
        holder,
        duration: LeaseDuration::seconds(u32::try_from(seconds).unwrap_or(u32::MAX)),
        epoch: LeaseEpoch::new(number("/spec/leaseTransitions", "leaseTransitions")?),
        peers,
    })
}

fn peers(object: &Value, holder: &HolderIdentity) -> Option<BTreeSet<SiteName>> {
    let annotation = object
        .pointer("/metadata/annotations")?
        .get(PEERS_ANNOTATION)?
        .as_str()?;
    let (of, names) = annotation.split_once(':')?;
    if of != holder.site.as_str() {
        return None;
    }
    let names = names.split(',').filter(|name| !name.is_empty());
    Some(names.map(SiteName::new).collect())
}

/// Maps a failure to a [`LeaseError`]. A deleted or recreated Lease is a conflict, because the expected version no
/// longer exists.
fn to_lease_error(failure: Failure, group: &GroupKey, version: &str, name: &str) -> LeaseError {
    let is_outdated = failure.is_absent(name) || failure.lacks_resource_version();
    let group = group.clone();
    match failure {
        Failure::NoResponse(detail) => LeaseError::NoResponse { group, detail },
        Failure::Status(status) => match status.code {
            409 => LeaseError::Conflict {
                group,
                version: version.to_owned(),
            },
            404 | 422 if is_outdated || status.code == 422 && !version.is_empty() => LeaseError::Conflict {
                group,
                version: version.to_owned(),
            },
            400..=407 | 410..=499 => LeaseError::Refused {
                group,
                code: status.code,
                detail: status.message.clone(),
            },
            code => LeaseError::NoResponse {
                group,
                detail: format!("{code}: {}", status.message),
            },
        },
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn lease() -> WriteLease {
        WriteLease {
            uid: ObjectUid::new("u1"),
            version: ResourceVersion::new("7"),
            state: LeaseState::Held,
            holder: "iad/6b0f3c53-0000-4000-8000-000000000001".parse().unwrap(),
            duration: LeaseDuration::seconds(10),
            epoch: LeaseEpoch::new(3),
            peers: Some(["ord", "pdx"].map(SiteName::new).into()),
        }
    }

    /// X-LEASE-01: a lease round-trips in every state, including its UID and version, and only a held lease has a
    /// `holderIdentity`.
    #[test]
    fn leases_read_back() {
        let group = GroupKey::new("default", "orders");
        for state in [LeaseState::Held, LeaseState::Revoked, LeaseState::Released] {
            let lease = WriteLease { state, ..lease() };
            let written = body(
                &group,
                "mysql-orders-writer",
                Some(&lease),
                &lease.content(),
                "2026-01-01T00:00:00.000000Z",
            );
            assert_eq!(read(&group, &written).unwrap(), lease);
            assert_eq!(written["spec"]["holderIdentity"].is_string(), state == LeaseState::Held);
        }
    }

    /// X-LEASE-01: a lease that was edited into an invalid state is rejected as malformed.
    #[test]
    fn nonsense_is_refused() {
        let group = GroupKey::new("default", "orders");
        let lease = lease();
        let valid = body(
            &group,
            "mysql-orders-writer",
            Some(&lease),
            &lease.content(),
            "2026-01-01T00:00:00.000000Z",
        );
        for (pointer, value) in [
            (
                "/spec/holderIdentity",
                json!("pdx/6b0f3c53-0000-4000-8000-000000000002"),
            ),
            ("/spec/leaseTransitions", json!("3")),
            ("/spec/leaseDurationSeconds", Value::Null),
            ("/metadata/annotations", json!({})),
        ] {
            let mut edited = valid.clone();
            *edited.pointer_mut(pointer).unwrap() = value;
            assert_matches!(read(&group, &edited), Err(LeaseError::Malformed { .. }), "{pointer}");
        }
    }
}
