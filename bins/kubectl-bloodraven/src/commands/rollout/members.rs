//! Finds the StatefulSet pods that run a group's servers and caches, and deletes them.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, anyhow};
use bloodraven_types::encryption::KeyNumber;
use bloodraven_types::pods::{is_cache_pod, is_mysql_pod};
use bloodraven_types::released_text::SETTINGS_REJECTION;
use bloodraven_types::requirements::{self, Version};
use bloodraven_types::{Group, SiteName};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Preconditions};
use kube::{Api, Resource, ResourceExt};
use serde_json::Value;

use super::settings::LiveChange;
use crate::cluster::api::ApiServer;
use crate::cluster::pods::items;

/// The label by which a StatefulSet tells its outdated pods.
pub(super) const REVISION_LABEL: &str = "controller-revision-hash";
/// The chart's volume of the Secret with the encryption keys.
const KEY_VOLUME: &str = "bloodraven-keys";

/// The reasons of a waiting container or of a pod's condition that a healthy start does not pass through.
const START_PROBLEMS: [&str; 9] = [
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
    "Unschedulable",
];

/// What a pod runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Workload {
    Mysql,
    Cache,
}

/// One pod that a StatefulSet wants for a site. The pod itself may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) site: SiteName,
    pub(super) workload: Workload,
    pub(super) pod: String,
    /// Absent if the pod does not exist, is terminating, or its StatefulSet's latest change is not processed yet.
    pub(super) uid: Option<String>,
    pub(super) is_ready: bool,
    pub(super) is_outdated: bool,
    /// The ControllerRevision of the pod.
    pub(super) revision: Option<String>,
    /// That of the StatefulSet's template. Absent until its latest change is processed.
    pub(super) next_revision: Option<String>,
    /// What brings the pod up to date without a restart.
    pub(super) live_change: Option<LiveChange>,
    /// Whether mysqld did not start with the pod's settings. The server may be healthy with its previous ones.
    pub(super) has_rejected_settings: bool,
    /// Why the pod cannot be scheduled, or one of its containers does not run.
    pub(super) start_problem: Option<String>,
    /// The MySQL release series that the tag of the next pod's image names.
    pub(super) next_series: Option<(u32, u32)>,
    /// The Secret from which the next pod builds its keyring.
    pub(super) key_secret: Option<String>,
    /// The newest key that this pod has.
    pub(super) key: Option<KeyNumber>,
    /// The key that a restart rotates to, if it is a newer one.
    pub(super) next_key: Option<KeyNumber>,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pod {}", self.pod)
    }
}

/// Lists the group's members.
pub(super) async fn list(server: &ApiServer, group: &Group) -> anyhow::Result<Vec<Member>> {
    let sets = api::<StatefulSet>(server).list(&ListParams::default()).await;
    let pods = api::<Pod>(server).list(&ListParams::default()).await;
    let sets = sets.context("listing StatefulSets")?;
    Ok(find(group, &sets.items, &pods.context("listing pods")?.items))
}

/// Deletes the member's pod, unless it has already been replaced.
pub(super) async fn delete(server: &ApiServer, member: &Member) -> anyhow::Result<()> {
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: member.uid.clone(),
        resource_version: None,
    });
    match api::<Pod>(server).delete(&member.pod, &params).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(()),
        Err(error) => Err(anyhow!(error).context(format!("deleting {member}"))),
    }
}

/// Objects are read as JSON, because their typed deserializers are large.
pub(super) fn api<K: Resource<DynamicType = ()>>(server: &ApiServer) -> Api<DynamicObject> {
    Api::namespaced_with(server.client(), server.namespace(), &ApiResource::erase::<K>(&()))
}

/// Matches the pods of `sets` to the group's sites.
pub(super) fn find(group: &Group, sets: &[DynamicObject], pods: &[DynamicObject]) -> Vec<Member> {
    let pods: BTreeMap<String, &DynamicObject> = pods.iter().map(|pod| (pod.name_any(), pod)).collect();
    let mut members = Vec::new();
    for set in sets {
        let number = |pointer| set.data.pointer(pointer).and_then(Value::as_i64);
        let revision = set.data.pointer("/status/updateRevision").and_then(Value::as_str);
        let revision = revision.filter(|_| number("/status/observedGeneration") >= set.metadata.generation);
        let first = number("/spec/ordinals/start").unwrap_or(0);
        for ordinal in first..first + number("/spec/replicas").unwrap_or(1) {
            let name = format!("{}-{ordinal}", set.name_any());
            let pod = pods.get(&name).copied();
            // A pod that predates the adoption of its server has none of the labels that its replacement will get.
            let mut labels = pod.map(|pod| pod.labels().clone()).unwrap_or_default();
            labels.extend(expected_labels(set, &name, ordinal));
            let pod = pod.filter(|pod| revision.is_some() && pod.metadata.deletion_timestamp.is_none());
            let member = |site: &SiteName, workload| Member {
                site: site.clone(),
                workload,
                pod: name.clone(),
                uid: pod.and_then(ResourceExt::uid),
                is_ready: pod.is_some_and(is_ready),
                is_outdated: pod.is_some() && labels.get(REVISION_LABEL).map(String::as_str) != revision,
                revision: pod.and(labels.get(REVISION_LABEL)).cloned(),
                next_revision: revision.map(str::to_owned),
                live_change: None,
                has_rejected_settings: pod.is_some_and(has_rejected_settings),
                start_problem: pod.and_then(start_problem),
                next_series: image_series(set).filter(|_| workload == Workload::Mysql),
                key_secret: key_secret(set),
                key: pod.and_then(staged_key),
                next_key: None,
            };
            for site in &group.spec.sites {
                if is_mysql_pod(group, site, &labels) {
                    members.push(member(&site.name, Workload::Mysql));
                }
                if is_cache_pod(group, site, &labels) {
                    members.push(member(&site.name, Workload::Cache));
                }
            }
        }
    }
    members
}

/// The labels that the StatefulSet gives a new pod.
fn expected_labels(set: &DynamicObject, name: &str, ordinal: i64) -> BTreeMap<String, String> {
    let template = set.data.pointer("/spec/template/metadata/labels").cloned();
    let template = template.and_then(|labels| serde_json::from_value(labels).ok());
    let mut labels: BTreeMap<String, String> = template.unwrap_or_default();
    labels.insert("statefulset.kubernetes.io/pod-name".to_owned(), name.to_owned());
    labels.insert("apps.kubernetes.io/pod-index".to_owned(), ordinal.to_string());
    labels
}

fn is_ready(pod: &DynamicObject) -> bool {
    let conditions = pod.data.pointer("/status/conditions").and_then(Value::as_array);
    let has = |condition: &Value, key, value| condition.get(key).and_then(Value::as_str) == Some(value);
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| has(condition, "type", "Ready") && has(condition, "status", "True"))
}

fn has_rejected_settings(pod: &DynamicObject) -> bool {
    items(&pod.data, "/status/containerStatuses")
        .filter_map(|container| container.pointer("/lastState/terminated/message")?.as_str())
        .any(|message| message.trim() == SETTINGS_REJECTION)
}

fn start_problem(pod: &DynamicObject) -> Option<String> {
    let containers =
        items(&pod.data, "/status/initContainerStatuses").chain(items(&pod.data, "/status/containerStatuses"));
    let mut reasons = containers
        .filter_map(|container| container.pointer("/state/waiting/reason"))
        .chain(items(&pod.data, "/status/conditions").filter_map(|condition| condition.get("reason")))
        .filter_map(Value::as_str);
    reasons
        .find(|reason| START_PROBLEMS.contains(reason))
        .map(str::to_owned)
}

/// Another tag, such as `9`, `lts` or the number of a build, does not tell the series. Nor does one beside a digest.
fn image_series(set: &DynamicObject) -> Option<(u32, u32)> {
    let containers = || items(&set.data, "/spec/template/spec/containers");
    let named = containers().find(|container| container.get("name").is_some_and(|name| name == "mysql"));
    let image = named.or_else(|| containers().next())?.get("image")?.as_str()?;
    let (_, tag) = image
        .rsplit_once(':')
        .filter(|(_, tag)| tag.contains('.') && !tag.contains('/'))?;
    let Version(major, minor, _) = Version::read(tag)?;
    (major >= requirements::MYSQL.0).then_some((major, minor))
}

fn key_secret(set: &DynamicObject) -> Option<String> {
    let mut volumes = items(&set.data, "/spec/template/spec/volumes");
    let volume = volumes.find(|volume| volume.get("name").is_some_and(|name| name == KEY_VOLUME))?;
    Some(volume.pointer("/secret/secretName")?.as_str()?.to_owned())
}

/// An init container reports the key. The group's status may still describe the previous pod.
fn staged_key(pod: &DynamicObject) -> Option<KeyNumber> {
    items(&pod.data, "/status/initContainerStatuses")
        .find_map(|container| KeyNumber::from_name(container.pointer("/state/terminated/message")?.as_str()?))
}
