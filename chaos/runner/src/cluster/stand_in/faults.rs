//! The stand-in's faults: the pods that an object selects, and their processes on this machine.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::cluster::objects::unless_not_found;
use crate::environment::Container;
use crate::fault::{self, InjectableFault};
use crate::scenario::object::{Fault, NetworkAction, NetworkChaos, Object, PodAction, PodChaos};

/// An object and its pods.
pub(super) struct Experiment {
    client: Client,
    pods: Api<Pod>,
    object: Object,
    selected: Vec<Pod>,
    targets: Vec<Pod>,
    /// Each fault, with the pods whose network it is in.
    injected: Vec<(Box<dyn InjectableFault>, Vec<String>)>,
}

impl Experiment {
    /// `None` if a selector matches no pod.
    pub(super) async fn select(client: &Client, object: &DynamicObject) -> anyhow::Result<Option<Self>> {
        let pods = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
        let mut manifest = serde_json::to_value(object)?;
        let mut found = [Vec::new(), Vec::new()];
        for (pointer, found) in ["/spec", "/spec/target"].into_iter().zip(&mut found) {
            if let Some(side) = manifest.pointer_mut(pointer) {
                *found = select_pods(&pods, side).await?;
                if found.is_empty() {
                    return Ok(None);
                }
            }
        }
        let [selected, targets] = found;
        Ok(Some(Self {
            client: client.clone(),
            pods,
            object: Object::from_manifest(manifest)?,
            selected,
            targets,
            injected: Vec::new(),
        }))
    }

    pub(super) fn records(&self) -> Vec<(String, &'static str)> {
        let sides = [(&self.selected, "."), (&self.targets, ".Target")];
        let pods = sides
            .into_iter()
            .flat_map(|(pods, key)| pods.iter().map(move |pod| (pod, key)));
        pods.map(|(pod, key)| {
            (
                format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any()),
                key,
            )
        })
        .collect()
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        self.object.duration().filter(|_| self.object.is_persistent())
    }

    pub(super) async fn inject(&mut self, pause_image: &str) -> anyhow::Result<()> {
        match self.object.fault.clone() {
            Fault::NetworkChaos(chaos) => self.disturb_network(&chaos).await,
            Fault::PodChaos(chaos) => self.disturb_pods(&chaos, pause_image).await,
            Fault::StressChaos(chaos) => self.add(fault::stress::prepare(&chaos), &[]),
            Fault::DnsChaos(_) | Fault::IoChaos(_) | Fault::TimeChaos(_) => bail!("this kind is not supported"),
        }
    }

    pub(super) async fn recover(&mut self) -> anyhow::Result<()> {
        for (mut fault, pods) in self.injected.drain(..) {
            let removed = block_in_place(|| fault.remove());
            // A pod that was replaced has taken its rules with it.
            if pods.iter().all(|uid| !processes_in(uid).is_empty()) {
                removed?;
            }
        }
        if matches!(&self.object.fault, Fault::PodChaos(chaos) if chaos.action == PodAction::PodFailure) {
            self.set_images(None).await?;
        }
        Ok(())
    }

    fn add(&mut self, mut fault: Box<dyn InjectableFault>, pods: &[Pod]) -> anyhow::Result<()> {
        let injected = block_in_place(|| fault.inject());
        self.injected.push((fault, pods.iter().filter_map(Pod::uid).collect()));
        injected
    }

    async fn disturb_network(&mut self, chaos: &NetworkChaos) -> anyhow::Result<()> {
        let (selected, targets) = (self.selected.clone(), self.targets.clone());
        let mut external = Vec::new();
        for host in &chaos.external_targets {
            external.push(self.resolve(host).await?);
        }
        if chaos.action == NetworkAction::Delay {
            let fault = fault::network::between(chaos, networks(&selected)?, networks(&targets)?, &[]);
            return self.add(fault, &targets);
        }
        // A pod sees a Service's address instead of its peer's, so Chaos Mesh partitions at both ends.
        let is_at_both_ends = chaos.action == NetworkAction::Partition;
        let ends = [(&selected, &targets), (&targets, &selected)];
        for (pods, peers) in ends.into_iter().take(if is_at_both_ends { 2 } else { 1 }) {
            for pod in pods.chunks(1) {
                self.add(
                    fault::network::between(chaos, networks(pod)?, networks(peers)?, &external),
                    pod,
                )?;
            }
        }
        Ok(())
    }

    async fn resolve(&mut self, host: &str) -> anyhow::Result<Ipv4Addr> {
        let service = host.strip_suffix(".svc").and_then(|service| service.split_once('.'));
        let (name, namespace) = service.with_context(|| format!("{host} is not a Service"))?;
        let service = Api::<Service>::namespaced(self.client.clone(), namespace)
            .get(name)
            .await?;
        Ok(service
            .spec
            .and_then(|spec| spec.cluster_ip)
            .unwrap_or_default()
            .parse()?)
    }

    async fn disturb_pods(&mut self, chaos: &PodChaos, pause_image: &str) -> anyhow::Result<()> {
        match chaos.action {
            PodAction::PodFailure => self.set_images(Some(pause_image)).await?,
            PodAction::PodKill => {
                let params = DeleteParams::default().grace_period(chaos.grace_period.try_into()?);
                for pod in &self.selected {
                    self.pods.delete(&pod.name_any(), &params).await?;
                }
            }
            PodAction::ContainerKill => {
                let statuses = self
                    .selected
                    .iter()
                    .flat_map(|pod| pod.status.as_ref()?.container_statuses.as_ref());
                let named = statuses
                    .flatten()
                    .filter(|container| chaos.container_names.contains(&container.name));
                let ids = named.filter_map(|container| container.container_id.as_ref()?.rsplit('/').next());
                let processes: Vec<u32> = ids.flat_map(processes_in).collect();
                ensure!(!processes.is_empty(), "no selected container runs on this machine");
                for pid in processes {
                    // A process also ends with the first one of its container.
                    let _ = kill(Pid::from_raw(pid.try_into()?), Signal::SIGKILL);
                }
            }
        }
        Ok(())
    }

    /// Replaces the image of every container, or puts the original ones back.
    async fn set_images(&mut self, image: Option<&str>) -> anyhow::Result<()> {
        for pod in &self.selected {
            let spec = pod.spec.clone().unwrap_or_default();
            let [containers, init_containers] =
                [spec.containers, spec.init_containers.unwrap_or_default()].map(|containers| {
                    let images = containers.iter().map(
                        |container| json!({ "name": container.name, "image": image.or(container.image.as_deref()) }),
                    );
                    images.collect::<Vec<_>>()
                });
            let patch =
                Patch::Strategic(json!({ "spec": { "containers": containers, "initContainers": init_containers } }));
            unless_not_found(self.pods.patch(&pod.name_any(), &PatchParams::default(), &patch).await)?;
        }
        Ok(())
    }
}

/// Lists the pods of an object's `spec` or `spec.target`. Removes the expressions, which the suite's own objects do not have.
async fn select_pods(api: &Api<Pod>, side: &mut Value) -> anyhow::Result<Vec<Pod>> {
    let is_one = side.get("mode").is_some_and(|mode| mode == "one");
    let selector = side
        .get_mut("selector")
        .and_then(Value::as_object_mut)
        .context("a selector is missing")?;
    let selector = json!({ "matchExpressions": selector.remove("expressionSelectors"), "matchLabels": selector.get("labelSelectors") });
    let selector = serde_json::from_value::<LabelSelector>(selector)?.try_into()?;
    let mut pods = api.list(&ListParams::default().labels_from(&selector)).await?.items;
    // UIDs are random.
    pods.sort_by_key(Pod::uid);
    pods.truncate(if is_one { 1 } else { usize::MAX });
    Ok(pods)
}

/// The network of each pod. Its oldest process is the sandbox, which outlives the containers' restarts.
fn networks(pods: &[Pod]) -> anyhow::Result<Vec<Container>> {
    let network = |pod: &Pod| {
        Some(Container {
            service: pod.name_any(),
            address: pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?,
            pid: processes_in(&pod.uid()?)
                .into_iter()
                .min_by_key(|pid| start_time(*pid).unwrap_or(u64::MAX))?,
        })
    };
    pods.iter()
        .map(|pod| network(pod).with_context(|| format!("pod {} does not run on this machine", pod.name_any())))
        .collect()
}

/// Field 22 of `stat`. The name before it can have spaces.
fn start_time(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()
}

/// The processes whose control group is named after this pod UID or container ID.
fn processes_in(id: &str) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| {
        !id.is_empty() && std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|groups| groups.contains(id))
    })
    .collect()
}
