//! The supported subset of Chaos Mesh objects. An unknown field is rejected by name, because a partly injected fault
//! proves nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_types::ConfigDuration;
use serde::Deserialize;
use serde_json::Value;

use super::Shape;

/// The `apiVersion` of all Chaos Mesh objects.
pub const API_VERSION: &str = "chaos-mesh.org/v1alpha1";
/// The `apiVersion` of objects that Chaos Mesh would not inject as the runner does. No cluster accepts it.
pub const RUNNER_API_VERSION: &str = "chaos.bloodraven.shipstream.io/v1alpha1";
/// The namespace in which kubeadm runs the control plane's pods.
pub(crate) const CONTROL_PLANE: &str = "kube-system";
const NOT_OBJECTS: &str = "the file is not a list of Chaos Mesh objects";

/// A Chaos Mesh object.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    api_version: String,
    /// The object's name and annotations.
    pub metadata: Metadata,
    /// The fault to inject.
    #[serde(flatten)]
    pub fault: Fault,
    /// The original manifest, for use on a cluster.
    #[serde(skip)]
    pub manifest: Value,
}

/// The part of `metadata` that is read.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    /// The object's name.
    pub name: String,
    /// The object's annotations.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

/// A fault, by Chaos Mesh kind.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", content = "spec")]
pub enum Fault {
    /// A network fault between pods.
    NetworkChaos(NetworkChaos),
    /// A pod or container failure.
    PodChaos(PodChaos),
    /// CPU stress.
    StressChaos(StressChaos),
    /// A DNS failure.
    #[serde(rename = "DNSChaos")]
    DnsChaos(DnsChaos),
    /// A disk fault.
    #[serde(rename = "IOChaos")]
    IoChaos(IoChaos),
    /// Wall clock skew.
    TimeChaos(TimeChaos),
}

impl Fault {
    /// Whether the fault supports this shape.
    pub(crate) fn supports_shape(&self, shape: Shape) -> bool {
        match shape {
            Shape::AsWritten => true,
            Shape::Reset | Shape::OneWayTo | Shape::OneWayFrom | Shape::ResetTo | Shape::ResetFrom => {
                matches!(self, Self::NetworkChaos(chaos) if chaos.action == NetworkAction::Partition)
            }
            Shape::Killed => matches!(self, Self::PodChaos(chaos) if chaos.action == PodAction::PodFailure),
            Shape::Stopped | Shape::Frozen => matches!(self, Self::PodChaos(_)),
        }
    }

    /// Returns the shape to inject. A fault that does not support `shape` is injected as written.
    pub(crate) fn effective_shape(&self, shape: Shape) -> Shape {
        if self.supports_shape(shape) {
            shape
        } else {
            Shape::AsWritten
        }
    }
}

/// A pod selector.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Selector {
    /// The namespaces to search; empty means the object's own.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The labels that the pods must have.
    #[serde(default)]
    pub label_selectors: BTreeMap<String, String>,
}

/// How many of the selected pods are affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// One selected pod: any for Chaos Mesh, and the first for the runner.
    One,
    /// All selected pods.
    All,
}

/// The pods at the other end of a network fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Target {
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
}

/// The spec of a network fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkChaos {
    /// The kind of network fault.
    pub action: NetworkAction,
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The direction of the affected traffic, relative to the selected pods.
    #[serde(default)]
    pub direction: Direction,
    /// The pods at the other end.
    pub target: Option<Target>,
    /// Hosts at the other end.
    #[serde(default)]
    pub external_targets: Vec<String>,
    /// The duration of the fault.
    pub duration: Option<ConfigDuration>,
    /// Settings for the `delay` action.
    pub delay: Option<Delay>,
    /// Settings for the `loss` action.
    pub loss: Option<Loss>,
    /// Settings for the `bandwidth` action.
    pub bandwidth: Option<Bandwidth>,
}

/// The kind of network fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkAction {
    /// All packets are dropped.
    Partition,
    /// All packets are delayed.
    Delay,
    /// Some packets are dropped.
    Loss,
    /// Bandwidth is limited.
    Bandwidth,
}

/// The direction of the affected traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From the pods to the target.
    #[default]
    To,
    /// From the target to the pods.
    From,
    /// Both directions.
    Both,
}

/// A slow link.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delay {
    /// The delay added to each packet.
    pub latency: ConfigDuration,
}

/// A lossy link.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    /// The percentage of packets lost.
    pub loss: String,
}

/// A bandwidth limit.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bandwidth {
    /// The rate, such as `1mbps`.
    pub rate: String,
    /// The queue size in bytes.
    pub limit: u64,
    /// The burst size in bytes.
    pub buffer: u64,
}

/// The spec of a pod fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PodChaos {
    /// The kind of pod fault.
    pub action: PodAction,
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The containers to kill, for `container-kill`.
    #[serde(default)]
    pub container_names: Vec<String>,
    /// The duration of a `pod-failure`.
    pub duration: Option<ConfigDuration>,
    /// The grace period of a `pod-kill`, in seconds.
    #[serde(default)]
    pub grace_period: u64,
}

impl PodChaos {
    /// Whether the fault targets MySQL servers, either directly or through their pods.
    pub(super) fn targets_servers(&self) -> bool {
        let is_mysql = |name: &String| name == "mysql";
        let pods = self.selector.label_selectors.get("app.kubernetes.io/name");
        pods.is_some_and(is_mysql) && (self.container_names.is_empty() || self.container_names.iter().any(is_mysql))
    }
}

/// The kind of pod fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PodAction {
    /// The pod is deleted and replaced.
    PodKill,
    /// The pod's containers shut down cleanly and stay down for a while. Chaos Mesh replaces their images.
    PodFailure,
    /// Single containers are killed, and started again.
    ContainerKill,
}

/// The spec of a CPU stress fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StressChaos {
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The resources to stress.
    pub stressors: Stressors,
    /// The duration of the fault.
    pub duration: Option<ConfigDuration>,
}

/// The resources to stress.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stressors {
    /// The CPU stressor.
    pub cpu: CpuStressor,
}

/// Busy loops.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuStressor {
    /// The number of busy loops.
    pub workers: usize,
}

/// The spec of a DNS fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DnsChaos {
    /// The response to a DNS query.
    pub action: DnsAction,
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The duration of the fault.
    pub duration: Option<ConfigDuration>,
}

/// The response to a DNS query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DnsAction {
    /// The query fails.
    Error,
}

/// The spec of a disk fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IoChaos {
    /// The kind of disk fault.
    pub action: IoAction,
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The volume's mount path in the container.
    pub volume_path: PathBuf,
    /// The affected system calls. Only calls that write are supported.
    pub methods: Vec<IoMethod>,
    /// The delay added to each call, for `latency`.
    pub delay: Option<ConfigDuration>,
    /// The error that each call returns, for `fault`.
    pub errno: Option<i32>,
    /// The duration of the fault.
    pub duration: Option<ConfigDuration>,
}

/// The kind of disk fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IoAction {
    /// Calls are delayed.
    Latency,
    /// Calls fail.
    Fault,
}

/// A system call that writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IoMethod {
    /// `write(2)`.
    Write,
    /// `fsync(2)`.
    Fsync,
}

/// The spec of a clock skew fault.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TimeChaos {
    /// How many of the selected pods are affected.
    pub mode: Mode,
    /// The pod selector.
    pub selector: Selector,
    /// The affected containers; empty means the first.
    #[serde(default)]
    pub container_names: Vec<String>,
    /// The clock offset, positive or negative.
    pub time_offset: String,
    /// The duration of the fault.
    pub duration: Option<ConfigDuration>,
}

impl Object {
    /// Reads the objects of a file.
    pub fn read_all(text: &str) -> anyhow::Result<Vec<Self>> {
        let manifests: Vec<Value> = serde_saphyr::from_multiple(text).context(NOT_OBJECTS)?;
        let objects = manifests
            .into_iter()
            .map(Self::from_manifest)
            .collect::<anyhow::Result<Vec<Self>>>()?;
        let is_unknown = |object: &&Self| ![API_VERSION, RUNNER_API_VERSION].contains(&object.api_version.as_str());
        if let Some(object) = objects.iter().find(is_unknown) {
            bail!(
                "{} has apiVersion {}; expected {API_VERSION} or {RUNNER_API_VERSION}",
                object.metadata.name,
                object.api_version
            );
        }
        Ok(objects)
    }

    pub(crate) fn from_manifest(manifest: Value) -> anyhow::Result<Self> {
        let annotations = manifest.pointer("/metadata/annotations").and_then(Value::as_object);
        if let Some((key, value)) = annotations.into_iter().flatten().find(|(_, value)| !value.is_string()) {
            bail!("{key}: annotation values must be strings; write \"{value}\", with the quotes");
        }
        let object: Self = serde_json::from_value(manifest.clone()).context(NOT_OBJECTS)?;
        Ok(Self { manifest, ..object })
    }

    /// Whether the fault needs a per-container disk or clock.
    pub const fn needs_hardware(&self) -> bool {
        match &self.fault {
            Fault::IoChaos(_) | Fault::TimeChaos(_) => true,
            Fault::NetworkChaos(_) | Fault::PodChaos(_) | Fault::StressChaos(_) | Fault::DnsChaos(_) => false,
        }
    }

    /// Whether the fault persists until it is removed.
    pub(crate) fn is_persistent(&self) -> bool {
        match &self.fault {
            Fault::PodChaos(chaos) => chaos.action == PodAction::PodFailure,
            Fault::NetworkChaos(_)
            | Fault::StressChaos(_)
            | Fault::DnsChaos(_)
            | Fault::IoChaos(_)
            | Fault::TimeChaos(_) => true,
        }
    }

    /// Whether Chaos Mesh accepts the object, and not only the runner.
    pub fn is_for_chaos_mesh(&self) -> bool {
        self.api_version == API_VERSION
    }

    /// Returns the fault's duration, or `None` for an instantaneous fault.
    pub fn duration(&self) -> Option<Duration> {
        let duration = match &self.fault {
            Fault::NetworkChaos(chaos) => chaos.duration,
            Fault::PodChaos(chaos) => chaos.duration,
            Fault::StressChaos(chaos) => chaos.duration,
            Fault::DnsChaos(chaos) => chaos.duration,
            Fault::IoChaos(chaos) => chaos.duration,
            Fault::TimeChaos(chaos) => chaos.duration,
        };
        duration.map(ConfigDuration::get)
    }
}
