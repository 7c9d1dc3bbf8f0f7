//! The Kubernetes API client: reads and watches groups, and updates annotations conditionally.

use anyhow::{Context, anyhow, bail};
use bloodraven_crd::{MysqlFailoverGroup, StoredGroup};
use bloodraven_types::{EventReason, Group, GroupKey, Timestamp};
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::Event as KubeEvent;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::kubeconfig::{Cluster, load_config};
use super::liveness::Liveness;
use super::snapshot::GroupSnapshot;

/// An API client and the selected namespace.
#[derive(Clone)]
pub(crate) struct ApiServer {
    client: Client,
    namespace: String,
    /// The URL of the API server.
    address: String,
}

/// The result of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    /// The write succeeded.
    Done,
    /// Another writer changed the object first, and nothing was written.
    Conflict,
}

/// An Event with its resource version, which changes each time the Event repeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewestEvent {
    version: String,
    /// When the Event was last observed.
    pub(crate) time: Option<Timestamp>,
    /// The Event's reason.
    pub(crate) reason: String,
    /// The Event's message.
    pub(crate) message: String,
}

/// Annotations and fields of the spec that must change in one write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupPatch {
    pub(crate) annotations: std::collections::BTreeMap<&'static str, String>,
    pub(crate) spec: serde_json::Map<String, Value>,
}

impl ApiServer {
    /// Creates a client from the kubeconfig.
    pub(crate) async fn connect(cluster: &Cluster) -> anyhow::Result<Self> {
        let config = load_config(cluster).await?;
        let namespace = cluster
            .namespace
            .clone()
            .unwrap_or_else(|| config.default_namespace.clone());
        let address = config.cluster_url.to_string();
        let client = bloodraven_kubernetes::create_client(config).context("creating the API client")?;
        Ok(Self {
            address: address.trim_end_matches('/').to_owned(),
            ..Self::new(client, namespace)
        })
    }

    /// Wraps an existing client.
    pub(crate) const fn new(client: Client, namespace: String) -> Self {
        Self {
            client,
            namespace,
            address: String::new(),
        }
    }

    /// The URL of the API server, for error messages.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The selected namespace.
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The key of the group with this name in the selected namespace.
    pub(crate) fn key(&self, name: &str) -> GroupKey {
        GroupKey::new(self.namespace(), name)
    }

    /// Fetches a group as raw JSON. `None` if it does not exist.
    pub(crate) async fn get_raw_group(&self, name: &str) -> anyhow::Result<Option<Value>> {
        validate_group_name(name)?;
        let object = self
            .groups()
            .get_opt(name)
            .await
            .with_context(|| format!("reading group {name}"))?;
        object
            .map(|object| serde_json::to_value(object).context("parsing the response"))
            .transpose()
    }

    /// Lists the groups in the selected namespace, or in all namespaces, as raw JSON.
    pub(crate) async fn list_raw_groups(&self, all_namespaces: bool) -> anyhow::Result<Vec<Value>> {
        let api = self.groups_in(all_namespaces);
        let found = api.list(&ListParams::default()).await.context("listing groups")?;
        let types = found.types;
        let value = |mut object: DynamicObject| {
            // The server leaves the type out of the items of a list.
            object.types = object.types.or_else(|| item_type_of_list(&types));
            serde_json::to_value(object).context("parsing the response")
        };
        found.items.into_iter().map(value).collect()
    }

    /// Fetches a group. Fails if it does not exist.
    pub(crate) async fn group(&self, name: &str) -> anyhow::Result<Group> {
        let stored = self.get_raw_group(name).await?;
        match stored {
            Some(stored) => Ok(bloodraven_crd::read(stored)?),
            None => Err(anyhow!(self.missing_group_message(name).await)),
        }
    }

    /// Sets an annotation, or removes it if `value` is `None`, provided that the object has not changed since it was
    /// read.
    pub(crate) async fn annotate(&self, group: &Group, key: &str, value: Option<&str>) -> anyhow::Result<WriteOutcome> {
        let patch = json!({ "metadata": {
            "uid": group.uid,
            "resourceVersion": group.resource_version,
            "annotations": { key: value },
        }});
        self.patch(group, &patch)
            .await
            .with_context(|| format!("writing annotation {key} of {}", group.key))
    }

    /// Changes fields of the spec, unless the group has changed since it was read.
    pub(crate) async fn patch_spec(&self, group: &Group, spec: serde_json::Value) -> anyhow::Result<WriteOutcome> {
        let patch =
            json!({ "metadata": { "uid": group.uid, "resourceVersion": group.resource_version }, "spec": spec });
        self.patch(group, &patch)
            .await
            .with_context(|| format!("changing the spec of {}", group.key))
    }

    /// Applies a merge patch to the annotations and the spec, unless the group has changed since it was read.
    pub(crate) async fn merge(&self, group: &Group, changes: &GroupPatch) -> anyhow::Result<WriteOutcome> {
        let metadata =
            json!({ "uid": group.uid, "resourceVersion": group.resource_version, "annotations": changes.annotations });
        self.patch(group, &json!({ "metadata": metadata, "spec": changes.spec }))
            .await
            .with_context(|| format!("changing {}", group.key))
    }

    /// Changes the spec and sets an annotation in one write, and returns the result. `None` if the group has changed since it
    /// was read.
    pub(crate) async fn patch_spec_and_annotation(
        &self,
        group: &Group,
        spec: Value,
        (key, value): (&str, String),
        dry_run: bool,
    ) -> anyhow::Result<Option<Group>> {
        let metadata =
            json!({ "uid": group.uid, "resourceVersion": group.resource_version, "annotations": { key: value } });
        let params = PatchParams {
            dry_run,
            ..patch_params()
        };
        let patch = Patch::Merge(json!({ "metadata": metadata, "spec": spec }));
        match self.groups().patch(&group.key.name, &params, &patch).await {
            Ok(stored) => Ok(Some(bloodraven_crd::read(serde_json::to_value(stored)?)?)),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(None),
            Err(error) => Err(error).with_context(|| format!("changing the spec of {}", group.key)),
        }
    }

    async fn patch(&self, group: &Group, patch: &serde_json::Value) -> Result<WriteOutcome, kube::Error> {
        match self
            .groups()
            .patch(&group.key.name, &patch_params(), &Patch::Merge(patch))
            .await
        {
            Ok(_) => Ok(WriteOutcome::Done),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(WriteOutcome::Conflict),
            Err(error) => Err(error),
        }
    }

    /// Watches one group. Yields each new version, and `None` when it is deleted. Reconnects automatically.
    pub(crate) fn watch_group(&self, name: &str) -> impl Stream<Item = anyhow::Result<Option<Group>>> + use<> {
        let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
        let groups: Api<StoredGroup> = Api::namespaced(self.client.clone(), &self.namespace);
        let events = watcher(groups, config).default_backoff();
        events.filter_map(|event| async {
            let object = match event {
                Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => object,
                Ok(watcher::Event::Delete(_)) => return Some(Ok(None)),
                Ok(watcher::Event::Init | watcher::Event::InitDone) => return None,
                // Other errors are retried with backoff. A 403 is returned because retrying would not help.
                Err(watcher::Error::InitialListFailed(kube::Error::Api(status))) if status.code == 403 => {
                    return Some(Err(anyhow!("the API server refused the watch: {}", status.message)));
                }
                Err(_) => return None,
            };
            Some(object.read().context("reading the group").map(Some))
        })
    }

    /// The newest Event about the group with one of the reasons.
    pub(crate) async fn newest_event(&self, group: &Group, reasons: &[&str]) -> anyhow::Result<Option<NewestEvent>> {
        let api: Api<KubeEvent> = Api::namespaced(self.client.clone(), &self.namespace);
        let selector = format!("involvedObject.uid={}", group.uid);
        let events = api
            .list(&ListParams::default().fields(&selector))
            .await
            .context("listing Events")?;
        let time = |event: &KubeEvent| {
            let series = event
                .series
                .as_ref()
                .and_then(|series| series.last_observed_time.as_ref());
            let precise = series.or(event.event_time.as_ref()).map(|time| time.0);
            precise.or(event.last_timestamp.as_ref().map(|time| time.0))
        };
        let wanted = |event: &KubeEvent| event.reason.as_deref().is_some_and(|reason| reasons.contains(&reason));
        Ok(events
            .items
            .into_iter()
            .filter(wanted)
            .max_by_key(time)
            .map(|event| NewestEvent {
                time: time(&event).map(bloodraven_crd::from_api_time),
                version: event.metadata.resource_version.unwrap_or_default(),
                reason: event.reason.unwrap_or_default(),
                message: event.message.unwrap_or_default(),
            }))
    }

    /// Creates an Event about the group.
    pub(crate) async fn emit_event(&self, group: &Group, reason: EventReason, message: &str) -> anyhow::Result<()> {
        let (resource, now) = (resource(), crate::clock::now().whole_seconds());
        let event = serde_json::from_value(serde_json::json!({
            "metadata": { "generateName": format!("{}.", group.key.name) },
            "involvedObject": {
                "apiVersion": resource.api_version,
                "kind": resource.kind,
                "namespace": self.namespace,
                "name": group.key.name,
                "uid": group.uid,
            },
            "source": { "component": "kubectl-bloodraven" },
            "type": if reason.is_warning() { "Warning" } else { "Normal" },
            "reason": reason.as_str(),
            "message": message,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }))?;
        let api: Api<KubeEvent> = Api::namespaced(self.client.clone(), &self.namespace);
        api.create(&kube::api::PostParams::default(), &event).await?;
        Ok(())
    }

    /// The client.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// The same client with another namespace selected.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..self.clone()
        }
    }

    /// The API for groups in all namespaces, or else in the selected one.
    pub(crate) fn groups_in(&self, all_namespaces: bool) -> Api<DynamicObject> {
        if all_namespaces {
            Api::all_with(self.client.clone(), &resource())
        } else {
            self.groups()
        }
    }

    /// The API for groups in the selected namespace.
    pub(crate) fn groups(&self) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource())
    }
}

/// The selected namespace, for subcommands that do not need the API server.
pub(crate) async fn namespace(cluster: &Cluster) -> String {
    if let Some(namespace) = &cluster.namespace {
        return namespace.clone();
    }
    let configured = load_config(cluster).await.map(|config| config.default_namespace);
    configured.unwrap_or_else(|_| "default".to_owned())
}

/// Parses a stored object for rendering.
pub(crate) fn parse_snapshot(stored: Value) -> anyhow::Result<GroupSnapshot> {
    let created = stored.pointer("/metadata/creationTimestamp").and_then(Value::as_str);
    let created = created.and_then(|text| text.parse::<Timestamp>().ok());
    let name = stored
        .pointer("/metadata/name")
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned();
    // The error's own message includes its source.
    let group = bloodraven_crd::read(stored).map_err(|error| anyhow!("reading group {name}: {error}"))?;
    Ok(GroupSnapshot {
        group,
        created,
        liveness: Liveness::default(),
    })
}

/// Rejects a name that would change the meaning of a URL or a selector.
pub(crate) fn validate_group_name(name: &str) -> anyhow::Result<()> {
    let is_outside = |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.';
    if name.is_empty() || name.contains(is_outside) {
        bail!("invalid group name {name:?}: only a-z, 0-9, - and . are allowed");
    }
    Ok(())
}

fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some("kubectl-bloodraven".to_owned()),
        ..PatchParams::default()
    }
}

fn resource() -> ApiResource {
    ApiResource::erase::<MysqlFailoverGroup>(&())
}

fn item_type_of_list(list: &kube::api::TypeMeta) -> Option<kube::api::TypeMeta> {
    let kind = list.kind.strip_suffix("List")?.to_owned();
    Some(kube::api::TypeMeta {
        api_version: list.api_version.clone(),
        kind,
    })
}
