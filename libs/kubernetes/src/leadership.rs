//! Leadership on the API server: a program's Lease, and a client that sends no write once its process may not act.
//!
//! `holderIdentity` is `<pod>/<process>` while a replica leads, and absent once the Lease was given back. `renewTime` is for
//! administrators: no program compares it with a clock.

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
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::adaptive_timeout::AdaptiveTimeout;
use crate::failure::Failure;
use crate::requests::{Built, patch_params, post_params, within};
use crate::watch::{Pause, WATCH_SECONDS};

/// The run of the machine that the leader's process belongs to.
const BOOT: &str = "bloodraven.shipstream.io/leader-boot";

/// What may be written by a process that does not lead: Events, and questions about its own rights.
const NO_ACTS: [&str; 2] = ["/apis/events.k8s.io/", "/apis/authorization.k8s.io/"];

/// The Lease of one program.
#[derive(Clone)]
pub struct KubernetesLeaders {
    client: Client,
    namespace: String,
    name: String,
    /// Shows an administrator when the Lease was renewed.
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    timeout: AdaptiveTimeout,
}

impl KubernetesLeaders {
    /// The Lease of that name; each request is given up after `timeout`, or later while the API server is slow.
    /// Without a namespace it is in the one that the client is
    /// configured for: a pod's own.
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

    /// Hints that something has happened to the Lease. The caller reads it before it decides.
    pub fn changes(&self) -> impl Stream<Item = ()> + Send + use<> {
        let api: Api<Lease> = Api::namespaced(self.client.clone(), &self.namespace);
        let one = watcher::Config::default()
            .fields(&format!("metadata.name={}", self.name))
            .timeout(WATCH_SECONDS);
        // What fails is of no interest: the Lease is looked at every so often without a hint.
        watcher(api, one).backoff(Pause).map(drop)
    }

    fn requests(&self) -> Request {
        Request::new(format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases",
            self.namespace
        ))
    }

    async fn send(&self, request: Built) -> Result<Value, Failure> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        let method = request.method().clone();
        self.timeout
            .run(method, |limit| within(limit, self.client.request(request)))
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
            "annotations": { BOOT: holder.and_then(|holder| holder.boot.as_deref()) },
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

    fn read(&self, object: &Value) -> Result<LeaderLease, LeaderError> {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64);
        let needed = |pointer: &str| text(pointer).ok_or_else(|| self.failed(format!("it has no {pointer}")));
        let boot = object
            .pointer("/metadata/annotations")
            .and_then(|annotations| annotations.get(BOOT))
            .and_then(Value::as_str);
        // An administrator's edit must not keep every replica from leading: what is missing is taken for the least that it can mean.
        let seconds = number("/spec/leaseDurationSeconds").and_then(|seconds| u32::try_from(seconds).ok());
        Ok(LeaderLease {
            uid: ObjectUid::new(needed("/metadata/uid")?),
            version: ResourceVersion::new(needed("/metadata/resourceVersion")?),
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
    async fn read_leader(&self) -> Result<Option<LeaderLease>, LeaderError> {
        // No resourceVersion parameter: the server must answer from storage, not from its watch cache.
        let request = self.requests().get(&self.name, &GetParams::default());
        match self.send(request).await {
            Ok(object) => self.read(&object).map(Some),
            Err(failure) if failure.is_absent(&self.name) => Ok(None),
            Err(failure) => Err(self.failed(failure)),
        }
    }

    async fn write_leader(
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
            Ok(object) => self.read(&object),
            Err(failure) => {
                let conflict = match &failure {
                    // Another version, or made by another replica.
                    Failure::Answered(status) if status.code == 409 => true,
                    // Gone, or another object of that name: its uid cannot be changed.
                    Failure::Answered(status) => over.is_some() && matches!(status.code, 404 | 422),
                    Failure::Unanswered(_) => false,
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

/// The same client for what only the leader may do: once this process leads no more, a write is not sent and has no answer.
pub fn led(client: &Client, leadership: Leadership) -> Client {
    let namespace = client.default_namespace().to_owned();
    let client = client.clone();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (client, leadership) = (client.clone(), leadership.clone());
        async move {
            let reads = *request.method() == Method::GET;
            if !reads && !NO_ACTS.iter().any(|path| request.uri().path().starts_with(path)) {
                leadership.or_never().await;
            }
            client.send(request).await
        }
    });
    Client::new(service, namespace)
}
