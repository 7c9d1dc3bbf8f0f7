//! The objects of Chaos Mesh that a scenario is made of, as far as they are played here. A field that is not known is refused by name: a
//! fault that is played in part proves nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_types::ConfigDuration;
use serde::Deserialize;
use serde_json::Value;

use super::Shape;

/// The API of all of them.
pub const API_VERSION: &str = "chaos-mesh.org/v1alpha1";
/// Where kubeadm has the control plane's own pods.
pub(crate) const CONTROL_PLANE: &str = "kube-system";

/// One object.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    api_version: String,
    /// Its name and annotations.
    pub metadata: Metadata,
    /// What it breaks.
    #[serde(flatten)]
    pub fault: Fault,
    /// The object as it was written, for a cluster.
    #[serde(skip)]
    pub manifest: Value,
}

/// The part of `metadata` that is read.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    /// The object's name.
    pub name: String,
    /// What is said of it.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

/// What is broken.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", content = "spec")]
pub enum Fault {
    /// Packets between pods.
    NetworkChaos(NetworkChaos),
    /// Pods and containers.
    PodChaos(PodChaos),
    /// The machine's processors.
    StressChaos(StressChaos),
    /// Names.
    #[serde(rename = "DNSChaos")]
    DnsChaos(DnsChaos),
    /// Files.
    #[serde(rename = "IOChaos")]
    IoChaos(IoChaos),
    /// Wall clocks.
    TimeChaos(TimeChaos),
}

impl Fault {
    /// Whether it can be broken in this way.
    pub(crate) fn has(&self, shape: Shape) -> bool {
        match shape {
            Shape::AsWritten => true,
            Shape::Reset | Shape::OneWayTo | Shape::OneWayFrom | Shape::ResetTo | Shape::ResetFrom => {
                matches!(self, Self::NetworkChaos(chaos) if chaos.action == NetworkAction::Partition)
            }
            Shape::Killed => matches!(self, Self::PodChaos(chaos) if chaos.action == PodAction::PodFailure),
            Shape::Stopped => matches!(self, Self::PodChaos(chaos) if chaos.action != PodAction::PodFailure),
            Shape::Frozen => matches!(self, Self::PodChaos(_)),
        }
    }

    /// What has no such shape is broken as it is written, beside what has it.
    pub(crate) fn played_as(&self, shape: Shape) -> Shape {
        if self.has(shape) { shape } else { Shape::AsWritten }
    }
}

/// Which pods.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Selector {
    /// Their namespaces; without any, all.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// Labels that they have.
    #[serde(default)]
    pub label_selectors: BTreeMap<String, String>,
}

/// How many of the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// The first.
    One,
    /// Every one.
    All,
}

/// Pods at the other end.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Target {
    /// How many of them.
    pub mode: Mode,
    /// Which.
    pub selector: Selector,
}

/// What happens to packets.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkChaos {
    /// What.
    pub action: NetworkAction,
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// Which packets, seen from these pods.
    #[serde(default)]
    pub direction: Direction,
    /// The pods at the other end.
    pub target: Option<Target>,
    /// Hosts at the other end.
    #[serde(default)]
    pub external_targets: Vec<String>,
    /// For how long.
    pub duration: Option<ConfigDuration>,
    /// With `delay`.
    pub delay: Option<Delay>,
    /// With `loss`.
    pub loss: Option<Loss>,
    /// With `bandwidth`.
    pub bandwidth: Option<Bandwidth>,
}

/// The kind of trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkAction {
    /// Nothing comes through.
    Partition,
    /// Everything comes later.
    Delay,
    /// Some of it does not come.
    Loss,
    /// Little of it comes at a time.
    Bandwidth,
}

/// Who is kept from reaching whom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// The pods do not reach the target.
    #[default]
    To,
    /// The target does not reach the pods.
    From,
    /// Neither.
    Both,
}

/// A slow link.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delay {
    /// How much later each packet comes.
    pub latency: ConfigDuration,
}

/// A lossy link.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    /// How many of a hundred packets are lost.
    pub loss: String,
}

/// A narrow link.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bandwidth {
    /// How much comes through in a second, like `1mbps`.
    pub rate: String,
    /// Bytes that may wait.
    pub limit: u64,
    /// Bytes that may come at once.
    pub buffer: u64,
}

/// What happens to pods.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PodChaos {
    /// What.
    pub action: PodAction,
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// With `container-kill`.
    #[serde(default)]
    pub container_names: Vec<String>,
    /// With `pod-failure`: for how long.
    pub duration: Option<ConfigDuration>,
    /// With `pod-kill`: how many seconds they may take to end.
    #[serde(default)]
    pub grace_period: u64,
}

impl PodChaos {
    /// Whether it means MySQL servers, alone or with their pods.
    pub(super) fn is_of_servers(&self) -> bool {
        let is_mysql = |name: &String| name == "mysql";
        let pods = self.selector.label_selectors.get("app.kubernetes.io/name");
        pods.is_some_and(is_mysql) && (self.container_names.is_empty() || self.container_names.iter().any(is_mysql))
    }
}

/// The kind of death.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PodAction {
    /// The pod ends, and another takes its place.
    PodKill,
    /// The pod is gone for a while.
    PodFailure,
    /// Single containers are killed, and started again.
    ContainerKill,
}

/// Busy processors.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StressChaos {
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// What is kept busy.
    pub stressors: Stressors,
    /// For how long.
    pub duration: Option<ConfigDuration>,
}

/// What is kept busy.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stressors {
    /// The processors.
    pub cpu: CpuStressor,
}

/// Busy loops.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuStressor {
    /// How many.
    pub workers: usize,
}

/// Names that are not found.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DnsChaos {
    /// What a question gets.
    pub action: DnsAction,
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// For how long.
    pub duration: Option<ConfigDuration>,
}

/// What a question gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DnsAction {
    /// No address.
    Error,
}

/// Trouble with files.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IoChaos {
    /// What.
    pub action: IoAction,
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// Where the disk is in the container.
    pub volume_path: PathBuf,
    /// Which calls: those that write.
    pub methods: Vec<IoMethod>,
    /// With `latency`: how much longer each takes.
    pub delay: Option<ConfigDuration>,
    /// With `fault`: what each gets.
    pub errno: Option<i32>,
    /// For how long.
    pub duration: Option<ConfigDuration>,
}

/// The kind of trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IoAction {
    /// It takes longer.
    Latency,
    /// It fails.
    Fault,
}

/// A call that writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IoMethod {
    /// Into a file.
    Write,
    /// To the disk itself.
    Fsync,
}

/// A wall clock that is wrong.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TimeChaos {
    /// How many of the pods.
    pub mode: Mode,
    /// Which pods.
    pub selector: Selector,
    /// Which containers; without any, the first.
    #[serde(default)]
    pub container_names: Vec<String>,
    /// How far ahead it is, or behind.
    pub time_offset: String,
    /// For how long.
    pub duration: Option<ConfigDuration>,
}

impl Object {
    /// Reads the objects of a file.
    pub fn read_all(text: &str) -> anyhow::Result<Vec<Self>> {
        let wrong = "it is no list of Chaos Mesh objects";
        let manifests: Vec<Value> = serde_saphyr::from_multiple(text).context(wrong)?;
        let read = |manifest: Value| -> anyhow::Result<Self> {
            let annotations = manifest.pointer("/metadata/annotations").and_then(Value::as_object);
            if let Some((key, value)) = annotations.into_iter().flatten().find(|(_, value)| !value.is_string()) {
                bail!("{key}: Kubernetes takes only text as an annotation; write \"{value}\", with the quotes");
            }
            let object: Self = serde_json::from_value(manifest.clone()).context(wrong)?;
            Ok(Self { manifest, ..object })
        };
        let objects = manifests.into_iter().map(read).collect::<anyhow::Result<Vec<Self>>>()?;
        if let Some(object) = objects.iter().find(|object| object.api_version != API_VERSION) {
            bail!(
                "{} is of {}; {API_VERSION} is meant",
                object.metadata.name,
                object.api_version
            );
        }
        Ok(objects)
    }

    /// Whether it takes a disk or a clock that a container has alone.
    pub const fn needs_hardware(&self) -> bool {
        match &self.fault {
            Fault::IoChaos(_) | Fault::TimeChaos(_) => true,
            Fault::NetworkChaos(_) | Fault::PodChaos(_) | Fault::StressChaos(_) | Fault::DnsChaos(_) => false,
        }
    }

    /// Whether it goes on until it is ended.
    pub(crate) fn lasts(&self) -> bool {
        match &self.fault {
            Fault::PodChaos(chaos) => chaos.action == PodAction::PodFailure,
            Fault::NetworkChaos(_)
            | Fault::StressChaos(_)
            | Fault::DnsChaos(_)
            | Fault::IoChaos(_)
            | Fault::TimeChaos(_) => true,
        }
    }

    /// Whether it breaks the control plane of a cluster, whose pods are static.
    pub(crate) fn is_of_control_plane(&self) -> bool {
        matches!(&self.fault, Fault::PodChaos(chaos) if chaos.selector.namespaces.iter().any(|name| name == CONTROL_PLANE))
    }

    /// For how long it lasts; none for what happens in a moment.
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
