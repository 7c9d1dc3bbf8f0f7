//! Leader election: a component's Lease, and a client that stops sending writes once its process is not the leader.
//!
//! `holderIdentity` is `<pod>/<process>` while there is a leader, and absent once the Lease is released. `renewTime` is
//! informational: no component compares it with a clock.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{Clock, LeaderError, LeaderStore, Leadership};
use bloodraven_types::{
    LeaderContent, LeaderLease, LeaseDuration, ObjectUid, ReplicaIdentity, ResourceVersion, Timestamp,
};
use futures::{Stream, StreamExt};
use http::Method;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{GetParams, Patch};
use kube::client::Body;
use kube::core::Request;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::adaptive_timeout::AdaptiveTimeout;
use crate::failure::Failure;
use crate::requests::{BuiltRequest, await_with_timeout, patch_params, post_params};
use crate::watch::{WATCH_RETRY, WATCH_TIMEOUT_SECONDS};
use crate::watch_api::watch_api;

/// Each request in flight needs a connection of its own. Without a limit, a slow API server would also have to perform a
/// TLS handshake for every group.
const MAX_REQUESTS_IN_FLIGHT: usize = 48;
/// Annotation for the boot ID of the leader's host.
const BOOT_ID_ANNOTATION: &str = "bloodraven.shipstream.io/leader-boot";

/// APIs that a non-leader may write to: Events, and reviews of its own permissions.
const NON_LEADER_APIS: [&str; 2] = ["/apis/events.k8s.io/", "/apis/authorization.k8s.io/"];

/// The leader election Lease of one component.
#[derive(Clone)]
pub struct KubernetesLeaders {
    client: Client,
    namespace: String,
    name: String,
    /// The clock for `renewTime`, which is informational.
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    timeout: AdaptiveTimeout,
}

impl KubernetesLeaders {
    /// Creates the adapter for the Lease `name`. Each request times out after `timeout`, or later while the API server
    /// is slow. `namespace` defaults to the client's, which in a pod is the pod's namespace.
    pub fn new(client: Client, namespace: Option<&str>, name: &str, clock: impl Clock, timeout: Duration) -> Self {
        Self {
            namespace: namespace.map_or_else(|| client.default_namespace().to_owned(), str::to_owned),
            client,
            name: name.to_owned(),
            now: Arc::new(move || clock.now()),
            timeout: AdaptiveTimeout::new(timeout),
        }
    }

    /// Namespace and name, for messages.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// Returns notifications that the Lease may have changed. Callers read the Lease before acting.
    pub fn changes(&self) -> impl Stream<Item = ()> + Send + use<> {
        let api: Api<Lease> = watch_api(self.client.clone(), Some(&self.namespace));
        let one = watcher::Config::default()
            .fields(&format!("metadata.name={}", self.name))
            .timeout(WATCH_TIMEOUT_SECONDS);
        // Watch errors can be ignored, because the Lease is also polled.
        watcher(api, one).backoff(WATCH_RETRY).map(drop)
    }

    fn requests(&self) -> Request {
        Request::new(format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases",
            self.namespace
        ))
    }

    async fn send(&self, request: BuiltRequest) -> Result<Value, Failure> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        let method = request.method().clone();
        self.timeout
            .run(method, |limit| await_with_timeout(limit, self.client.request(request)))
            .await
    }

    fn failed(&self, detail: impl ToString) -> LeaderError {
        LeaderError::Failed {
            lease: self.full_name(),
            detail: detail.to_string(),
        }
    }

    fn body(&self, over: Option<&LeaderLease>, content: &LeaderContent) -> Value {
        let now = format!("{:.6}", (self.now)().inner());
        let holder = content.holder.as_ref();
        let mut metadata = json!({
            "name": self.name,
            "namespace": self.namespace,
            "annotations": { BOOT_ID_ANNOTATION: holder.and_then(|holder| holder.boot.as_deref()) },
        });
        if let (Some(over), Some(metadata)) = (over, metadata.as_object_mut()) {
            metadata.insert("uid".to_owned(), json!(over.uid));
            metadata.insert("resourceVersion".to_owned(), json!(over.version));
        }
        let mut spec = json!({
            "holderIdentity": holder.map(ToString::to_string),
            "leaseDurationSeconds": content.duration.as_seconds(),
            "leaseTransitions": content.transitions,
            "renewTime": now,
        });
        let same = over.is_some_and(|over| over.content.holder == content.holder);
        if let (false, Some(spec)) = (same, spec.as_object_mut()) {
            spec.insert("acquireTime".to_owned(), json!(now));
        }
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec })
    }

    fn parse_lease(&self, object: &Value) -> Result<LeaderLease, LeaderError> {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64);
        let required = |pointer: &str| text(pointer).ok_or_else(|| self.failed(format!("field {pointer} is missing")));
        let boot = object
            .pointer("/metadata/annotations")
            .and_then(|annotations| annotations.get(BOOT_ID_ANNOTATION))
            .and_then(Value::as_str);
        // A manual edit must not prevent every pod from becoming leader, so missing fields get their minimum values.
        let seconds = number("/spec/leaseDurationSeconds").and_then(|seconds| u32::try_from(seconds).ok());
        Ok(LeaderLease {
            uid: ObjectUid::new(required("/metadata/uid")?),
            version: ResourceVersion::new(required("/metadata/resourceVersion")?),
            content: LeaderContent {
                holder: text("/spec/holderIdentity")
                    .filter(|holder| !holder.is_empty())
                    .map(|holder| ReplicaIdentity::read(holder, boot)),
                duration: seconds.map_or(LeaseDuration::FLOOR, LeaseDuration::seconds),
                transitions: number("/spec/leaseTransitions").unwrap_or_default(),
            },
        })
    }
}

impl LeaderStore for KubernetesLeaders {
    async fn read_leader_lease(&self) -> Result<Option<LeaderLease>, LeaderError> {
        // No resourceVersion parameter: the server must answer from storage, not from its watch cache.
        let request = self.requests().get(&self.name, &GetParams::default());
        match self.send(request).await {
            Ok(object) => self.parse_lease(&object).map(Some),
            Err(failure) if failure.is_absent(&self.name) => Ok(None),
            Err(failure) => Err(self.failed(failure)),
        }
    }

    async fn write_leader_lease(
        &self,
        over: Option<&LeaderLease>,
        content: &LeaderContent,
    ) -> Result<LeaderLease, LeaderError> {
        let body = self.body(over, content);
        let request = match over {
            Some(_) => self.requests().patch(&self.name, &patch_params(), &Patch::Merge(&body)),
            None => self.requests().create(&post_params(), body.to_string().into_bytes()),
        };
        match self.send(request).await {
            Ok(object) => self.parse_lease(&object),
            Err(failure) => {
                let conflict = match &failure {
                    // The version changed, or another pod created the Lease first.
                    Failure::Status(status) if status.code == 409 => true,
                    // The Lease was deleted (404) or recreated (422, because the UID is immutable).
                    Failure::Status(status) => over.is_some() && matches!(status.code, 404 | 422),
                    Failure::NoResponse(_) => false,
                };
                if conflict {
                    let version = over.map(|over| over.version.to_string()).unwrap_or_default();
                    let lease = self.full_name();
                    return Err(LeaderError::Conflict { lease, version });
                }
                Err(self.failed(failure))
            }
        }
    }
}

/// Wraps `client` for leader-only operations. Once this process loses leadership, a write is not sent and never
/// completes. Requests beyond a fixed number wait for an earlier one's response.
pub fn leader_only_client(client: &Client, leadership: Leadership) -> Client {
    let namespace = client.default_namespace().to_owned();
    let (client, slots) = (client.clone(), Arc::new(Semaphore::new(MAX_REQUESTS_IN_FLIGHT)));
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (client, leadership, slots) = (client.clone(), leadership.clone(), Arc::clone(&slots));
        async move {
            // Leadership can end during this wait, so it is checked afterwards. A watch frees its slot when it starts.
            let _slot = slots.acquire().await;
            let is_read = *request.method() == Method::GET;
            if !is_read
                && !NON_LEADER_APIS
                    .iter()
                    .any(|path| request.uri().path().starts_with(path))
            {
                leadership.block_unless_leader().await;
            }
            client.send(request).await
        }
    });
    Client::new(service, namespace)
}
